//! Watches the local replica for changes (PROTOCOL.md §6.3.11).

use std::collections::BTreeMap;
use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};

use chinwag::Bytes;
use chinwag::runtime::BoxFuture;
use futures_lite::Stream;

use super::Keyspace;
use crate::model::key::Key;
use crate::replica::documents::watchers::Interest;
use crate::replica::error::ReadError;

/// The current value or the deletion of one key, returned by [`Watcher::next`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Update {
    /// The whole key, with its prefix.
    pub key: Key,
    /// The newest value that the local replica has; `None` if the key is deleted.
    pub value: Option<Bytes>,
}

/// A subscription that yields the current documents under a key prefix, and then their changes. See
/// [`Keyspace::watch`].
///
/// It is a [`Stream`] too, which ends where [`Watcher::next`] returns [`ReadError::Closed`].
pub struct Watcher {
    keyspace: Keyspace,
    prefix: Vec<u8>,
    interest: Arc<Interest>,
    /// The key whose value `next` is reading. It stays set if that read fails or is cancelled, so
    /// that the next call retries the key.
    delivery: Option<Key>,
    /// The step that is under way. The mutex is never locked, and makes the watcher `Sync`.
    step: Mutex<Option<Step>>,
}

/// The read of a key, or a wait for a change, which gives `None`.
type Step = BoxFuture<Option<Result<Update, ReadError>>>;

impl Keyspace {
    /// Watches the keys that begin with `prefix`, which may be empty.
    ///
    /// The watcher first yields the documents that the local replica has now, in key order. It then
    /// yields each change that this replica stores, whichever replica wrote it.
    /// [`Watcher::load`] returns the present documents all at once.
    ///
    /// A slow watcher delays no write and never fails. It skips to the newest value of each key,
    /// and never goes back to an older one. Changes of different keys come in any order, and a
    /// value may come twice.
    ///
    /// ```
    /// # use chinwag_store::{Keyspace, ReadError};
    /// # async fn mirror(flags: &Keyspace) -> Result<(), ReadError> {
    /// let mut watcher = flags.watch("shop/");
    /// let mut mirror = watcher.load().await?;
    /// loop {
    ///     let update = watcher.next().await?;
    ///     match update.value {
    ///         Some(value) => mirror.insert(update.key, value),
    ///         None => mirror.remove(&update.key),
    ///     };
    /// }
    /// # }
    /// ```
    pub fn watch(&self, prefix: impl AsRef<[u8]>) -> Watcher {
        let prefix = prefix.as_ref().to_vec();
        let interest = self.shared.replica.documents.watch(self.name.clone(), &prefix);
        Watcher { keyspace: self.clone(), prefix, interest, delivery: None, step: Mutex::default() }
    }
}

impl Watcher {
    /// Returns all values that the local replica has under the prefix. [`Watcher::next`] then
    /// yields the changes since. If it fails or is dropped, the watcher stays as it was.
    ///
    /// # Errors
    /// As [`Keyspace::keys`]. So a new replica first waits until it has copied the store.
    pub async fn load(&mut self) -> Result<BTreeMap<Key, Bytes>, ReadError> {
        self.keyspace.first_copy().await?;
        drop(self.keyspace.shared.replica.node_for_user().await?);

        let mut fresh = self.keyspace.watch(&self.prefix);
        let mut values = BTreeMap::new();
        while !fresh.interest.has_passed_initial() {
            // A key has no value if it was deleted meanwhile.
            if let Update { key, value: Some(value) } = fresh.next().await? {
                values.insert(key, value);
            }
        }

        *self = fresh;
        Ok(values)
    }

    /// Returns the next document or change, and waits if there is none. It is cancel-safe: dropping
    /// the future loses no update.
    ///
    /// # Errors
    /// [`ReadError::Closed`] once the store is closed or its node has ended.
    /// [`ReadError::Storage`] if the storage failed; the next call tries the same key again.
    pub async fn next(&mut self) -> Result<Update, ReadError> {
        poll_fn(|cx| self.poll_update(cx)).await
    }

    fn poll_update(&mut self, cx: &mut Context<'_>) -> Poll<Result<Update, ReadError>> {
        let Self { keyspace, interest, delivery, step, .. } = self;
        let replica = &keyspace.shared.replica;
        let step = step.get_mut().unwrap_or_else(PoisonError::into_inner);

        loop {
            if replica.node().is_err() {
                *step = None;
                return replica.runtime().poll_cooperate(cx).map(|()| Err(ReadError::Closed));
            }

            let running = step.get_or_insert_with(|| {
                if delivery.is_none() {
                    *delivery = replica.documents.next_delivery(interest);
                }
                Box::pin(take_step(keyspace.clone(), interest.clone(), delivery.clone()))
            });
            let read = ready!(running.as_mut().poll(cx));
            *step = None;

            if let Some(read) = read {
                // After a failure, the next poll reads the same key again.
                if read.is_ok() {
                    *delivery = None;
                }
                return Poll::Ready(read);
            }
        }
    }
}

/// Reads the value of `key`. Without a key it waits until there may be one.
async fn take_step(
    Keyspace { shared, name, .. }: Keyspace,
    interest: Arc<Interest>,
    key: Option<Key>,
) -> Option<Result<Update, ReadError>> {
    let Some(key) = key else {
        interest.waker.notified().await;
        return None;
    };

    let got = shared.replica.disk.get(&name, vec![key.clone()]).await;
    let found = match got {
        Ok(found) => found,
        Err(error) => return Some(Err(ReadError::from(error))),
    };

    let value = found.into_iter().flatten().find_map(|document| document.value);
    if value.is_none() {
        interest.note_absent(&key);
    }
    Some(Ok(Update { key, value }))
}

impl Stream for Watcher {
    type Item = Result<Update, ReadError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        match ready!(self.poll_update(cx)) {
            Err(ReadError::Closed) => Poll::Ready(None),
            next => Poll::Ready(Some(next)),
        }
    }
}

impl fmt::Debug for Watcher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watcher").field("keyspace", &self.keyspace.name).finish_non_exhaustive()
    }
}
