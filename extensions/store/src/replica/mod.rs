//! [`Replica`]: what one node holds, and the rules by which it takes in, gives out and forgets.

pub(crate) mod error;
mod gate;
mod hearing;
pub(crate) mod index;
pub(crate) mod members;
pub(crate) mod repair;
mod saving;
mod shelf;
pub(crate) mod taking;
mod tasks;
pub(crate) mod watchers;
pub(crate) mod wire;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use async_channel::Receiver;
use chinwag::{Bytes, Clock, Code, Node, NodeId, Status, WeakNode};
use tokio::sync::Notify;
use tokio::sync::futures::Notified;

use crate::model::config::Config;
use crate::model::document::{Document, Entry};
use crate::model::key::Key;
use crate::model::limits::{
    BATCH_LEN_MAX, BATCH_MAX, KEYSPACES_MAX, STAMP_SENT_MAX, TAKEN_LEN_MAX,
};
use crate::model::range::{Range, hash_of};
use crate::model::stats::Stats;
use crate::model::{Logged, lock};
use crate::replica::index::{Contents, Index};
use crate::replica::shelf::Shelf;
use crate::replica::wire::{Doc, Invalid, Origin, OriginClaim, ReadTurn, Ticket};
use crate::roster::census::Heard;
use crate::roster::claims::{Bounds, later};
use crate::roster::clocks::Clocks;
use crate::roster::state::State;
use crate::storage::any::{AnyStorage, Closed, Opened, StorageError};

use gate::Gate;
use watchers::Watchers;

/// One replica. Tasks and handlers share it; it does not keep its node alive.
pub(crate) struct Replica {
    pub(crate) me: NodeId,
    counters: Mutex<Stats>,
    node: WeakNode,
    clock: Clock,
    /// `None` once the store was closed.
    storage: Arc<Mutex<Option<Arc<Opened>>>>,
    /// A read of the storage has had to wait.
    has_read_waited: AtomicBool,
    /// Closed when the storage has been dropped.
    is_dropped: Receiver<()>,
    /// The storage has failed, and the log has said so.
    has_failed: AtomicBool,
    /// The wall clock is wrong, and the log has said so.
    is_clock_reported: Logged,
    /// The metadata has no room for the entry `store`, and the log has said so.
    is_entry_reported: Logged,
    shelves: Mutex<BTreeMap<String, Shelf>>,
    /// Held for reading while documents are taken in, and for writing while some are forgotten:
    /// what is being taken in is in the storage before a purge, or meets its turns.
    gate: tokio::sync::RwLock<Gate>,
    /// The number of the gate's last purge: read without it.
    purges: AtomicU64,
    /// A permit for each byte of documents that may be on its way into the storage.
    room: Arc<tokio::sync::Semaphore>,
    /// Locked after `shelves`.
    watchers: Watchers,
    /// The marks as they are saved.
    state: Mutex<Arc<State>>,
    /// Held while the state is changed and saved. It is set while a save has not succeeded.
    saving: tokio::sync::Mutex<bool>,
    turns: AtomicU64,
    pub(crate) config: Config,
    /// What the other replicas have said last.
    heard: Mutex<BTreeMap<NodeId, Heard>>,
    clocks: Mutex<Clocks>,
    /// Whether the node's metadata is to say that it has this replica.
    is_advertised: Mutex<bool>,
    is_ready: AtomicBool,
    /// Wakes the tasks that wait for a change of the census.
    stir: Notify,
}

/// Documents read at once where their lengths are not known: 16 MiB at worst.
const READ_MAX: usize = 16;

