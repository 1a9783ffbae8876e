//! [`Links`]: the links of a node, and the lists of those that need attention.
//!
//! A link that is borrowed mutably counts as changed, and is visited twice afterwards: once for its
//! events, and once for its output and its deadline. So no input scans the idle links.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::mem::replace;

use super::link::Link;
use super::output::Output;
use crate::endpoint::ConnectionId;
use crate::time::{Instant, Now};

#[derive(Debug, Default)]
pub(super) struct Links {
    entries: BTreeMap<ConnectionId, Box<Entry>>,
    /// The links that may have events. Each is listed once, and may have been removed since.
    with_events: VecDeque<ConnectionId>,
    /// The same for the links that may have output, or a new deadline.
    with_output: VecDeque<ConnectionId>,
    deadlines: BTreeSet<(Instant, ConnectionId)>,
    /// The highest id that a link has had.
    newest: Option<ConnectionId>,
}

#[derive(Debug)]
struct Entry {
    link: Link,
    is_with_events: bool,
    is_with_output: bool,
    /// The time with which the link is in `deadlines`.
    deadline: Option<Instant>,
}

impl Links {
    pub(super) fn insert(&mut self, id: ConnectionId, link: Link) {
        let entry = Entry { link, is_with_events: false, is_with_output: true, deadline: None };
        self.entries.insert(id, Box::new(entry));
        self.with_output.push_back(id);
        self.newest = self.newest.max(Some(id));
    }

    pub(super) fn was_removed(&self, id: ConnectionId) -> bool {
        Some(id) <= self.newest && !self.entries.contains_key(&id)
    }

    pub(super) fn get(&self, id: ConnectionId) -> Option<&Link> {
        self.entries.get(&id).map(|entry| &entry.link)
    }

    /// Returns the link, and counts it as changed.
    #[inline]
    pub(super) fn get_mut(&mut self, id: ConnectionId) -> Option<&mut Link> {
        let entry = self.entries.get_mut(&id)?;
        if !replace(&mut entry.is_with_events, true) {
            self.with_events.push_back(id);
        }
        if !replace(&mut entry.is_with_output, true) {
            self.with_output.push_back(id);
        }
        Some(&mut entry.link)
    }

    /// Runs `work` on two links. Returns `None` unless both exist and differ.
    pub(super) fn with_pair<R>(
        &mut self,
        [first, second]: [ConnectionId; 2],
        work: impl FnOnce(&mut Link, &mut Link) -> R,
    ) -> Option<R> {
        self.get_mut(first)?;
        let mut entry = self.entries.remove(&first)?;
        let result = self.get_mut(second).map(|second| work(&mut entry.link, second));
        self.entries.insert(first, entry);
        result
    }

    /// Runs `work` on each link for which `is_wanted` is true. Returns whether there was any.
    pub(super) fn change_each(
        &mut self,
        is_wanted: impl Fn(&Link) -> bool,
        mut work: impl FnMut(&mut Link),
    ) -> bool {
        let wanted = self.iter().filter(|(_, link)| is_wanted(link));
        let ids: Vec<_> = wanted.map(|(id, _)| id).collect();
        for &id in &ids {
            self.get_mut(id).map(&mut work);
        }
        !ids.is_empty()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (ConnectionId, &Link)> {
        self.entries.iter().map(|(&id, entry)| (id, &entry.link))
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns the first link that may have events. It stays the first until
    /// [`finish_events`](Self::finish_events).
    pub(super) fn first_with_events(&self) -> Option<ConnectionId> {
        self.with_events.front().copied()
    }

    pub(super) fn finish_events(&mut self) {
        let Some(id) = self.with_events.pop_front() else { return };
        if let Some(entry) = self.entries.get_mut(&id) {
            entry.is_with_events = false;
        }
    }

    /// Returns the next instruction of any link. Files the deadline of each link that has none
    /// left, or removes the link if its socket is closed.
    pub(super) fn poll_output(&mut self, now: Now) -> Option<Output> {
        while let Some(id) = self.with_output.pop_front() {
            let Some(entry) = self.entries.get_mut(&id) else { continue };
            let output = entry.link.poll_output(now);
            if entry.link.has_news() && !replace(&mut entry.is_with_events, true) {
                self.with_events.push_back(id);
            }

            let is_closed = entry.link.socket.is_closed();
            if output.is_some() && !is_closed {
                // The links take turns, so that a fast socket does not delay the others.
                self.with_output.push_back(id);
                return output;
            }

            entry.is_with_output = false;
            let deadline = if is_closed { None } else { entry.link.poll_timeout() };
            let before = replace(&mut entry.deadline, deadline);
            self.move_deadline(id, before, deadline);
            if is_closed {
                self.entries.remove(&id);
            }
            if output.is_some() {
                return output;
            }
        }
        None
    }

    fn move_deadline(&mut self, id: ConnectionId, from: Option<Instant>, to: Option<Instant>) {
        if from == to {
            return;
        }
        if let Some(at) = from {
            self.deadlines.remove(&(at, id));
        }
        if let Some(at) = to {
            self.deadlines.insert((at, id));
        }
    }

    /// Removes the earliest deadline and returns its link, if it is due.
    pub(super) fn pop_due(&mut self, now: Instant) -> Option<ConnectionId> {
        let &(at, id) = self.deadlines.first().filter(|(at, _)| *at <= now)?;
        self.deadlines.remove(&(at, id));
        self.entries.get_mut(&id)?.deadline = None;
        Some(id)
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.deadlines.first().map(|&(at, _)| at)
    }
}
