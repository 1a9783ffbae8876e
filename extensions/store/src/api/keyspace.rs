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

/// A handle to a *keyspace*: a named set of keys with their values, which every replica holds.
/// [`Store::keyspace`](crate::Store::keyspace) returns the handle, and it is cheap to clone.
///
/// Reads and writes take a [`Consistency`] level, which says how many replicas they wait for. The
/// local replica always takes part, so `One` means the local replica and one other, and `None`
/// means the local replica alone. A read at `Quorum` sees every write that succeeded at `Quorum`
/// before it. Of two writes to one key, the one with the later timestamp wins.
///
/// [`len`](Self::len), [`keys`](Self::keys), [`scan`](Self::scan) and [`watch`](Self::watch) take
/// no level, because they read only the local replica. If they must see all earlier `Quorum`
/// writes, first call [`Store::catch_up`](crate::Store::catch_up).
///
/// # Many writes at once
///
/// The writes of all keyspaces wait in one queue on their replica, and the oldest begins first
/// (PROTOCOL.md §6.1.7). Under overload, callers may give up and drop their writes. The newest
/// writes then take those places in the queue, so that the disk works for callers that are still
/// waiting.
///
/// If you put your own timeout around a write, allow at least 2 s, because the write may wait for
/// most of a second on each of two replicas. The first burst after a start takes about four more
/// syncs of the disk, because the replica is still measuring how fast its disk is.
///
/// Within the queue, no write overtakes an earlier write of the same key. But concurrent writes can
/// change their order outside the queue. So if a write must replace an earlier one, await or drop
/// the earlier write first.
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
    /// it. The other replicas get the write in the background.
    ///
    /// If `value` is a [`View`], a fingerprint of its type is stored with it, so that
    /// [`Keyspace::get_view`] can check the type.
    ///
    /// # Errors
    /// [`WriteError`]. The store never undoes a write, so a failed write may still take effect.
    /// [`WriteError::is_kept`] says whether it was stored.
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
    /// A new replica that is still copying the store cannot tell an absent key from one that it has
    /// yet to copy. So it looks up such a key at `Quorum`, even if `level` is `None`, `One`, `Two`
    /// or `Three`. That read fails if no majority of the voters answers.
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

    /// Reads `key` like [`Keyspace::get`], and returns the value as a [`View`] of `T`. To convert a
    /// value that another method has returned, use [`View::from_stored`].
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
