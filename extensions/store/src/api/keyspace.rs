//! [`Keyspace`]: reads and writes a named set of documents.

mod grouping;
mod locating;
mod looking;
mod reading;
mod watching;
mod writing;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use chinwag::messages::{Described, Payload};
use chinwag::{Bytes, Consistency, Status, View};
use futures_util::future::BoxFuture;
use tokio::task::unconstrained;

use crate::model::document::Document;
use crate::model::key::{IntoKey, Key};
use crate::model::limits::{
    BATCH_COUNTED_MAX, BATCH_LEN_MAX, BATCH_MAX, KEYSPACES_HELD_MAX, KEYSPACES_MAX, VALUE_LEN_MAX,
};
use crate::replica::error::{LimitError, ReadError, WriteError};
use crate::sync::shared::Shared;

pub(crate) use grouping::Groups;
pub use locating::Located;
pub use looking::Page;
pub use watching::{Update, Watcher};
pub use writing::Written;

/// A handle to a named set of documents, which every replica holds. Cheap to clone.
///
/// Reads and writes take a [`Consistency`] level. The local replica always takes part, so `One`
/// means the local replica and one other, and `None` means the local replica alone.
///
/// # Many writes at once
///
/// The writes of all keyspaces wait in one queue on their replica, oldest first (PROTOCOL.md
/// §6.1.7). While callers give up, the newest writes take their places, so that the disk works for
/// callers that still wait.
///
/// Wait for at least 2 s before you drop a write, because it may queue for most of a second on each
/// of two replicas. After a start, a burst also takes about four more syncs, in which the replica
/// measures its disk.
///
/// No write overtakes a waiting write of the same key. But concurrent writes can change their order
/// outside the queue, so await or drop a write before you begin one that must replace it.
#[derive(Clone)]
pub struct Keyspace {
    shared: Arc<Shared>,
    groups: Arc<Groups>,
    name: Arc<str>,
    /// The number of keyspaces from which a write may not create this one.
    keyspaces_max: usize,
}

impl Keyspace {
    pub(crate) fn new(shared: Arc<Shared>, groups: Arc<Groups>, name: &str) -> Self {
        Self { shared, groups, name: name.into(), keyspaces_max: KEYSPACES_MAX }
    }

    /// Returns a handle for an import, which may bring as many keyspaces as a peer.
    pub(crate) fn for_import(self) -> Self {
        Self { keyspaces_max: KEYSPACES_HELD_MAX, ..self }
    }

    /// Returns the name of the keyspace.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Writes `value` under `key`, and waits until the replicas that `level` requires have stored
    /// it. A [`View`] is stored with the fingerprint of its type, for [`Keyspace::get_view`].
    ///
    /// # Errors
    /// [`WriteError`], which says whether the write may become visible despite the error.
    pub async fn put(
        &self,
        key: impl IntoKey,
        value: impl Into<Bytes>,
        level: Consistency,
    ) -> Result<Written, WriteError> {
        let key = key.into_key().map_err(LimitError::from)?;
        let value = copy_of(&value.into())?;
        self.write_one_boxed((key, Some(value)), level).await
    }

    /// Writes several values. The local replica stores them atomically; on other replicas some may
    /// become visible before the rest.
    ///
    /// # Errors
    /// As [`Keyspace::put`].
    pub async fn put_many<K: IntoKey, V: Into<Bytes>>(
        &self,
        values: impl IntoIterator<Item = (K, V)>,
        level: Consistency,
    ) -> Result<Written, WriteError> {
        let mut len = 0;
        let put = |(key, value): (K, V)| {
            let key = key.into_key()?;
            let value = copy_of(&value.into())?;

            len += key.as_bytes().len() + value.len();
            if len > BATCH_LEN_MAX {
                return Err(LimitError::BatchLen(len));
            }
            Ok((key, Some(value)))
        };
        self.write_boxed(limited(values.into_iter(), put)?, level).await
    }

    /// Deletes a key by writing a tombstone. Deleting an absent key is not an error, because
    /// another replica may hold a write that has not arrived yet.
    ///
    /// # Errors
    /// As [`Keyspace::put`].
    pub async fn delete(
        &self,
        key: impl IntoKey,
        level: Consistency,
    ) -> Result<Written, WriteError> {
        let key = key.into_key().map_err(LimitError::from)?;
        self.write_one_boxed((key, None), level).await
    }

    /// Deletes several keys, with the same atomicity as [`Keyspace::put_many`].
    ///
    /// # Errors
    /// As [`Keyspace::put`].
    pub async fn delete_many<K: IntoKey>(
        &self,
        keys: impl IntoIterator<Item = K>,
        level: Consistency,
    ) -> Result<Written, WriteError> {
        let delete = |key: K| Ok((key.into_key()?, None));
        self.write_boxed(limited(keys.into_iter(), delete)?, level).await
    }

