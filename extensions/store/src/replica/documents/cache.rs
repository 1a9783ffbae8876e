//! [`ReadCache`]: documents that users have read, so that reading them again takes neither a task
//! nor a thread (PROTOCOL.md §6.1.8).
//!
//! A write renews the keys that are cached, and adds no others, so that an import does not evict
//! the keys which users read. The index answers for absent and deleted keys, so reads of those add
//! no entry.
//!
//! An entry's *slot* is a hash of its keyspace and key, and each slot has at most one entry.

use std::collections::BTreeMap;
use std::sync::Arc;

use chinwag::Bytes;
use chinwag::protocol::id::fnv1a;

use crate::model::document::{Document, Version};
use crate::model::key::Key;
use crate::model::range::hash_of;

/// The approximate bytes of memory that an entry takes besides its key and its value.
const ENTRY_LEN: usize = 200;

/// Documents of all keyspaces, up to a number of bytes. Any of them may be outdated, so a reader
/// names the version that the index has.
pub(super) struct ReadCache {
    /// The entries by [`slot`]. Of two keys with the same slot, only the later one is kept.
    entries: BTreeMap<u64, Box<CacheEntry>>,
    len: usize,
    len_max: usize,
}

struct CacheEntry {
    keyspace: Arc<str>,
    key: Key,
    document: Document,
}

impl ReadCache {
    pub(super) fn new(len_max: usize) -> Self {
        Self { entries: BTreeMap::new(), len: 0, len_max }
    }

    /// Returns the document of `key` if it is cached in exactly this `version`.
    pub(super) fn get(&self, keyspace: &str, key: &Key, version: Version) -> Option<&Document> {
        let document = &self.find(keyspace, key)?.document;
        (document.version == version).then_some(document)
    }

    /// Replaces the document of `key` by `written`, if an older one is cached.
    pub(super) fn renew(&mut self, keyspace: &str, key: &Key, written: &Document) {
        if let Some(cached) = self.find(keyspace, key)
            && cached.document.version < written.version
        {
            self.insert(&cached.keyspace.clone(), key, written);
        }
    }

    fn find(&self, keyspace: &str, key: &Key) -> Option<&CacheEntry> {
        let cached = self.entries.get(&slot(keyspace, key))?;
        // Another key may have the same slot.
        let is_same_key = *cached.keyspace == *keyspace && cached.key == *key;
        is_same_key.then_some(cached)
    }

    /// Caches `document`, unless it is larger than the whole cache. To make room, evicts the
    /// entries in the following slots. That is as good as a random choice.
    pub(super) fn insert(&mut self, keyspace: &Arc<str>, key: &Key, document: &Document) {
        let slot = slot(keyspace, key);
        self.remove(slot);

        let len = entry_len(key, document);
        if len > self.len_max {
            return;
        }
        while self.len + len > self.len_max {
            let next = self.entries.range(slot..).next().or(self.entries.first_key_value());
            let (next_slot, _) = next.expect("`len` counts the entries");
            self.remove(*next_slot);
        }

        // The value is copied, because it may be a slice of a larger buffer.
        let value = document.value.as_deref().map(Bytes::copy_from_slice);
        let document = Document { version: document.version, value };
        let entry = CacheEntry { keyspace: keyspace.clone(), key: key.clone(), document };
        self.entries.insert(slot, Box::new(entry));
        self.len += len;
    }

    fn remove(&mut self, slot: u64) {
        if let Some(cached) = self.entries.remove(&slot) {
            self.len -= entry_len(&cached.key, &cached.document);
        }
    }
}

fn slot(keyspace: &str, key: &Key) -> u64 {
    hash_of(key) ^ fnv1a(keyspace.as_bytes())
}

/// Returns the bytes that an entry counts against the limit.
fn entry_len(key: &Key, document: &Document) -> usize {
    ENTRY_LEN + key.as_bytes().len() + document.value.as_ref().map_or(0, Bytes::len)
}
