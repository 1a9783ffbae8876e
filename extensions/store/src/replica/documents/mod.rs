//! [`Documents`]: the replica's knowledge of the documents in its storage.
//!
//! The storage has the values. For each keyspace, an *index* in memory has the keys and their
//! versions. Writes, exchanges and watchers decide from the index, so it must match the storage.
//!
//! Suppose that A stores a document of `k` from B, whose clock is an hour ahead. The storage
//! returns an error, but has kept the document. If A trusted its index, its next write of `k` would
//! get a lower version. A would acknowledge that write, and the storage would discard it.
//!
//! So an index is *doubtful* after a write that has failed but may have taken effect, and is then
//! read again from the storage.
//!
//! The *fence* is the lock that keeps writes and removals apart. *Room* is a share of the limited
//! memory for documents that wait for the storage.
//!
//! The [glossary](crate::glossary) defines the other terms.
//!
//! # Invariants
//!
//! - A change reaches the storage first, and then the index. The two differ only in the keys that
//!   are `changing`, or if the index is doubtful. A doubtful index is rebuilt before the next write
//!   (PROTOCOL.md §6.1.3).
//! - Only a [`Storing`](storing::Storing) adds documents, and only a
//!   [`Removing`](removing::Removing) removes them. The two exclude each other. So a peer's message
//!   is either stored before a purge, or checked against that purge (§6.5.2).
//! - The watchers learn of each change of an index before that index is unlocked.
//! - A cached document is used only if the index has exactly its version (§6.1.8).
//!
//! # Order of locks
//!
//! 1. `room`, and then `fence`. Both are held across `await`s, unlike all others.
//! 2. `keyspace_states`
//! 3. `watchers`
//! 4. the pending keys of one watcher
//!
//! No other lock is taken while `cache`, `arriving` or `merging` is held, but a read takes `cache`
//! under lock 2. The disk is never called under the locks 2 to 4.

mod arriving;
pub(crate) mod batch;
mod cache;
mod cached_reads;
mod changing;
mod fence;
pub(crate) mod index;
mod keyspace_state;
mod merging;
pub(crate) mod paging;
mod removing;
pub(super) mod storing;
mod versions;
pub(crate) mod watchers;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use chinwag::{Clock, Node, NodeId, Timestamp};
use tokio::sync::{RwLock, Semaphore};

use super::disk::Disk;
use super::error::Failure;
use super::wire::PurgeToken;
use crate::model::document::{Entry, Version};
use crate::model::key::Key;
use crate::model::limits::{BATCH_MAX, TAKEN_LEN_MAX};
use crate::model::lock;
use crate::model::range::{Range, hash_of};
use crate::storage::any::StorageError;

use arriving::Arriving;
use cache::ReadCache;
use changing::Changing;
use fence::PurgeFence;
use index::{Index, RangeContents};
use keyspace_state::KeyspaceState;
use merging::Merging;
use watchers::{ReadAhead, WatchGuard, WatchInterest, Watchers, Watching};

/// The indexes of all keyspaces, and everything that must change together with them.
pub(crate) struct Documents {
    me: NodeId,
    disk: Arc<Disk>,
    /// The node's causal clock, which stamps local writes.
    clock: Clock,
    keyspace_states: Mutex<BTreeMap<String, KeyspaceState>>,
    cache: Mutex<ReadCache>,
    /// Whether the settings give the cache any memory.
    has_cache: bool,
    changing: Changing,
    arriving: Arriving,
    merging: Merging,
    watchers: Watchers,
    /// The lock that orders writes and purges. Storing holds it for reading, and removing holds it
    /// for writing.
    fence: RwLock<PurgeFence>,
    /// A copy of the fence's purge counter, which can be read without locking the fence.
    purges: AtomicU64,
    /// The memory limit for documents that are being written to the storage: one permit per byte.
    room: Arc<Semaphore>,
}

