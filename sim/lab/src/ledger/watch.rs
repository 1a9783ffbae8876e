//! The ledger's checks of open calls: they make progress, they reach the right run (process
//! lifetime) of the peer, and a leaving peer does not cut them off early.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chinwag::Members;
use chinwag_sim::__internals::base::host::HostId;
use chinwag_sim::__internals::base::pool::lock;
use chinwag_sim::__internals::base::time::SimTime;
use chinwag_sim::__internals::checker::views::id;
use chinwag_sim::__internals::checker::{Check, Oracle, ensure};

use super::{Books, Ledger, OpenCall};

/// The longest time that an undisturbed call may make no progress. It exceeds every call's timeout,
/// and the time to send the largest bodies back and forth.
const MOVES_WITHIN: Duration = Duration::from_secs(10);
/// The time that open calls get to finish once a node leaves (`drain_timeout`).
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);

/// A logical time, which advances whenever any node changes the epoch that it holds for a node.
type Moment = u64;

/// An epoch in one node's view of a peer (`None` if the peer is not a member), and the logical time
/// since which the view has had it.
type HeldSince = (Moment, Option<u64>);

/// The state for the checks of open calls: their progress, known epochs, and leaving nodes.
#[derive(Debug, Default)]
pub(super) struct Watched {
    /// The ids of the calls that have begun, progressed or ended since the last check.
    touched: Vec<u64>,
    /// The open, polled calls, as `(time of the last progress, call id)`.
    waiting: BTreeSet<(SimTime, u64)>,
    moved: BTreeMap<u64, SimTime>,
    /// The ids of the open calls that the workload deliberately does not poll.
    unpolled: BTreeSet<u64>,
    /// For each `(observer, subject)`, the history of the subject's epoch in the observer's view.
    held: BTreeMap<(HostId, HostId), Vec<HeldSince>>,
    /// The epochs that the current process on each host has had.
    own: BTreeMap<HostId, BTreeSet<u64>>,
    /// The moment at which each open call began, by call id.
    begun: BTreeMap<u64, Moment>,
    moments: Moment,
    /// The leaving hosts, each with the true time at which it began to leave.
    leaving: BTreeMap<HostId, SimTime>,
    /// The ids of the calls that have ended as `ConnectionLost` since the last check.
    lost: Vec<u64>,
}

impl Watched {
    pub(super) fn begins(&mut self, id: u64) {
        self.begun.insert(id, self.moments);
        self.touched.push(id);
    }

    pub(super) fn moves(&mut self, id: u64) {
        self.touched.push(id);
    }

    pub(super) fn ends(&mut self, id: u64) {
        self.unpolled.remove(&id);
        self.touched.push(id);
    }

    pub(super) fn is_lost(&mut self, id: u64) {
        self.lost.push(id);
    }

    /// Returns whether, at any time since call `id` began, the view of `from` had `to` with
    /// `epoch`, or did not have `to` at all.
    fn has_held(&self, id: u64, from: HostId, to: HostId, epoch: u64) -> bool {
        let begun = self.begun.get(&id).copied().unwrap_or(0);
        let history = self.held.get(&(from, to)).map_or(&[][..], Vec::as_slice);
        let Some(first) = history.iter().rposition(|&(since, _)| since <= begun) else {
            // The view had never had `to` when the call began.
            return true;
        };

        history[first..].iter().any(|&(_, held)| match held {
            Some(held) => self.is_same_process(to, held, epoch),
            None => true,
        })
    }

    /// Returns whether two epochs of `host` belong to one process.
    fn is_same_process(&self, host: HostId, held: u64, reached: u64) -> bool {
        if held == reached {
            return true;
        }

        // A process that raises its epoch past another run of its id is still the same process.
        let Some(own) = self.own.get(&host) else { return false };
        own.contains(&held) && own.contains(&reached)
    }
}

impl Ledger {
    /// Records that the view of `observer` now has `subject` with `epoch`, or not at all if `None`.
    pub(crate) fn holds(&self, observer: HostId, subject: HostId, epoch: Option<u64>) {
        let watched = &mut lock(&self.books).watched;
        let held = watched.held.entry((observer, subject)).or_default();
        let last_epoch = held.last().and_then(|&(_, last)| last);
        if last_epoch != epoch {
            watched.moments += 1;
            held.push((watched.moments, epoch));
        }

        if observer == subject
            && let Some(epoch) = epoch
        {
            watched.own.entry(subject).or_default().insert(epoch);
        }
    }

    /// Records the epoch of every member in the current `view` of `observer`. `hosts` is the size
    /// of the cluster.
    pub(crate) fn sees(&self, observer: HostId, hosts: usize, view: &Members) {
        for subject in HostId::all(hosts) {
            // A node's own epoch can change too, when it moves past another run of its id.
            let held = if subject == observer { Some(view.local()) } else { view.get(id(subject)) };
            self.holds(observer, subject, held.map(|member| member.epoch.get()));
        }
    }

    /// Checks that call `id` may reach the handler's node in `epoch`: the caller's view must have
    /// had that epoch, or no entry for the node, at some time during the call.
    pub(crate) fn reaches(&self, id: u64, epoch: u64) {
        let mut books = lock(&self.books);
        let checked = books.reaches(id, epoch);
        books.note(checked);
    }

