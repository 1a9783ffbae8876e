//! [`Census`]: a replica's saved state combined with the list of live replicas (PROTOCOL.md
//! §6.8.4).
//!
//! The [glossary](crate::glossary) defines the terms.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chinwag::NodeId;
use chinwag::extension::Permission;
use chinwag::protocol::time::WallTime;

use super::badge::Badge;
use super::founding::Stance;
use super::keepers::KeeperId;
use super::ledger::Statement;
use super::state::State;
use super::{Roster, Voter};
use crate::model::config::Config;

/// A read-only snapshot of a replica's saved state and of the other live replicas.
///
/// Liveness decides which peers the replica asks, and which roster change it proposes. Only the
/// roster decides how many answers are enough.
pub(crate) struct Census<'a> {
    pub(crate) state: &'a State,
    pub(crate) config: &'a Config,
    pub(crate) stance: Stance,
    pub(crate) data_center: &'a str,
    /// The other live replicas, in the order of their ids.
    pub(crate) peers: Vec<Peer<'a>>,
}

/// Another live replica.
pub(crate) struct Peer<'a> {
    pub(crate) id: NodeId,
    pub(crate) data_center: &'a str,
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
    /// Returns the latest badge that the peer has sent in its present run.
    pub(super) fn badge(&self) -> Option<&Badge> {
        Some(&self.heard?.badge)
    }

    /// Returns the peer's node id and storage id, if it has reported the latter.
    pub(super) fn keeper_id(&self) -> Option<KeeperId> {
        Some(self.badge()?.keeper(self.id))
    }

    /// Returns whether the peer is joining, by its badge, or else by its gossiped metadata.
    pub(crate) fn is_joining(&self) -> bool {
        self.badge().map_or(self.says_joining, Badge::is_joining)
    }

    pub(crate) fn statement(&self) -> Option<&Statement> {
        self.heard?.statement.as_deref()
    }

    /// Returns whether the peer has reported that it belongs to an existing store: it has finished
    /// joining.
    pub(super) fn has_store(&self) -> bool {
        self.badge().is_some_and(|badge| !badge.is_joining())
    }

    /// Builds the roster entry for this peer. The storage id is 0 if the peer has reported none.
    pub(super) fn voter(&self) -> Voter {
        let storage = self.badge().map(|badge| badge.storage).unwrap_or_default();
        Voter { storage, data_center: Some(self.data_center.into()) }
    }
}