impl Documents {
    /// Creates an instance without any keyspace. The purge counter starts at `purges`.
    pub(super) fn new(node: &Node, disk: Arc<Disk>, cache_len: usize, purges: u64) -> Self {
        Self {
            me: node.id(),
            disk,
            clock: node.clock(),
            keyspace_states: Mutex::default(),
            cache: Mutex::new(ReadCache::new(cache_len)),
            has_cache: cache_len > 0,
            changing: Changing::new(),
            arriving: Arriving::default(),
            merging: Merging::default(),
            watchers: Watchers::default(),
            fence: RwLock::new(PurgeFence::new(purges)),
            purges: AtomicU64::new(purges),
            room: Arc::new(Semaphore::new(TAKEN_LEN_MAX)),
        }
    }

    /// Builds the indexes of `keyspaces` from the storage. Returns the greatest stamp that this
    /// replica has written in any of them.
    pub(super) async fn load(&self, keyspaces: Vec<String>) -> Result<Timestamp, StorageError> {
        let mut latest_write = Timestamp::default();
        for keyspace in keyspaces {
            let (index, latest_here) = self.read_index(&keyspace).await?;
            lock(&self.keyspace_states).insert(keyspace, KeyspaceState::of(index));
            latest_write = latest_write.max(latest_here);
        }
        Ok(latest_write)
    }

    /// Returns the index of `keyspace`, and the greatest stamp that this replica has written in it.
    async fn read_index(&self, keyspace: &str) -> Result<(Index, Timestamp), StorageError> {
        let mut index = Index::default();
        let mut latest_write = Timestamp::default();
        let mut after = None;
        loop {
            let entries = self.disk.scan(keyspace, after, BATCH_MAX).await?;
            // A storage returns a short page only at the end of the keyspace.
            let is_last_page = entries.len() < BATCH_MAX;
            after = entries.last().map(|entry| entry.key.clone());

            for entry in entries {
                if entry.version.node == self.me {
                    latest_write = latest_write.max(entry.version.stamp);
                }
                index.put(entry);
            }
            if is_last_page {
                return Ok((index, latest_write));
            }
        }
    }

    /// Rebuilds the index of `keyspace` from the storage if it is doubtful (PROTOCOL.md §6.1.3).
    pub(crate) async fn rebuild_if_doubtful(&self, keyspace: &str) -> Result<(), StorageError> {
        if !self.is_doubtful(keyspace) {
            return Ok(());
        }

        let _fence = self.fence.write().await;
        // Another task may have rebuilt the index while this one waited for the fence.
        if !self.is_doubtful(keyspace) {
            return Ok(());
        }

        // Writes wait for the rebuild, so it counts as one long write.
        let (index, _) = self.disk.tracked(0, self.read_index(keyspace)).await?;
        self.change_keyspace(keyspace, |state, watching| {
            watching.replace(&mut state.index, index);
            state.is_doubtful = false;
            state.was_rebuilt = true;
        });
        Ok(())
    }

    fn is_doubtful(&self, keyspace: &str) -> bool {
        lock(&self.keyspace_states).get(keyspace).is_some_and(|state| state.is_doubtful)
    }

    /// Makes the index doubtful, unless the storage has refused the write without trying it.
    /// Without that exception, a replica with a full disk would read all its keys again for each
    /// write of a peer.
    fn note_failed_write(&self, keyspace: &str, error: &StorageError) {
        if !error.is_refusal() {
            self.with_keyspace(keyspace, |state| state.is_doubtful = true);
        }
    }

    /// Calls `act` with the state of `keyspace`, which is created if it is missing. Changes of the
    /// index must use [`Self::change_keyspace`] instead.
    fn with_keyspace<T>(&self, keyspace: &str, act: impl FnOnce(&mut KeyspaceState) -> T) -> T {
        act(lock(&self.keyspace_states).entry(keyspace.to_owned()).or_default())
    }

