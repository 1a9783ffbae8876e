//! [`Moves`]: tells open calls that their slot has left the node that they are with.
//!
//! While any call to a node is watched, one task [searches](search) for the holders of those calls'
//! slots after each window. So the number of questions does not grow with the number of calls.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};

use chinwag::node_runtime::JoinHandle;
use chinwag::protocol::time::Instant;
use chinwag::{Code, NodeId, Status};
use tokio::sync::Notify;

use crate::route::Router;
use crate::search::{Findings, KnownHolder, search};
use crate::shared::lock;

/// The monitors of one name's slots, by the node whose calls they watch.
#[derive(Default)]
pub(crate) struct Moves(Mutex<BTreeMap<NodeId, Weak<MoveMonitor>>>);

/// The task that repeats the searches for one node. Dropping it ends the task.
struct MoveMonitor {
    shared: Arc<SearchState>,
    task: JoinHandle<()>,
}

/// The state that a [`MoveMonitor`] shares with its watches.
struct SearchState {
    /// The number of watches of each slot.
    slots: Mutex<BTreeMap<u32, usize>>,
    /// The result of the latest search, after the slots that it has covered, in order.
    latest: Mutex<Option<(Vec<u32>, Findings)>>,
    /// Wakes the watches after each search.
    searched: Notify,
}

/// One call's interest in the holder of its slot.
struct MoveWatch {
    monitor: Arc<MoveMonitor>,
    slot: u32,
    /// The time before which a search is too old, because the call's target was chosen later.
    since: Instant,
}

/// The way in which a call reacts to a move of its slot.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum MovePolicy {
    /// It ends at once, because it can be repeated.
    End,
    /// It waits for a former holder that still answers, because its result would be unknown
    /// otherwise. That node gets the time that a program has to give up an ending lease.
    Wait,
}

/// Waits until a call to `peer` should end, because another node holds `slot`. Returns that node.
pub(crate) async fn successor(
    router: &Router,
    peer: NodeId,
    slot: u32,
    policy: MovePolicy,
) -> NodeId {
    let term = router.term();

    // Most calls end before this, and cost no question.
    router.runtime().sleep(term.window()).await;

    let mut moved_at = None;
    let decide = |findings: &Findings, known: Option<KnownHolder>| {
        let known = known?;
        if known.id == peer {
            moved_at = None;
            return None;
        }

        let waited = findings.began.since(*moved_at.get_or_insert(findings.began));
        let is_due =
            policy == MovePolicy::End || findings.is_silent() || waited >= term.ending_max();
        is_due.then_some(known.id)
    };
    MoveWatch::new(router, peer, slot).until(decide).await
}

/// Waits until the lease of `holder` on `slot` is over. Returns the status of its subscriptions.
pub(crate) async fn end_of_lease(router: &Router, holder: KnownHolder, slot: u32) -> Status {
    let decide = |findings: &Findings, known: Option<KnownHolder>| match known {
        Some(known) if known == holder => None,
        Some(known) if known.id != holder.id => Some(format!("has moved to node {}", known.id)),
        // Silence shows nothing, and no other node has the slot yet.
        None if findings.failure.is_some() => None,
        _ => Some(format!("has lost its lease on node {}", holder.id)),
    };

    let why = MoveWatch::new(router, holder.id, slot).until(decide).await;
    let message = format!("the subscription has ended, because its slot {why}");
    Status::new(Code::Unavailable, message).having_run()
}

/// Returns the status of a call whose slot has moved to `successor`.
pub(crate) fn moved(successor: NodeId) -> Status {
    let message = format!("the call has ended, because its slot has moved to node {successor}");
    Status::new(Code::Unavailable, message).having_run()
}

impl MoveWatch {
    fn new(router: &Router, peer: NodeId, slot: u32) -> Self {
        let since = router.runtime().now().mono;
        let mut monitors = lock(&router.moves().0);
        monitors.retain(|_, monitor| monitor.strong_count() > 0);

        if let Some(monitor) = monitors.get(&peer).and_then(Weak::upgrade) {
            *lock(&monitor.shared.slots).entry(slot).or_default() += 1;
            return Self { monitor, slot, since };
        }

        let slots = Mutex::new(BTreeMap::from([(slot, 1)]));
        let shared =
            Arc::new(SearchState { slots, latest: Mutex::default(), searched: Notify::new() });
        let task = router.runtime().spawn(repeat_searches(router.clone(), peer, shared.clone()));
        let monitor = Arc::new(MoveMonitor { shared, task });
        monitors.insert(peer, Arc::downgrade(&monitor));
        Self { monitor, slot, since }
    }

    /// Calls `decide` with each search and the slot's holder in it, until it returns a value.
    async fn until<T>(
        self,
        mut decide: impl FnMut(&Findings, Option<KnownHolder>) -> Option<T>,
    ) -> T {
        let shared = &self.monitor.shared;
        loop {
            let searched = shared.searched.notified();
            if let Some((slots, findings)) = &*lock(&shared.latest)
                && findings.began >= self.since
                && slots.binary_search(&self.slot).is_ok()
                && let Some(value) = decide(findings, findings.holders.get(&self.slot).copied())
            {
                return value;
            }
            searched.await;
        }
    }
}

async fn repeat_searches(router: Router, peer: NodeId, shared: Arc<SearchState>) {
    loop {
        let slots = Vec::from_iter(lock(&shared.slots).keys().copied());
        let findings = search(&router, peer, slots.clone(), Instant::FAR_FUTURE).await;
        let next_at = findings.began + router.term().window();

        *lock(&shared.latest) = Some((slots, findings));
        shared.searched.notify_waiters();
        router.runtime().sleep_until(next_at).await;
    }
}

impl Drop for MoveWatch {
    fn drop(&mut self) {
        let mut slots = lock(&self.monitor.shared.slots);
        match slots.get_mut(&self.slot) {
            Some(count @ 2..) => *count -= 1,
            _ => _ = slots.remove(&self.slot),
        }
    }
}

impl Drop for MoveMonitor {
    fn drop(&mut self) {
        self.task.abort();
    }
}
