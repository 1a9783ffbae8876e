//! [`Watchers`]: tracks the changed keys that each watcher has yet to receive (PROTOCOL.md
//! §6.3.11).
//!
//! - A watcher's [`Interest`] has its *pending* keys, but no values. A value is read from the
//!   storage at the key's *delivery*, so several changes of one key are delivered as one.
//! - The *initial* keys are those that had a document when the watch began, and not a tombstone.
//!   They come first.
//! - The storage changes before the index does. So a watcher can read a document that the index
//!   does not have yet, and is then *ahead* for that key.
//!
//! The [glossary](crate::glossary) defines the other terms.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::{Arc, Mutex, Weak};

use tokio::sync::Notify;

use super::index::Index;
use crate::model::document::Version;
use crate::model::key::Key;
use crate::model::lock;

/// The subscriptions of all watchers of a replica, by keyspace.
#[derive(Default)]
pub(super) struct Watchers(Mutex<BTreeMap<Arc<str>, ByPrefix>>);

type ByPrefix = BTreeMap<Vec<u8>, Vec<Weak<Interest>>>;

/// One watcher's subscription to a key prefix in a keyspace, with its undelivered keys.
pub(crate) struct Interest {
    pub(super) keyspace: Arc<str>,
    pending: Mutex<Pending>,
    /// Notified when a key becomes pending, and when the store is closed.
    pub(crate) waker: Notify,
}

/// The keys not yet delivered to a watcher. Each key has a document, or had one when it was last
/// delivered, so the sets stay bounded however slow the watcher is.
#[derive(Default)]
struct Pending {
    /// The undelivered keys that had a document when the watch began.
    initial: BTreeSet<Key>,
    /// The undelivered changed keys. The flag says whether the watcher may have seen a document for
    /// the key, and so must learn of a deletion.
    changed: BTreeMap<Key, bool>,
    /// The keys that had no document in the index when they were delivered. The storage is updated
    /// before the index, so the watcher may still have read a document for them.
    ahead: BTreeSet<Key>,
    /// The changed key that was delivered last. Delivery is round-robin from this key, so a busy
    /// key starves no other.
    last: Option<Key>,
}

/// The subscriptions to one keyspace, in which changes to its index are recorded.
pub(super) struct Watching<'a> {
    by_prefix: &'a ByPrefix,
    /// The watchers to wake once the index is unlocked.
    to_wake: Vec<Arc<Interest>>,
}

impl Watchers {
    /// Subscribes to the keys of `keyspace` that start with `prefix`. Those that have a document in
    /// `index` become the initial keys. Dropping the result ends the subscription.
    pub(super) fn subscribe(
        &self,
        keyspace: Arc<str>,
        prefix: &[u8],
        index: &Index,
    ) -> Arc<Interest> {
        let initial = index.prefixed(prefix).cloned().collect();
        let pending = Mutex::new(Pending { initial, ..Pending::default() });
        let interest = Arc::new(Interest { keyspace, pending, waker: Notify::new() });

        // Dropping a watcher takes no lock, so the subscriptions that have ended are removed here.
        let mut all = lock(&self.0);
        all.retain(|_, by_prefix| {
            remove_ended(by_prefix);
            !by_prefix.is_empty()
        });

        let by_prefix = all.entry(interest.keyspace.clone()).or_default();
        by_prefix.entry(prefix.to_vec()).or_default().push(Arc::downgrade(&interest));
        interest
    }

