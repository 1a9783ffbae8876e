//! [`Storage`]: where one replica keeps its documents.

pub(crate) mod any;
pub(crate) mod memory;
#[cfg(feature = "redb")]
pub(crate) mod redb;
#[cfg(feature = "suite")]
pub mod suite;

use std::future::Future;
use std::sync::Arc;

use chinwag::Bytes;

use crate::model::document::{Document, Entry, Version};
use crate::model::key::Key;

/// The most documents per read when their sizes are unknown: at most 16 MiB of values.
pub(crate) const READ_MAX: usize = 16;

/// The backend in which one replica keeps its documents, such as memory, a file or a database.
/// [`MemoryStorage`](crate::MemoryStorage) is one implementation. `chinwag::store::suite` has the
/// tests that every implementation must pass.
///
/// All methods take `&self` and may run concurrently. An implementation must guarantee:
///
/// * **Durability.** Once [`merge`](Self::merge), [`purge`](Self::purge) or
///   [`save_mark`](Self::save_mark) returns `Ok`, its effect survives a crash of the process, and
///   later calls see it. A replica's acknowledgements rely on this.
/// * **Atomicity.** Each of these writes happens entirely or not at all, even if the process dies
///   in the middle.
/// * **No late effects.** After an error, or when its future is dropped, a write may or may not
///   have happened; the store reads the storage to find out. The write must not take effect later
///   than that.
/// * **The greatest version wins.** For each key, `merge` keeps the greatest [`Version`] among the
///   stored and the given documents. So neither order nor repetition matters, and no write is lost
///   to a race.
pub trait Storage: Send + Sync + 'static {
    /// The error of a failed call. Users see its message in `WriteError` and `ReadError`.
    type Error: std::error::Error + Send + Sync + 'static;

    /// Returns the sorted names of the keyspaces that hold a document or a tombstone.
    fn keyspaces(&self) -> impl Future<Output = Result<Vec<String>, Self::Error>> + Send;

    /// Returns the first `max` entries of `keyspace` in key order, tombstones included. They begin
    /// after the key `after`, or at the start if it is `None`.
    ///
    /// Fewer than `max` entries mean that no more follow. An unknown keyspace has no entries.
    fn scan(
        &self,
        keyspace: &str,
        after: Option<&Key>,
        max: usize,
    ) -> impl Future<Output = Result<Vec<Entry>, Self::Error>> + Send;

    /// Returns one result for each of `keys`, in the same order: its document or tombstone, or
    /// `None` if the key was never written or was purged.
    fn get(
        &self,
        keyspace: &str,
        keys: &[Key],
    ) -> impl Future<Output = Result<Vec<Option<Document>>, Self::Error>> + Send;

    /// Like [`get`](Self::get), but may return only the first results, and at least one. It should
    /// stop after the document with which the values reach `len_max` bytes.
    ///
    /// The store reads all pages with this method. The default reads 16 keys. Implement it if a
    /// call of your storage costs much more than a key. It then gets up to 1,024 keys while reads
    /// are quick, so if writes must wait for a read, also stop when one takes long.
    fn get_some(
        &self,
        keyspace: &str,
        keys: &[Key],
        len_max: usize,
    ) -> impl Future<Output = Result<Vec<Option<Document>>, Self::Error>> + Send {
        let _ = len_max;
        self.get(keyspace, &keys[..keys.len().min(READ_MAX)])
    }

    /// Atomically stores each of `documents` whose version is greater than the stored version of
    /// its key. A key may occur more than once. If the versions are equal, the stored document
    /// stays.
    fn merge(
        &self,
        keyspace: &str,
        documents: Vec<(Key, Document)>,
    ) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// Atomically removes each key of `entries` that is stored with exactly the given version,
    /// whether as a document or a tombstone. A keyspace that becomes empty ceases to exist.
    fn purge(
        &self,
        keyspace: &str,
        entries: &[(Key, Version)],
    ) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// Returns the mark last saved under `name`, or `None` if there is none.
    ///
    /// A mark is a named record of the store's own metadata, outside all keyspaces. Marks record
    /// which replicas are known and how far tombstones were purged.
    fn load_mark(
        &self,
        name: &str,
    ) -> impl Future<Output = Result<Option<Bytes>, Self::Error>> + Send;

    /// Durably saves `mark` (a record of the store's own metadata) under `name`, replacing any
    /// earlier one.
    fn save_mark(
        &self,
        name: &str,
        mark: Bytes,
    ) -> impl Future<Output = Result<(), Self::Error>> + Send;
}

/// A shared storage. A program can keep a clone to read the store's contents, but only the store
/// may write to it.
impl<S: Storage> Storage for Arc<S> {
    type Error = S::Error;

    async fn keyspaces(&self) -> Result<Vec<String>, Self::Error> {
        S::keyspaces(self).await
    }

    async fn scan(
        &self,
        keyspace: &str,
        after: Option<&Key>,
        max: usize,
    ) -> Result<Vec<Entry>, Self::Error> {
        S::scan(self, keyspace, after, max).await
    }

    async fn get(
        &self,
        keyspace: &str,
        keys: &[Key],
    ) -> Result<Vec<Option<Document>>, Self::Error> {
        S::get(self, keyspace, keys).await
    }

    async fn get_some(
        &self,
        keyspace: &str,
        keys: &[Key],
        len_max: usize,
    ) -> Result<Vec<Option<Document>>, Self::Error> {
        S::get_some(self, keyspace, keys, len_max).await
    }

    async fn merge(
        &self,
        keyspace: &str,
        documents: Vec<(Key, Document)>,
    ) -> Result<(), Self::Error> {
        S::merge(self, keyspace, documents).await
    }

    async fn purge(&self, keyspace: &str, entries: &[(Key, Version)]) -> Result<(), Self::Error> {
        S::purge(self, keyspace, entries).await
    }

    async fn load_mark(&self, name: &str) -> Result<Option<Bytes>, Self::Error> {
        S::load_mark(self, name).await
    }

    async fn save_mark(&self, name: &str, mark: Bytes) -> Result<(), Self::Error> {
        S::save_mark(self, name, mark).await
    }
}

/// Collects `documents`, and stops after the one with which their values reach `len_max` bytes.
fn collect_within<E>(
    documents: impl Iterator<Item = Result<Option<Document>, E>>,
    len_max: usize,
) -> Result<Vec<Option<Document>>, E> {
    let mut found = Vec::with_capacity(documents.size_hint().0);
    let mut len = 0;
    for document in documents {
        let document = document?;
        let value = document.as_ref().and_then(|document| document.value.as_ref());
        len += value.map_or(0, Bytes::len);
        found.push(document);
        if len >= len_max {
            break;
        }
    }
    Ok(found)
}
