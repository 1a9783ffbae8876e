//! Counts and lists the documents of the local replica (PROTOCOL.md §6.3.7).

use std::collections::BTreeSet;
use std::ops::{Bound, RangeBounds};
use std::slice;

use futures_lite::future::yield_now;
use futures_util::future::BoxFuture;
use tokio::task::unconstrained;

use super::Keyspace;
use crate::model::document::{Document, Entry};
use crate::model::key::Key;
use crate::model::limits::BATCH_MAX;
use crate::replica::documents::paging::Listing;
use crate::replica::error::ReadError;

/// One page of a listing of a keyspace, in key order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page<T> {
    /// The items of this page. Only the last page can be empty.
    pub items: Vec<T>,
    /// The key after which the next page begins, or `None` on the last page. Request the next page
    /// with the range `(Bound::Excluded(next), end of the range)`.
    pub next: Option<Key>,
}

impl Keyspace {
    /// Returns the number of keys that have a value in the local replica.
    ///
    /// # Errors
    /// As [`Keyspace::keys`].
    pub async fn len(&self) -> Result<usize, ReadError> {
        self.shared.first_copy().await?;
        drop(self.shared.replica.node_for_user().await?);
        Ok(self.shared.replica.documents.index(&self.name, |index| index.documents()))
    }

    /// Returns whether no key has a value in the local replica.
    ///
    /// # Errors
    /// As [`Keyspace::keys`].
    pub async fn is_empty(&self) -> Result<bool, ReadError> {
        Ok(self.len().await? == 0)
    }

    /// Returns one page of the keys in `range` that have a value in the local replica, in ascending
    /// order. [`Key::prefix_range`] gives the range of all keys with a prefix.
    ///
    /// A page has at most `max` keys, with `max` clamped between 1 and [`BATCH_MAX`]. If more keys
    /// may follow, [`Page::next`] is the key after which the next page begins. Each page is read
    /// when you ask for it, so a later page can show later writes.
    ///
    /// ```
    /// # use front_door as chinwag;
    /// # use std::ops::Bound;
    /// # use chinwag::store::{Key, Keyspace, ReadError};
    /// # async fn all(keyspace: &Keyspace) -> Result<Vec<Key>, ReadError> {
    /// let mut keys = Vec::new();
    /// let mut from = Bound::Unbounded;
    /// loop {
    ///     let page = keyspace.keys((from, Bound::Unbounded), 1_000).await?;
    ///     keys.extend(page.items);
    ///     let Some(next) = page.next else { return Ok(keys) };
    ///     from = Bound::Excluded(next);
    /// }
    /// # }
    /// ```
    ///
    /// # Errors
    /// A new replica first waits until it has copied the store, and fails with
    /// [`ReadError::NotCopied`] after the [`timeout`](crate::StoreExtension::timeout).
    /// [`ReadError::Storage`] if the local storage failed, [`ReadError::Closed`] if the store was
    /// closed or its node has ended.
    pub async fn keys(
        &self,
        range: impl RangeBounds<Key>,
        max: usize,
    ) -> Result<Page<Key>, ReadError> {
        self.keys_boxed(range.start_bound().cloned(), range.end_bound().cloned(), max).await
    }

