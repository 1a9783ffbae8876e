//! [`Census`]: a replica's saved state combined with the list of live replicas (PROTOCOL.md
//! §6.8.4).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chinwag::NodeId;
use chinwag::protocol::time::WallTime;

use super::badge::{Badge, Phase};
use super::ledger::Statement;
use super::state::State;
use super::{Roster, Voter};
use crate::model::config::Config;
use crate::model::limits::GENERATION_MAX;

/// A read-only snapshot of a replica's saved state and of the other live replicas.
///
/// Liveness decides which peers the replica asks, and which roster change it proposes. Only the
/// roster decides how many answers are enough.
pub(crate) struct Census<'a> {
    pub(crate) state: &'a State,
    pub(crate) config: &'a Config,
    pub(crate) data_center: &'a str,
    /// The other live replicas, in the order of their ids.
    pub(crate) peers: Vec<Peer<'a>>,
}

/// Another live replica.
pub(crate) struct Peer<'a> {
    pub(crate) id: NodeId,
    pub(crate) data_center: &'a str,
    /// Whether the peer's metadata shows that it runs an earlier release (0.1.1 or 0.1.2).
    pub(crate) is_old: bool,
    /// Whether the peer's gossiped metadata says that it is joining. This can lag behind `heard`.
    pub(crate) says_joining: bool,
    pub(crate) heard: Option<&'a Heard>,
}

/// The latest status that another replica has reported in the process lifetime named by `epoch`.
#[derive(Clone, Debug)]
pub(crate) struct Heard {
    pub(crate) epoch: u64,
    pub(crate) badge: Badge,
    pub(crate) statement: Option<Arc<Statement>>,
    /// Whether the local replica was joining when it received this status.
    pub(crate) was_joining: bool,
}

/// The state of a replica, as the local replica sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum ReplicaState {
    /// The replica is live but does not vote yet, because it is new, emptied or was removed. It
    /// accepts writes, and its answers do not count for a quorum.
    Joining,
    /// The replica is a live voter.
    Ready,
    /// The replica is a voter that is not live. It still counts towards the number of replicas for
    /// `Quorum` and `All`.
    Away,
    /// The replica is a voter that has left gracefully. It still counts towards the number of
    /// replicas for `Quorum`, but not for `All`.
    Left,
    /// The replica is neither a voter nor live. It joins again if it comes back.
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

impl Peer<'_> {
    pub(crate) fn is_joining(&self) -> bool {
        self.heard.map_or(self.says_joining, |heard| heard.badge.is_joining())
    }

    pub(crate) fn statement(&self) -> Option<&Statement> {
        self.heard?.statement.as_deref()
    }

    /// Returns whether the peer has reported that it belongs to an existing store: it has finished
    /// joining, or has accepted writes alone under release 0.1.2.
    pub(super) fn has_store(&self) -> bool {
        self.heard.is_some_and(|heard| heard.badge.phase != Phase::Joining)
    }

    pub(super) fn may_found(&self) -> bool {
        self.heard.and_then(|heard| heard.badge.suffix).is_none_or(|it| it.may_found)
    }

    /// Builds the roster entry for this peer. The storage id is 0 if the peer has reported none.
    pub(super) fn voter(&self) -> Voter {
        let holder = self.heard.and_then(|heard| heard.badge.holder);
        let storage = holder.map(|holder| holder.storage).unwrap_or_default();
        Voter { storage, data_center: Some(self.data_center.into()) }
    }
}

