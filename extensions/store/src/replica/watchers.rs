//! [`Watchers`]: tracks the changed keys that each watcher has yet to receive (PROTOCOL.md
//! §6.3.11).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::{Arc, Mutex, Weak};

use tokio::sync::Notify;

use super::Replica;
use super::index::Index;
use super::shelf::Shelf;
use crate::model::key::Key;
use crate::model::lock;

/// The subscriptions of all watchers of a replica, by keyspace.
#[derive(Default)]
pub(super) struct Watchers(Mutex<BTreeMap<Arc<str>, ByPrefix>>);

type ByPrefix = BTreeMap<Vec<u8>, Vec<Weak<Interest>>>;

/// One watcher's subscription to a key prefix in a keyspace, with its undelivered keys.
pub(crate) struct Interest {
    keyspace: Arc<str>,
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

/// The next key to deliver to a watcher, and whether it belongs to the initial listing.
#[derive(Clone, Debug)]
pub(crate) struct Turn {
    pub(crate) key: Key,
    pub(crate) is_initial: bool,
}

/// The subscriptions to one keyspace, in which changes to its index are recorded.
pub(super) struct Watching<'a> {
    by_prefix: &'a ByPrefix,
    /// The watchers to wake once the index is unlocked.
    to_wake: Vec<Arc<Interest>>,
}

impl Watchers {
    /// Adds a subscription, and drops those that have ended.
    fn add(&self, prefix: &[u8], interest: &Arc<Interest>) {
        let mut all = lock(&self.0);
        all.retain(|_, by_prefix| {
            by_prefix.retain(|_, interests| {
                interests.retain(|it| it.strong_count() > 0);
                !interests.is_empty()
            });
            !by_prefix.is_empty()
        });
        let by_prefix = all.entry(interest.keyspace.clone()).or_default();
        by_prefix.entry(prefix.to_vec()).or_default().push(Arc::downgrade(interest));
    }

    pub(super) fn wake_all(&self) {
        let all: Vec<_> = lock(&self.0)
            .values()
            .flat_map(BTreeMap::values)
            .flatten()
            .filter_map(Weak::upgrade)
            .collect();
        all.iter().for_each(|interest| interest.waker.notify_one());
    }
}

/// Returns the subscriptions whose prefix begins `key`.
fn interested(by_prefix: &ByPrefix, key: &Key) -> Vec<Arc<Interest>> {
    let (mut rest, mut found) = (key.as_bytes(), Vec::new());
    // Each prefix of `rest` that is watched is also a prefix of the last entry up to `rest`.
    while let Some((prefix, interests)) =
        by_prefix.range::<[u8], _>((Bound::Unbounded, Bound::Included(rest))).next_back()
    {
        rest = &rest[..prefix.iter().zip(rest).take_while(|(a, b)| a == b).count()];
        if rest.len() == prefix.len() {
            found.extend(interests.iter().filter_map(Weak::upgrade));
            let Some((_, shorter)) = rest.split_last() else { break };
            rest = shorter;
        }
    }
    found
}

impl Interest {
    /// Records a change of `key`. Returns whether the watcher may be waiting for it.
    fn note(&self, key: &Key, had_document: bool, has_document: bool) -> bool {
        let pending = &mut *lock(&self.pending);
        if pending.initial.contains(key) {
            return false;
        }
        let had_document = pending.ahead.remove(key) || had_document;
        if !*pending.changed.entry(key.clone()).or_insert(had_document) && !has_document {
            pending.changed.remove(key);
        }
        pending.changed.len() == 1
    }

    /// Records that the watcher found no document for `key` in the storage, so it needs no later
    /// deletion event for the key.
    pub(crate) fn note_absent(&self, key: &Key) {
        lock(&self.pending).ahead.remove(key);
    }

    /// Returns whether every key that existed at the start of the watch has been taken for
    /// delivery. The watcher may still be reading the value of the last one.
    pub(crate) fn has_passed_initial(&self) -> bool {
        lock(&self.pending).initial.is_empty()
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
        let (result, after) = (change(index), index.document(key));
        if before != after {
            let waiting =
                interests.into_iter().filter(|it| it.note(key, before.is_some(), after.is_some()));
            self.to_wake.extend(waiting);
        }
        result
    }

    /// Replaces `index` with `new`, and queues for the watchers each key whose document differs.
    pub(super) fn replace(&mut self, index: &mut Index, new: Index) {
        for (prefix, interests) in self.by_prefix {
            for key in index.prefixed(prefix).chain(new.prefixed(prefix)) {
                let (before, after) = (index.document(key), new.document(key));
                if before != after {
                    let live = interests.iter().filter_map(Weak::upgrade);
                    self.to_wake
                        .extend(live.filter(|it| it.note(key, before.is_some(), after.is_some())));
                }
            }
        }
        *index = new;
    }
}

impl Replica {
    /// Subscribes to the keys of `keyspace` that start with `prefix`. Dropping the result ends the
    /// subscription.
    pub(crate) fn watch(&self, keyspace: Arc<str>, prefix: &[u8]) -> Arc<Interest> {
        // The index stays locked, so no change is missed between listing the keys and subscribing.
        self.index(&keyspace.clone(), |index| {
            let initial = index.prefixed(prefix).cloned().collect();
            let pending = Mutex::new(Pending { initial, ..Pending::default() });
            let interest = Arc::new(Interest { keyspace, pending, waker: Notify::new() });
            self.watchers.add(prefix, &interest);
            interest
        })
    }

    /// Removes and returns the next key to deliver to a watcher: initial keys first, then changed
    /// keys round-robin. Returns `None` if no key is pending.
    pub(crate) fn next_turn(&self, interest: &Interest) -> Option<Turn> {
        self.index(&interest.keyspace, |index| {
            let Pending { initial, changed, ahead, last } = &mut *lock(&interest.pending);
            let is_initial = !initial.is_empty();
            let key = initial.pop_first().or_else(|| {
                let after = last.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
                let mut later = changed.range::<Key, _>((after, Bound::Unbounded));
                *last = later.next().or(changed.first_key_value()).map(|(key, _)| key.clone());
                changed.remove_entry::<Key>(last.as_ref()?).map(|(key, _)| key)
            })?;
            ahead.extend(index.document(&key).is_none().then(|| key.clone()));
            Some(Turn { key, is_initial })
        })
    }

    /// Runs `change` on the in-memory state of `keyspace`. After unlocking, wakes the keyspace's
    /// watchers that have changed keys pending.
    pub(super) fn watched<T>(
        &self,
        keyspace: &str,
        change: impl FnOnce(&mut Shelf, &mut Watching<'_>) -> T,
    ) -> T {
        let (result, to_wake) = self.shelf(keyspace, |shelf| {
            let (all, none) = (lock(&self.watchers.0), ByPrefix::new());
            let mut watching =
                Watching { by_prefix: all.get(keyspace).unwrap_or(&none), to_wake: Vec::new() };
            (change(shelf, &mut watching), watching.to_wake)
        });
        to_wake.iter().for_each(|interest| interest.waker.notify_one());
        result
    }
}
