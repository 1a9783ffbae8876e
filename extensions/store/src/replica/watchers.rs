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

/// The subscriptions of all watchers of a replica.
#[derive(Default)]
pub(super) struct Watchers(Mutex<Vec<Weak<Interest>>>);

/// One watcher's subscription to a key prefix in a keyspace, with its undelivered keys.
pub(crate) struct Interest {
    keyspace: Arc<str>,
    prefix: Vec<u8>,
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

/// The subscriptions to one keyspace, collected so that changes to its index are recorded in them.
pub(super) struct Watching(Vec<Arc<Interest>>);

impl Watchers {
    fn of(&self, is_wanted: impl Fn(&Interest) -> bool) -> Vec<Arc<Interest>> {
        lock(&self.0).iter().filter_map(Weak::upgrade).filter(|it| is_wanted(it)).collect()
    }

    pub(super) fn wake_all(&self) {
        self.of(|_| true).iter().for_each(|interest| interest.waker.notify_one());
    }
}

impl Interest {
    fn note(&self, key: &Key, had_document: bool, has_document: bool) {
        let pending = &mut *lock(&self.pending);
        if !key.as_bytes().starts_with(&self.prefix) || pending.initial.contains(key) {
            return;
        }
        let had_document = pending.ahead.remove(key) || had_document;
        if !*pending.changed.entry(key.clone()).or_insert(had_document) && !has_document {
            pending.changed.remove(key);
        }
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

impl Watching {
    /// Applies `change` to `index`, and queues `key` for the watchers if its document has changed.
    pub(super) fn change<T>(
        &self,
        index: &mut Index,
        key: &Key,
        change: impl FnOnce(&mut Index) -> T,
    ) -> T {
        if self.0.is_empty() {
            return change(index);
        }
        let before = index.document(key);
        let (result, after) = (change(index), index.document(key));
        if before != after {
            self.0.iter().for_each(|it| it.note(key, before.is_some(), after.is_some()));
        }
        result
    }

    /// Replaces `index` with `new`, and queues for the watchers each key whose document differs.
    pub(super) fn replace(&self, index: &mut Index, new: Index) {
        for interest in &self.0 {
            for key in index.prefixed(&interest.prefix).chain(new.prefixed(&interest.prefix)) {
                let (before, after) = (index.document(key), new.document(key));
                if before != after {
                    interest.note(key, before.is_some(), after.is_some());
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
            let (prefix, waker) = (prefix.to_vec(), Notify::new());
            let interest = Arc::new(Interest { keyspace, prefix, pending, waker });
            let mut interests = lock(&self.watchers.0);
            interests.retain(|interest| interest.strong_count() > 0);
            interests.push(Arc::downgrade(&interest));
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
        change: impl FnOnce(&mut Shelf, &Watching) -> T,
    ) -> T {
        let (result, watching) = self.shelf(keyspace, |shelf| {
            let watching = Watching(self.watchers.of(|interest| *interest.keyspace == *keyspace));
            (change(shelf, &watching), watching)
        });
        let has_news = |interest: &&Arc<Interest>| !lock(&interest.pending).changed.is_empty();
        watching.0.iter().filter(has_news).for_each(|interest| interest.waker.notify_one());
        result
    }
}
