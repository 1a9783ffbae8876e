//! [`Replica`]: one node's copy of the store, with the rules for storing, serving and purging
//! documents.

mod arriving;
pub(crate) mod batch;
mod cache;
mod changing;
pub(crate) mod condition;
pub(crate) mod error;
mod gate;
#[cfg(test)]
mod golden;
mod hearing;
pub(crate) mod index;
pub(crate) mod members;
pub(crate) mod queue;
pub(crate) mod repair;
mod saving;
mod shelf;
pub(crate) mod stall;
pub(crate) mod taking;
mod tasks;
pub(crate) mod watchers;
pub(crate) mod wire;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};

use async_channel::Receiver;
use chinwag::{
    Bytes, Clock, Code, Condition, Node, NodeId, NodeRuntime, Status, Timestamp, WeakNode,
};
use tokio::sync::Notify;
use tokio::sync::futures::Notified;

use crate::model::config::Config;
use crate::model::document::{Document, Entry, Version};
use crate::model::key::Key;
use crate::model::limits::{
    BATCH_LEN_MAX, BATCH_MAX, KEYSPACES_MAX, STAMP_SENT_MAX, TAKEN_LEN_MAX,
};
use crate::model::range::{Range, hash_of};
use crate::model::stats::Stats;
use crate::model::{Logged, lock};
use crate::replica::index::{Contents, Index};
use crate::replica::shelf::Shelf;
use crate::replica::wire::{Doc, Freshness, FreshnessClaim, Invalid, ReadTurn, Ticket};
use crate::roster::census::Heard;
use crate::roster::claims::{Bounds, later};
use crate::roster::clocks::Clocks;
use crate::roster::receipts::Receipts;
use crate::roster::state::State;
use crate::storage::any::{AnyStorage, Closed, Opened, StorageError};

use arriving::Arriving;
use cache::ReadCache;
use changing::Changing;
use gate::Gate;
use queue::WriteQueue;
use watchers::Watchers;

/// The local copy of the store: its storage, in-memory indexes and saved cluster state. Tasks and
/// handlers share it. It does not keep its node alive.
pub(crate) struct Replica {
    pub(crate) me: NodeId,
    counters: Mutex<Stats>,
    node: WeakNode,
    clock: Clock,
    /// The open storage, or `None` once the store is closed.
    storage: Arc<Mutex<Option<Arc<Opened>>>>,
    /// Whether the storage has ever returned `Pending`. From then on, it is called in node tasks.
    has_storage_waited: AtomicBool,
    /// A channel that closes when the storage has been dropped.
    is_dropped: Receiver<()>,
    /// Whether the latest storage call failed. Only the first failure in a row is logged.
    has_failed: AtomicBool,
    /// The latest failure of the storage, until a probe has found that it works again.
    failure: Mutex<Option<StorageError>>,
    writes: Mutex<stall::Writes>,
    /// The condition in the node's readiness, once the store is added.
    condition: OnceLock<Condition>,
    /// The voters that the condition names until the replica is ready.
    awaited: Mutex<BTreeSet<NodeId>>,
    /// Set once the wrong wall clock has been logged, so that the warning is not repeated.
    is_clock_reported: Logged,
    /// Set once the log has warned that the entry `store` does not fit into the node's metadata.
    is_entry_reported: Logged,
    shelves: Mutex<BTreeMap<String, Shelf>>,
    /// No other lock is taken while this one is held.
    cache: Mutex<ReadCache>,
    changing: Changing,
    /// The lock that orders writes and purges. Storing documents holds it for reading, and purging
    /// holds it for writing. So an incoming message is either stored before a purge, or checked for
    /// staleness after it.
    gate: tokio::sync::RwLock<Gate>,
    /// A copy of the gate's purge counter, which can be read without locking the gate.
    purges: AtomicU64,
    /// The memory limit for documents that are being written to the storage: one permit per byte.
    room: Arc<tokio::sync::Semaphore>,
    pub(crate) queue: Arc<WriteQueue>,
    arriving: Arriving,
    /// The watchers of key changes. Their locks are taken after the lock of `shelves`.
    watchers: Watchers,
    /// The replica's cluster state (ledger, roster and join progress) as last saved to the storage.
    state: Mutex<Arc<State>>,
    /// The lock held while `state` is changed and saved. The flag is true from the start of a save
    /// until a save succeeds.
    saving: tokio::sync::Mutex<bool>,
    turns: AtomicU64,
    pub(crate) config: Config,
    /// The latest status that each other replica has reported about itself.
    heard: Mutex<BTreeMap<NodeId, Heard>>,
    clocks: Mutex<Clocks>,
    /// No other lock is taken while this one is held.
    pub(crate) receipts: Mutex<Receipts>,
    /// Whether the node's metadata should have the entry `store`, which marks the node as a
    /// replica.
    is_advertised: Mutex<bool>,
    is_ready: AtomicBool,
    /// Wakes the tasks that wait for a change of the saved state or of the live replicas.
    stir: Notify,
}

