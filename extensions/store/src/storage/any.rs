//! [`AnyStorage`]: a type-erased [`Storage`], so that a store needs no type parameter.

use std::any::Any;
use std::fmt;
use std::ops::{Deref, RangeInclusive};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use async_channel::{Receiver, Sender};
use chinwag::Bytes;
use chinwag::runtime::BoxFuture;
use futures_util::FutureExt as _;

use crate::model::document::{Document, Entry, Version};
use crate::model::key::Key;
use crate::storage::Storage;

/// The type-erased error of a failed [`Storage`] call. Cheap to clone.
#[derive(Clone)]
pub struct StorageError(Arc<dyn std::error::Error + Send + Sync>);

impl StorageError {
    pub(crate) fn new(error: impl std::error::Error + Send + Sync + 'static) -> Self {
        Self(Arc::new(error))
    }

    /// Returns whether writes fail until the storage is reopened, even if reads succeed.
    pub(crate) fn needs_reopening(&self) -> bool {
        #[cfg(feature = "redb")]
        if let Some(super::redb::RedbError::Io(_)) = self.0.downcast_ref() {
            return true;
        }
        self.is_refusal()
    }

    /// Returns whether this error of a `save_mark` shows that the storage will not recover. That is
    /// known only of a `RedbStorage`.
    pub(crate) fn is_permanent(&self) -> bool {
        #[cfg(feature = "redb")]
        if let Some(error) = self.0.downcast_ref::<super::redb::RedbError>() {
            return !error.is_recoverable();
        }
        false
    }

    /// Returns whether the storage has refused the call without trying it.
    pub(crate) fn is_refusal(&self) -> bool {
        #[cfg(feature = "redb")]
        if let Some(super::redb::RedbError::Gone(_)) = self.0.downcast_ref() {
            return true;
        }
        self.lacks_cause()
    }

    /// Returns whether the error only says that an earlier call has failed.
    pub(crate) fn lacks_cause(&self) -> bool {
        #[cfg(feature = "redb")]
        if let Some(super::redb::RedbError::Failed) = self.0.downcast_ref() {
            return true;
        }
        false
    }
}

impl fmt::Debug for StorageError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Display for StorageError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the storage failed: {}", self.0)
    }
}

impl std::error::Error for StorageError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        Some(&*self.0)
    }
}

type Future<T> = BoxFuture<Result<T, StorageError>>;

