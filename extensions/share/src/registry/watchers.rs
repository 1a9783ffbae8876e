//! [`Watchers`]: the changes that each watch has not reported yet.

use std::collections::{BTreeMap, btree_map};
use std::sync::Arc;

use chinwag::NodeId;

use super::entry::{Entry, Place};
use super::last_values::LastValues;
use crate::mesh::protocol::{Effects, TaskWaker};

/// All registry watches of a node, indexed by the key prefix that they watch.
#[derive(Default)]
pub(super) struct Watchers {
    by_prefix: BTreeMap<Arc<str>, BTreeMap<u64, WatchState>>,
    /// The number of watches for each prefix length. A changed key is looked up once per length, to
    /// find the watches that match it.
    lengths: BTreeMap<usize, usize>,
    last_number: u64,
    is_closed: bool,
}

/// The key of one watch: its prefix, and a unique number.
pub(super) struct WatcherId {
    pub(super) prefix: Arc<str>,
    number: u64,
}

/// The changes that one watch has not reported yet. Apart from `last_values`, it stores no values,
/// so its size is bounded by the entries that exist plus those that the watch has reported.
#[derive(Default)]
pub(super) struct WatchState {
    waker: TaskWaker,
    /// The entries with an unreported change. The value says whether the watch has reported the
    /// entry before, and so must report its removal.
    changed: BTreeMap<Place, bool>,
    last_values: LastValues,
    /// The entry to report next. Entries are reported round-robin, so that a frequently changed key
    /// cannot starve the others.
    cursor: Option<Place>,
    /// The unreported changes in members' streams: `true` if the stream broke (the member is
    /// stale), `false` if the member is no longer stale.
    staleness: BTreeMap<NodeId, bool>,
}

/// The next event that a watch must report: a member's stream broke (`Stale`), an entry changed, or
/// a member is no longer stale (`Fresh`).
pub(super) enum Due {
    Stale(NodeId),
    /// The unread value of a member that has left. Its removal follows as a change.
    LastValue(Entry),
    Changed(Place),
    Fresh(NodeId),
}

impl Watchers {
    pub(super) fn add(&mut self, prefix: Arc<str>, watcher: WatchState) -> WatcherId {
        self.last_number += 1;
        *self.lengths.entry(prefix.len()).or_default() += 1;
        self.by_prefix.entry(prefix.clone()).or_default().insert(self.last_number, watcher);
        WatcherId { prefix, number: self.last_number }
    }

    pub(super) fn remove(&mut self, id: &WatcherId) {
        if let btree_map::Entry::Occupied(mut same) = self.by_prefix.entry(id.prefix.clone()) {
            same.get_mut().remove(&id.number);
            if same.get().is_empty() {
                same.remove();
            }
        }

        self.lengths.entry(id.prefix.len()).and_modify(|count| *count -= 1);
        self.lengths.retain(|_, count| *count > 0);
    }

    pub(super) fn pop(&mut self, id: &WatcherId) -> Option<Due> {
        self.by_prefix.get_mut(&id.prefix)?.get_mut(&id.number)?.pop()
    }

    /// Records a change of the entry `place` in every watch whose prefix matches, and wakes the
    /// watches. `existed` and `exists` say whether the entry existed before and after the change.
    /// An entry that is added and removed before it is reported is not reported at all.
    pub(super) fn note(
        &mut self,
        place: &Place,
        existed: bool,
        exists: bool,
        effects: &mut Effects,
    ) {
        for prefix in self.lengths.keys().filter_map(|&len| place.0.get(..len)) {
            let Some(watchers) = self.by_prefix.get_mut(prefix) else { continue };
            for watcher in watchers.values_mut() {
                // After the close, a watch takes no further entries, so that it comes to an end.
                if !self.is_closed || watcher.changed.contains_key(place) {
                    watcher.note(place, existed, exists, effects);
                }
            }
        }
    }

    /// Keeps `entry`, whose member has left, in each watch that has not reported its value. Call it
    /// before the entry's removal.
    pub(super) fn keep_if_unread(&mut self, entry: &Entry) {
        let place = (entry.key.clone(), entry.member);
        for prefix in self.lengths.keys().filter_map(|&len| entry.key.get(..len)) {
            let Some(watchers) = self.by_prefix.get_mut(prefix) else { continue };
            for watcher in watchers.values_mut() {
                if watcher.changed.contains_key(&place) {
                    watcher.last_values.insert(&place, entry);
                }
            }
        }
    }

    /// Records in every watch that `member` has become stale (its stream broke) or fresh again. If
    /// the opposite change is still unreported, the two cancel out.
    pub(super) fn note_staleness(&mut self, member: NodeId, is_stale: bool, effects: &mut Effects) {
        for watcher in self.by_prefix.values_mut().flat_map(BTreeMap::values_mut) {
            if !self.is_closed && watcher.staleness.remove(&member).is_none() {
                watcher.staleness.insert(member, is_stale);
                effects.wake(&watcher.waker);
            }
        }
    }

    /// Records changes of no further entry, so that each watch ends after those that it has.
    pub(super) fn close(&mut self, effects: &mut Effects) {
        self.is_closed = true;
        for watcher in self.by_prefix.values().flat_map(BTreeMap::values) {
            effects.wake(&watcher.waker);
        }
    }
}

impl WatchState {
    /// Returns a watcher whose first reports are the `stale` members and the `present` entries.
    pub(super) fn new(
        waker: TaskWaker,
        present: impl Iterator<Item = Place>,
        stale: impl Iterator<Item = NodeId>,
    ) -> Self {
        let changed = present.map(|place| (place, false)).collect();
        let staleness = stale.map(|id| (id, true)).collect();
        Self { waker, changed, last_values: LastValues::default(), cursor: None, staleness }
    }

    /// Records a change of the entry `place`, as [`Watchers::note`] describes.
    fn note(&mut self, place: &Place, existed: bool, exists: bool, effects: &mut Effects) {
        // A new value replaces the one that was kept from before the member's leave.
        if exists {
            self.last_values.remove(place);
        }
        if self.changed.is_empty() {
            effects.wake(&self.waker);
        }

        let was_reported = *self.changed.entry(place.clone()).or_insert(existed);
        if !was_reported && !exists {
            self.changed.remove(place);
        }
    }

    /// Removes and returns the next event. Stale members come first, and fresh members last.
    fn pop(&mut self) -> Option<Due> {
        if let Some((&member, _)) = self.staleness.iter().find(|(_, is_stale)| **is_stale) {
            self.staleness.remove(&member);
            return Some(Due::Stale(member));
        }

        if let Some((place, entry)) = self.last_values.pop() {
            // The watch now knows the entry, so it must report the removal too.
            self.changed.insert(place, true);
            return Some(Due::LastValue(entry));
        }

        // The search goes on at the cursor, and then wraps around to the first entry.
        let after = self.cursor.take().and_then(|at| self.changed.range(at..).next());
        let next = after.or(self.changed.first_key_value());
        let Some(place) = next.map(|(place, _)| place.clone()) else {
            return self.staleness.pop_first().map(|(member, _)| Due::Fresh(member));
        };

        self.changed.remove(&place);
        self.cursor = self.changed.range(&place..).next().map(|(next, _)| next.clone());
        Some(Due::Changed(place))
    }
}