impl<'a> Census<'a> {
    pub(crate) const fn roster(&self) -> &'a Roster {
        self.state.roster()
    }

    /// Returns the other replica `id`, if it is live.
    pub(crate) fn peer(&self, id: NodeId) -> Option<&Peer<'a>> {
        let position = self.peers.binary_search_by_key(&id, |peer| peer.id).ok()?;
        Some(&self.peers[position])
    }

    pub(crate) fn is_live(&self, id: NodeId) -> bool {
        id == self.state.me || self.peer(id).is_some()
    }

    /// Returns whether `peer` is in the roster and not joining, by its last reported status or else
    /// by its metadata.
    pub(crate) fn votes(&self, peer: &Peer<'_>) -> bool {
        match peer.badge() {
            Some(badge) => badge.votes_in(self.roster(), peer.id),
            None => !peer.says_joining && self.roster().lists(peer.id),
        }
    }

    /// Returns whether `peer` has last reported the local roster and list of keepers.
    pub(super) fn agrees(&self, peer: &Peer<'_>) -> bool {
        peer.badge().is_some_and(|badge| self.state.agrees(badge))
    }

    /// Returns the other live voters that are not joining.
    pub(crate) fn voting_peers(&self) -> impl Iterator<Item = &Peer<'a>> {
        self.peers.iter().filter(|peer| self.votes(peer))
    }

    /// Returns the live voters that are not joining, with the local replica if it is one.
    pub(crate) fn voting(&self) -> BTreeSet<NodeId> {
        let mut voting: BTreeSet<NodeId> = self.voting_peers().map(|peer| peer.id).collect();
        if self.state.is_voting() {
            voting.insert(self.state.me);
        }
        voting
    }

    /// Returns the other voters of the local data centre, live or not.
    pub(super) fn other_local_voters(&self) -> impl Iterator<Item = NodeId> {
        self.roster().voters_in(self.data_center).filter(|id| *id != self.state.me)
    }

    /// Returns whether `id` is a voter whose data centre is the local one, or is unknown.
    pub(super) fn may_be_local(&self, id: NodeId) -> bool {
        let Some(voter) = self.roster().voters().get(&id) else { return false };
        voter.data_center.as_deref().is_none_or(|name| name == self.data_center)
    }

    /// Returns whether the voter `id` is gone: absent and forgotten by an operator, or running with
    /// a different storage than the roster records.
    pub(crate) fn is_gone(&self, id: NodeId) -> bool {
        if id == self.state.me {
            return !self.state.is_seated();
        }
        let Some(peer) = self.peer(id) else { return self.state.ledger.get(id).is_removed() };
        let Some(badge) = peer.badge() else { return false };

        // If the rosters differ, the recorded storage may be outdated, so a mismatch proves
        // nothing.
        let roster = self.roster();
        badge.holds(roster.id()) && !roster.seats(id, badge.storage)
    }

    /// Returns whether `id` has stopped on purpose, and has not come back.
    pub(super) fn has_left(&self, id: NodeId) -> bool {
        !self.is_live(id) && self.state.ledger.get(id).has_left
    }

    /// Returns the voters that are not live. Without a roster, returns the absent replicas that
    /// count for the upgrade of an old store (PROTOCOL.md §6.9.2).
    pub(crate) fn missing(&self) -> Vec<NodeId> {
        if self.roster().exists() {
            return self.roster().ids().filter(|id| !self.is_live(*id)).collect();
        }

        // An old store does without one replica that has left, but not without more.
        let mut absent = self.absent_members();
        if let Some(position) = absent.iter().position(|id| self.has_left(*id)) {
            absent.remove(position);
        }
        absent
    }

    /// Returns the replicas recorded in the ledger that are neither live nor removed.
    pub(super) fn absent_members(&self) -> Vec<NodeId> {
        let members = self.state.ledger.members.iter();
        let absent = members.filter(|(id, entry)| !entry.is_removed() && !self.is_live(**id));
        absent.map(|(id, _)| *id).collect()
    }

    /// Returns whether the local replica has no roster, knows no other live or absent replica, and
    /// is not configured to need one. It then puts off founding until its first write, because it
    /// may be an emptied replica that finds the others late (PROTOCOL.md §6.8.7).
    pub(crate) fn is_alone(&self) -> bool {
        if self.roster().exists() || !self.peers.is_empty() {
            return false;
        }

        // A joining replica that may not found a store has to find one.
        let must_find_store = self.state.join.is_joining && !self.may_found();
        let needs_others = self.config.counted_min() > 1 || must_find_store;
        !needs_others && self.absent_members().is_empty()
    }

    /// Returns whether this joining replica knows of a store with voters, even if their roster has
    /// not arrived yet. If it knows of none, its writes at `None` to `Three` do not wait for a
    /// voter to hold its record (PROTOCOL.md §6.10.1).
    pub(crate) fn has_met_store(&self) -> bool {
        if self.roster().exists() {
            return true;
        }

        let sees_voter = self.peers.iter().any(|peer| !peer.is_joining());
        sees_voter || !self.absent_members().is_empty()
    }

    /// Returns whether this replica has never voted, and knows of a store whose documents it must
    /// copy (PROTOCOL.md §6.4.7).
    pub(crate) fn needs_first_copy(&self) -> bool {
        if self.state.has_ever_voted() {
            return false;
        }
        let is_forbidden = self.stance.permission == Permission::Forbidden;
        if self.roster().exists() || is_forbidden || self.may_lack_volume() {
            return true;
        }

        // A founder can see another one vote before their roster arrives, but it has begun a term.
        self.state.is_new() && self.peers.iter().any(|peer| !peer.is_joining())
    }

    /// Returns the state of every other replica that is known.
    pub(crate) fn states(&self) -> BTreeMap<NodeId, ReplicaState> {
        let recorded = self.state.ledger.members.keys().copied();
        let keepers = self.state.keepers().open().map(|(keeper, _)| keeper.id);
        let live = self.peers.iter().map(|peer| peer.id);

        let known = recorded.chain(self.roster().ids()).chain(keepers).chain(live);
        known.filter(|id| *id != self.state.me).map(|id| (id, self.state_of(id))).collect()
    }

    /// Returns the state of the other replica `id`. Without a roster, the peer's own word and the
    /// ledger stand in for it.
    fn state_of(&self, id: NodeId) -> ReplicaState {
        let roster = self.roster();
        if let Some(peer) = self.peer(id) {
            let is_ready = self.votes(peer) || (!roster.exists() && !peer.is_joining());
            return if is_ready { ReplicaState::Ready } else { ReplicaState::Joining };
        }

        let is_removed = if roster.exists() {
            !roster.lists(id)
        } else {
            self.state.ledger.get(id).is_removed()
        };
        if is_removed {
            ReplicaState::Removed
        } else if self.has_left(id) && !self.is_gone(id) {
            ReplicaState::Left
        } else {
            // This includes a forgotten voter, which counts until the roster drops it.
            ReplicaState::Away
        }
    }

    /// Returns the live replicas that the local one should contact, because either side may not
    /// know the other's current roster and keepers, or whether the other is joining.
    pub(crate) fn out_of_touch(&self) -> Vec<NodeId> {
        self.peers.iter().filter(|peer| !self.is_in_touch(peer)).map(|peer| peer.id).collect()
    }

    /// Returns whether a greeting would tell neither `peer` nor the local replica anything new.
    fn is_in_touch(&self, peer: &Peer<'_>) -> bool {
        let Some(heard) = peer.heard else { return false };

        // If gossip contradicts the peer's badge, the peer has changed its phase in between.
        let is_report_current = heard.badge.is_joining() == peer.says_joining;
        let knows_local_phase = heard.was_joining == self.state.join.is_joining;
        heard.statement.is_some()
            && self.state.agrees(&heard.badge)
            && is_report_current
            && knows_local_phase
            && !self.awaits_permit_of(peer)
    }

    /// Returns a copy of the state, updated from the ledger (`statement`) that `peer` has sent:
    /// which absent replicas exist, have left or are removed, and the peer's own purge generation.
    pub(crate) fn informed(&self, peer: NodeId, statement: &Statement) -> State {
        let mut state = self.state.clone();
        let Some(peer) = self.peer(peer) else { return state };

        if self.votes(peer) {
            // The peer's next missed purge must get a generation above the one that it has cleaned
            // up after.
            state.note_generation(peer.id, statement.cleansed);
        }

        if peer.badge().is_some_and(|badge| badge.is_intact) {
            // After a merge, replicas can return that have missed the purges of the peer's store.
            // The lists need not be equal, because a higher floor costs a keeper nothing.
            state.raise_floor(statement.floor);
        }

        self.learn_of_absent_replicas(&mut state, peer, statement);
        state
    }

    /// Copies into `state` the reports of `peer` about the replicas that are not live here.
    fn learn_of_absent_replicas(&self, state: &mut State, peer: &Peer<'_>, statement: &Statement) {
        // Only the ledgers tell which replicas an upgrading store has. Later the roster does.
        let is_upgrading = !self.roster().exists() && peer.has_store();
        // A peer that does not vote may have been away, so its news of leaves may be outdated.
        let trusts_leaves = is_upgrading || self.votes(peer);

        for &id in statement.members.keys().filter(|id| !self.is_live(**id)) {
            if is_upgrading && statement.removed.contains(&id) {
                state.ledger.remove(id);
            } else if is_upgrading {
                state.ledger.entry(id);
            }
            if trusts_leaves && statement.left.contains(&id) {
                state.ledger.note_left(id);
            }
        }
    }

    /// Returns a copy of the state with up-to-date records of the live, absent and removed
    /// replicas. The local replica becomes joining if it has missed a purge. `leavers` are the
    /// members that have left.
    pub(crate) fn reviewed(&self, wall: WallTime, leavers: &[NodeId]) -> State {
        let mut state = self.state.clone();

        for peer in self.peers.iter().filter(|peer| self.should_record(peer)) {
            state.ledger.note_running(peer.id);
            state.agreement.away.remove(&peer.id);
        }
        for id in leavers {
            state.ledger.note_left(*id);
        }

        // Without a roster, no leaver can have removed itself, so each counts as an old one.
        if !self.roster().exists() {
            for id in self.absent_members().into_iter().filter(|id| self.has_left(*id)) {
                state.note_away(id, wall).is_old_leaver = true;
            }
            return state;
        }

        for id in self.missing() {
            state.note_away(id, wall);
        }
        self.review_keepers(&mut state, wall);

        // The ledger follows the roster.
        for id in self.absent_members() {
            if !self.roster().lists(id) {
                state.ledger.remove(id);
            }
        }

        // The data centre has another voter now, so the absent one need not keep its seat.
        if let Some(id) = self.predecessor() {
            state.ledger.note_lost(id);
        }
        self.review_own_absence(&mut state);
        state
    }

    /// Returns whether the ledger should record `peer` as a running replica. It must have spoken,
    /// and either side must belong to a store. Two new replicas without a roster do not record each
    /// other, so that neither waits for the other later.
    fn should_record(&self, peer: &Peer<'_>) -> bool {
        let has_store = self.roster().exists() || !self.state.join.is_joining;
        peer.heard.is_some() && (has_store || peer.has_store())
    }

    /// Returns the absent voter that was the last of the local data centre until this joining
    /// replica was added (PROTOCOL.md §6.8.5).
    fn predecessor(&self) -> Option<NodeId> {
        if !self.state.join.is_joining || !self.state.is_seated() {
            return None;
        }

        let mut others = self.other_local_voters();
        let other = others.next()?;
        let is_only_other = others.next().is_none();
        if is_only_other && !self.is_live(other) { Some(other) } else { None }
    }
}
