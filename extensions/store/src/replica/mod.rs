//! [`Replica`]: one node's copy of the store. `roster` has the rules for the set of replicas, and
//! `sync` has the protocols between them. This module makes their results durable.
//!
//! A replica has three parts, none of which refers back to `Replica`:
//!
//! | part | job |
//! |---|---|
//! | [`Disk`] | calls the storage, and notices when it fails, hangs or is slow |
//! | [`Documents`] | keeps the indexes, the read cache and the watchers in step with the storage |
//! | [`ReplicaStanding`] | saves the roster and the purge state, and records what peers report |
//!
//! The documents and the standing both use the disk, and do not know each other. But some decisions
//! need both. Suppose that C has missed the purge of a deleted key, and sends its old document to
//! A. Only A's standing knows that C may have missed a purge, and only A's index shows that A lacks
//! the key. If either part decided alone, A would bring the key back or refuse harmless documents.
//!
//! So each part keeps its own invariants, and `Replica` has the operations that need several parts:
//! [`writing`], [`purging`], [`reading`], [`amending`] the saved state, and reporting the replica's
//! [`condition`].
//!
//! A user can close the store while its node goes on. The replica then behaves as if the node had
//! ended. The *counters* are the numbers that users read as [`Stats`].
//!
//! The [glossary](crate::glossary) defines the other terms.
//!
//! # Order of locks
//!
//! Each part lists its own locks. The documents' `fence` keeps writes and purges apart, and the
//! standing's `saving` is held while the saved state changes. Between the parts, these rules hold:
//!
//! 1. A user's write first takes its permit from the disk's queue. Every write then reserves its
//!    share of the documents' memory, and only then takes `saving` or `fence`.
//! 2. No task holds both `fence` and `saving`. Either may be held while a mutex of any part is
//!    taken.
//! 3. No other lock is taken while `counters` is held.

mod amending;
mod cluster_name;
pub(crate) mod condition;
pub(crate) mod disk;
pub(crate) mod documents;
pub(crate) mod error;
#[cfg(test)]
mod golden;
pub(crate) mod members;
mod purging;
mod reading;
pub(crate) mod repair;
pub(crate) mod standing;
mod tasks;
pub(crate) mod wire;
pub(crate) mod writing;

use std::sync::{Arc, Mutex, MutexGuard, OnceLock};

use chinwag::monitoring::Condition;
use chinwag::{Node, NodeId, NodeRuntime, Status};

use crate::model::config::StoreConfig;
use crate::model::lock;
use crate::model::stats::Stats;
use crate::roster::raw::{Bounds, Invalid};
use crate::storage::any::AnyStorage;

use cluster_name::ClusterName;
use disk::Disk;
use documents::Documents;
pub(crate) use error::{Failure, OpenError};
use standing::ReplicaStanding;

/// The local copy of the store. Tasks and handlers share it. It does not keep its node alive.
pub(crate) struct Replica {
    pub(crate) me: NodeId,
    pub(crate) config: StoreConfig,
    pub(crate) disk: Arc<Disk>,
    pub(crate) documents: Documents,
    pub(crate) standing: ReplicaStanding,
    cluster_name: ClusterName,
    /// The statistics. The disk shares them, to count the errors of the storage.
    counters: Arc<Mutex<Stats>>,
    /// The condition in the node's readiness, once the store is added.
    condition: OnceLock<Condition>,
}

impl Replica {
    /// Opens the replica of `node`: loads the saved state and builds each keyspace's index from
    /// `storage`.
    pub(crate) async fn open(
        node: &Node,
        storage: Arc<dyn AnyStorage>,
        config: StoreConfig,
    ) -> Result<Self, OpenError> {
        // This comes before any write, so that a storage of another cluster stays as it is.
        let cluster_name = ClusterName::check(node, &*storage).await?;
        let keyspaces = storage.keyspaces().await.map_err(OpenError::Storage)?;
        let state = standing::load(node, &*storage, keyspaces.is_empty()).await?;

        // The counters of sequence numbers and purges start at the monotonic time, so they exceed
        // those of a store that this node has opened and closed before.
        let first_count = node.now().mono.as_nanos();
        let counters = Arc::<Mutex<Stats>>::default();
        let disk = Arc::new(Disk::new(node, storage, config.timeout, counters.clone()));
        let documents = Documents::new(node, disk.clone(), config.read_cache_len, first_count);
        let standing = ReplicaStanding::new(node, disk.clone(), config, state, first_count);

        let latest_write = documents.load(keyspaces).await.map_err(OpenError::Storage)?;
        standing.begin_session(node, latest_write).await.map_err(OpenError::Storage)?;

        Ok(Self {
            me: node.id(),
            config,
            disk,
            documents,
            standing,
            cluster_name,
            counters,
            condition: OnceLock::new(),
        })
    }

    /// Releases the storage, calls `wake` to wake the caller's waiting tasks, and waits until all
    /// running operations have released the storage too.
    pub(crate) async fn close(&self, wake: impl FnOnce()) {
        self.release();
        wake();
        self.disk.closed().await;
    }

    /// Closes the store without waiting, and wakes the tasks and watchers so that they notice. The
    /// storage is dropped when the last running operation on it ends.
    pub(crate) fn release(&self) {
        self.disk.release();
        self.documents.disable_cache();
        self.standing.notify_change();
        self.documents.wake_watchers();
    }

    /// Returns the node, or `Failure::Closed` if the node has ended or the store is closed.
    pub(crate) fn node(&self) -> Result<Node, Failure> {
        self.disk.node()
    }

    /// Returns [`Replica::node`] at the start of a user's operation, and sometimes yields first. An
    /// operation may finish without waiting, so a loop of them would otherwise starve other tasks.
    pub(crate) async fn node_for_user(&self) -> Result<Node, Failure> {
        self.runtime().cooperate().await;
        self.node()
    }

    pub(crate) fn runtime(&self) -> NodeRuntime {
        self.disk.runtime()
    }

    /// Runs `work` in a node task and returns its result. The work continues while the caller's
    /// future is not polled, and is cancelled when that future is dropped.
    pub(crate) async fn while_wanted<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, Failure> {
        let result = tasks::spawn_while_wanted(&self.node()?, work);
        result.await.map_err(|_| Failure::Closed)
    }

    /// Runs `work` to completion in a node task and returns its result. The work continues even if
    /// the caller's future is dropped, so a write is never left half done.
    pub(crate) async fn to_the_end<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, Failure> {
        tasks::detach(self.node()?, work).await
    }

    /// Locks the replica's statistics.
    pub(crate) fn counters(&self) -> MutexGuard<'_, Stats> {
        lock(&self.counters)
    }

    /// Returns the latest timestamps that are accepted from peers, based on the local wall clock.
    pub(crate) fn bounds(&self) -> Result<Bounds, Failure> {
        Ok(Bounds::at(self.node()?.now().wall))
    }

    /// Counts an invalid message from a peer, and returns an error that names the invalid `field`
    /// (PROTOCOL.md §6.6.1).
    pub(crate) fn refuse(&self, field: &'static str) -> Status {
        self.counters().refused += 1;
        Invalid(field).into()
    }

    /// Passes on the result of validating a peer's message. An error is counted as a refused
    /// message and converted to a `Status`.
    pub(crate) fn checked<T>(&self, checked: Result<T, Invalid>) -> Result<T, Status> {
        checked.map_err(|Invalid(field)| self.refuse(field))
    }
}
