//! Lists keys from the index, and reads their documents with few calls of the storage
//! (PROTOCOL.md §6.3.7).
//!
//! The index lists keys without reading the disk, and without visiting tombstones. But a write
//! reaches the storage first. Suppose that a delete of `k` is stored, and not yet in the index. A
//! user's get finds no `k`, and a listing from the index would then show `k` again.
//!
//! A listing must not contradict an earlier read. So it marks as *uncertain* each key that a
//! running write creates or deletes, and the caller asks the storage about those keys.

use std::collections::BTreeSet;
use std::ops::RangeBounds;

use chinwag::Bytes;

use super::Documents;
use crate::model::document::Document;
use crate::model::key::Key;
use crate::storage::any::StorageError;

/// The first keys of a range that may have a value.
pub(crate) struct Listing {
    /// The keys in ascending order.
    pub(crate) keys: Vec<Key>,
    /// Those of `keys` that a running write creates or deletes. Only the storage knows whether they
    /// have a value.
    pub(crate) uncertain: Vec<Key>,
}

/// The result of one read of the storage.
pub(crate) struct PagePart {
    /// The first of the requested keys, each with its document or tombstone if it has one.
    pub(crate) documents: Vec<(Key, Option<Document>)>,
    /// The bytes of those keys and their values.
    pub(crate) len: usize,
}

impl Documents {
    /// Returns the first `max` keys in `range` that may have a value. Returns `None` if the caller
    /// must scan the storage instead.
    pub(crate) fn list(
        &self,
        keyspace: &str,
        range: &impl RangeBounds<Key>,
        max: usize,
    ) -> Option<Listing> {
        // The running writes are read before the index, so none is missed: a write that has ended
        // by now is in the index, or has made the index doubtful.
        let mut merged = self.merging.within(keyspace, range);
        // A doubtful index may lack the effect of a failed write. And an answer from memory would
        // hide a failed storage from the user.
        if self.is_doubtful(keyspace) || self.disk.failure().is_some() {
            return None;
        }

        let mut keys = self.index(keyspace, |index| {
            let keys = Vec::from_iter(index.within(range).take(max).cloned());
            // The page is full, so keys beyond its end belong to the next one.
            if keys.len() == max {
                merged.retain(|merged| Some(&merged.key) <= keys.last());
            }
            // Only two kinds of write change the listing: a delete of a key that has a value, and a
            // put of a key that has none.
            merged.retain(|merged| merged.is_tombstone == index.document(&merged.key).is_some());
            keys
        });

        let uncertain = BTreeSet::from_iter(merged.into_iter().map(|merged| merged.key));
        keys.extend(uncertain.iter().cloned());
        keys.sort();
        keys.dedup();
        keys.truncate(max);

        let uncertain = keys.iter().filter(|key| uncertain.contains(*key)).cloned().collect();
        Some(Listing { keys, uncertain })
    }

    /// Reads the documents of one or more of the first `keys`, in one call of the storage. The
    /// result ends at the latest with the document that reaches `len_max` bytes.
    pub(crate) async fn get_part(
        &self,
        keyspace: &str,
        keys: &[Key],
        len_max: usize,
    ) -> Result<PagePart, StorageError> {
        let keys = &keys[..keys.len().min(self.disk.pace.keys_max())];
        let runtime = self.disk.runtime();
        let began = runtime.now().mono;
        let found = self.disk.get_some(keyspace, keys.to_vec(), len_max).await?;
        self.disk.pace.note_read(found.len(), runtime.now().mono.since(began));

        let mut part = PagePart { documents: Vec::with_capacity(found.len()), len: 0 };
        for (key, document) in keys.iter().zip(found) {
            let value = document.as_ref().and_then(|document| document.value.as_ref());
            part.len += key.as_bytes().len() + value.map_or(0, Bytes::len);
            part.documents.push((key.clone(), document));
            if part.len >= len_max {
                break;
            }
        }
        Ok(part)
    }
}