    #[inline(never)]
    fn keys_boxed(
        &self,
        start: Bound<Key>,
        end: Bound<Key>,
        max: usize,
    ) -> BoxFuture<'_, Result<Page<Key>, ReadError>> {
        Box::pin(unconstrained(async move { self.live_keys(start, &end, max).await }))
    }

    /// Returns one page of the local replica's documents in `range`, in key order, without deleted
    /// keys.
    ///
    /// A page has at most `max` documents, with `max` clamped between 1 and [`BATCH_MAX`]. It has
    /// fewer if their values are long, so a short page need not be the last. Continue from
    /// [`Page::next`] until that is `None`, as with [`Keyspace::keys`].
    ///
    /// # Errors
    /// As [`Keyspace::keys`].
    pub async fn scan(
        &self,
        range: impl RangeBounds<Key>,
        max: usize,
    ) -> Result<Page<(Key, Document)>, ReadError> {
        self.scan_boxed(range.start_bound().cloned(), range.end_bound().cloned(), max).await
    }

    #[inline(never)]
    fn scan_boxed(
        &self,
        mut start: Bound<Key>,
        end: Bound<Key>,
        max: usize,
    ) -> BoxFuture<'_, Result<Page<(Key, Document)>, ReadError>> {
        Box::pin(unconstrained(async move {
            loop {
                let keys = self.live_keys(start, &end, max).await?;
                let page = self.documents_of(keys).await?;
                // All keys of the page may have been deleted since they were listed.
                match page.next {
                    Some(next) if page.items.is_empty() => start = Bound::Excluded(next),
                    _ => return Ok(page),
                }
            }
        }))
    }

    /// Reads the documents of as many `keys` as fit into a page, and leaves out deleted ones.
    async fn documents_of(&self, keys: Page<Key>) -> Result<Page<(Key, Document)>, ReadError> {
        let Page { items: keys, mut next } = keys;
        let replica = &self.shared.replica;
        let reading = replica.get_some(&self.name, &keys);
        let got = replica.disk.read_within(replica.config.timeout, reading).await?;
        if got.len() < keys.len() {
            next = got.last().map(|(key, _)| key.clone());
        }

        let document = |(key, document): (Key, Option<Document>)| Some((key, document?));
        let held = got.into_iter().filter_map(document);
        let items = held.filter(|(_, document)| !document.is_tombstone()).collect();
        Ok(Page { items, next })
    }

    /// Returns the first `max` keys between `start` and `end` that have a value, with `max` clamped
    /// between 1 and `BATCH_MAX`. Passes deleted keys in steps, between which other tasks can run.
    async fn live_keys(
        &self,
        mut start: Bound<Key>,
        end: &Bound<Key>,
        max: usize,
    ) -> Result<Page<Key>, ReadError> {
        self.shared.first_copy().await?;
        let max = max.clamp(1, BATCH_MAX);

        let mut keys = Vec::new();
        let mut deleted = 0;
        loop {
            // A few deleted keys cost a few more entries, and a long run of them doubles the step.
            let step = BATCH_MAX.min(max - keys.len() + deleted);
            let Page { items, next } = self.live_among(start, end, step).await?;
            deleted += step - items.len();
            keys.extend(items);

            let is_full = keys.len() >= max;
            match next {
                None if keys.len() <= max => return Ok(Page { items: keys, next: None }),
                Some(next) if !is_full => start = Bound::Excluded(next),
                _ => break,
            }
            yield_now().await;
        }

        keys.truncate(max);
        Ok(Page { next: keys.last().cloned(), items: keys })
    }

    /// Returns the keys with a value among the first `max` candidates between `start` and `end`.
    /// The index names the candidates, so tombstones cost nothing unless the storage has failed.
    async fn live_among(
        &self,
        start: Bound<Key>,
        end: &Bound<Key>,
        max: usize,
    ) -> Result<Page<Key>, ReadError> {
        let replica = &self.shared.replica;
        drop(replica.node_for_user().await?);

        let listing = replica.documents.list(&self.name, &(start.as_ref(), end.as_ref()), max);
        let Some(Listing { mut keys, uncertain }) = listing else {
            let Page { items, next } = self.entries(start, end, max).await?;
            let live = items.into_iter().filter(|entry| !entry.is_tombstone);
            return Ok(Page { items: live.map(|entry| entry.key).collect(), next });
        };

        let next = if keys.len() == max { keys.last().cloned() } else { None };
        let absent = self.absent_among(&uncertain).await?;
        keys.retain(|key| !absent.contains(key));
        Ok(Page { items: keys, next })
    }

    /// Returns those of `keys` that have no value in the storage.
    async fn absent_among(&self, mut keys: &[Key]) -> Result<BTreeSet<Key>, ReadError> {
        let replica = &self.shared.replica;
        let mut absent = BTreeSet::new();
        while !keys.is_empty() {
            let reading = replica.get_some(&self.name, keys);
            let got = replica.disk.read_within(replica.config.timeout, reading).await?;
            keys = &keys[got.len()..];

            for (key, document) in got {
                if document.is_none_or(|document| document.is_tombstone()) {
                    absent.insert(key);
                }
            }
        }
        Ok(absent)
    }

    /// Returns one page of the stored entries (keys and versions) between `start` and `end`,
    /// including those of deleted keys. `max` is the page size, from 1 to `BATCH_MAX`.
    async fn entries(
        &self,
        start: Bound<Key>,
        end: &Bound<Key>,
        max: usize,
    ) -> Result<Page<Entry>, ReadError> {
        let replica = &self.shared.replica;
        let timeout = replica.config.timeout;

        // A scan begins after a key, so an included start is read separately.
        let (mut items, after) = match start {
            Bound::Unbounded => (Vec::new(), None),
            Bound::Excluded(key) => (Vec::new(), Some(key)),
            Bound::Included(key) => {
                let got = self.read_local(slice::from_ref(&key), timeout).await?;
                let first = got.into_iter().flatten().map(|document| document.entry(key.clone()));
                (first.collect(), Some(key))
            }
        };
        let scanned =
            replica.disk.read_within(timeout, replica.disk.scan(&self.name, after, max)).await?;
        let is_last = scanned.len() < max;
        items.extend(scanned);

        let has_more = !is_last || items.len() > max;
        let mut next = if has_more { Some(items[max - 1].key.clone()) } else { None };
        items.truncate(max);

        // A scan has no upper bound, so the page may reach beyond `end`.
        let is_within = |key: &Key| match end {
            Bound::Unbounded => true,
            Bound::Included(end) => key <= end,
            Bound::Excluded(end) => key < end,
        };
        if items.last().is_some_and(|entry| !is_within(&entry.key)) {
            items.retain(|entry| is_within(&entry.key));
            next = None;
        }
        Ok(Page { items, next })
    }
}
