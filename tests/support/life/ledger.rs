//! [`Ledger`] records the results of the nodes' work. `Observer` checks the events and publications
//! on a node that does not leave.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use chinwag::{Event, Node, NodeId, Watch};
use chinwag_share::{Item, Subscription};
use chinwag_sim::World;

use super::parts::{Parts, TOPIC};

/// Locks a mutex. Panics if it is poisoned.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("nobody has panicked")
}

/// The failures of handlers and hand-overs, and the time of each node's last work.
pub struct Ledger {
    /// The world whose time is recorded.
    pub world: World,
    failures: Mutex<Vec<String>>,
    last_work: Mutex<BTreeMap<NodeId, Duration>>,
}

impl Ledger {
    /// Creates an empty ledger.
    pub fn new(world: &World) -> Self {
        Self { world: world.clone(), failures: Mutex::default(), last_work: Mutex::default() }
    }

    /// Records that some work of `node` has ended now, with this result.
    pub fn note<T, E: std::fmt::Display>(&self, node: NodeId, result: &Result<T, E>) {
        let now = self.world.now();
        lock(&self.last_work).insert(node, now);
        if let Err(error) = result {
            lock(&self.failures).push(format!("node {node} at {now:?}: {error}"));
        }
    }

    /// Returns a line for each failure so far.
    pub fn failures(&self) -> Vec<String> {
        lock(&self.failures).clone()
    }

    pub(super) fn last_work(&self, node: NodeId) -> Duration {
        lock(&self.last_work)[&node]
    }
}

/// The events and publications received by a node that does not leave.
pub(super) struct Observer {
    watch: Watch,
    subscription: Subscription<u64>,
}

impl Observer {
    pub(super) async fn new(node: &Node, parts: &Parts) -> Self {
        let subscription = parts.topics.subscribe(TOPIC).await.expect("it subscribes");
        Self { watch: node.watch(), subscription }
    }

    pub(super) fn verify(mut self, leavers: &[NodeId], numbers: &[u64]) {
        let (local, mut left) = (self.watch.members().local().id, Vec::new());
        while let Some(event) = self.watch.try_next() {
            match event {
                Event::Left(member) => left.push(member.id),
                Event::Died(member) => panic!("node {local} takes node {} for dead", member.id),
                _ => {}
            }
        }
        left.sort_unstable();
        assert_eq!(left, leavers, "the leaves that node {local} has seen");
        let mut received = Vec::new();
        while let Some(item) = self.subscription.try_next() {
            match item {
                Item::Message { body, .. } => received.push(body.to_native()),
                Item::Gap { from, reason } => panic!("node {local} has a gap of {from}: {reason}"),
            }
        }
        received.sort_unstable();
        assert_eq!(received, numbers, "the publications that node {local} has got");
    }
}
