//! [`Census`]: who counts, who votes and who is removed (docs/protocol.md §6.3.8, §6.3.11, §6.3.12,
//! §6.5.5).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chinwag::NodeId;
use chinwag::protocol::time::Instant;

use super::count::{Count, Seat};
use super::phase::Phase;
use super::{Change, Roster, Standing};
use crate::model::config::Config;

/// For so long a replica that has left may be restarting. Less, if `forget_after` is less.
const RESTART_MAX: Duration = Duration::from_secs(3_600);

/// What one run of a replica has seen of the others. It has no clock and does no I/O.
///
/// `handle_*` takes in the membership and the answers of peers. [`Census::poll_changes`] gives what
/// the durable [`Roster`] is to record. Levels ask [`Census::count`], and the janitor asks
/// [`Census::purged_without`].
#[derive(Debug)]
pub(crate) struct Census {
    config: Config,
    /// The live replicas, and those of the roster.
    seen: BTreeMap<NodeId, Seen>,
    /// When the local replica began to catch up, if it has caught up since the last poll.
    arrival: Option<Instant>,
    /// The number of leavers that were not removed at the last poll.
    waiting: usize,
    /// Since when a majority is live and no leaver was removed.
    steady_since: Option<Instant>,
}

/// A live replica as the membership shows it.
pub(crate) struct Sighting<'a> {
    pub(crate) id: NodeId,
    pub(crate) epoch: u64,
    pub(crate) phase: Phase,
    pub(crate) data_center: &'a str,
}

/// Replicas that most witnesses count, each with whether it has left.
pub(crate) type Reported = BTreeMap<NodeId, bool>;

/// What replicas are counted for. Joining replicas count for writes as all others do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    Read,
    Write,
}

/// Which of the replicas that have left, and are not removed, a level counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Leavers {
    /// Majorities whose sizes differ by one replica still overlap.
    AllButOne,
    None,
}

/// The state of a replica, as the local replica sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum ReplicaState {
    /// It began with an empty storage and has not caught up. It takes writes, and does not vote on
    /// reads.
    Joining,
    /// It is live and votes on reads.
    Ready,
    /// It is not live, and counts for `Quorum` and `All`.
    Away,
    /// It has left in good order. `All` does not count it, and `Quorum` counts all such replicas
    /// but one.
    Left,
    /// It counts nowhere, unless it comes back.
    Removed,
}

impl std::fmt::Display for ReplicaState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(match self {
            Self::Joining => "joining",
            Self::Ready => "ready",
            Self::Away => "away",
            Self::Left => "left",
            Self::Removed => "removed",
        })
    }
}

#[derive(Debug)]
struct Seen {
    presence: Presence,
    /// As it was heard last, from gossip or in an answer.
    phase: Phase,
    /// Another replica was emptied since `phase` was heard, perhaps because this one had caught up.
    is_outdated: bool,
    data_center: Option<Arc<str>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Presence {
    /// With what gossip says of it.
    Live {
        epoch: u64,
        phase: Phase,
    },
    Away {
        since: Instant,
        was_live: bool,
    },
}

impl Seen {
    const fn unseen(now: Instant) -> Self {
        let presence = Presence::Away { since: now, was_live: false };
        Self { presence, phase: Phase::Voting, is_outdated: false, data_center: None }
    }

    const fn is_live(&self) -> bool {
        matches!(self.presence, Presence::Live { .. })
    }

    /// A founder that is away may hold the only copy of a write, so it counts as a voter.
    fn is_joining(&self) -> bool {
        !self.is_outdated
            && (self.phase == Phase::Joining || self.phase == Phase::Founding && self.is_live())
    }
}

impl Census {
    pub(crate) const fn new(config: Config) -> Self {
        Self { config, seen: BTreeMap::new(), arrival: None, waiting: 0, steady_since: None }
    }

