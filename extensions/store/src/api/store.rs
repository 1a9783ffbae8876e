//! [`Store`]: what users hold of a replica.

use std::collections::BTreeSet;
use std::fmt;
use std::future::pending;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_channel::{Receiver, Sender};
use chinwag::protocol::time::Instant;
use chinwag::{Consistency, Node, NodeId, SelectError, Service};
use futures_lite::future::or;

use crate::api::keyspace::Keyspace;
use crate::model::config::Config;
use crate::model::limits::KEYSPACE_LEN_MAX;
use crate::model::lock;
use crate::model::stats::Stats;
use crate::replica::error::{LimitError, ReadError};
use crate::replica::members;
use crate::replica::{Expected, Replica};
use crate::sync::gather::{Patience, Plan};
use crate::sync::peers::{self, Selection};
use crate::sync::service::StoreService;
use crate::sync::spread::Spread;

/// How soon a replica that has just started looks again whether enough others are known.
const PLAN_AGAIN: Duration = Duration::from_millis(10);

/// A node's store, from `node.add_extension(StoreExtension::new(storage))`. Cheap to clone; it does
/// not keep the node alive, and the node's replica is there as long as the node is, with or without
/// it.
#[derive(Clone)]
pub struct Store {
    pub(crate) shared: Arc<Shared>,
}

/// What the handles of a store and its tasks share.
pub(crate) struct Shared {
    pub(crate) replica: Arc<Replica>,
    pub(crate) spread: Arc<Spread>,
    pub(crate) config: Config,
    pub(crate) selection: Selection,
    pub(crate) patience: Patience,
    /// When this replica was opened.
    started: Instant,
    /// Replicas with which an exchange of this run has compared everything.
    compared: Mutex<BTreeSet<NodeId>>,
    is_ready: AtomicBool,
    /// Closed when the replica is ready, or will never be. Nothing is sent.
    ready: Receiver<()>,
}

impl Shared {
    /// Also returns what whoever runs exchanges holds as long as it does.
    pub(crate) fn new(
        replica: Arc<Replica>,
        spread: Arc<Spread>,
        config: Config,
        started: Instant,
    ) -> (Self, Sender<()>) {
        let (sender, ready) = async_channel::bounded(1);
        let shared = Self {
            replica,
            spread,
            config,
            selection: Selection::default(),
            patience: Patience::default(),
            started,
            compared: Mutex::default(),
            is_ready: AtomicBool::new(false),
            ready,
        };
        (shared, sender)
    }

    /// Returns who is asked for a level. Soon after the start it waits for replicas that are not
    /// known yet (docs/store.md §3.8).
    pub(crate) async fn plan(&self, node: &Node, level: Consistency) -> Result<Plan, SelectError> {
        let is_settled = || !peers::counts(level) || self.replica.has_heard_all(node);
        loop {
            let planned = self.selection.plan(&self.replica, node, level);
            let age = node.now().mono.since(self.started);
            if age >= self.config.timeout || planned.is_ok() && is_settled() {
                return planned;
            }
            node.sleep(PLAN_AGAIN.min(self.config.timeout - age)).await;
        }
    }

    /// Notes that an exchange has compared everything with `peer`.
    pub(crate) fn compared(&self, peer: NodeId) {
        if !self.is_ready() {
            lock(&self.compared).insert(peer);
            self.check_ready();
        }
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.is_ready.load(Ordering::Acquire)
    }

    /// Looks once more whether this replica is ready when its node has had time to find others. It
    /// does not end: no event says that there are none.
    async fn look_later(&self) {
        if let Ok(node) = self.replica.node() {
            let sleep = node.sleep_until(self.started + self.config.timeout);
            drop(node);
            sleep.await;
            self.check_ready();
        }
        pending::<()>().await;
    }

