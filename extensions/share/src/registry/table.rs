//! [`Table`]: the entries of all members, as this node's readers and watches see them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use chinwag::monitoring::Gauge;
use chinwag::{Bytes, NodeId};

use super::entry::{Change, Entry};
use super::watchers::{Due, WatchState, WatcherId, Watchers};
use crate::mesh::protocol::{Effects, Run, TaskWaker};

#[derive(Default)]
pub(super) struct Table {
    /// Each member's value for each key, sorted by member id.
    values: BTreeMap<Arc<str>, Vec<(Run, Bytes)>>,
    stale: BTreeSet<NodeId>,
    pub(super) watchers: Watchers,
    gauges: Gauges,
}

/// The registry's metrics: the number of entries, and the number of members whose stream is broken.
#[derive(Default)]
pub(super) struct Gauges {
    pub(super) entries: Gauge,
    pub(super) stale: Gauge,
}

impl Table {
    pub(super) fn new(gauges: Gauges) -> Self {
        Self { gauges, ..Self::default() }
    }

    /// Sets the value that `member` has for `key`, or removes it if `value` is `None`. Notifies the
    /// watches if that is a change.
    pub(super) fn put(
        &mut self,
        key: Arc<str>,
        member: Run,
        value: Option<Bytes>,
        effects: &mut Effects,
    ) {
        // Most keys belong to one member.
        let values = self.values.entry(key.clone()).or_insert_with(|| Vec::with_capacity(1));
        let found = values.binary_search_by_key(&member.id, |(run, _)| run.id);
        let existed = found.is_ok();
        let exists = value.is_some();
        let old_value = found.ok().map(|at| &values[at].1);
        let is_changed = old_value != value.as_ref();

        match (found, value) {
            (Ok(at), Some(value)) => values[at].1 = value,
            (Ok(at), None) => drop(values.remove(at)),
            (Err(at), Some(value)) => values.insert(at, (member, value)),
            (Err(_), None) => {}
        }
        if values.is_empty() {
            self.values.remove(&key);
        }

        if is_changed {
            let entries = &self.gauges.entries;
            entries.set((entries.get() + u64::from(exists)).saturating_sub(existed.into()));
            self.watchers.note(&(key, member.id), existed, exists, effects);
        }
    }

    pub(super) fn set_stale(&mut self, member: NodeId, is_stale: bool, effects: &mut Effects) {
        let is_changed =
            if is_stale { self.stale.insert(member) } else { self.stale.remove(&member) };
        if is_changed {
            self.gauges.stale.set(self.stale.len() as u64);
            self.watchers.note_staleness(member, is_stale, effects);
        }
    }

    pub(super) fn get(&self, key: &str) -> impl Iterator<Item = Entry> {
        self.values.get_key_value(key).into_iter().flat_map(|(key, all)| self.entries(key, all))
    }

    /// Returns the value that `member` has for `key`.
    pub(super) fn entry(&self, key: &Arc<str>, member: NodeId) -> Option<Entry> {
        let values = self.values.get(key)?;
        let at = values.binary_search_by_key(&member, |(run, _)| run.id).ok()?;
        self.entries(key, &values[at..]).next()
    }

    pub(super) fn list(&self, prefix: &str) -> impl Iterator<Item = Entry> {
        let from = self.values.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
        let within = from.take_while(move |(key, _)| key.starts_with(prefix));
        within.flat_map(|(key, all)| self.entries(key, all))
    }

    fn entries(&self, key: &Arc<str>, values: &[(Run, Bytes)]) -> impl Iterator<Item = Entry> {
        values.iter().map(move |(member, value)| Entry {
            key: key.clone(),
            member: member.id,
            epoch: member.epoch,
            value: value.clone(),
            is_stale: self.stale.contains(&member.id),
        })
    }

    pub(super) fn watch(&mut self, prefix: &str, waker: TaskWaker) -> WatcherId {
        let present = self.list(prefix).map(|entry| (entry.key, entry.member));
        let watcher = WatchState::new(waker, present, self.stale.iter().copied());
        self.watchers.add(prefix.into(), watcher)
    }

    pub(super) fn poll_change(&mut self, id: &WatcherId) -> Option<Change> {
        Some(match self.watchers.pop(id)? {
            Due::Stale(member) => Change::Stale(member),
            Due::Fresh(member) => Change::Fresh(member),
            Due::LastValue(entry) => Change::Set(entry),
            Due::Changed((key, member)) => {
                self.entry(&key, member).map_or(Change::Removed { key, member }, Change::Set)
            }
        })
    }
}