    /// Calls `change` with the subscriptions to `keyspace`. Returns its result, and the watchers
    /// that the caller must wake once it has unlocked the index.
    pub(super) fn record<T>(
        &self,
        keyspace: &str,
        change: impl FnOnce(&mut Watching<'_>) -> T,
    ) -> (T, Vec<Arc<Interest>>) {
        let all = lock(&self.0);
        let none = ByPrefix::new();
        let by_prefix = all.get(keyspace).unwrap_or(&none);

        let mut watching = Watching { by_prefix, to_wake: Vec::new() };
        let result = change(&mut watching);
        (result, watching.to_wake)
    }

    /// Wakes every watcher, after the subscriptions are unlocked.
    pub(super) fn wake_all(&self) {
        let all: Vec<_> = lock(&self.0)
            .values()
            .flat_map(BTreeMap::values)
            .flatten()
            .filter_map(Weak::upgrade)
            .collect();

        for interest in &all {
            interest.waker.notify_one();
        }
    }
}

/// Removes the subscriptions whose watchers were dropped, and the prefixes that have none left.
fn remove_ended(by_prefix: &mut ByPrefix) {
    by_prefix.retain(|_, interests| {
        interests.retain(|interest| interest.strong_count() > 0);
        !interests.is_empty()
    });
}

/// Returns the subscriptions whose prefix begins `key`, without visiting all prefixes.
fn interested(by_prefix: &ByPrefix, key: &Key) -> Vec<Arc<Interest>> {
    let mut rest = key.as_bytes();
    let mut found = Vec::new();

    // Each prefix of `rest` that is watched is also a prefix of the last entry up to `rest`.
    while let Some((prefix, interests)) =
        by_prefix.range::<[u8], _>((Bound::Unbounded, Bound::Included(rest))).next_back()
    {
        let common_len = prefix.iter().zip(rest).take_while(|(left, right)| left == right).count();
        rest = &rest[..common_len];

        if common_len == prefix.len() {
            found.extend(interests.iter().filter_map(Weak::upgrade));
            // Only shorter prefixes remain to be found.
            let Some((_, shorter)) = rest.split_last() else { break };
            rest = shorter;
        }
    }
    found
}

impl Interest {
    /// Records a change of `key`. Returns whether the watcher may be waiting for it.
    fn note_change(&self, key: &Key, had_document: bool, has_document: bool) -> bool {
        let pending = &mut *lock(&self.pending);
        // The key is yet to be delivered, and its value is only read then.
        if pending.initial.contains(key) {
            return false;
        }

        let was_ahead = pending.ahead.remove(key);
        // A key that is pending already keeps its flag, because it was not delivered in between.
        let flag = pending.changed.entry(key.clone()).or_insert(was_ahead || had_document);
        let may_have_seen = *flag;

        // A document that came and went unseen needs no event. That keeps the set bounded.
        if !may_have_seen && !has_document {
            pending.changed.remove(key);
        }

        // With more pending keys, an earlier change has woken the watcher already.
        pending.changed.len() == 1
    }

    /// Removes and returns the next key to deliver: initial keys first, then changed keys. Returns
    /// `None` if no key is pending.
    pub(super) fn next_delivery(&self, index: &Index) -> Option<Key> {
        let mut pending = lock(&self.pending);
        let key = match pending.initial.pop_first() {
            Some(key) => key,
            None => pending.pop_changed()?,
        };

        // The watcher may still read a document from the storage, and must then see it deleted.
        if index.document(&key).is_none() {
            pending.ahead.insert(key.clone());
        }
        Some(key)
    }

    /// Records that the watcher found no document for `key` in the storage, so it needs no later
    /// deletion event for the key.
    pub(crate) fn note_absent(&self, key: &Key) {
        lock(&self.pending).ahead.remove(key);
    }

    /// Returns whether every key that existed at the start of the watch has been taken for
    /// delivery.
    pub(crate) fn has_passed_initial(&self) -> bool {
        lock(&self.pending).initial.is_empty()
    }
}

impl Pending {
    /// Removes and returns the changed key after the one that was delivered last. At the end,
    /// starts again with the first.
    fn pop_changed(&mut self) -> Option<Key> {
        let after = self.last.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
        let following = self.changed.range::<Key, _>((after, Bound::Unbounded)).next();
        let next = following.or(self.changed.first_key_value());
        self.last = next.map(|(key, _)| key.clone());

        let (key, _) = self.changed.remove_entry::<Key>(self.last.as_ref()?)?;
        Some(key)
    }
}

impl Watching<'_> {
    /// Applies `change` to `index`, and queues `key` for the watchers if its document has changed.
    pub(super) fn change<T>(
        &mut self,
        index: &mut Index,
        key: &Key,
        change: impl FnOnce(&mut Index) -> T,
    ) -> T {
        let interests = interested(self.by_prefix, key);
        if interests.is_empty() {
            return change(index);
        }

        let before = index.document(key);
        let result = change(index);
        let after = index.document(key);

        if before != after {
            self.queue_change(interests.into_iter(), key, before, after);
        }
        result
    }

    /// Replaces `index` with `new`, and queues for the watchers each key whose document differs.
    pub(super) fn replace(&mut self, index: &mut Index, new: Index) {
        for (prefix, interests) in self.by_prefix {
            for key in index.prefixed(prefix).chain(new.prefixed(prefix)) {
                let before = index.document(key);
                let after = new.document(key);
                if before != after {
                    let live = interests.iter().filter_map(Weak::upgrade);
                    self.queue_change(live, key, before, after);
                }
            }
        }

        *index = new;
    }

    /// Tells `interests` that the document of `key` has changed from the version `before` to
    /// `after`, and lists those to wake. `None` stands for no document.
    fn queue_change(
        &mut self,
        interests: impl Iterator<Item = Arc<Interest>>,
        key: &Key,
        before: Option<Version>,
        after: Option<Version>,
    ) {
        for interest in interests {
            if interest.note_change(key, before.is_some(), after.is_some()) {
                self.to_wake.push(interest);
            }
        }
    }
}