    /// Runs `change` on the state of `keyspace`. After unlocking, wakes the keyspace's watchers
    /// that have changed keys pending.
    fn change_keyspace<T>(
        &self,
        keyspace: &str,
        change: impl FnOnce(&mut KeyspaceState, &mut Watching<'_>) -> T,
    ) -> T {
        let (result, to_wake) = self.with_keyspace(keyspace, |state| {
            self.watchers.record(keyspace, |watching| change(state, watching))
        });

        for interest in &to_wake {
            interest.waker.notify_one();
        }
        result
    }

    /// Calls `look` with the index of `keyspace`, or with an empty index if the keyspace is
    /// unknown.
    pub(crate) fn index<T>(&self, keyspace: &str, look: impl FnOnce(&Index) -> T) -> T {
        match lock(&self.keyspace_states).get(keyspace) {
            Some(state) => look(&state.index),
            None => look(&Index::default()),
        }
    }

    /// Returns the root hash of each non-empty keyspace, by name. Peers compare the hashes to find
    /// differences.
    pub(crate) fn roots(&self) -> BTreeMap<String, u64> {
        let keyspace_states = lock(&self.keyspace_states);
        let used = keyspace_states.iter().filter(|(_, state)| !state.index.is_empty());
        used.map(|(name, state)| (name.clone(), state.index.sum(Range::ALL).sum)).collect()
    }

    /// Describes the hash range `range` for a peer whose sum of it differs.
    pub(crate) fn contents(&self, keyspace: &str, range: Range) -> RangeContents {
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

    /// Returns the tombstones of `keyspace` up to the stamp `last`, oldest first, in batches. The
    /// index is locked only while a batch is read.
    pub(crate) fn tombstones(
        &self,
        keyspace: &str,
        last: Timestamp,
    ) -> impl Iterator<Item = Vec<(Key, Version)>> {
        let mut after = None;
        std::iter::from_fn(move || {
            let batch: Vec<_> = self.index(keyspace, |index| {
                let remaining = index.tombstones_after(after.clone());
                let due = remaining.take_while(|(version, _)| version.stamp <= last);
                due.take(BATCH_MAX).map(|(version, key)| (key.clone(), *version)).collect()
            });

            let (key, version) = batch.last()?.clone();
            after = Some((version, key));
            Some(batch)
        })
    }

    /// Returns the number of keys with a value and the number of tombstones, over all indexes. They
    /// serve for statistics, logs and the progress of a copy, so it does no harm that they can lag
    /// behind the storage.
    pub(crate) fn held(&self) -> (usize, usize) {
        let mut documents = 0;
        let mut tombstones = 0;
        for state in lock(&self.keyspace_states).values() {
            documents += state.index.documents();
            tombstones += state.index.tombstones();
        }
        (documents, tombstones)
    }

    /// Returns whether all keyspaces are known to be empty, with no local write in progress.
    pub(crate) fn is_empty(&self) -> bool {
        lock(&self.keyspace_states).values().all(KeyspaceState::is_empty)
    }

    /// Returns the names of the keyspaces, sorted.
    pub(crate) fn keyspaces(&self) -> Vec<String> {
        lock(&self.keyspace_states).keys().cloned().collect()
    }

    /// Returns the current purge token, which has the replica's count of purges. A caller takes it
    /// before it sends a request. It then proves that the reply's documents were read after all
    /// those purges (PROTOCOL.md §6.5.2).
    pub(crate) fn token(&self) -> Result<PurgeToken, Failure> {
        let purges = self.purges.load(Ordering::Acquire);
        Ok(PurgeToken { epoch: self.disk.node()?.epoch().get(), purges })
    }

    /// Subscribes to the keys of `keyspace` that start with `prefix`. Dropping the result ends the
    /// subscription.
    pub(crate) fn watch(&self, keyspace: Arc<str>, prefix: &[u8]) -> WatchGuard {
        // The index stays locked, so no change is missed between listing the keys and subscribing.
        self.index(&keyspace.clone(), |index| self.watchers.subscribe(keyspace, prefix, index))
    }

    /// Removes and returns the next key to deliver to a watcher, or `None` if no key is pending.
    pub(crate) fn next_delivery(&self, interest: &WatchInterest) -> Option<Key> {
        self.index(&interest.keyspace, |index| interest.next_delivery(index))
    }

    /// Takes `key`, which a watcher has read ahead, for delivery.
    pub(crate) fn take_read_ahead(&self, interest: &WatchInterest, key: &Key) -> ReadAhead {
        self.index(&interest.keyspace, |index| interest.take_read_ahead(key, index))
    }

    /// Wakes all watchers, so that they notice that the store is closed.
    pub(super) fn wake_watchers(&self) {
        self.watchers.wake_all();
    }
}