/// Why a replica could not do its part.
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
    /// The replica of `node` with what `storage` holds.
    pub(crate) async fn open(
        node: &Node,
        storage: Arc<dyn AnyStorage>,
        config: Config,
    ) -> Result<Self, OpenError> {
        let keyspaces = storage.keyspaces().await.map_err(OpenError::Storage)?;
        let state = saving::load(node, &*storage, keyspaces.is_empty()).await?;
        let (storage, is_dropped) = Opened::new(storage);
        // Turns and purges are counted from here on: past those of a store that was closed in the
        // same run.
        let first = node.now().mono.as_nanos();
        let replica = Self {
            me: node.id(),
            counters: Mutex::default(),
            node: node.downgrade(),
            clock: node.clock(),
            storage: Arc::new(Mutex::new(Some(storage))),
            has_read_waited: AtomicBool::new(false),
            is_dropped,
            has_failed: AtomicBool::new(false),
            is_clock_reported: Logged::default(),
            is_entry_reported: Logged::default(),
            shelves: Mutex::default(),
            gate: tokio::sync::RwLock::new(Gate::new(first)),
            purges: AtomicU64::new(first),
            room: Arc::new(tokio::sync::Semaphore::new(TAKEN_LEN_MAX)),
            watchers: Watchers::default(),
            state: Mutex::new(Arc::new(state)),
            saving: tokio::sync::Mutex::new(false),
            turns: AtomicU64::new(first),
            config,
            heard: Mutex::default(),
            clocks: Mutex::default(),
            is_advertised: Mutex::default(),
            is_ready: AtomicBool::new(false),
            stir: Notify::new(),
        };
        for keyspace in keyspaces {
            let index = replica.read_index(&keyspace).await.map_err(OpenError::Storage)?;
            lock(&replica.shelves).insert(keyspace, Shelf::of(index));
        }
        Ok(replica)
    }

    /// Locks what the replica has counted. No other lock is taken while this one is held.
    pub(crate) fn counters(&self) -> MutexGuard<'_, Stats> {
        lock(&self.counters)
    }

    /// The node, unless it has ended or the store was closed.
    pub(crate) fn node(&self) -> Result<Node, Failure> {
        let is_open = lock(&self.storage).is_some();
        self.node.upgrade().filter(|_| is_open).ok_or(Failure::Closed)
    }

    /// [`Replica::node`] for the start of a user's operation, which may end without a wait. A task
    /// that repeats it yields here now and then.
    pub(crate) async fn node_for_user(&self) -> Result<Node, Failure> {
        self.node.runtime().cooperate().await;
        self.node()
    }

    fn storage(&self) -> Result<Arc<Opened>, StorageError> {
        lock(&self.storage).clone().ok_or_else(|| StorageError::new(Closed))
    }

    /// Gives up the storage, wakes whoever waits by `wake`, and returns when everything that was
    /// under way has given it up, too.
    pub(crate) async fn close(&self, wake: impl FnOnce()) {
        self.release();
        wake();
        self.closed().await;
    }

    /// Waits until the storage has been dropped.
    pub(crate) async fn closed(&self) {
        let _dropped = self.is_dropped.recv().await;
    }

    /// Gives up the storage. It is dropped when nothing is under way on it any more.
    pub(crate) fn release(&self) {
        // Its drop is user code, and runs after the lock is released.
        let storage = lock(&self.storage).take();
        drop(storage);
        self.stir();
        self.watchers.wake_all();
    }

    /// Wakes the tasks that wait for a change of the state or of the live replicas.
    pub(crate) fn stir(&self) {
        self.stir.notify_waiters();
    }

    /// Returns a future that is ready after the next [`Replica::stir`], also if it is polled later.
    pub(crate) fn stirred(&self) -> Notified<'_> {
        self.stir.notified()
    }

    /// Counts a message of a peer that is not allowed, and returns the error that names the field
    /// (docs/protocol.md §6.6.1).
    pub(crate) fn refuse(&self, field: &'static str) -> Status {
        self.counters().refused += 1;
        Invalid(field).into()
    }

    /// Returns what was allowed in a message of a peer, or refuses the message.
    pub(crate) fn checked<T>(&self, checked: Result<T, Invalid>) -> Result<T, Status> {
        checked.map_err(|Invalid(field)| self.refuse(field))
    }

    /// What a message says of this replica. Taken before what is in the message is read, or its
    /// versions chosen (docs/protocol.md §6.5.2). `ticket` is the receiver's, if it has given one.
    pub(crate) fn origin(&self, ticket: Option<Ticket>) -> Result<OriginClaim, Failure> {
        let turn = self.turn()?;
        let cleansed = lock(&self.state).ledger.cleansed;
        Ok(Origin { turn, cleansed, ticket: ticket.unwrap_or_default() }.into())
    }

    /// The next turn of this replica.
    pub(crate) fn turn(&self) -> Result<ReadTurn, Failure> {
        let epoch = self.node()?.epoch().get();
        Ok(ReadTurn { epoch, count: self.turns.fetch_add(1, Ordering::Relaxed) + 1 })
    }

    /// What this replica's wall clock allows peers to say.
    pub(crate) fn bounds(&self) -> Result<Bounds, Failure> {
        Ok(Bounds::at(self.node()?.now().wall))
    }

    pub(crate) fn is_live(&self, node: NodeId) -> bool {
        node == self.me
            || self.node.upgrade().is_some_and(|view| view.members().get(node).is_some())
    }

    /// The other live replicas.
    pub(crate) fn peers(&self) -> Vec<NodeId> {
        self.node.upgrade().map_or_else(Vec::new, |node| members::replicas(&node))
    }

    // ---- giving out ----

    /// The documents of `keys`, in that order.
    pub(crate) async fn get(
        &self,
        keyspace: &str,
        keys: Vec<Key>,
    ) -> Result<Vec<Option<Document>>, StorageError> {
        let keyspace = keyspace.to_owned();
        self.read(move |storage| storage.get(keyspace, keys)).await
    }

    /// The first `max` entries after `after`, in the order of their keys.
    pub(crate) async fn scan(
        &self,
        keyspace: &str,
        after: Option<Key>,
        max: usize,
    ) -> Result<Vec<Entry>, StorageError> {
        let keyspace = keyspace.to_owned();
        self.read(move |storage| storage.scan(keyspace, after, max)).await
    }

    /// The documents of the first of `keys`, as many as fit into a message, and at least one: few
    /// are in memory at once, however long they are.
    pub(crate) async fn get_some(
        &self,
        keyspace: &str,
        keys: &[Key],
    ) -> Result<Vec<(Key, Option<Document>)>, StorageError> {
        self.get_within(keyspace, keys, BATCH_LEN_MAX).await
    }

    /// As [`Replica::get_some`], up to the document that reaches `len_max` bytes.
    pub(crate) async fn get_within(
        &self,
        keyspace: &str,
        keys: &[Key],
        len_max: usize,
    ) -> Result<Vec<(Key, Option<Document>)>, StorageError> {
        let (mut got, mut len) = (Vec::new(), 0);
        for part in keys.chunks(READ_MAX) {
            let documents = self.get(keyspace, part.to_vec()).await?;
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

    /// What others are sent of `got` that nobody has asked for by key: the documents that are
    /// there. One at the end of what receivers allow waits: one whose clock is a little behind
    /// would refuse all that comes with it (docs/protocol.md §6.2.3).
    pub(crate) fn docs(&self, got: &[(Key, Option<Document>)]) -> Result<Vec<Doc>, Failure> {
        let latest = later(self.node()?.now().wall, STAMP_SENT_MAX);
        let is_sent = |document: &Document| document.version.stamp <= latest;
        Ok(Doc::all_of(got.iter().filter(|(_, document)| document.as_ref().is_some_and(is_sent))))
    }

    /// Each keyspace that holds something, with the sum of it.
    pub(crate) fn roots(&self) -> BTreeMap<String, u64> {
        let shelves = lock(&self.shelves);
        let held = shelves.iter().filter(|(_, shelf)| !shelf.index.is_empty());
        held.map(|(name, shelf)| (name.clone(), shelf.index.sum(Range::ALL).sum)).collect()
    }

    /// Looks into the index of a keyspace, which is empty if there is none.
    pub(crate) fn index<T>(&self, keyspace: &str, look: impl FnOnce(&Index) -> T) -> T {
        match lock(&self.shelves).get(keyspace) {
            Some(shelf) => look(&shelf.index),
            None => look(&Index::default()),
        }
    }

    pub(crate) fn contents(&self, keyspace: &str, range: Range) -> Contents {
        self.index(keyspace, |index| index.contents(range))
    }

    /// The keys in `range` after `after`, at most `max`.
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

    /// How many documents and tombstones there are.
    pub(crate) fn held(&self) -> (usize, usize) {
        let shelves = lock(&self.shelves);
        let counts =
            shelves.values().map(|shelf| (shelf.index.documents(), shelf.index.tombstones()));
        counts.fold((0, 0), |sum, count| (sum.0 + count.0, sum.1 + count.1))
    }

    /// Whether nothing is held, and nothing is on its way into the storage.
    pub(crate) fn is_empty(&self) -> bool {
        lock(&self.shelves).values().all(Shelf::is_empty)
    }

    /// The keyspaces, in order.
    pub(crate) fn keyspaces(&self) -> Vec<String> {
        lock(&self.shelves).keys().cloned().collect()
    }

    // ---- below ----

    /// Makes room for `keyspace` if it is not there; `false` if there are too many.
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

    async fn read_index(&self, keyspace: &str) -> Result<Index, StorageError> {
        let mut index = Index::default();
        let mut after = None;
        loop {
            let entries = self.scan(keyspace, after, BATCH_MAX).await?;
            let is_last = entries.len() < BATCH_MAX;
            after = entries.last().map(|entry| entry.key.clone());
            entries.into_iter().for_each(|entry| index.put(entry));
            if is_last {
                return Ok(index);
            }
        }
    }

    /// Counts a failure of the storage. The log has the first one, and that it works again.
    fn counted<T>(&self, result: Result<T, StorageError>) -> Result<T, StorageError> {
        let local = self.me;
        if let Err(error) = &result {
            self.counters().storage_errors += 1;
            if !self.has_failed.swap(true, Ordering::Relaxed) {
                tracing::warn!(target: "chinwag::store", %local, "{error}");
            }
        } else if self.has_failed.load(Ordering::Relaxed) {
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
    /// What the store remembers of the cluster is there and cannot be read. Without it deleted keys
    /// could come back: put the storage back in order, or start with an empty one.
    #[error("what the store remembers of the cluster cannot be read")]
    Mark,
    /// The node has a store, or another service of its name.
    #[error("{0}")]
    Service(#[source] chinwag::AddServiceError),
    /// The node's metadata has no room for the entry `store`.
    #[error("{0}")]
    Metadata(#[source] chinwag::MetadataError),
}