    /// Notes whether this replica is ready (docs/store.md §3.10).
    pub(crate) fn check_ready(&self) {
        if self.is_ready() {
            return;
        }
        let Ok(node) = self.replica.node() else { return };
        let age = node.now().mono.since(self.started);
        if !members::has_met_others(&node) && age < self.config.timeout {
            return;
        }
        let Ok(Expected { count, others }) = self.replica.expected() else { return };
        let compared = {
            let compared = lock(&self.compared);
            others.iter().filter(|other| compared.contains(other)).count()
        };
        if compared >= count / 2 {
            // It grows no more: see `compared`.
            lock(&self.compared).clear();
            self.is_ready.store(true, Ordering::Release);
            self.ready.close();
        }
    }
}

impl Store {
    /// The documents under one name. Keyspaces need not be made: one is there while something is in
    /// it.
    ///
    /// # Errors
    /// [`LimitError::Keyspace`] if the name is empty or longer than [`KEYSPACE_LEN_MAX`].
    pub fn keyspace(&self, name: &str) -> Result<Keyspace, LimitError> {
        if !(1..=KEYSPACE_LEN_MAX).contains(&name.len()) {
            return Err(LimitError::Keyspace(name.len()));
        }
        Ok(Keyspace::new(self.shared.clone(), name))
    }

    /// The names of the keyspaces that the local replica has something in, in order.
    pub fn keyspaces(&self) -> Vec<String> {
        self.shared.replica.roots().into_keys().collect()
    }

    /// The other live replicas, in the order of their ids.
    pub fn replicas(&self) -> Vec<NodeId> {
        self.shared.replica.peers()
    }

    /// Waits until this replica has caught up once since it started: then it has whatever was
    /// acknowledged at `Quorum` before (docs/store.md §3.10). A replica that finds no other one is
    /// ready, too: at once if its node has no seeds, else after the
    /// [`timeout`](crate::StoreExtension::timeout). Say with
    /// [`replicas_at_least`](crate::StoreExtension::replicas_at_least) that there are some.
    ///
    /// # Errors
    /// [`ReadError::Closed`] if the node ended first.
    pub async fn ready(&self) -> Result<(), ReadError> {
        let closed = async {
            // Nothing is ever sent: this waits until it is closed.
            let _closed = self.shared.ready.recv().await;
        };
        or(closed, self.shared.look_later()).await;
        if self.is_ready() { Ok(()) } else { Err(ReadError::Closed) }
    }

    /// Returns whether [`Store::ready`] would not wait.
    pub fn is_ready(&self) -> bool {
        self.shared.check_ready();
        self.shared.is_ready()
    }

    /// Ends the replica, while its node goes on: to open a storage again that has failed for good,
    /// or another one. What is under way is finished or given up, the other replicas take this one
    /// for one that is away (docs/store.md §3.8), and once this returns, the storage has been
    /// dropped, so its file is free.
    /// Then `add_extension` may add a store again. Other handles of this store answer
    /// [`ReadError::Closed`] and [`WriteError::Closed`](crate::WriteError::Closed).
    pub async fn close(self) {
        let Shared { replica, spread, .. } = &*self.shared;
        if let Ok(node) = replica.node() {
            node.remove_service::<StoreService>();
            // It fails only if the node has left, and then nobody counts on its replica.
            let _has_left = node.remove_metadata_entry(members::ENTRY.0);
        }
        replica.close(|| spread.wake()).await;
    }

    /// What the replica holds and has counted.
    pub fn stats(&self) -> Stats {
        let replica = &self.shared.replica;
        let (documents, tombstones) = replica.count();
        let mut stats = replica.counters.read();
        (stats.documents, stats.tombstones) = (documents as u64, tombstones as u64);
        if let Ok(node) = replica.node() {
            let methods = node.stats().methods;
            // A node that asks itself would count twice; a store never does.
            for method in methods.iter().filter(|method| method.service == StoreService::NAME) {
                stats.bytes_in += method.bytes_in;
                stats.bytes_out += method.bytes_out;
            }
        }
        stats
    }

    /// The sum over each keyspace: equal sums on two replicas are equal contents (docs/store.md
    /// §4.1).
    pub fn digests(&self) -> Vec<(String, u64)> {
        self.shared.replica.roots().into_iter().collect()
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store").field("node", &self.shared.replica.me).finish_non_exhaustive()
    }
}