/// The most documents per storage read when their sizes are unknown: at most 16 MiB of values.
const READ_MAX: usize = 16;

/// The reason why an operation on the local replica failed.
#[derive(Clone, Debug)]
pub(crate) enum Failure {
    Storage(StorageError),
    /// The node has ended, or the store was closed.
    Closed,
}

impl From<StorageError> for Failure {
    fn from(error: StorageError) -> Self {
        Self::Storage(error)
    }
}

impl From<Failure> for Status {
    fn from(failure: Failure) -> Self {
        let what = match failure {
            Failure::Storage(error) => error.to_string(),
            Failure::Closed => "the replica has ended".to_owned(),
        };
        Self::new(Code::AppError, what)
    }
}

impl Replica {
    /// Opens the replica of `node`: loads the saved state and builds each keyspace's index from
    /// `storage`.
    pub(crate) async fn open(
        node: &Node,
        storage: Arc<dyn AnyStorage>,
        config: Config,
    ) -> Result<Self, OpenError> {
        let keyspaces = storage.keyspaces().await.map_err(OpenError::Storage)?;
        let state = saving::load(node, &*storage, keyspaces.is_empty()).await?;
        let (storage, is_dropped) = Opened::new(storage);
        // The turn and purge counters start at the monotonic time, so they exceed those of a store
        // that this node has opened and closed before.
        let first = node.now().mono.as_nanos();
        let replica = Self {
            me: node.id(),
            counters: Mutex::default(),
            node: node.downgrade(),
            clock: node.clock(),
            storage: Arc::new(Mutex::new(Some(storage))),
            has_storage_waited: AtomicBool::new(false),
            is_dropped,
            has_failed: AtomicBool::new(false),
            failure: Mutex::default(),
            writes: Mutex::default(),
            condition: OnceLock::new(),
            awaited: Mutex::default(),
            is_clock_reported: Logged::default(),
            is_entry_reported: Logged::default(),
            shelves: Mutex::default(),
            cache: Mutex::new(ReadCache::new(config.read_cache_len)),
            changing: Changing::new(),
            gate: tokio::sync::RwLock::new(Gate::new(first)),
            purges: AtomicU64::new(first),
            room: Arc::new(tokio::sync::Semaphore::new(TAKEN_LEN_MAX)),
            queue: Arc::new(WriteQueue::new(node.runtime(), config.timeout)),
            arriving: Arriving::default(),
            watchers: Watchers::default(),
            state: Mutex::new(Arc::new(state)),
            saving: tokio::sync::Mutex::new(false),
            turns: AtomicU64::new(first),
            config,
            heard: Mutex::default(),
            clocks: Mutex::default(),
            receipts: Mutex::default(),
            is_advertised: Mutex::default(),
            is_ready: AtomicBool::new(false),
            stir: Notify::new(),
        };
        let mut written = Timestamp::default();
        for keyspace in keyspaces {
            let (index, own) = replica.read_index(&keyspace).await.map_err(OpenError::Storage)?;
            lock(&replica.shelves).insert(keyspace, Shelf::of(index));
            written = written.max(own);
        }
        replica.begin_term(node, written).await.map_err(OpenError::Storage)?;
        Ok(replica)
    }

