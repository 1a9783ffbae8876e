//! [`Watchers`]: which keys have changed since each watcher looked (docs/protocol.md §6.3.11).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::{Arc, Mutex, Weak};

use tokio::sync::Notify;

use super::Replica;
use super::index::Index;
use super::shelf::Shelf;
use crate::model::key::Key;
use crate::model::lock;

/// The interests of all watchers of a replica.
#[derive(Default)]
pub(super) struct Watchers(Mutex<Vec<Weak<Interest>>>);

/// The keys that one watcher follows.
pub(crate) struct Interest {
    keyspace: Arc<str>,
    prefix: Vec<u8>,
    pending: Mutex<Pending>,
    /// Notified when a key becomes pending, and when the store is closed.
    pub(crate) bell: Notify,
}

/// The keys that a watcher has yet to be given. Each has a document, or had one when the watcher
/// last looked, so their number is bounded however long it does not look.
#[derive(Default)]
struct Pending {
    /// The keys that had a document when the watch began.
    initial: BTreeSet<Key>,
    /// The keys that have changed since, each with whether the watcher may know of a document.
    changed: BTreeMap<Key, bool>,
    /// The keys that the index lacked when they were given. The storage is ahead of the index, so
    /// the watcher may have found a document there.
    ahead: BTreeSet<Key>,
    /// The changed key that was given last. Keys take turns, so a busy one starves no other.
    last: Option<Key>,
}

/// A key that is next for a watcher.
#[derive(Clone, Debug)]
pub(crate) struct Turn {
    pub(crate) key: Key,
    pub(crate) is_initial: bool,
}

/// The interests in one keyspace, while its index changes.
pub(super) struct Watching(Vec<Arc<Interest>>);

impl Watchers {
    fn of(&self, is_wanted: impl Fn(&Interest) -> bool) -> Vec<Arc<Interest>> {
        lock(&self.0).iter().filter_map(Weak::upgrade).filter(|it| is_wanted(it)).collect()
    }

    pub(super) fn wake_all(&self) {
        self.of(|_| true).iter().for_each(|interest| interest.bell.notify_one());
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

    /// Notes that the watcher has found no document of a key in the storage.
    pub(crate) fn note_absent(&self, key: &Key) {
        lock(&self.pending).ahead.remove(key);
    }

    /// Returns whether all keys from the start of the watch were taken.
    pub(crate) fn has_passed_initial(&self) -> bool {
        lock(&self.pending).initial.is_empty()
    }
}

impl Watching {
    /// Makes a change to one key of `index`, and notes it.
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

    /// Replaces `index`, and notes each key that differs.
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
    /// Begins to follow the keys with a prefix. It ends when the interest is dropped.
    pub(crate) fn watch(&self, keyspace: Arc<str>, prefix: &[u8]) -> Arc<Interest> {
        // Under the lock of the index, so that no change lies between the keys and the interest.
        self.index(&keyspace.clone(), |index| {
            let initial = index.prefixed(prefix).cloned().collect();
            let pending = Mutex::new(Pending { initial, ..Pending::default() });
            let (prefix, bell) = (prefix.to_vec(), Notify::new());
            let interest = Arc::new(Interest { keyspace, prefix, pending, bell });
            let mut interests = lock(&self.watchers.0);
            interests.retain(|interest| interest.strong_count() > 0);
            interests.push(Arc::downgrade(&interest));
            interest
        })
    }

    /// Takes the next pending key of an interest.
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

    /// Changes the index of a keyspace, and wakes its watchers once no lock is held.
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
        watching.0.iter().filter(has_news).for_each(|interest| interest.bell.notify_one());
        result
    }
}
