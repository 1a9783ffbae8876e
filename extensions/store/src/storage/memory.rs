//! [`MemoryStorage`]: a storage in memory.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Bound;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use chinwag::Bytes;

use crate::model::document::{Document, Entry, Version};
use crate::model::key::Key;
use crate::storage::{Storage, collect_within};

/// A storage that keeps documents in memory, so they are lost when the process ends.
///
/// Clones share their contents. Keep a clone to carry the documents over to a new node in the same
/// process.
#[derive(Clone, Default)]
pub struct MemoryStorage {
    held: Arc<Mutex<MemoryContents>>,
}

#[derive(Default)]
struct MemoryContents {
    keyspaces: BTreeMap<String, BTreeMap<Key, Document>>,
    marks: BTreeMap<String, Bytes>,
}

impl MemoryStorage {
    /// Creates an empty storage.
    pub fn new() -> Self {
        Self::default()
    }

    fn held(&self) -> MutexGuard<'_, MemoryContents> {
        // No user code runs under the lock, so the contents are consistent even after a panic.
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Storage for MemoryStorage {
    type Error = !;

    async fn keyspaces(&self) -> Result<Vec<String>, !> {
        Ok(self.held().keyspaces.keys().cloned().collect())
    }

    async fn scan(&self, keyspace: &str, after: Option<&Key>, max: usize) -> Result<Vec<Entry>, !> {
        Ok(self.entries(keyspace, after, max))
    }

    async fn get(&self, keyspace: &str, keys: &[Key]) -> Result<Vec<Option<Document>>, !> {
        self.documents(keyspace, keys, usize::MAX)
    }

    async fn get_some(
        &self,
        keyspace: &str,
        keys: &[Key],
        len_max: usize,
    ) -> Result<Vec<Option<Document>>, !> {
        self.documents(keyspace, keys, len_max)
    }

    async fn merge(&self, keyspace: &str, documents: Vec<(Key, Document)>) -> Result<(), !> {
        self.insert_newer(keyspace, documents);
        Ok(())
    }

    async fn purge(&self, keyspace: &str, entries: &[(Key, Version)]) -> Result<(), !> {
        self.remove_exact(keyspace, entries);
        Ok(())
    }

    async fn load_mark(&self, name: &str) -> Result<Option<Bytes>, !> {
        Ok(self.held().marks.get(name).cloned())
    }

    async fn save_mark(&self, name: &str, mark: Bytes) -> Result<(), !> {
        let _replaced = { self.held().marks.insert(name.to_owned(), mark) };
        Ok(())
    }
}

// Unlike the bodies of `async fn`s, these are compiled only in this crate.
impl MemoryStorage {
    fn entries(&self, keyspace: &str, after: Option<&Key>, max: usize) -> Vec<Entry> {
        let held = self.held();
        let Some(documents) = held.keyspaces.get(keyspace) else { return Vec::new() };
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let range = documents.range::<Key, _>((from, Bound::Unbounded));
        range.take(max).map(|(key, document)| document.entry(key.clone())).collect()
    }

    fn documents(
        &self,
        keyspace: &str,
        keys: &[Key],
        len_max: usize,
    ) -> Result<Vec<Option<Document>>, !> {
        let held = self.held();
        let documents = held.keyspaces.get(keyspace);
        let found = keys.iter().map(|key| documents?.get(key).cloned());
        collect_within(found.map(Ok), len_max)
    }

    fn insert_newer(&self, keyspace: &str, documents: Vec<(Key, Document)>) {
        if documents.is_empty() {
            return;
        }

        // Dropping a value can run user code (`Bytes::from_owner`), so discarded documents are
        // dropped only after the lock is released.
        let mut dropped = Vec::new();
        let mut held = self.held();
        let stored = held.keyspaces.entry(keyspace.to_owned()).or_default();
        for (key, document) in documents {
            match stored.get_mut(&key) {
                Some(old) if old.version < document.version => {
                    dropped.push(std::mem::replace(old, document));
                }
                Some(_) => dropped.push(document),
                None => _ = stored.insert(key, document),
            }
        }
        drop(held);
    }

    fn remove_exact(&self, keyspace: &str, entries: &[(Key, Version)]) {
        // `dropped` is declared before the guard, so the documents are dropped after the lock is
        // released, as in `insert_newer`.
        let mut dropped = Vec::new();
        let mut held = self.held();
        let Some(stored) = held.keyspaces.get_mut(keyspace) else { return };

        for (key, version) in entries {
            if stored.get(key).is_some_and(|stored| stored.version == *version) {
                dropped.extend(stored.remove_entry(key));
            }
        }

        if stored.is_empty() {
            held.keyspaces.remove(keyspace);
        }
    }
}

/// Shows only the number of documents, because they may be large.
impl fmt::Debug for MemoryStorage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let held = self.held();
        let documents: usize = held.keyspaces.values().map(BTreeMap::len).sum();
        f.debug_struct("MemoryStorage").field("documents", &documents).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::future::Future;
    use std::pin::pin;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::{Context, Poll, Waker};

    use super::*;

    /// Polls `future` once and returns its result. A `MemoryStorage` call never waits.
    fn now<T>(future: impl Future<Output = Result<T, !>>) -> T {
        match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(Ok(done)) => done,
            Poll::Pending => panic!("it waits for nothing"),
        }
    }

    /// The owner of a value's bytes. Its drop reads the storage and increments the counter.
    struct Owner(MemoryStorage, Arc<AtomicUsize>);

    impl AsRef<[u8]> for Owner {
        fn as_ref(&self) -> &[u8] {
            b"value"
        }
    }

    impl Drop for Owner {
        fn drop(&mut self) {
            now(self.0.keyspaces());
            self.1.fetch_add(1, Ordering::SeqCst);
        }
    }

    /// Dropping an `Owner` under the storage's lock would deadlock.
    #[test]
    fn values_are_dropped_while_nothing_is_locked() {
        let storage = MemoryStorage::new();
        let dropped = Arc::<AtomicUsize>::default();
        let value = || Bytes::from_owner(Owner(storage.clone(), dropped.clone()));
        let key = Key::new(b"key".to_vec()).expect("short");
        let put = |at| {
            let version = version(at);
            let document = Document { version, value: Some(value()) };
            now(storage.merge("keys", vec![(key.clone(), document)]));
        };
        [2, 3, 1].into_iter().for_each(put);
        assert_eq!(dropped.load(Ordering::SeqCst), 2, "the older one, and one that came late");
        now(storage.purge("keys", &[(key.clone(), version(3))]));
        assert_eq!(dropped.load(Ordering::SeqCst), 3);
        (0..2).for_each(|_| now(storage.save_mark("mark", value())));
        assert_eq!(dropped.load(Ordering::SeqCst), 4);
    }

    fn version(at: u64) -> Version {
        Version { stamp: chinwag::Timestamp::from_raw(at), node: 1.into() }
    }
}
