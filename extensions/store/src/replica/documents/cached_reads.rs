//! The reads of users, which ask the storage only for the keys that memory cannot answer
//! (PROTOCOL.md §6.1.8). The index knows the absent and the deleted keys, and the cache has some
//! values.
//!
//! Suppose that a read takes `a` from the cache, and a batch with `a` and `b` is stored before the
//! storage has read `b`. The user would see half of that batch.
//!
//! The invariant is that a result shows the replica at one moment. So if the storage returns
//! another version than the index had, the read asks it again for all keys.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;

use super::Documents;
use super::cache::ReadCache;
use super::index::Index;
use crate::model::document::{Document, Version};
use crate::model::key::Key;
use crate::model::lock;
use crate::storage::any::StorageError;

/// The answer of the index and the cache to a read.
struct FromMemory {
    /// The result for each key. It is `None` for the `misses`.
    documents: Vec<Option<Document>>,
    misses: Vec<Miss>,
}

/// A key that must be read from the storage.
struct Miss {
    /// The key's position in the read.
    position: usize,
    /// The key's version in the index.
    version: Option<Version>,
}

impl Documents {
    /// Reads the documents of `keys` from memory, or else from the storage within `timeout`.
    pub(crate) async fn get_cached(
        &self,
        keyspace: &Arc<str>,
        keys: &[Key],
        timeout: Duration,
    ) -> Result<Vec<Option<Document>>, StorageError> {
        if !self.uses_cache() {
            return self.get_boxed(keyspace, keys.to_vec(), timeout).await;
        }

        match self.get_from_memory(keyspace, keys) {
            Some(found) if found.misses.is_empty() => Ok(found.documents),
            Some(found) => self.complete(keyspace, keys, found, timeout).await,
            None => self.get_boxed(keyspace, keys.to_vec(), timeout).await,
        }
    }

    /// Brings the cached ones among the `written` documents up to date.
    pub(super) fn renew_cached(&self, keyspace: &str, written: &[(Key, Document)]) {
        if !self.uses_cache() {
            return;
        }

        // Reads may come in between, so that they do not wait for a large batch to be copied.
        for (key, document) in written {
            lock(&self.cache).renew(keyspace, key, document);
        }
    }

    /// Returns whether reads use the cache. A storage that never waits is as fast as it.
    fn uses_cache(&self) -> bool {
        self.has_cache && self.disk.has_waited()
    }

    /// Returns the version of each of `keys` in the index, unless the index is doubtful.
    pub(crate) fn indexed_versions(
        &self,
        keyspace: &str,
        keys: &[Key],
    ) -> Option<Vec<Option<Version>>> {
        self.reliable_index(keyspace, |index| keys.iter().map(|key| index.version(key)).collect())
    }

    /// Calls `look` with the index of `keyspace`, unless that is doubtful.
    fn reliable_index<T>(&self, keyspace: &str, look: impl FnOnce(&Index) -> T) -> Option<T> {
        match lock(&self.keyspace_states).get(keyspace) {
            Some(state) if state.is_doubtful => None,
            Some(state) => Some(look(&state.index)),
            None => Some(look(&Index::default())),
        }
    }

    /// Looks `keys` up in the index and the cache. Returns `None` if neither may be used.
    fn get_from_memory(&self, keyspace: &str, keys: &[Key]) -> Option<FromMemory> {
        // Memory must not hide a failed storage from the user.
        if self.disk.failure().is_some() {
            return None;
        }

        self.reliable_index(keyspace, |index| {
            let cache = lock(&self.cache);
            let mut documents = vec![None; keys.len()];
            let mut misses = Vec::new();

            for (position, key) in keys.iter().enumerate() {
                let entry = index.entry(key);
                let miss = Miss { position, version: entry.map(|entry| entry.version) };
                match entry {
                    // A scan may already have shown the result of a write that the index lacks.
                    _ if self.changing.may_have(key) => misses.push(miss),
                    None => {}
                    Some(entry) if entry.is_tombstone => {
                        documents[position] =
                            Some(Document { version: entry.version, value: None });
                    }
                    Some(entry) => match cache.get(keyspace, key, entry.version) {
                        Some(document) => documents[position] = Some(document.clone()),
                        None => misses.push(miss),
                    },
                }
            }
            FromMemory { documents, misses }
        })
    }

    /// Reads the misses of `found` from the storage, and caches them. Returns the documents of all
    /// `keys`. The box keeps this code out of each crate that awaits a get.
    #[inline(never)]
    fn complete<'a>(
        &'a self,
        keyspace: &'a Arc<str>,
        keys: &'a [Key],
        found: FromMemory,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Vec<Option<Document>>, StorageError>> {
        let FromMemory { mut documents, misses } = found;
        let is_partial = misses.len() < keys.len();

        let read = async move {
            let missed = misses.iter().map(|miss| keys[miss.position].clone()).collect();
            let stored = self.disk.get(keyspace, missed).await?;

            let mut is_later_than_index = false;
            for (miss, document) in misses.iter().zip(stored) {
                is_later_than_index |= miss.version != document.as_ref().map(|it| it.version);
                if let Some(document) = &document {
                    lock(&self.cache).insert(keyspace, &keys[miss.position], document);
                }
                documents[miss.position] = document;
            }

            // A write has landed meanwhile. Its batch may have the keys that came from memory too.
            if is_partial && is_later_than_index {
                return self.disk.get(keyspace, keys.to_vec()).await;
            }
            Ok(documents)
        };
        Box::pin(self.disk.read_within(timeout, read))
    }

    /// Reads from the storage. The box keeps this code out of each crate that awaits a get.
    #[inline(never)]
    fn get_boxed<'a>(
        &'a self,
        keyspace: &'a str,
        keys: Vec<Key>,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Vec<Option<Document>>, StorageError>> {
        Box::pin(self.disk.read_within(timeout, self.disk.get(keyspace, keys)))
    }

    /// Frees the cache of a closed store, and keeps reads that still run from filling it again.
    pub(in crate::replica) fn disable_cache(&self) {
        *lock(&self.cache) = ReadCache::new(0);
    }
}