    /// Returns the newest value of `key` among the replicas that `level` requires, or `None` if the
    /// key is absent or deleted.
    ///
    /// Until a new replica has copied the store, it looks up a missing key at `Quorum`, whatever
    /// the level. So a miss can then fail.
    ///
    /// # Errors
    /// [`ReadError`].
    pub async fn get(
        &self,
        key: impl IntoKey,
        level: Consistency,
    ) -> Result<Option<Bytes>, ReadError> {
        let key = key.into_key().map_err(LimitError::from)?;
        let document = self.read_one(key, level).await?;
        Ok(document.and_then(|document| document.value))
    }

    /// Returns the value of `key` like [`Keyspace::get`], as the view that was put there. For the
    /// values of other reads, use [`View::from_stored`].
    ///
    /// # Errors
    /// As [`Keyspace::get`], and [`ReadError::Malformed`] if the value was put as a view of a type
    /// with another layout, or is not a valid `T`.
    pub async fn get_view<T: Payload + Described>(
        &self,
        key: impl IntoKey,
        level: Consistency,
    ) -> Result<Option<View<T>>, ReadError> {
        let view = self.get(key, level).await?.map(View::from_stored).transpose();
        view.map_err(|error| ReadError::Malformed(Arc::new(error)))
    }

    /// Returns the values of `keys` in the same order, with `None` for an absent or deleted key.
    ///
    /// # Errors
    /// As [`Keyspace::get`].
    pub async fn get_many<K: IntoKey>(
        &self,
        keys: impl IntoIterator<Item = K>,
        level: Consistency,
    ) -> Result<Vec<Option<Bytes>>, ReadError> {
        let documents = self.documents(keys, level).await?;
        Ok(documents.into_iter().map(|document| document?.value).collect())
    }

    /// Returns the latest document of each of `keys` in the same order, including tombstones
    /// (records of deletes). `None` means that the key was never written, or its tombstone was
    /// purged.
    ///
    /// # Errors
    /// As [`Keyspace::get`].
    pub async fn documents<K: IntoKey>(
        &self,
        keys: impl IntoIterator<Item = K>,
        level: Consistency,
    ) -> Result<Vec<Option<Document>>, ReadError> {
        let keys = limited(keys.into_iter(), |key| Ok(key.into_key()?))?;
        self.read_boxed(keys, level, self.shared.config.timeout).await
    }

    #[inline(never)]
    fn write_one_boxed(
        &self,
        put: (Key, Option<Bytes>),
        level: Consistency,
    ) -> BoxFuture<'_, Result<Written, WriteError>> {
        Box::pin(unconstrained(self.write_one(put, level)))
    }

    #[inline(never)]
    fn write_boxed(
        &self,
        values: Vec<(Key, Option<Bytes>)>,
        level: Consistency,
    ) -> BoxFuture<'_, Result<Written, WriteError>> {
        Box::pin(unconstrained(self.write(values, level)))
    }

    #[inline(never)]
    fn read_boxed(
        &self,
        keys: Vec<Key>,
        level: Consistency,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Vec<Option<Document>>, ReadError>> {
        Box::pin(unconstrained(self.read(keys, level, timeout)))
    }
}

/// Returns a copy of a value that is written, unless it is too long. The value may be a slice of a
/// large buffer, which the queue of writes or a storage in memory would keep alive.
fn copy_of(value: &[u8]) -> Result<Bytes, LimitError> {
    if value.len() > VALUE_LEN_MAX {
        return Err(LimitError::Value(value.len()));
    }
    Ok(Bytes::copy_from_slice(value))
}

impl fmt::Debug for Keyspace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Keyspace").field("name", &self.name).finish_non_exhaustive()
    }
}

fn refused(why: &str) -> Status {
    Status::new(chinwag::Code::AppError, why)
}

/// Converts `items` into a batch. Fails on the first invalid item, or beyond `BATCH_MAX` items.
fn limited<I, T>(
    mut items: impl Iterator<Item = I>,
    convert: impl FnMut(I) -> Result<T, LimitError>,
) -> Result<Vec<T>, LimitError> {
    let batch: Vec<T> =
        items.by_ref().take(BATCH_MAX + 1).map(convert).collect::<Result<_, _>>()?;
    if batch.len() <= BATCH_MAX {
        return Ok(batch);
    }

    // The error states the number of items, so the remaining ones are counted too.
    let rest = match items.size_hint() {
        (least, Some(most)) if least == most => least,
        _ => items.take(BATCH_COUNTED_MAX - batch.len()).count(),
    };
    Err(LimitError::Batch(batch.len().saturating_add(rest)))
}
