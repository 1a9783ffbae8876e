//! [`Watchers`]: tracks the changed keys that each watcher has yet to receive
//! (PROTOCOL.md §6.3.11).
//!
//! Suppose that a watcher on A pauses, while B creates and deletes a million keys. A queue of
//! events would grow without bound, or hold up the writes, or drop a delete that the watcher needs.
//!
//! The invariant is that a watcher which catches up has the replica's value of each key, while its
//! backlog stays bounded by the keys that have a document or that it has seen with one.
//!
//! So a watcher's [`WatchInterest`] has only *pending* keys, and no values. A key's *delivery*
//! reads its value at that moment, so several changes of one key are delivered as one. A key that
//! is created and deleted before the watcher has seen it stops being pending.
//!
//! That last rule needs care, because the storage changes before the index does. A delivery can
//! read a document that the index does not have yet, and the watcher is then *ahead* for that key.
//! It counts as having seen the document, so that it learns of a later delete.
//!
//! - The *initial* keys are those that had a document, and not a tombstone, when the watch began.
//!   They are delivered first.
//! - A watcher *reads ahead* the values of its next keys. Those keys stay pending, and a key that
//!   changes meanwhile is read again.
//!
//! The [glossary](crate::glossary) defines the other terms.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::{Arc, Mutex};

use tokio::sync::Notify;

use super::index::Index;
use crate::model::document::Version;
use crate::model::key::Key;
use crate::model::lock;

/// The subscriptions of all watchers of a replica, by keyspace.
#[derive(Default)]
pub(super) struct Watchers(Arc<Mutex<ByKeyspace>>);

type ByKeyspace = BTreeMap<Arc<str>, ByPrefix>;

/// The subscriptions to each prefix, by a number that no other one to that prefix has.
type ByPrefix = BTreeMap<Vec<u8>, BTreeMap<u64, Arc<WatchInterest>>>;

/// A guard that keeps an interest among the [`Watchers`]. Its drop does not lock the index.
pub(crate) struct WatchGuard {
    pub(crate) interest: Arc<WatchInterest>,
    pub(crate) prefix: Vec<u8>,
    number: u64,
    all: Arc<Mutex<ByKeyspace>>,
}

/// The state of a value that a watcher has read ahead, at its delivery.
pub(crate) enum ReadAhead {
    Current,
    /// The key has changed, so it must be read again.
    Outdated,
    /// The document came and went unseen, so there is nothing to deliver.
    Void,
}

/// One watcher's subscription to a key prefix in a keyspace, with its undelivered keys.
pub(crate) struct WatchInterest {
    pub(super) keyspace: Arc<str>,
    pending: Mutex<PendingKeys>,
    /// Notified when a key becomes pending, and when the store is closed.
    pub(crate) waker: Notify,
}

/// The keys that are not yet delivered to a watcher. Each key has a document, or had one when it
/// was last delivered, so the sets stay bounded however slow the watcher is.
#[derive(Default)]
struct PendingKeys {
    /// The undelivered keys that had a document when the watch began.
    initial: BTreeSet<Key>,
    /// The undelivered changed keys. The flag says whether the watcher may have seen a document for
    /// the key, and so must learn of a deletion.
    changed: BTreeMap<Key, bool>,
    /// The keys that had no document in the index when they were delivered. The storage is updated
    /// before the index, so the watcher may still have read a document for them.
    ahead: BTreeSet<Key>,
    /// The pending keys that have not changed since the watcher began to read them ahead.
    unchanged: BTreeSet<Key>,
    /// The changed key that was delivered last. Delivery is round-robin from this key, so a busy
    /// key starves no other.
    last: Option<Key>,
}

/// The subscriptions to one keyspace, in which changes to its index are recorded.
pub(super) struct Watching<'a> {
    by_prefix: &'a ByPrefix,
    /// The watchers to wake once the index is unlocked.
    to_wake: Vec<Arc<WatchInterest>>,
}

impl Watchers {
    /// Subscribes to the keys of `keyspace` that start with `prefix`. Those that have a document in
    /// `index` become the initial keys. Dropping the result ends the subscription.
    pub(super) fn subscribe(&self, keyspace: Arc<str>, prefix: &[u8], index: &Index) -> WatchGuard {
        let initial = index.prefixed(prefix).cloned().collect();
        let pending = Mutex::new(PendingKeys { initial, ..PendingKeys::default() });
        let interest = Arc::new(WatchInterest { keyspace, pending, waker: Notify::new() });

        let mut all = lock(&self.0);
        let by_prefix = all.entry(interest.keyspace.clone()).or_default();
        let interests = by_prefix.entry(prefix.to_vec()).or_default();
        let number = interests.last_key_value().map_or(0, |(last, _)| last + 1);
        interests.insert(number, interest.clone());
        WatchGuard { interest, prefix: prefix.to_vec(), number, all: self.0.clone() }
    }

