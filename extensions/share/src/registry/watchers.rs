//! [`Watchers`]: the changes that each watch has not reported yet.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use chinwag::NodeId;

use crate::mesh::protocol::{Bell, Effects};

/// An entry's key and member.
pub(super) type Place = (Arc<str>, NodeId);

/// All watches of a node, by their prefixes.
#[derive(Default)]
pub(super) struct Watchers {
    by_prefix: BTreeMap<Arc<str>, BTreeMap<u64, Watcher>>,
    /// The number of watches whose prefix has each length. A key is looked up once for each.
    lengths: BTreeMap<usize, usize>,
    last_number: u64,
}

/// Names one watch.
pub(super) struct WatcherId {
    pub(super) prefix: Arc<str>,
    number: u64,
}

/// The backlog of one watch. It has places and no values, so it cannot outgrow the entries that
/// exist and those that the watch has reported.
#[derive(Default)]
pub(super) struct Watcher {
    bell: Bell,
    /// The changed places, each with whether the watch has reported an entry there.
    changed: BTreeMap<Place, bool>,
    /// The place to report next. Going round from it lets no busy key starve the others.
    cursor: Option<Place>,
    /// The members that have become stale (`true`) or fresh.
    staleness: BTreeMap<NodeId, bool>,
}

/// The next report of a watch.
pub(super) enum Due {
    Stale(NodeId),
    Changed(Place),
    Fresh(NodeId),
}

impl Watchers {
    pub(super) fn add(&mut self, prefix: Arc<str>, watcher: Watcher) -> WatcherId {
        self.last_number += 1;
        *self.lengths.entry(prefix.len()).or_default() += 1;
        self.by_prefix.entry(prefix.clone()).or_default().insert(self.last_number, watcher);
        WatcherId { prefix, number: self.last_number }
    }

    pub(super) fn remove(&mut self, id: &WatcherId) {
        if let Entry::Occupied(mut same) = self.by_prefix.entry(id.prefix.clone()) {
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

    /// Notes a change at `place`, which had an entry before if `existed`, and has one if `exists`.
    pub(super) fn note(
        &mut self,
        place: &Place,
        existed: bool,
        exists: bool,
        effects: &mut Effects,
    ) {
        for prefix in self.lengths.keys().filter_map(|&len| place.0.get(..len)) {
            for watcher in self.by_prefix.get_mut(prefix).into_iter().flat_map(BTreeMap::values_mut)
            {
                if watcher.changed.is_empty() {
                    effects.ring(&watcher.bell);
                }
                let was_reported = *watcher.changed.entry(place.clone()).or_insert(existed);
                if !was_reported && !exists {
                    watcher.changed.remove(place);
                }
            }
        }
    }

    /// Notes that `member` has become stale or fresh. That cancels an unreported opposite.
    pub(super) fn note_staleness(&mut self, member: NodeId, is_stale: bool, effects: &mut Effects) {
        for watcher in self.by_prefix.values_mut().flat_map(BTreeMap::values_mut) {
            if watcher.staleness.remove(&member).is_none() {
                watcher.staleness.insert(member, is_stale);
                effects.ring(&watcher.bell);
            }
        }
    }

    pub(super) fn wake_all(&self, effects: &mut Effects) {
        self.by_prefix.values().flat_map(BTreeMap::values).for_each(|it| effects.ring(&it.bell));
    }
}

impl Watcher {
    /// Returns a watcher that begins with the `present` entries and the `stale` members.
    pub(super) fn new(
        bell: Bell,
        present: impl Iterator<Item = Place>,
        stale: impl Iterator<Item = NodeId>,
    ) -> Self {
        let changed = present.map(|place| (place, false)).collect();
        Self { bell, changed, cursor: None, staleness: stale.map(|id| (id, true)).collect() }
    }

    fn pop(&mut self) -> Option<Due> {
        if let Some((&member, _)) = self.staleness.iter().find(|(_, is_stale)| **is_stale) {
            self.staleness.remove(&member);
            return Some(Due::Stale(member));
        }
        let after = self.cursor.take().and_then(|at| self.changed.range(at..).next());
        let Some(place) = after.or(self.changed.first_key_value()).map(|(at, _)| at.clone()) else {
            return self.staleness.pop_first().map(|(member, _)| Due::Fresh(member));
        };
        self.changed.remove(&place);
        self.cursor = self.changed.range(&place..).next().map(|(next, _)| next.clone());
        Some(Due::Changed(place))
    }
}
