//! [`Disk`]: the replica's access to its storage, and the health of that storage.
//!
//! One call says little about that health. Suppose that A's disk is full: a put fails, and the next
//! read succeeds. If each call decided, A would flap between ready and unready, and attract writes
//! that it cannot save.
//!
//! So one call that returns an error puts the storage into a lasting *failure*, during which the
//! node is not ready. A long [`stall`], in which writes wait and none completes, has the same
//! effect. Only a successful *probe* ends a failure. That is a small write which the module
//! `condition` makes to test the storage.
//!
//! A call must not depend on its caller either. Suppose that a user begins a read on A, and stops
//! polling it. If that future held the storage, the file would stay open after A's node has ended.
//! So calls that have to wait run in tasks of the node.
//!
//! The [glossary](crate::glossary) defines the other terms.
//!
//! # Invariants
//!
//! - The store is *closed* once [`Disk::release`] has given up the disk's handle to the storage.
//!   New calls fail from then on, and the storage is dropped when the last running call ends.
//! - Once the storage has made a call wait, reads run in tasks of the node. Writes must do so too,
//!   which is up to the caller. So no user's future keeps the storage open after the node's end.
//! - Once the replica is open, every write passes [`Disk::tracked`]. That is how [`stall`] notices
//!   a hung storage, and how the [`queue`] learns its speed.
//! - A failure stays until [`Disk::clear_failure`]. One call that succeeds does not end it.
//!
//! # Order of locks
//!
//! No other lock of the store is taken while `storage`, `failure`, `writes` or a lock of the queue
//! is held. None of them is held across an `await`, or while the storage's code runs.

mod pace;
pub(crate) mod queue;
pub(crate) mod stall;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use async_channel::Receiver;
use chinwag::cluster::WeakNode;
use chinwag::extension::ConditionExt;
use chinwag::monitoring::Condition;
use chinwag::runtime::BoxFuture;
use chinwag::{Bytes, Node, NodeId, NodeRuntime};
use futures_util::FutureExt as _;

use super::error::Failure;
use super::tasks;
use crate::model::document::{Document, Entry};
use crate::model::key::Key;
use crate::model::lock;
use crate::model::stats::Stats;
use crate::storage::any::{AnyStorage, Closed, OpenStorage, StorageError};

use pace::ReadPace;
use queue::WriteQueue;
use stall::Writes;

/// A replica's storage, with the writes that wait for it and its latest failure.
pub(crate) struct Disk {
    me: NodeId,
    node: WeakNode,
    /// The store's `timeout`. A write that takes this long is late.
    timeout: Duration,
    /// The open storage, or `None` once the store is closed.
    storage: Arc<Mutex<Option<Arc<OpenStorage>>>>,
    /// A channel that closes when the storage has been dropped.
    is_dropped: Receiver<()>,
    /// Whether the storage has ever returned `Pending`.
    has_waited: AtomicBool,
    /// Whether the latest storage call failed. Only the first error in a row is logged.
    has_failed: AtomicBool,
    /// The latest failure of the storage, until a probe has found that it works again.
    failure: Mutex<Option<StorageError>>,
    writes: Mutex<Writes>,
    pub(crate) queue: Arc<WriteQueue>,
    pub(super) pace: ReadPace,
    /// The statistics in which errors are counted.
    counters: Arc<Mutex<Stats>>,
    /// The condition to which failures are reported, once the store is added to its node.
    condition: OnceLock<Condition>,
}

impl Disk {
    pub(super) fn new(
        node: &Node,
        storage: Arc<dyn AnyStorage>,
        timeout: Duration,
        counters: Arc<Mutex<Stats>>,
    ) -> Self {
        let (storage, is_dropped) = OpenStorage::new(storage);
        Self {
            me: node.id(),
            node: node.downgrade(),
            timeout,
            storage: Arc::new(Mutex::new(Some(storage))),
            is_dropped,
            has_waited: AtomicBool::new(false),
            has_failed: AtomicBool::new(false),
            failure: Mutex::default(),
            writes: Mutex::default(),
            queue: Arc::new(WriteQueue::new(node.runtime(), timeout)),
            pace: ReadPace::new(timeout),
            counters,
            condition: OnceLock::new(),
        }
    }

    /// Returns the node, or `Failure::Closed` if the node has ended or the store is closed.
    pub(super) fn node(&self) -> Result<Node, Failure> {
        let is_open = lock(&self.storage).is_some();
        match self.node.upgrade() {
            Some(node) if is_open => Ok(node),
            _ => Err(Failure::Closed),
        }
    }

    pub(super) fn runtime(&self) -> NodeRuntime {
        self.node.runtime()
    }

    /// Returns a handle to the storage. [`Self::closed`] waits until all handles are dropped.
    pub(super) fn storage(&self) -> Result<Arc<OpenStorage>, StorageError> {
        lock(&self.storage).clone().ok_or_else(closed_error)
    }

    /// Closes the store by dropping the disk's own handle to the storage.
    pub(super) fn release(&self) {
        // The storage's `Drop` is user code, so it runs after the lock is released.
        let storage = lock(&self.storage).take();
        drop(storage);
    }

    /// Waits until the storage has been dropped.
    pub(crate) async fn closed(&self) {
        let _dropped = self.is_dropped.recv().await;
    }

    /// Returns whether the storage has ever made a call wait. One in memory never does.
    pub(crate) fn has_waited(&self) -> bool {
        self.has_waited.load(Ordering::Relaxed)
    }