    /// Records that `host` began to leave at true time `since`. `None` records a new process on
    /// `host`.
    pub(crate) fn leaves(&self, host: HostId, since: Option<SimTime>) {
        let watched = &mut lock(&self.books).watched;
        if let Some(since) = since {
            watched.leaving.insert(host, since);
        } else {
            watched.leaving.remove(&host);
            watched.own.remove(&host);
        }
    }

    /// Returns the first violation at true time `now`: one recorded earlier, an open call without
    /// progress for `MOVES_WITHIN`, or a call that ended as `ConnectionLost` within `DRAIN_TIMEOUT`
    /// of the start of its callee's leave.
    ///
    /// The last two apply only to callers whose host `is_healthy`, and only from `clear_since`,
    /// after which no fault disturbs calls.
    pub(crate) fn watch(
        &self,
        now: SimTime,
        clear_since: Option<SimTime>,
        is_healthy: impl Fn(HostId) -> bool,
    ) -> Check {
        let mut books = lock(&self.books);
        if let Some(violation) = &books.violation {
            return Err(violation.clone());
        }

        books.take_in(now);
        let lost = std::mem::take(&mut books.watched.lost);

        // While a fault has effects, a call may stall or lose its connection.
        let Some(since) = clear_since else { return Ok(()) };
        if now < since {
            return Ok(());
        }

        for id in lost {
            books.ended_by_leave(now, since, id, &is_healthy)?;
        }
        books.moves(now, since, &is_healthy)
    }
}

impl Books {
    /// Records `now` as the last progress of each touched call, and forgets those that have ended.
    fn take_in(&mut self, now: SimTime) {
        let watched = &mut self.watched;
        for id in std::mem::take(&mut watched.touched) {
            if let Some(before) = watched.moved.remove(&id) {
                watched.waiting.remove(&(before, id));
            }
            if !self.open.contains_key(&id) {
                watched.begun.remove(&id);
            } else if !watched.unpolled.contains(&id) {
                watched.moved.insert(id, now);
                watched.waiting.insert((now, id));
            }
        }
    }

    /// Fails if an open, polled call of a healthy host has made no progress for `MOVES_WITHIN`.
    fn moves(
        &self,
        now: SimTime,
        clear_since: SimTime,
        is_healthy: &impl Fn(HostId) -> bool,
    ) -> Check {
        if now.elapsed() < MOVES_WITHIN {
            return Ok(());
        }

        let latest = now - MOVES_WITHIN;
        // Calls that a fault delayed get the full `MOVES_WITHIN` after the fault's effects are
        // over.
        if latest < clear_since {
            return Ok(());
        }

        let mut late = self.watched.waiting.range(..(latest, 0)).map(|&(_, id)| id);
        let has_healthy_caller = |id: &u64| self.open.get(id).is_some_and(|&from| is_healthy(from));
        let stuck = late.find(has_healthy_caller);
        ensure(stuck.is_none(), Oracle::Progress, || {
            let id = stuck.unwrap_or_default();
            let entry = self.entries.get(&id);
            format!(
                "call {id} has not moved for {} s, and no fault was there: {entry:?}",
                MOVES_WITHIN.as_secs()
            )
        })
    }

    /// Fails if call `id` lost its connection to a leaving node before `DRAIN_TIMEOUT` had passed,
    /// although the caller is healthy and no fault interfered.
    fn ended_by_leave(
        &self,
        now: SimTime,
        clear_since: SimTime,
        id: u64,
        is_healthy: &impl Fn(HostId) -> bool,
    ) -> Check {
        let Some(entry) = self.entries.get(&id) else {
            return Ok(());
        };
        let Some(&since) = self.watched.leaving.get(&entry.to) else { return Ok(()) };

        let is_early =
            now < since + DRAIN_TIMEOUT && since >= clear_since && is_healthy(entry.from);
        ensure(!is_early || entry.from == entry.to, Oracle::Leave, || {
            format!(
                "call {id} ends as `ConnectionLost` {} ms after host {} began to leave: {entry:?}",
                now.since(since).as_millis(),
                entry.to
            )
        })
    }

    fn reaches(&self, id: u64, epoch: u64) -> Check {
        let Some(entry) = self.entries.get(&id) else {
            return Ok(());
        };

        let is_held = self.watched.has_held(id, entry.from, entry.to, epoch);
        ensure(is_held || self.forges, Oracle::WhoIsReached, || {
            let held = self.watched.held.get(&(entry.from, entry.to));
            format!(
                "call {id} of host {} reaches epoch {epoch} of host {}, and its caller held \
                    {held:?}",
                entry.from, entry.to
            )
        })
    }
}

impl OpenCall {
    /// Records whether the caller polls the call. An unpolled call is exempt from the progress
    /// check.
    pub(crate) fn is_polled(&self, is_polled: bool) {
        let watched = &mut lock(&self.ledger.books).watched;
        if is_polled {
            watched.unpolled.remove(&self.id);
        } else {
            watched.unpolled.insert(self.id);
        }
        watched.touched.push(self.id);
    }
}