/// The object-safe form of [`Storage`]. Its futures are boxed and own their arguments, and a panic
/// in the storage becomes an error.
pub(crate) trait AnyStorage: Send + Sync {
    fn keyspaces(&self) -> Future<Vec<String>>;
    fn scan(&self, keyspace: String, after: Option<Key>, max: usize) -> Future<Vec<Entry>>;
    fn get(&self, keyspace: String, keys: Vec<Key>) -> Future<Vec<Option<Document>>>;
    fn get_some(
        &self,
        keyspace: String,
        keys: Vec<Key>,
        len_max: usize,
    ) -> Future<Vec<Option<Document>>>;
    fn merge(&self, keyspace: String, documents: Vec<(Key, Document)>) -> Future<()>;
    fn purge(&self, keyspace: String, entries: Vec<(Key, Version)>) -> Future<()>;
    fn load_mark(&self, name: &'static str) -> Future<Option<Bytes>>;
    fn save_mark(&self, name: &'static str, mark: Bytes) -> Future<()>;
}

/// A storage that a replica has open, with a channel that closes when the last `Arc` of this value
/// is dropped. Closing the store waits on that channel. By then the storage has been dropped too,
/// unless the user holds a clone of it.
pub(crate) struct OpenStorage {
    // Declared first, so that the storage is dropped before the channel closes.
    storage: Arc<dyn AnyStorage>,
    _open: Sender<()>,
}

impl OpenStorage {
    pub(crate) fn new(storage: Arc<dyn AnyStorage>) -> (Arc<Self>, Receiver<()>) {
        let (sender, receiver) = async_channel::bounded(1);
        (Arc::new(Self { storage, _open: sender }), receiver)
    }
}

impl Deref for OpenStorage {
    type Target = dyn AnyStorage;

    fn deref(&self) -> &Self::Target {
        &*self.storage
    }
}

/// Boxes the storage call `work` and converts its error or panic into a `StorageError`, so that a
/// panicking storage does not end the store's tasks.
fn guarded<T, E>(
    work: impl std::future::Future<Output = Result<T, E>> + Send + 'static,
) -> Future<T>
where
    E: std::error::Error + Send + Sync + 'static,
{
    Box::pin(AssertUnwindSafe(work).catch_unwind().map(|done| match done {
        Ok(result) => result.map_err(StorageError::new),
        Err(panic) => {
            chinwag::extension::record_caught_panic();
            Err(StorageError::new(Panicked(words_of(&*panic))))
        }
    }))
}

/// Fails `read` unless its number of results is `allowed`.
fn counted(
    read: Future<Vec<Option<Document>>>,
    allowed: RangeInclusive<usize>,
) -> Future<Vec<Option<Document>>> {
    Box::pin(async move {
        let documents = read.await?;
        if allowed.contains(&documents.len()) {
            Ok(documents)
        } else {
            Err(StorageError::new(WrongCount))
        }
    })
}

fn words_of(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(ToString::to_string);
    text.or_else(|| panic.downcast_ref::<String>().cloned()).unwrap_or_default()
}

impl<S: Storage> AnyStorage for Arc<S> {
    fn keyspaces(&self) -> Future<Vec<String>> {
        let storage = self.clone();
        guarded(async move { Storage::keyspaces(&*storage).await })
    }

    fn scan(&self, keyspace: String, after: Option<Key>, max: usize) -> Future<Vec<Entry>> {
        let storage = self.clone();
        guarded(async move { Storage::scan(&*storage, &keyspace, after.as_ref(), max).await })
    }

    fn get(&self, keyspace: String, keys: Vec<Key>) -> Future<Vec<Option<Document>>> {
        let storage = self.clone();
        let count = keys.len();
        let documents = guarded(async move { Storage::get(&*storage, &keyspace, &keys).await });
        counted(documents, count..=count)
    }

    fn get_some(
        &self,
        keyspace: String,
        keys: Vec<Key>,
        len_max: usize,
    ) -> Future<Vec<Option<Document>>> {
        let storage = self.clone();
        let count = keys.len();
        let read = async move { Storage::get_some(&*storage, &keyspace, &keys, len_max).await };
        counted(guarded(read), count.min(1)..=count)
    }

    fn merge(&self, keyspace: String, documents: Vec<(Key, Document)>) -> Future<()> {
        let storage = self.clone();
        guarded(async move { Storage::merge(&*storage, &keyspace, documents).await })
    }

    fn purge(&self, keyspace: String, entries: Vec<(Key, Version)>) -> Future<()> {
        let storage = self.clone();
        guarded(async move { Storage::purge(&*storage, &keyspace, &entries).await })
    }

    fn load_mark(&self, name: &'static str) -> Future<Option<Bytes>> {
        let storage = self.clone();
        guarded(async move { Storage::load_mark(&*storage, name).await })
    }

    fn save_mark(&self, name: &'static str, mark: Bytes) -> Future<()> {
        let storage = self.clone();
        guarded(async move { Storage::save_mark(&*storage, name, mark).await })
    }
}

/// The error for a storage call that panicked, with the panic's message.
#[derive(Debug, thiserror::Error)]
#[error("it panicked: {0}")]
struct Panicked(String);

/// The error for a storage call made after the store was closed.
#[derive(Debug, thiserror::Error)]
#[error("the store was closed")]
pub(crate) struct Closed;

/// The error for a `Storage::get` or `get_some` that returned too few or too many results.
#[derive(Debug, thiserror::Error)]
#[error("it gave another number of documents than it was asked for keys")]
struct WrongCount;