    /// Reads the documents of `keys` from the storage, in that order. A missing key gives `None`.
    pub(crate) async fn get(
        &self,
        keyspace: &str,
        keys: Vec<Key>,
    ) -> Result<Vec<Option<Document>>, StorageError> {
        let keyspace = keyspace.to_owned();
        self.call(move |storage| storage.get(keyspace, keys)).await
    }

    /// Reads like [`Self::get`], but the storage may stop after any key. It should do so once the
    /// values reach `len_max` bytes.
    pub(crate) async fn get_some(
        &self,
        keyspace: &str,
        keys: Vec<Key>,
        len_max: usize,
    ) -> Result<Vec<Option<Document>>, StorageError> {
        let keyspace = keyspace.to_owned();
        self.call(move |storage| storage.get_some(keyspace, keys, len_max)).await
    }

    /// Reads up to `max` entries (keys and versions) after the key `after` from the storage, in key
    /// order.
    pub(crate) async fn scan(
        &self,
        keyspace: &str,
        after: Option<Key>,
        max: usize,
    ) -> Result<Vec<Entry>, StorageError> {
        let keyspace = keyspace.to_owned();
        self.call(move |storage| storage.scan(keyspace, after, max)).await
    }

    /// Saves `mark` durably under `name`.
    pub(super) async fn save_mark(
        &self,
        name: &'static str,
        mark: Bytes,
    ) -> Result<(), StorageError> {
        let saved = self.tracked(1, self.storage()?.save_mark(name, mark)).await;
        self.note_result(saved)
    }

    /// Runs `call` on the storage, and records its outcome. Once any call has had to wait, calls
    /// run in tasks of the node, because a caller's future that held the storage would keep its
    /// file open after the node has ended.
    pub(super) async fn call<T: Send + 'static>(
        &self,
        call: impl FnOnce(&OpenStorage) -> BoxFuture<Result<T, StorageError>> + Send + 'static,
    ) -> Result<T, StorageError> {
        // The future returns `None` if the store is closed, which is no failure of the storage.
        let storage = self.storage.clone();
        let mut calling = Box::pin(async move {
            let storage = lock(&storage).clone()?;
            Some(call(&storage).await)
        });

        // A storage in memory answers at once, which saves the task.
        if !self.has_waited() {
            if let Some(result) = calling.as_mut().now_or_never() {
                return self.note_result(result.ok_or_else(closed_error)?);
            }
            self.has_waited.store(true, Ordering::Relaxed);
        }

        let task = tasks::spawn_while_wanted(&self.node().map_err(|_| closed_error())?, calling);
        let result = task.await.ok().flatten();
        self.note_result(result.ok_or_else(closed_error)?)
    }

    /// Records the `result` of a call of the storage, and returns it unchanged. An error is
    /// counted, puts the storage into failure, and fails the replica's condition in the node's
    /// readiness.
    pub(super) fn note_result<T>(
        &self,
        result: Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        match &result {
            Ok(_) => self.note_success(),
            Err(error) => self.note_error(error),
        }
        result
    }

    /// Logs the first success after an error. The failure itself stays until a probe clears it.
    fn note_success(&self) {
        // A storage that must be reopened may still answer reads, so a success proves nothing.
        if self.has_failed.load(Ordering::Relaxed) && !self.needs_reopening() {
            self.has_failed.store(false, Ordering::Relaxed);
            let local = self.me;
            tracing::info!(target: "chinwag::store", %local, "the storage works again");
        }
    }

    /// Counts and reports an error. Logs only the first in a row, because a broken disk repeats it.
    fn note_error(&self, error: &StorageError) {
        lock(&self.counters).storage_errors += 1;
        self.note_failure(error);

        let is_first_in_a_row = !self.has_failed.swap(true, Ordering::Relaxed);
        if is_first_in_a_row {
            let local = self.me;
            let error = chinwag::extension::printable(&error.to_string());
            tracing::warn!(target: "chinwag::store", %local, "{error}");
        }
    }

    /// Records that the storage has failed with `error`, and fails the condition.
    fn note_failure(&self, error: &StorageError) {
        // A storage that must be reopened refuses later calls without a reason. Only the error
        // before them names the cause, so that one is kept.
        let would_hide_cause = self.needs_reopening() && error.lacks_cause();
        if !would_hide_cause {
            *lock(&self.failure) = Some(error.clone());
        }

        // If a probe has cleared the failure meanwhile, the task of that probe sets the condition.
        if let Some(condition) = self.condition.get()
            && let Some(cause) = self.failure()
        {
            condition.set_failed(cause.to_string());
        }
    }

    /// Reports the `error` of a probe, and asks for a restart if the storage will not recover.
    pub(super) fn note_failed_probe(&self, error: &StorageError) {
        self.note_failure(error);

        if error.is_permanent()
            && let Some(condition) = self.condition.get()
            && let Some(cause) = self.failure()
        {
            condition.set_failed_fatally(cause.to_string());
        }
    }

    /// Makes each failure from now on fail `condition` at once.
    pub(super) fn report_failures_to(&self, condition: &Condition) {
        self.condition.get_or_init(|| condition.clone());
    }

    /// Returns the latest error of the storage, unless it is known to work again.
    pub(crate) fn failure(&self) -> Option<StorageError> {
        lock(&self.failure).clone()
    }

    /// Records that the storage works again. The caller must have probed it, and must update the
    /// condition.
    pub(super) fn clear_failure(&self) {
        *lock(&self.failure) = None;
    }

    /// Returns whether the latest failure makes all writes fail until the storage is reopened.
    fn needs_reopening(&self) -> bool {
        self.failure().is_some_and(|failure| failure.needs_reopening())
    }
}

/// Returns the error for a call of a storage whose store is closed.
fn closed_error() -> StorageError {
    StorageError::new(Closed)
}
