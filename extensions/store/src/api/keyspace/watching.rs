//! Watches the local replica for changes (PROTOCOL.md §6.3.11).

use std::collections::BTreeMap;
use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};
use std::vec;

use chinwag::Bytes;
use chinwag::runtime::BoxFuture;
use futures_lite::Stream;
use tokio::task::unconstrained;

use super::Keyspace;
use crate::model::key::Key;
use crate::model::limits::BATCH_MAX;
use crate::replica::documents::paging::PagePart;
use crate::replica::documents::watchers::{ReadAhead, WatchGuard, WatchInterest};
use crate::replica::error::ReadError;

/// The bytes of keys and values at which a watcher's page ends. Each slow watcher holds a page, so
/// it is far smaller than that of a scan.
const PAGE_LEN_MAX: usize = 256 << 10;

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
    subscription: WatchGuard,
    /// The key whose value `next` is reading. It stays set if that read fails or is cancelled, so
    /// that the next call retries the key.
    delivery: Option<Key>,
    /// The updates that were read ahead, and are yet to be delivered.
    page: vec::IntoIter<Update>,
    /// The most keys of the next page. It doubles while pages are short, so that few long values
    /// are read in vain.
    page_max: usize,
    /// The step that is under way. The mutex is never locked, and makes the watcher `Sync`.
    step: Mutex<Option<WatchStep>>,
}

/// The read of one or more keys, or a wait for a change, which gives `None`.
type WatchStep = BoxFuture<Option<Result<PagePart, ReadError>>>;

impl Keyspace {
    /// Watches the keys that begin with `prefix`, which may be empty.
    ///
    /// The watcher first yields the documents that the local replica has now, in key order. It then
    /// yields each change that this replica stores, whichever replica wrote it.
    /// [`Watcher::load`] returns the present documents all at once.
    ///
    /// A watcher that you read slowly delays no write, and does not fail for being slow. If a key
    /// changes several times before you read it, the watcher yields only the newest value, and it
    /// never goes back to an older one. Changes of different keys come in any order, and the same
    /// value may come twice.
    ///
    /// On a new replica, the watcher lacks keys until the replica has copied the store.
    /// [`Watcher::load`] waits for that copy.
    ///
    /// ```
    /// # use front_door as chinwag;
    /// # use chinwag::store::{Keyspace, ReadError};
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
        Watcher {
            keyspace: self.clone(),
            subscription: self.shared.replica.documents.watch(self.name.clone(), prefix.as_ref()),
            delivery: None,
            page: vec::IntoIter::default(),
            page_max: 1,
            step: Mutex::default(),
        }
    }
}

impl Watcher {
    /// Returns all values that the local replica has under the prefix. [`Watcher::next`] then
    /// yields the changes since. If it fails or is dropped, the watcher stays as it was.
    ///
    /// # Errors
    /// As [`Keyspace::keys`]. So a new replica first waits until it has copied the store.
    pub async fn load(&mut self) -> Result<BTreeMap<Key, Bytes>, ReadError> {
        self.keyspace.shared.first_copy().await?;
        drop(self.keyspace.shared.replica.node_for_user().await?);

        let mut fresh = self.keyspace.watch(&self.subscription.prefix);
        let mut values = BTreeMap::new();
        while !fresh.subscription.interest.has_passed_initial() {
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
        let update = ready!(self.poll_delivery(cx))?;
        if update.value.is_none() {
            self.subscription.interest.note_absent(&update.key);
        }
        Poll::Ready(Ok(update))
    }

    fn poll_delivery(&mut self, cx: &mut Context<'_>) -> Poll<Result<Update, ReadError>> {
        loop {
            let running = self.step.get_mut().unwrap_or_else(PoisonError::into_inner).take();
            let replica = &self.keyspace.shared.replica;
            if replica.node().is_err() {
                return replica.runtime().poll_cooperate(cx).map(|()| Err(ReadError::Closed));
            }

            if running.is_none()
                && self.delivery.is_none()
                && let Some(update) = self.advance()
            {
                return Poll::Ready(Ok(update));
            }

            let mut step = running.unwrap_or_else(|| self.begin_step());
            match step.as_mut().poll(cx) {
                Poll::Pending => {
                    self.step = Mutex::new(Some(step));
                    return Poll::Pending;
                }
                Poll::Ready(None) => {}
                Poll::Ready(Some(Ok(part))) => return Poll::Ready(Ok(self.finish_read(part))),
                Poll::Ready(Some(Err(error))) => {
                    // The next poll reads the same key alone, because a later one may be at fault.
                    self.page_max = 1;
                    return Poll::Ready(Err(error));
                }
            }
        }
    }

    /// Takes the next pending key. Returns its update if that was read ahead and is still current.
    /// Otherwise the key becomes the `delivery`.
    fn advance(&mut self) -> Option<Update> {
        let documents = &self.keyspace.shared.replica.documents;
        let interest = &self.subscription.interest;

        for update in self.page.by_ref() {
            match documents.take_read_ahead(interest, &update.key) {
                ReadAhead::Current => return Some(update),
                ReadAhead::Outdated => {
                    self.delivery = Some(update.key);
                    return None;
                }
                ReadAhead::Void => {}
            }
        }

        // This frees the page's memory, which an idle watcher would keep.
        self.page = vec::IntoIter::default();
        self.delivery = documents.next_delivery(interest);
        None
    }

    /// Returns the read of the `delivery`, and of a new page if the last one is used up. Without a
    /// delivery, the step waits until there may be one.
    fn begin_step(&self) -> WatchStep {
        let interest = &self.subscription.interest;
        let Some(key) = &self.delivery else {
            return Box::pin(wait_for_change(interest.clone()));
        };

        let mut keys = vec![key.clone()];
        if self.page.as_slice().is_empty() {
            keys.extend(interest.begin_read_ahead(key, self.page_max - 1));
        }

        let Keyspace { shared, name, .. } = self.keyspace.clone();
        Box::pin(unconstrained(async move {
            let part = shared.replica.documents.get_part(&name, &keys, PAGE_LEN_MAX).await;
            Some(part.map_err(ReadError::from))
        }))
    }

    /// Returns the update of the `delivery`, and keeps the rest of `part` as the page.
    fn finish_read(&mut self, PagePart { documents, len }: PagePart) -> Update {
        let count = documents.len();
        let mut updates = documents.into_iter().map(|(key, document)| Update {
            key,
            value: document.and_then(|document| document.value),
        });
        let first = updates.next().expect("a part has at least one key");
        self.delivery = None;

        if self.page.as_slice().is_empty() {
            self.page = Vec::from_iter(updates).into_iter();
            self.page_max = if 2 * len <= PAGE_LEN_MAX { BATCH_MAX.min(2 * count) } else { count };
        }
        first
    }
}

async fn wait_for_change(interest: Arc<WatchInterest>) -> Option<Result<PagePart, ReadError>> {
    interest.waker.notified().await;
    None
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
