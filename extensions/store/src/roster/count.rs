//! [`Count`]: the replicas that count at one moment, and how many answers a level needs of them
//! (docs/protocol.md §6.3.8, §6.3.11).

use std::collections::BTreeMap;
use std::sync::Arc;

use chinwag::{Consistency, NodeId};

use super::phase::Phase;

/// Another replica that counts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Seat {
    pub(crate) id: NodeId,
    pub(crate) is_live: bool,
    /// Whether reads need not wait for its vote, as far as is known before it answers.
    pub(crate) is_joining: bool,
    /// `None` if this run has not seen the replica: it counts in the local data centre.
    pub(crate) data_center: Option<Arc<str>>,
}

/// The replicas that count.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Count {
    /// Their number, with the local one and those that are only configured.
    pub(crate) total: usize,
    pub(crate) own: Phase,
    /// The others that are known: first the live ones.
    pub(crate) seats: Vec<Seat>,
}

/// The replicas of which a level needs some: all of them, or those of one data centre.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Group {
    /// How many of the other replicas must answer.
    pub(crate) needed: usize,
    /// Whether a read also needs a majority of the voters.
    is_quorum: bool,
    /// The phase of the local replica, if it is in the group.
    own: Option<Phase>,
    pub(crate) seats: Vec<Seat>,
}

/// Whether a level depends on how many replicas there are.
pub(crate) const fn counts(level: Consistency) -> bool {
    !matches!(level, Consistency::None | Consistency::One | Consistency::Two | Consistency::Three)
}

impl Count {
    /// Returns the replicas that count and are not live.
    pub(crate) fn missing(&self) -> Vec<NodeId> {
        self.seats.iter().filter(|seat| !seat.is_live).map(|seat| seat.id).collect()
    }

    /// Returns what `level` needs at a replica in the data centre `local`.
    pub(crate) fn groups(self, level: Consistency, local: &str) -> Vec<Group> {
        let needed = match level {
            Consistency::None => return Vec::new(),
            Consistency::One => 1,
            Consistency::Two => 2,
            Consistency::Three => 3,
            Consistency::Quorum => self.total / 2,
            Consistency::All => self.total - 1,
            Consistency::LocalQuorum | Consistency::EachQuorum => {
                return self.by_data_center(local, level == Consistency::EachQuorum);
            }
        };
        let is_quorum = level == Consistency::Quorum;
        vec![Group { needed, is_quorum, own: Some(self.own), seats: self.seats }]
    }

    /// Returns the majority of the local data centre, and then of each other one if `with_others`.
    fn by_data_center(self, local: &str, with_others: bool) -> Vec<Group> {
        let (mut here, mut others) = (Vec::new(), BTreeMap::<Arc<str>, Vec<Seat>>::new());
        for seat in self.seats {
            match seat.data_center.clone().filter(|name| **name != *local) {
                Some(name) => others.entry(name).or_default().push(seat),
                None => here.push(seat),
            }
        }
        let total = self.total - others.values().map(Vec::len).sum::<usize>();
        // The local replica is one of its own majority.
        let here = Group { needed: total / 2, is_quorum: true, own: Some(self.own), seats: here };
        let other = |seats: Vec<Seat>| Group {
            needed: seats.len() / 2 + 1,
            is_quorum: true,
            own: None,
            seats,
        };
        [here].into_iter().chain(others.into_values().filter(|_| with_others).map(other)).collect()
    }
}

impl Group {
    /// Returns how many more answers a read needs at least. `answer` gives the phase in which a
    /// replica has answered, if it has.
    pub(crate) fn lacking(&self, answer: impl Fn(NodeId) -> Option<Phase>) -> usize {
        let answered = self.seats.iter().filter(|seat| answer(seat.id).is_some()).count();
        self.needed.saturating_sub(answered).max(self.lacking_votes(answer))
    }

    /// Returns how many more answers are needed for a majority of the voters. Where there is no
    /// voter, every live replica must answer.
    pub(crate) fn lacking_votes(&self, answer: impl Fn(NodeId) -> Option<Phase>) -> usize {
        if !self.is_quorum {
            return 0;
        }
        let is_emptied = |seat: &Seat| {
            !seat.is_joining && answer(seat.id).is_some_and(|phase| phase != Phase::Voting)
        };
        // A voter may have been emptied because another replica had caught up. So no other one is
        // taken for joining unless it says so.
        let is_outdated = self.seats.iter().any(is_emptied);
        let has_voted = |seat: &&Seat| answer(seat.id) == Some(Phase::Voting);
        let voted = usize::from(self.own == Some(Phase::Voting))
            + self.seats.iter().filter(has_voted).count();
        let silent = || self.seats.iter().filter(|seat| answer(seat.id).is_none());
        match voted + silent().filter(|seat| is_outdated || !seat.is_joining).count() {
            0 => silent().filter(|seat| seat.is_live).count(),
            voters => (voters / 2 + 1).saturating_sub(voted),
        }
    }
}

#[cfg(test)]
mod tests;