impl<'a> Census<'a> {
    pub(crate) const fn roster(&self) -> &'a Roster {
        self.state.roster()
    }

    pub(crate) fn peer(&self, id: NodeId) -> Option<&Peer<'a>> {
        self.peers.binary_search_by_key(&id, |peer| peer.id).ok().map(|at| &self.peers[at])
    }

    pub(crate) fn is_live(&self, id: NodeId) -> bool {
        id == self.state.me || self.peer(id).is_some()
    }

    /// Returns whether a replica of an earlier release is live.
    pub(crate) fn has_old_peers(&self) -> bool {
        self.peers.iter().any(|peer| peer.is_old)
    }

    /// Returns whether `peer` is in the roster and not joining, by its last reported status or else
    /// by its metadata.
    pub(crate) fn votes(&self, peer: &Peer<'_>) -> bool {
        match peer.heard {
            Some(heard) => heard.badge.votes_in(self.roster(), peer.id),
            None => !peer.says_joining && self.roster().voters().contains_key(&peer.id),
        }
    }

    /// Returns whether `peer` has last reported the local roster and list of keepers.
    pub(super) fn agrees(&self, peer: &Peer<'_>) -> bool {
        peer.heard.is_some_and(|heard| self.state.agrees(&heard.badge))
    }

    /// Returns the other live voters that are not joining.
    pub(crate) fn voting_peers(&self) -> impl Iterator<Item = &Peer<'a>> {
        self.peers.iter().filter(|peer| self.votes(peer))
    }

    /// Returns the live voters that are not joining, with the local replica if it is one.
    pub(crate) fn voting(&self) -> BTreeSet<NodeId> {
        let own = self.state.is_voting().then_some(self.state.me);
        self.voting_peers().map(|peer| peer.id).chain(own).collect()
    }

    /// Returns whether the voter `id` is permanently lost: absent and forgotten by an operator, or
    /// running with a different storage than the roster records.
    pub(crate) fn is_gone(&self, id: NodeId) -> bool {
        if id == self.state.me {
            return !self.state.is_seated();
        }
        let Some(peer) = self.peer(id) else { return self.state.ledger.standing(id).is_removed() };
        // If the rosters differ, the recorded storage may be outdated, so a mismatch proves
        // nothing.
        let roster = self.roster();
        let holder = peer.heard.and_then(|heard| heard.badge.holder);
        holder.is_some_and(|it| it.roster == roster.id() && !roster.seats(id, it.storage))
    }

    pub(super) fn has_left(&self, id: NodeId) -> bool {
        !self.is_live(id) && self.state.ledger.standing(id).has_left
    }

    /// Returns the voters that are not live. Without a roster, returns the absent replicas that an
    /// earlier release would count towards a quorum.
    pub(crate) fn missing(&self) -> Vec<NodeId> {
        if self.roster().exists() {
            return self
                .roster()
                .voters()
                .keys()
                .copied()
                .filter(|id| !self.is_live(*id))
                .collect();
        }
        let mut absent = self.absent_members();
        if let Some(at) = absent.iter().position(|id| self.has_left(*id)) {
            absent.remove(at);
        }
        absent
    }

    /// Returns the replicas recorded in the ledger that are neither live nor removed.
    pub(super) fn absent_members(&self) -> Vec<NodeId> {
        let members = self.state.ledger.members.iter();
        let absent = members.filter(|(id, it)| !it.is_removed() && !self.is_live(**id));
        absent.map(|(id, _)| *id).collect()
    }

    /// Returns whether the local replica has no roster, knows no other live or absent replica, and
    /// is not configured to need one.
    pub(crate) fn is_alone(&self) -> bool {
        let knows_others = || !self.peers.is_empty() || !self.absent_members().is_empty();
        let needs_others =
            self.config.counted_min() > 1 || !self.config.may_found && self.state.join.is_joining;
        !self.roster().exists() && !knows_others() && !needs_others
    }

    /// Returns whether this joining replica knows of a store with voters, even if their roster has
    /// not arrived yet. Releases 0.1.1 and 0.1.2 have no voters.
    pub(crate) fn has_met_store(&self) -> bool {
        if self.roster().exists() {
            return true;
        }
        let sees_voter = self.peers.iter().any(|peer| !peer.is_joining());
        !self.has_old_peers() && (sees_voter || !self.absent_members().is_empty())
    }

    /// Returns the state of every other replica that is known.
    pub(crate) fn states(&self) -> BTreeMap<NodeId, ReplicaState> {
        let roster = self.roster();
        let ledger = &self.state.ledger;
        let state = |id: NodeId| match self.peer(id) {
            Some(peer) if self.votes(peer) => ReplicaState::Ready,
            Some(peer) if !roster.exists() && !peer.is_joining() => ReplicaState::Ready,
            Some(_) => ReplicaState::Joining,
            None if roster.exists() && !roster.voters().contains_key(&id) => ReplicaState::Removed,
            None if !roster.exists() && ledger.standing(id).is_removed() => ReplicaState::Removed,
            None if self.has_left(id) && !self.is_gone(id) => ReplicaState::Left,
            None => ReplicaState::Away,
        };
        let known = ledger.members.keys().chain(roster.voters().keys()).copied();
        let known = known.chain(self.state.keepers().open().map(|(keeper, _)| keeper.id));
        let known = known.chain(self.peers.iter().map(|peer| peer.id));
        known.filter(|id| *id != self.state.me).map(|id| (id, state(id))).collect()
    }

    /// Returns the live replicas that the local one should contact, because either side may not
    /// know the other's current roster and keepers, or whether the other is joining.
    pub(crate) fn out_of_touch(&self) -> Vec<NodeId> {
        let is_in_touch = |peer: &Peer<'_>| {
            peer.heard.is_some_and(|heard| {
                heard.statement.is_some()
                    && self.state.agrees(&heard.badge)
                    && heard.badge.is_joining() == peer.says_joining
                    && heard.was_joining == self.state.join.is_joining
            })
        };
        self.peers.iter().filter(|peer| !is_in_touch(peer)).map(|peer| peer.id).collect()
    }

    /// Returns a copy of the state, updated from the ledger (`statement`) that `peer` has sent:
    /// which absent replicas exist, have left or are removed, and the peer's own purge generation.
    pub(crate) fn informed(&self, peer: NodeId, statement: &Statement) -> State {
        let mut state = self.state.clone();
        let Some(peer) = self.peer(peer) else { return state };
        if self.votes(peer) {
            // The peer's next missed purge must get a generation above the one that it has cleaned
            // up after. The cap leaves half of all generations free, whatever the peer reports.
            let generation = &mut state.ledger.entry(peer.id).absence.generation;
            *generation = statement.cleansed.min(GENERATION_MAX / 2).max(*generation);
        }
        if peer.heard.and_then(|heard| heard.badge.suffix).is_some_and(|it| it.is_intact) {
            // After a merge, replicas can return that have missed the purges of the peer's store.
            // The lists need not be equal, because a higher floor costs a keeper nothing.
            state.raise_floor(statement.floor);
        }
        let is_upgrading = !self.roster().exists() && (peer.is_old || peer.has_store());
        for &id in statement.members.keys().filter(|id| !self.is_live(**id)) {
            if is_upgrading && statement.removed.contains(&id) {
                state.ledger.remove(id);
            } else if is_upgrading {
                state.ledger.entry(id);
            }
            if statement.left.contains(&id) && (is_upgrading || self.votes(peer)) {
                state.ledger.note_left(id);
            }
        }
        state
    }

    /// Returns a copy of the state with up-to-date records of the live, absent and removed
    /// replicas. The local replica becomes joining if it has missed a purge. `leavers` are the
    /// members that have left, each with whether it ran an earlier release.
    pub(crate) fn reviewed(&self, wall: WallTime, leavers: &[(NodeId, bool)]) -> State {
        let mut state = self.state.clone();
        let roster = self.roster();
        // New replicas without a roster do not record each other, so none waits for another later.
        let owes = |peer: &Peer<'_>| {
            roster.exists() || !self.state.join.is_joining || peer.is_old || peer.has_store()
        };
        for peer in self.peers.iter().filter(|peer| peer.heard.is_some() && owes(peer)) {
            state.ledger.meet(peer.id);
            state.agreement.away.remove(&peer.id);
        }
        leavers.iter().for_each(|(id, _)| state.ledger.note_left(*id));
        if !roster.exists() {
            for id in self.absent_members().into_iter().filter(|id| self.has_left(*id)) {
                state.note_away(id, wall).is_old_leaver = true;
            }
            return state;
        }
        for id in self.missing() {
            state.note_away(id, wall).is_old_leaver |= leavers.contains(&(id, true));
        }
        self.review_keepers(&mut state, wall);
        // Releases 0.1.1 and 0.1.2 count by the ledger, so it must follow the roster.
        for id in self.absent_members() {
            if !roster.voters().contains_key(&id) {
                state.ledger.remove(id);
            }
        }
        if let Some(id) = self.predecessor() {
            state.ledger.note_lost(id);
        }
        self.review_own_absence(&mut state);
        state
    }

    /// Returns the absent voter that was the last of the local data centre until this joining
    /// replica was added (PROTOCOL.md §6.8.5).
    fn predecessor(&self) -> Option<NodeId> {
        if !self.state.join.is_joining || !self.state.is_seated() {
            return None;
        }
        let mut others =
            self.roster().voters_in(self.data_center).filter(|id| *id != self.state.me);
        let other = others.next()?;
        let is_only_other = others.next().is_none();
        (is_only_other && !self.is_live(other)).then_some(other)
    }
}