    /// Takes in the other live replicas, whenever they or the roster have changed.
    pub(crate) fn handle_view(&mut self, now: Instant, live: &[Sighting<'_>], roster: &Roster) {
        let is_live = |id: &NodeId| live.iter().any(|sighting| sighting.id == *id);
        self.seen.retain(|id, _| roster.members.contains_key(id) || is_live(id));
        for id in roster.members.keys().filter(|id| !is_live(id)) {
            let seen = self.seen.entry(*id).or_insert(Seen::unseen(now));
            if seen.is_live() {
                seen.presence = Presence::Away { since: now, was_live: true };
            }
        }
        for &Sighting { id, epoch, phase, data_center } in live {
            let seen = self.seen.entry(id).or_insert(Seen { phase, ..Seen::unseen(now) });
            if seen.data_center.as_deref() != Some(data_center) {
                seen.data_center = Some(data_center.into());
            }
            // Gossip that has not changed is older than any answer.
            let presence = Presence::Live { epoch, phase };
            if std::mem::replace(&mut seen.presence, presence) != presence {
                self.handle_phase(id, phase);
            }
        }
    }

    /// Takes in the phase in which a replica has answered.
    pub(crate) fn handle_phase(&mut self, id: NodeId, phase: Phase) {
        if self.seen.get(&id).is_some_and(|seen| phase < seen.phase) {
            self.seen.values_mut().for_each(|seen| seen.is_outdated = true);
        }
        if let Some(seen) = self.seen.get_mut(&id) {
            (seen.phase, seen.is_outdated) = (phase, false);
        }
    }

    /// Takes in that the local replica has caught up, which it began to do at `since`.
    ///
    /// Only the replica that has caught up removes a leaver for it, and the others take its word.
    /// Observers would miss an arrival while they are down, or remove a second leaver for it.
    pub(crate) const fn handle_arrival(&mut self, since: Instant) {
        self.arrival = Some(since);
    }

    /// Returns what the roster is to record now (docs/protocol.md §6.3.12).
    pub(crate) fn poll_changes(
        &mut self,
        now: Instant,
        roster: &Roster,
        own: Phase,
    ) -> Vec<(NodeId, Change)> {
        let has_majority = self.has_majority(roster);
        let mut changes = Vec::new();
        let mut waiting = Vec::new();
        for (id, standing) in self.absent(roster).filter(|(_, it)| !it.is_removed()) {
            if standing.has_left {
                waiting.push(id);
            } else if self.is_lost(now, id, standing) && (has_majority || !standing.is_lost) {
                changes.push((id, if has_majority { Change::Removed } else { Change::Lost }));
            }
        }
        // A replica that caught up after a leave has put the leaver's writes on a majority again.
        // Exchanges do the same, given time and a live majority.
        let mut arrival = self.arrival.take();
        if std::mem::replace(&mut self.waiting, waiting.len()) > waiting.len() {
            // Another replica or an operator has removed one.
            self.steady_since = None;
        }
        let is_spreading = has_majority && self.has_source(own);
        self.steady_since = is_spreading.then(|| self.steady_since.unwrap_or(now));
        let steady_for = self.steady_since.map(|since| now.since(since));
        let mut has_hour = steady_for.is_some_and(|time| time >= self.restart_max());
        for id in waiting {
            let last_live = match self.seen.get(&id).map(|seen| seen.presence) {
                Some(Presence::Away { since, was_live: true }) => Some(since),
                _ => None,
            };
            let is_replaced = arrival.take_if(|since| last_live <= Some(*since)).is_some();
            let is_due = has_hour && self.away_for(now, id) >= self.restart_max();
            if !is_replaced && !is_due {
                continue;
            }
            has_hour = false;
            self.waiting -= 1;
            self.steady_since = is_spreading.then_some(now);
            changes.push((id, Change::Removed));
        }
        changes
    }

    /// Returns the replicas that a level counts (docs/protocol.md §6.3.8).
    pub(crate) fn count(
        &self,
        now: Instant,
        roster: &Roster,
        reported: &Reported,
        own: Phase,
        leavers: Leavers,
    ) -> Count {
        let mut seats: Vec<Seat> = self.live().map(|id| self.seat(id)).collect();
        let live = seats.len() + 1;
        let mut left = Vec::new();
        for (id, state) in self.absent_states(now, roster, reported) {
            match state {
                ReplicaState::Away => seats.push(self.seat(id)),
                ReplicaState::Left if leavers == Leavers::AllButOne => left.push(id),
                _ => {}
            }
        }
        left.sort_unstable();
        let mut left: Vec<Seat> = left.into_iter().map(|id| self.seat(id)).collect();
        // Where all that are live are still copying, a leaver may hold the only whole copy.
        let has_source = self.has_source(own);
        if let Some(at) = left.iter().position(|seat| has_source || seat.is_joining) {
            left.remove(at);
        }
        seats.append(&mut left);
        let total = match self.config.replicas {
            Some(fixed) => fixed.max(live),
            None => self.config.replicas_min.max(seats.len() + 1),
        };
        // With a fixed number, one that is away may have been replaced.
        seats.truncate(total - 1);
        Count { total, own, seats }
    }

    /// Returns the state of every other replica that is known.
    pub(crate) fn states(
        &self,
        now: Instant,
        roster: &Roster,
        reported: &Reported,
    ) -> BTreeMap<NodeId, ReplicaState> {
        let state = |id| match self.phase(id) {
            Phase::Voting => (id, ReplicaState::Ready),
            Phase::Joining | Phase::Founding => (id, ReplicaState::Joining),
        };
        self.live().map(state).chain(self.absent_states(now, roster, reported)).collect()
    }

    /// Returns the replicas that a purge goes without, or `None` if it has to wait for one of them
    /// (docs/protocol.md §6.5.5).
    pub(crate) fn purged_without(&self, now: Instant, roster: &Roster) -> Option<Vec<NodeId>> {
        let absent: Vec<_> = self.absent_states(now, roster, &Reported::new()).collect();
        if absent.iter().any(|(id, _)| !self.is_gone(now, roster, *id)) {
            return None;
        }
        // Who has just left may be back soon, and must find a majority that remembers.
        let is_missing = |(id, state): &&(NodeId, ReplicaState)| match state {
            ReplicaState::Left => self.away_for(now, *id) < self.restart_max(),
            state => *state == ReplicaState::Away,
        };
        let live = roster.members.len() - absent.len() + 1;
        let has_majority = live > absent.iter().filter(is_missing).count();
        has_majority.then(|| absent.into_iter().map(|(id, _)| id).collect())
    }

    /// Returns whether `id` is no live replica, and has left, is lost or was never met.
    pub(crate) fn is_gone(&self, now: Instant, roster: &Roster, id: NodeId) -> bool {
        let is_gone = |standing: &Standing| standing.has_left || self.is_lost(now, id, *standing);
        !self.is_live(id) && roster.members.get(&id).is_none_or(is_gone)
    }

    /// Returns the phase that was heard last of `id`.
    pub(crate) fn phase(&self, id: NodeId) -> Phase {
        self.seen.get(&id).map_or(Phase::Voting, |seen| seen.phase)
    }

    /// Returns the live replicas whose rosters say who counts.
    ///
    /// The rosters of joining replicas are not whole, so the reads of one go by the voters alone.
    /// Writes go by all, or a single faulty voter could stop them by inventing replicas.
    pub(crate) fn witnesses(&self, own: Phase, access: Access) -> Vec<NodeId> {
        let by_voters = access == Access::Read && own != Phase::Voting && self.has_source(own);
        self.live().filter(|id| !by_voters || self.phase(*id) == Phase::Voting).collect()
    }

    /// Returns the replicas of the roster that are not live.
    pub(crate) fn absent(&self, roster: &Roster) -> impl Iterator<Item = (NodeId, Standing)> {
        let members = roster.members.iter().map(|(id, standing)| (*id, *standing));
        members.filter(|(id, _)| !self.is_live(*id))
    }

    fn absent_states(
        &self,
        now: Instant,
        roster: &Roster,
        reported: &Reported,
    ) -> impl Iterator<Item = (NodeId, ReplicaState)> {
        let has_majority = self.has_majority(roster);
        let state = |has_left| if has_left { ReplicaState::Left } else { ReplicaState::Away };
        let own = self.absent(roster).map(move |(id, standing)| {
            let is_due = has_majority && !standing.has_left && self.is_lost(now, id, standing);
            let is_removed = standing.is_removed() || is_due;
            (id, if is_removed { ReplicaState::Removed } else { state(standing.has_left) })
        });
        let is_new = |id: NodeId| !self.is_live(id) && !roster.members.contains_key(&id);
        let others = reported.iter().filter(move |(id, _)| is_new(**id));
        own.chain(others.map(move |(id, has_left)| (*id, state(*has_left))))
    }

    /// Whether most of the replicas that `Quorum` counts are live. A minority removes nobody.
    fn has_majority(&self, roster: &Roster) -> bool {
        let counted = || self.absent(roster).filter(|(_, standing)| !standing.is_removed());
        let has_leaver = counted().any(|(_, standing)| standing.has_left);
        self.live().count() + 1 > counted().count() - usize::from(has_leaver)
    }

    /// Whether this replica or a live one is a voter.
    fn has_source(&self, own: Phase) -> bool {
        own == Phase::Voting || self.live().any(|id| self.phase(id) == Phase::Voting)
    }

    fn is_lost(&self, now: Instant, id: NodeId, standing: Standing) -> bool {
        standing.is_lost || self.away_for(now, id) >= self.config.forget_after
    }

    fn away_for(&self, now: Instant, id: NodeId) -> Duration {
        match self.seen.get(&id).map(|seen| seen.presence) {
            Some(Presence::Away { since, .. }) => now.since(since),
            _ => Duration::ZERO,
        }
    }

    fn restart_max(&self) -> Duration {
        RESTART_MAX.min(self.config.forget_after)
    }

    fn live(&self) -> impl Iterator<Item = NodeId> {
        self.seen.iter().filter(|(_, seen)| seen.is_live()).map(|(id, _)| *id)
    }

    fn is_live(&self, id: NodeId) -> bool {
        self.seen.get(&id).is_some_and(Seen::is_live)
    }

    fn seat(&self, id: NodeId) -> Seat {
        let seen = self.seen.get(&id);
        Seat {
            id,
            is_live: seen.is_some_and(Seen::is_live),
            is_joining: seen.is_some_and(Seen::is_joining),
            data_center: seen.and_then(|seen| seen.data_center.clone()),
        }
    }
}

#[cfg(test)]
mod tests;
