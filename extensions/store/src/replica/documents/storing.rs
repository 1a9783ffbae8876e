//! [`Storing`]: the right to add documents to one keyspace, during which nothing is purged.
//!
//! Suppose that a delayed message brings A an old document of `k`. A has yet to purge the tombstone
//! of `k`, so the message passes the check for stale ones. If the purge ran just then, A would find
//! that it lacks `k`, and store the document. The deleted key would be back.
//!
//! The invariant is that no removal comes between a write's checks and its entry into the index. So
//! all these steps are methods of one guard, which shares the *fence*, the lock that a removal
//! needs exclusively. The guard is given out only when the index is not *doubtful*, that is, when
//! no failed write may have made it differ from the storage.
//!
//! Before a write takes the guard, it reserves *room*: its share of the limited memory for
//! documents that wait for the storage.
//!
//! The [glossary](crate::glossary) defines the other terms.

use chinwag::protocol::time::WallTime;
use chinwag::{Bytes, NodeId, Timestamp};
use tokio::sync::{OwnedSemaphorePermit, RwLockReadGuard};

use super::Documents;
use super::batch::WriteBatch;
use super::fence::PurgeFence;
use crate::model::document::{Document, Version};
use crate::model::key::Key;
use crate::model::limits::{CLOCK_APART_MAX, DOCUMENT_LEN_MIN, TAKEN_LEN_MAX};
use crate::model::lock;
use crate::replica::error::Failure;
use crate::replica::wire::{Freshness, PurgeToken};
use crate::roster::raw::later;
use crate::storage::any::StorageError;

/// A guard that holds the fence for reading. Many writes may hold one at once.
pub(crate) struct Storing<'a> {
    documents: &'a Documents,
    keyspace: &'a str,
    fence: RwLockReadGuard<'a, PurgeFence>,
}

/// Documents with their keys.
type Keyed = Vec<(Key, Document)>;

/// Returns the bytes of room that keys and their values need. The result is capped at
/// `TAKEN_LEN_MAX`, so that even the largest batch fits when it is alone.
pub(crate) fn room_for<'a>(values: impl Iterator<Item = (&'a Key, Option<&'a Bytes>)>) -> u32 {
    let mut total = 0;
    for (key, value) in values {
        let len = size_of::<(Key, Document)>() + key.as_bytes().len() + value.map_or(0, Bytes::len);
        total += len.max(DOCUMENT_LEN_MIN);
    }
    u32::try_from(total.min(TAKEN_LEN_MAX)).unwrap_or(u32::MAX)
}

impl Documents {
    /// Reserves `len` bytes of room if they are free now.
    pub(crate) fn try_reserve_room(&self, len: u32) -> Option<OwnedSemaphorePermit> {
        self.room.clone().try_acquire_many_owned(len).ok()
    }

    /// Waits until `len` bytes of room are free, and reserves them.
    pub(crate) async fn reserve_room(&self, len: u32) -> Result<OwnedSemaphorePermit, Failure> {
        self.room.clone().acquire_many_owned(len).await.map_err(|_| Failure::Closed)
    }

    /// Locks the fence for reading, which blocks purges. First rebuilds the index of `keyspace` if
    /// it is doubtful.
    pub(crate) async fn begin_storing<'a>(
        &'a self,
        keyspace: &'a str,
    ) -> Result<Storing<'a>, StorageError> {
        loop {
            self.rebuild_if_doubtful(keyspace).await?;

            // Another write may fail while this one waits for the fence.
            let fence = self.fence.read().await;
            if !self.is_doubtful(keyspace) {
                return Ok(Storing { documents: self, keyspace, fence });
            }
        }
    }

    /// Returns the lowest stamp for a new local write, when the wall clock reads `wall`.
    fn stamp_at(&self, wall: WallTime) -> Timestamp {
        // The causal clock never runs backwards. If the wall clock jumped far ahead and back, that
        // clock stays ahead until a restart, so use the wall clock instead (PROTOCOL.md §6.2.5).
        let causal = self.clock.now();
        if causal > later(wall, CLOCK_APART_MAX) { Timestamp::at(wall) } else { causal }
    }
}