    /// Locks the replica's statistics. No other lock is taken while this one is held.
    pub(crate) fn counters(&self) -> MutexGuard<'_, Stats> {
        lock(&self.counters)
    }

    /// Returns the node, or `Failure::Closed` if the node has ended or the store is closed.
    pub(crate) fn node(&self) -> Result<Node, Failure> {
        let is_open = lock(&self.storage).is_some();
        self.node.upgrade().filter(|_| is_open).ok_or(Failure::Closed)
    }

    /// Returns [`Replica::node`] at the start of a user's operation, and sometimes yields first.
    /// The operation may finish without waiting, so a loop of operations would starve other tasks.
    pub(crate) async fn node_for_user(&self) -> Result<Node, Failure> {
        self.runtime().cooperate().await;
        self.node()
    }

    pub(crate) fn runtime(&self) -> NodeRuntime {
        self.node.runtime()
    }

    fn storage(&self) -> Result<Arc<Opened>, StorageError> {
        lock(&self.storage).clone().ok_or_else(|| StorageError::new(Closed))
    }

    /// Releases the storage, calls `wake` to wake the caller's waiting tasks, and waits until all
    /// running operations have released the storage too.
    pub(crate) async fn close(&self, wake: impl FnOnce()) {
        self.release();
        wake();
        self.closed().await;
    }

    /// Waits until the storage has been dropped.
    pub(crate) async fn closed(&self) {
        let _dropped = self.is_dropped.recv().await;
    }

    /// Releases the replica's handle to the storage, and wakes waiting tasks and watchers. The
    /// storage is dropped when the last running operation on it ends.
    pub(crate) fn release(&self) {
        // The storage's `Drop` is user code, so it runs after the lock is released.
        let storage = lock(&self.storage).take();
        drop(storage);
        *lock(&self.cache) = ReadCache::new(0);
        self.stir();
        self.watchers.wake_all();
    }

    /// Wakes the tasks that wait for a change of the state or of the live replicas.
    pub(crate) fn stir(&self) {
        self.stir.notify_waiters();
    }

    /// Returns a future that completes after the next [`Replica::stir`] (a notification of a state
    /// change), even if the future is first polled after that call.
    pub(crate) fn stirred(&self) -> Notified<'_> {
        self.stir.notified()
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

    /// Returns the sender information for an outgoing message with documents, with a new turn
    /// (sequence number). Call it before reading the documents or choosing their versions
    /// (PROTOCOL.md §6.5.2). `ticket` comes from the receiver's `Stale` reply, if there was
    /// one.
    pub(crate) fn freshness(&self, ticket: Option<Ticket>) -> Result<FreshnessClaim, Failure> {
        let turn = self.turn()?;
        let cleansed = lock(&self.state).ledger.cleansed;
        Ok(Freshness { turn, cleansed, ticket: ticket.unwrap_or_default() }.into())
    }

    /// Allocates this replica's next turn: the sequence number that orders a message against
    /// purges.
    pub(crate) fn turn(&self) -> Result<ReadTurn, Failure> {
        let epoch = self.node()?.epoch().get();
        Ok(ReadTurn { epoch, count: self.turns.fetch_add(1, Ordering::Relaxed) + 1 })
    }

    /// Returns the latest timestamps that are accepted from peers, based on the local wall clock.
    pub(crate) fn bounds(&self) -> Result<Bounds, Failure> {
        Ok(Bounds::at(self.node()?.now().wall))
    }

    pub(crate) fn is_live(&self, node: NodeId) -> bool {
        node == self.me
            || self.node.upgrade().is_some_and(|view| view.members().get(node).is_some())
    }

    /// Returns the ids of the other live replicas.
    pub(crate) fn peers(&self) -> Vec<NodeId> {
        self.node.upgrade().map_or_else(Vec::new, |node| members::replicas(&node))
    }

    // ---- reading ----

    /// Reads the documents of `keys` from the storage, in that order. A missing key gives `None`.
    pub(crate) async fn get(
        &self,
        keyspace: &str,
        keys: Vec<Key>,
    ) -> Result<Vec<Option<Document>>, StorageError> {
        let keyspace = keyspace.to_owned();
        self.call(move |storage| storage.get(keyspace, keys)).await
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

    /// Reads the documents of a prefix of `keys`: as many as fit into one message, and at least
    /// one. This bounds memory use however large the documents are.
    pub(crate) async fn get_some(
        &self,
        keyspace: &str,
        keys: &[Key],
    ) -> Result<Vec<(Key, Option<Document>)>, StorageError> {
        self.get_within(keyspace, keys, BATCH_LEN_MAX).await
    }

    /// Reads documents like [`Replica::get_some`], but stops after the document with which keys and
    /// values reach `len_max` bytes.
    pub(crate) async fn get_within(
        &self,
        keyspace: &str,
        keys: &[Key],
        len_max: usize,
    ) -> Result<Vec<(Key, Option<Document>)>, StorageError> {
        let (mut got, mut len) = (Vec::new(), 0);
        for part in keys.chunks(READ_MAX) {
            let documents = self.read_part(self.get(keyspace, part.to_vec())).await?;
            for (key, document) in part.iter().zip(documents) {
                if len >= len_max {
                    return Ok(got);
                }
                let value = document.as_ref().and_then(|document| document.value.as_ref());
                len += key.as_bytes().len() + value.map_or(0, Bytes::len);
                got.push((key.clone(), document));
            }
        }
        Ok(got)
    }

    /// Converts `got` to wire documents for background replication and exchanges, skipping missing
    /// keys. It also skips documents stamped near the future limit of receivers: a receiver with a
    /// slightly slower clock would refuse the whole batch (PROTOCOL.md §6.2.3).
    pub(crate) fn docs(&self, got: &[(Key, Option<Document>)]) -> Result<Vec<Doc>, Failure> {
        let latest = later(self.node()?.now().wall, STAMP_SENT_MAX);
        let is_sent = |document: &Document| document.version.stamp <= latest;
        Ok(Doc::all_of(got.iter().filter(|(_, document)| document.as_ref().is_some_and(is_sent))))
    }

    /// Returns the root hash of each non-empty keyspace, by name. Peers compare the hashes to find
    /// differences.
    pub(crate) fn roots(&self) -> BTreeMap<String, u64> {
        let shelves = lock(&self.shelves);
        let held = shelves.iter().filter(|(_, shelf)| !shelf.index.is_empty());
        held.map(|(name, shelf)| (name.clone(), shelf.index.sum(Range::ALL).sum)).collect()
    }

    /// Calls `look` with the index of `keyspace`, or with an empty index if the keyspace is
    /// unknown.
    pub(crate) fn index<T>(&self, keyspace: &str, look: impl FnOnce(&Index) -> T) -> T {
        match lock(&self.shelves).get(keyspace) {
            Some(shelf) => look(&shelf.index),
            None => look(&Index::default()),
        }
    }

    pub(crate) fn contents(&self, keyspace: &str, range: Range) -> Contents {
        self.index(keyspace, |index| index.contents(range))
    }

    /// Returns up to `max` index entries in the hash range `range` that follow the key `after`, in
    /// hash order.
    pub(crate) fn keys(
        &self,
        keyspace: &str,
        range: Range,
        after: Option<&Key>,
        max: usize,
    ) -> Vec<Entry> {
        let after = after.map(|key| (hash_of(key), key.clone()));
        self.index(keyspace, |index| index.keys(range, after.as_ref(), max))
    }

    /// Returns the tombstones of `keyspace` up to the stamp `last`, oldest first, in batches.
    pub(crate) fn tombstones(
        &self,
        keyspace: &str,
        last: Timestamp,
    ) -> impl Iterator<Item = Vec<(Key, Version)>> {
        let mut after = None;
        std::iter::from_fn(move || {
            let batch: Vec<_> = self.index(keyspace, |index| {
                let old = index.tombstones_after(after.clone()).take_while(|it| it.0.stamp <= last);
                old.take(BATCH_MAX).map(|(version, key)| (key.clone(), *version)).collect()
            });
            let (key, version) = batch.last()?.clone();
            after = Some((version, key));
            Some(batch)
        })
    }

    /// Returns the number of documents and the number of tombstones, over all keyspaces.
    pub(crate) fn held(&self) -> (usize, usize) {
        let shelves = lock(&self.shelves);
        let counts =
            shelves.values().map(|shelf| (shelf.index.documents(), shelf.index.tombstones()));
        counts.fold((0, 0), |sum, count| (sum.0 + count.0, sum.1 + count.1))
    }

    /// Returns whether all keyspaces are known to be empty, with no local write in progress.
    pub(crate) fn is_empty(&self) -> bool {
        lock(&self.shelves).values().all(Shelf::is_empty)
    }

    /// Returns the names of the keyspaces, sorted.
    pub(crate) fn keyspaces(&self) -> Vec<String> {
        lock(&self.shelves).keys().cloned().collect()
    }

    // ---- helpers ----

    /// Creates the in-memory entry for `keyspace` if it is missing. At `KEYSPACES_MAX`, evicts
    /// empty keyspaces first, and returns `false` if none was empty.
    fn make_room(&self, keyspace: &str) -> bool {
        let mut shelves = lock(&self.shelves);
        if shelves.contains_key(keyspace) {
            return true;
        }
        if shelves.len() >= KEYSPACES_MAX {
            shelves.retain(|_, shelf| !shelf.is_empty());
        }
        let has_room = shelves.len() < KEYSPACES_MAX;
        if has_room {
            shelves.insert(keyspace.to_owned(), Shelf::default());
        }
        has_room
    }

    /// Returns the index of `keyspace`, and the greatest stamp that this replica has written in it.
    async fn read_index(&self, keyspace: &str) -> Result<(Index, Timestamp), StorageError> {
        let (mut index, mut written) = (Index::default(), Timestamp::default());
        let mut after = None;
        loop {
            let entries = self.scan(keyspace, after, BATCH_MAX).await?;
            let is_last = entries.len() < BATCH_MAX;
            after = entries.last().map(|entry| entry.key.clone());
            let own = entries.iter().filter(|entry| entry.version.node == self.me);
            written = own.map(|entry| entry.version.stamp).fold(written, Timestamp::max);
            entries.into_iter().for_each(|entry| index.put(entry));
            if is_last {
                return Ok((index, written));
            }
        }
    }

    /// Returns `result` unchanged, and counts it if it is a storage error. Logs the first error in
    /// a row, and the next success.
    fn counted<T>(&self, result: Result<T, StorageError>) -> Result<T, StorageError> {
        let local = self.me;
        if let Err(error) = &result {
            self.counters().storage_errors += 1;
            self.report_failure(error);
            if !self.has_failed.swap(true, Ordering::Relaxed) {
                tracing::warn!(target: "chinwag::store", %local, "{error}");
            }
        } else if self.has_failed.load(Ordering::Relaxed)
            && !self.storage_failure().is_some_and(|failure| failure.needs_reopening())
        {
            self.has_failed.store(false, Ordering::Relaxed);
            tracing::info!(target: "chinwag::store", %local, "the storage works again");
        }
        result
    }
}

/// Why a store could not be opened.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// The storage failed.
    #[error("{0}")]
    Storage(#[source] StorageError),
    /// The saved cluster state exists but cannot be decoded. Without it, deleted keys could come
    /// back.
    ///
    /// The storage is probably sound if the build has changed. Any dependency can enable rkyv's
    /// features `unaligned`, `big_endian`, `pointer_width_16` or `pointer_width_64`, which change
    /// the format. Compare `cargo tree -e features -i rkyv` with that of the former build. Only if
    /// they agree is the state damaged: then repair it, or start with an empty storage.
    #[error(
        "what the store remembers of the cluster cannot be read: it is damaged, or was saved by a \
         build with other rkyv features (`unaligned`, `big_endian`, `pointer_width_16`, \
         `pointer_width_64`), which `cargo tree -e features -i rkyv` lists"
    )]
    Mark,
    /// The node already has a store, or another service with the store's service name.
    #[error("{0}")]
    Service(#[source] chinwag::AddServiceError),
    /// The node's metadata has no room for the entry `store`.
    #[error("{0}")]
    Metadata(#[source] chinwag::MetadataError),
}