    /// Calls `change` with the subscriptions to `keyspace`. Returns its result, and the watchers
    /// that the caller must wake once it has unlocked the index.
    pub(super) fn record<T>(
        &self,
        keyspace: &str,
        change: impl FnOnce(&mut Watching<'_>) -> T,
    ) -> (T, Vec<Arc<WatchInterest>>) {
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
            .flat_map(BTreeMap::values)
            .cloned()
            .collect();

        for interest in &all {
            interest.waker.notify_one();
        }
    }
}

impl Drop for WatchGuard {
    fn drop(&mut self) {
        let mut all = lock(&self.all);
        let by_prefix = all.get_mut(&self.interest.keyspace).expect("it lists this subscription");
        let interests = by_prefix.get_mut(&self.prefix).expect("it lists this subscription");

        interests.remove(&self.number);
        if interests.is_empty() {
            by_prefix.remove(&self.prefix);
        }
        if by_prefix.is_empty() {
            all.remove(&self.interest.keyspace);
        }
    }
}

/// Returns the subscriptions whose prefix begins `key`, without visiting all prefixes.
fn interested(by_prefix: &ByPrefix, key: &Key) -> Vec<Arc<WatchInterest>> {
    let mut rest = key.as_bytes();
    let mut found = Vec::new();

    // Each watched prefix of `rest` is also a prefix of the greatest entry up to `rest`. So `rest`
    // can be cut to the bytes that it shares with that entry.
    while let Some((prefix, interests)) =
        by_prefix.range::<[u8], _>((Bound::Unbounded, Bound::Included(rest))).next_back()
    {
        let common_len = prefix.iter().zip(rest).take_while(|(left, right)| left == right).count();
        rest = &rest[..common_len];

        if common_len == prefix.len() {
            found.extend(interests.values().cloned());
            // Only shorter prefixes remain to be found.
            let Some((_, shorter)) = rest.split_last() else { break };
            rest = shorter;
        }
    }
    found
}

impl WatchInterest {
    /// Records a change of `key`. Returns whether the watcher may be waiting for it.
    fn note_change(&self, key: &Key, had_document: bool, has_document: bool) -> bool {
        let pending = &mut *lock(&self.pending);
        pending.unchanged.remove(key);

        // An initial key is pending already, and its delivery will read the new value.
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
        let key = pending.initial.first().or_else(|| pending.next_changed())?.clone();
        pending.take(&key, index);
        Some(key)
    }

    /// Returns up to `max` pending keys that follow `key`, for the watcher to read ahead. They
    /// replace those of the previous call.
    pub(crate) fn begin_read_ahead(&self, key: &Key, max: usize) -> Vec<Key> {
        let mut pending = lock(&self.pending);
        let after = (Bound::Excluded(key), Bound::Unbounded);
        let keys: Vec<Key> = if pending.initial.is_empty() {
            pending.changed.range::<Key, _>(after).take(max).map(|(key, _)| key.clone()).collect()
        } else {
            pending.initial.range::<Key, _>(after).take(max).cloned().collect()
        };

        pending.unchanged = keys.iter().cloned().collect();
        keys
    }

    /// Removes `key`, which the watcher has read ahead, from the pending keys.
    pub(super) fn take_read_ahead(&self, key: &Key, index: &Index) -> ReadAhead {
        let mut pending = lock(&self.pending);
        if !pending.take(key, index) {
            // The key is no longer pending, because it was deleted before the watcher saw it.
            ReadAhead::Void
        } else if pending.unchanged.remove(key) {
            // No change has come since the read ahead began.
            ReadAhead::Current
        } else {
            // The value may have been read before the key's latest change.
            ReadAhead::Outdated
        }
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

impl PendingKeys {
    /// Returns the changed key after the one that was delivered last. At the end, starts again with
    /// the first.
    fn next_changed(&self) -> Option<&Key> {
        let after = self.last.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
        let following = self.changed.range::<Key, _>((after, Bound::Unbounded)).next();
        following.or(self.changed.first_key_value()).map(|(key, _)| key)
    }

    /// Removes `key` for its delivery. Returns whether it was pending.
    fn take(&mut self, key: &Key, index: &Index) -> bool {
        // An initial key is never among the changed ones.
        if self.changed.remove(key).is_some() {
            self.last = Some(key.clone());
        } else if !self.initial.remove(key) {
            return false;
        }

        // The watcher may still read a document from the storage, and must then see it deleted.
        if index.document(key).is_none() {
            self.ahead.insert(key.clone());
        }
        true
    }
}

impl Watching<'_> {
    /// Applies `change` to `index`, and queues `key` for the watchers if its entry has changed.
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

        let version = index.version(key);
        let before = index.document(key);
        let result = change(index);

        // A new tombstone counts even where the index had no document. A watcher may have read one
        // whose merge has yet to return, and which will then never enter the index.
        if index.version(key) != version {
            self.queue_change(interests.into_iter(), key, before, index.document(key));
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
                    self.queue_change(interests.values().cloned(), key, before, after);
                }
            }
        }

        *index = new;
    }

    /// Tells `interests` that the document of `key` has changed from the version `before` to
    /// `after`, and lists those to wake. `None` stands for no document.
    fn queue_change(
        &mut self,
        interests: impl Iterator<Item = Arc<WatchInterest>>,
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

#[cfg(test)]
mod tests;