impl Storing<'_> {
    /// Returns a purge token for the refusal if a message of `sender` is stale, which means that
    /// its documents may predate a purge. `epoch` is that of the local node (PROTOCOL.md §6.5.2).
    pub(crate) fn token_if_stale(
        &self,
        sender: NodeId,
        freshness: &Freshness,
        epoch: u64,
    ) -> Option<PurgeToken> {
        if self.fence.admits(sender, freshness, epoch) {
            return None;
        }
        Some(PurgeToken { epoch, purges: self.fence.purges() })
    }

    /// Creates the keyspace's state if it is missing. Returns `false` instead if the keyspace is
    /// empty, and `max` others are in use.
    pub(crate) fn ensure_keyspace(&self, max: usize) -> bool {
        let mut keyspace_states = lock(&self.documents.keyspace_states);
        // The limit never refuses a write to a keyspace that is in use.
        if keyspace_states.get(self.keyspace).is_some_and(|state| !state.is_empty()) {
            return true;
        }

        // Empty keyspaces, such as those whose keys were all purged, do not count.
        if keyspace_states.len() >= max {
            keyspace_states.retain(|_, state| !state.is_empty());
        }
        if keyspace_states.len() >= max {
            return false;
        }

        keyspace_states.entry(self.keyspace.to_owned()).or_default();
        true
    }

    /// Returns the version of the key's document or tombstone, or `None` if the key is absent.
    pub(crate) fn version(&self, key: &Key) -> Option<Version> {
        self.documents.index(self.keyspace, |index| index.version(key))
    }

    /// Returns the number of `documents` that are older than the replica's version of their key.
    pub(crate) fn count_superseded(&self, documents: &[(Key, Document)]) -> usize {
        self.documents.index(self.keyspace, |index| {
            let superseded =
                documents.iter().filter(|(key, sent)| index.version(key) > Some(sent.version));
            superseded.count()
        })
    }

    /// Reserves a version for each value of `batch` whose caller still waits (PROTOCOL.md §6.2.2,
    /// §6.2.6). Returns the documents, and the positions of the values that were left out. Returns
    /// `None` and reserves nothing if a key already has the greatest possible stamp.
    pub(crate) fn reserve_versions(
        &self,
        mut batch: WriteBatch,
        wall: WallTime,
        watermark: Timestamp,
    ) -> Option<(Keyed, Vec<usize>)> {
        // One lock covers the check for cancelled values and the reservations. Suppose that a
        // caller gives up, and writes the key again. Its first value was then either left out, or
        // has a reserved version that the second write exceeds.
        self.documents.with_keyspace(self.keyspace, |state| {
            let cancelled = batch.remove_cancelled();

            let mut documents = Vec::with_capacity(batch.values.len());
            for (key, value) in batch.values {
                let now = self.documents.stamp_at(wall);
                let Some(version) = state.reserve(&key, now, watermark, self.documents.me) else {
                    state.release_all(&documents);
                    return None;
                };
                documents.push((key, Document { version, value }));
            }
            Some((documents, cancelled))
        })
    }

    /// Ends the reservations of `documents`, once they are stored or have failed.
    pub(crate) fn release_versions(&self, documents: &[(Key, Document)]) {
        self.documents.with_keyspace(self.keyspace, |state| state.release_all(documents));
    }

    /// Stores those of a peer's `documents` that the replica lacks. If another task is storing one
    /// of them, waits for that task instead (PROTOCOL.md §6.1.7).
    pub(crate) async fn store_missing(&self, mut documents: Keyed) -> Result<(), StorageError> {
        // A rebuilt index may list documents that are not durable, so none can be skipped.
        if self.documents.with_keyspace(self.keyspace, |state| state.was_rebuilt) {
            return self.store(&documents).await;
        }

        while !documents.is_empty() {
            // This future is created first, so that it notices a claim that ends during the checks.
            let claim_ended = self.documents.arriving.released();
            self.documents.index(self.keyspace, |index| {
                documents.retain(|(key, sent)| index.version(key) < Some(sent.version));
            });

            if let Some(claim) = self.documents.arriving.claim(&mut documents) {
                let load = TAKEN_LEN_MAX - self.documents.room.available_permits();
                let began = self.documents.disk.runtime().now().mono;
                self.store(&claim.documents).await?;
                self.documents.disk.queue.note_write_of_peer(load, began);
            } else if !documents.is_empty() {
                // Other tasks are storing the rest. They may fail, so the index is checked again.
                claim_ended.await;
            }
        }
        Ok(())
    }

    /// Merges `documents` into the storage, then into the index. A storage error can make the index
    /// doubtful.
    pub(crate) async fn store(&self, documents: &[(Key, Document)]) -> Result<(), StorageError> {
        let disk = &self.documents.disk;
        // Closing the store waits for this handle, and so for the update of the index.
        let storage = disk.storage()?;
        let _change = self.documents.changing.begin(documents);
        let _running = self.documents.merging.begin(self.keyspace, documents);

        let merge = storage.merge(self.keyspace.to_owned(), documents.to_vec());
        let merged = disk.tracked(documents.len(), merge).await;
        if let Err(error) = disk.note_result(merged) {
            self.documents.note_failed_write(self.keyspace, &error);
            return Err(error);
        }

        self.documents.renew_cached(self.keyspace, documents);
        self.documents.change_keyspace(self.keyspace, |state, watching| {
            for (key, document) in documents {
                let entry = document.entry(key.clone());
                watching.change(&mut state.index, key, |index| index.put(entry));
            }
        });
        Ok(())
    }
}
