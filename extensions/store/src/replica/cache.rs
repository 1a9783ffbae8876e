//! [`ReadCache`]: documents that users have read, so that reading them again takes neither a task
//! nor a thread (PROTOCOL.md §6.1.8).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chinwag::Bytes;
use chinwag::protocol::id::fnv1a;
use futures_util::future::BoxFuture;

use super::Replica;
use crate::model::document::Document;
use crate::model::key::Key;
use crate::model::lock;
use crate::model::range::hash_of;
use crate::storage::any::StorageError;

/// The approximate bytes of memory that an entry takes besides its key and its value.
const ENTRY_LEN: usize = 200;

impl Replica {
    /// Reads the documents of `keys` from the cache, or else from the storage within `timeout`.
    pub(crate) async fn get_cached(
        &self,
        keyspace: &Arc<str>,
        keys: Vec<Key>,
        timeout: Duration,
    ) -> Result<Vec<Option<Document>>, StorageError> {
        // A storage that never waits is as fast as the cache.
        if self.config.read_cache_len == 0 || !self.has_storage_waited() {
            return self.get_boxed(keyspace, keys, timeout).await;
        }
        if let Some(documents) = self.cached(keyspace, &keys) {
            return Ok(documents);
        }
        let documents = self.get_boxed(keyspace, keys.clone(), timeout).await?;
        for (key, document) in keys.into_iter().zip(&documents) {
            if let Some(document) = document {
                lock(&self.cache).insert(keyspace, key, document);
            }
        }
        Ok(documents)
    }

    /// Reads from the storage. The box keeps this code out of each crate that awaits a get.
    #[inline(never)]
    fn get_boxed<'a>(
        &'a self,
        keyspace: &'a str,
        keys: Vec<Key>,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Vec<Option<Document>>, StorageError>> {
        Box::pin(self.read_within(timeout, self.get(keyspace, keys)))
    }

    /// Returns the documents of `keys`, if the cache has the current version of each.
    fn cached(&self, keyspace: &str, keys: &[Key]) -> Option<Vec<Option<Document>>> {
        if self.storage_failure().is_some() {
            return None;
        }
        // A scan may already have shown the result of a write that the index lacks.
        if keys.iter().any(|key| self.changing.may_have(key)) {
            return None;
        }
        let cache = lock(&self.cache);
        let found = keys.iter().map(|key| cache.get(keyspace, key).cloned());
        let documents: Vec<Document> = found.collect::<Option<_>>()?;
        drop(cache);
        let shelves = lock(&self.shelves);
        let shelf = shelves.get(keyspace)?;
        let is_current =
            |(key, it): (&Key, &Document)| shelf.index.version(key) == Some(it.version);
        if shelf.is_doubtful || !keys.iter().zip(&documents).all(is_current) {
            return None;
        }
        Some(documents.into_iter().map(Some).collect())
    }
}

/// Documents of all keyspaces, up to a number of bytes. Writes never touch it, so any of them may
/// be outdated.
pub(super) struct ReadCache {
    /// The entries by [`slot`]. Of two keys with the same slot, only the later one is kept.
    entries: BTreeMap<u64, Box<Cached>>,
    len: usize,
    len_max: usize,
}

struct Cached {
    keyspace: Arc<str>,
    key: Key,
    document: Document,
}

impl ReadCache {
    pub(super) fn new(len_max: usize) -> Self {
        Self { entries: BTreeMap::new(), len: 0, len_max }
    }

    fn get(&self, keyspace: &str, key: &Key) -> Option<&Document> {
        let cached = self.entries.get(&slot(keyspace, key))?;
        (*cached.keyspace == *keyspace && cached.key == *key).then_some(&cached.document)
    }

    /// Evicts the entries in the following slots. That is as good as a random choice.
    fn insert(&mut self, keyspace: &Arc<str>, key: Key, document: &Document) {
        let slot = slot(keyspace, &key);
        self.remove(slot);
        let len = entry_len(&key, document);
        if len > self.len_max {
            return;
        }
        while self.len + len > self.len_max {
            let next = self.entries.range(slot..).next().or(self.entries.first_key_value());
            self.remove(*next.expect("`len` counts the entries").0);
        }
        // The value is copied, because it may be a slice of a larger buffer.
        let value = document.value.as_deref().map(Bytes::copy_from_slice);
        let document = Document { version: document.version, value };
        self.entries.insert(slot, Box::new(Cached { keyspace: keyspace.clone(), key, document }));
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

fn entry_len(key: &Key, document: &Document) -> usize {
    ENTRY_LEN + key.as_bytes().len() + document.value.as_ref().map_or(0, Bytes::len)
}
