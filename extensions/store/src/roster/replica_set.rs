//! [`ReplicaSet`]: a replica's saved state combined with the list of live replicas (PROTOCOL.md
//! §6.8.4). The sibling modules add their decisions to this type.
//!
//! A, B and C are the voters, and C is cut off. C cannot tell that from the death of A and B. If C
//! took their silence for final, it would remove both from the roster, and both sides would write
//! at `Quorum`. But if A restarts with an empty disk, its former vote can never return, and waiting
//! for it is useless.
//!
//! The invariant is that silence alone never lets a roster change go without a majority. So this
//! module tells these cases apart:
//!
//! - A *peer* is another replica that the membership shows as live. Any other is *absent*.
//! - An absent voter is *missing*. It still counts towards the size of each majority.
//! - A voter is *gone* only on evidence: it is absent and an operator has forgotten it, or its node
//!   id runs with another storage. A roster change can do without it.
//!
//! A peer reports its state in a *summary*, the header with its phase, storage id and roster id.
//! That report overrides gossip, which can lag. `informed` and `reviewed` turn the reports and the
//! liveness into the next saved state. They mostly update the *ledger*, the saved record of the
//! other replicas and of past purges.
//!
//! The [glossary](crate::glossary) defines the other terms.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chinwag::NodeId;
use chinwag::extension::Permission;
use chinwag::protocol::time::WallTime;

use super::founding::Stance;
use super::ledger::PeerLedger;
use super::participants::ReplicaId;
use super::state::SavedState;
use super::summary::ReplicaSummary;
use super::{Roster, VoterEntry};
use crate::model::config::StoreConfig;

/// A read-only snapshot of a replica's saved state and of the other live replicas.
///
/// Liveness decides which peers the replica asks, and which roster change it proposes. Only the
/// roster decides how many answers are enough.
pub(crate) struct ReplicaSet<'a> {
    pub(crate) state: &'a SavedState,
    pub(crate) config: &'a StoreConfig,
    pub(crate) stance: Stance,
    pub(crate) data_center: &'a str,
    /// The other live replicas, in the order of their ids.
    pub(crate) peers: Vec<LivePeer<'a>>,
}

/// Another live replica.
pub(crate) struct LivePeer<'a> {
    pub(crate) id: NodeId,
    pub(crate) data_center: &'a str,
    /// Whether the peer's gossiped metadata says that it is joining. This can lag behind `heard`.
    pub(crate) says_joining: bool,
    pub(crate) heard: Option<&'a PeerReport>,
}

/// The latest report of another replica. It holds only for the run of its process that `epoch`
/// names.
#[derive(Clone, Debug)]
pub(crate) struct PeerReport {
    pub(crate) epoch: u64,
    pub(crate) summary: ReplicaSummary,
    pub(crate) ledger: Option<Arc<PeerLedger>>,
    /// Whether the local replica was joining when it received this report.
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

impl LivePeer<'_> {
    /// Returns the latest summary that the peer has sent in its present run.
    pub(crate) fn summary(&self) -> Option<&ReplicaSummary> {
        Some(&self.heard?.summary)
    }

    /// Returns the peer's node id and storage id, if it has reported the latter.
    pub(super) fn replica_id(&self) -> Option<ReplicaId> {
        Some(self.summary()?.replica_id(self.id))
    }

    /// Returns whether the peer is joining, by its summary, or else by its gossiped metadata.
    pub(crate) fn is_joining(&self) -> bool {
        self.summary().map_or(self.says_joining, ReplicaSummary::is_joining)
    }

    pub(crate) fn ledger(&self) -> Option<&PeerLedger> {
        self.heard?.ledger.as_deref()
    }

    /// Returns whether the peer has reported that it belongs to an existing store: it has finished
    /// joining.
    pub(super) fn has_store(&self) -> bool {
        self.summary().is_some_and(|summary| !summary.is_joining())
    }

    /// Builds the roster entry for this peer. The storage id is 0 if the peer has reported none.
    pub(super) fn voter(&self) -> VoterEntry {
        let storage = self.summary().map(|summary| summary.storage).unwrap_or_default();
        VoterEntry { storage, data_center: Some(self.data_center.into()) }
    }
}

impl<'a> ReplicaSet<'a> {
    pub(crate) const fn roster(&self) -> &'a Roster {
        self.state.roster()
    }

    /// Returns the other replica `id`, if it is live.
    pub(crate) fn peer(&self, id: NodeId) -> Option<&LivePeer<'a>> {
        let position = self.peers.binary_search_by_key(&id, |peer| peer.id).ok()?;
        Some(&self.peers[position])
    }

    pub(crate) fn is_live(&self, id: NodeId) -> bool {
        id == self.state.me || self.peer(id).is_some()
    }

    /// Returns whether `peer` is in the roster and not joining, by its summary, or else by its
    /// gossiped metadata.
    pub(crate) fn votes(&self, peer: &LivePeer<'_>) -> bool {
        match peer.summary() {
            Some(summary) => summary.votes_in(self.roster(), peer.id),
            None => !peer.says_joining && self.roster().lists(peer.id),
        }
    }

    /// Returns whether `peer` has last reported the local roster and list of participants.
    pub(crate) fn agrees(&self, peer: &LivePeer<'_>) -> bool {
        peer.summary().is_some_and(|summary| self.state.agrees(summary))
    }

    /// Returns the other live voters that are not joining.
    pub(crate) fn voting_peers(&self) -> impl Iterator<Item = &LivePeer<'a>> {
        self.peers.iter().filter(|peer| self.votes(peer))
    }

    /// Returns the ids of [`Self::voting_peers`].
    pub(crate) fn other_voters(&self) -> impl Iterator<Item = NodeId> {
        self.voting_peers().map(|peer| peer.id)
    }

    /// Returns whether the other replica `id` is live, and has sent its ledger in its present run.
    pub(crate) fn has_ledger_of(&self, id: NodeId) -> bool {
        self.peer(id).is_some_and(|peer| peer.ledger().is_some())
    }

    /// Returns whether each live replica has sent its ledger in its present run.
    pub(crate) fn has_all_ledgers(&self) -> bool {
        self.peers.iter().all(|peer| peer.ledger().is_some())
    }

    /// Returns the live voters that are not joining, with the local replica if it is one.
    pub(crate) fn voting(&self) -> BTreeSet<NodeId> {
        let mut voting: BTreeSet<NodeId> = self.other_voters().collect();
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
        // The roster may list the local node id with an earlier storage.
        if id == self.state.me {
            return !self.state.is_in_roster();
        }
        // An absent voter may merely be cut off, so it is gone only if it was forgotten.
        let Some(peer) = self.peer(id) else { return self.state.ledger.get(id).is_removed() };
        // The storage of a peer is unknown until it has reported.
        let Some(summary) = peer.summary() else { return false };

        // If the rosters differ, the local one may name an outdated storage, so a mismatch proves
        // nothing.
        let roster = self.roster();
        summary.holds(roster.id()) && !roster.includes(id, summary.storage)
    }

    /// Returns whether `id` has stopped on purpose, and has not come back.
    pub(super) fn has_left(&self, id: NodeId) -> bool {
        !self.is_live(id) && self.state.ledger.get(id).has_left
    }

    /// Returns the voters that are not live. Without a roster, returns the absent replicas that
    /// count for the upgrade of a legacy store (PROTOCOL.md §6.9.2).
    pub(crate) fn missing(&self) -> Vec<NodeId> {
        if !self.roster().exists() {
            return self.missing_of_legacy_store();
        }

        self.roster().ids().filter(|id| !self.is_live(*id)).collect()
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
        // A replica copies the store before it first votes.
        if self.state.has_ever_voted() {
            return false;
        }
        // A roster proves that a store exists. A replica that may not found one, or whose volume
        // may be missing, has to assume so.
        let is_forbidden = self.stance.permission == Permission::Forbidden;
        if self.roster().exists() || is_forbidden || self.may_lack_volume() {
            return true;
        }

        // A peer that has finished joining proves it too, unless both are founders and their roster
        // has yet to arrive here. A founder has begun a session, so it is not new.
        self.state.is_new() && self.peers.iter().any(|peer| !peer.is_joining())
    }

    /// Returns the state of every other replica that is known.
    pub(crate) fn states(&self) -> BTreeMap<NodeId, ReplicaState> {
        let recorded = self.state.ledger.members.keys().copied();
        let participants = self.state.participants().ids();
        let live = self.peers.iter().map(|peer| peer.id);

        let known = recorded.chain(self.roster().ids()).chain(participants).chain(live);
        known.filter(|id| *id != self.state.me).map(|id| (id, self.state_of(id))).collect()
    }

    /// Returns the state of the other replica `id`. Without a roster, the replica's own report and
    /// the ledger decide it.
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
    /// know the other's current roster and participants, or whether the other is joining.
    pub(crate) fn out_of_touch(&self) -> Vec<NodeId> {
        self.peers.iter().filter(|peer| !self.is_in_touch(peer)).map(|peer| peer.id).collect()
    }

    /// Returns whether a greeting would tell neither `peer` nor the local replica anything new.
    fn is_in_touch(&self, peer: &LivePeer<'_>) -> bool {
        let Some(heard) = peer.heard else { return false };

        // If gossip contradicts the peer's summary, the peer has changed its phase in between.
        let is_report_current = heard.summary.is_joining() == peer.says_joining;
        let knows_local_phase = heard.was_joining == self.state.join.is_joining;
        heard.ledger.is_some()
            && self.state.agrees(&heard.summary)
            && is_report_current
            && knows_local_phase
            && !self.awaits_permit_of(peer)
    }

    /// Returns a copy of the state, updated from the ledger that `peer` has sent: the peer's
    /// generation and watermark, and which absent replicas exist, have left or are removed.
    pub(crate) fn informed(&self, peer: NodeId, ledger: &PeerLedger) -> SavedState {
        let mut state = self.state.clone();
        let Some(peer) = self.peer(peer) else { return state };

        if self.votes(peer) {
            // The saved generation exposes the peer if it is later restored from an old copy
            // (§6.5.9). A purge that the peer misses must also get a greater one.
            state.note_generation(peer.id, ledger.generation);
        }

        if peer.summary().is_some_and(|summary| summary.is_intact) {
            // The peer may come from a store that has lost a merge. Its watermark is needed here,
            // because replicas that have missed that store's purges can still return. The lists
            // need not be equal, because the watermark does not apply to the documents that
            // participants must keep (§6.10.4).
            state.raise_watermark(ledger.watermark);
        }

        // A peer that does not vote may have been away, so its news of leaves may be outdated.
        if self.votes(peer) {
            for id in ledger.left.iter().filter(|id| !self.is_live(**id)) {
                state.ledger.note_left(*id);
            }
        } else if !self.roster().exists() && peer.has_store() {
            self.copy_legacy_members(&mut state, ledger);
        }
        state
    }

    /// Returns a copy of the state with up-to-date records of the live, absent and removed
    /// replicas. The local replica becomes joining if it has missed a purge. `leavers` are the
    /// nodes that the membership shows as having left.
    pub(crate) fn reviewed(&self, wall: WallTime, leavers: &[NodeId]) -> SavedState {
        let mut state = self.state.clone();

        for peer in self.peers.iter().filter(|peer| self.should_record(peer)) {
            state.ledger.note_running(peer.id);
            state.agreement.away.remove(&peer.id);
        }
        for id in leavers {
            state.ledger.note_left(*id);
        }

        // The remaining steps all need a roster.
        if !self.roster().exists() {
            self.note_legacy_leavers(&mut state, wall);
            return state;
        }

        for id in self.missing() {
            state.note_away(id, wall);
        }
        self.review_participants(&mut state, wall);

        // An absent replica that the roster does not list counts as removed (§6.9.4).
        for id in self.absent_members() {
            if !self.roster().lists(id) {
                state.ledger.remove(id);
            }
        }

        // The data centre has another voter now, so the absent one need not stay in the roster.
        if let Some(id) = self.predecessor() {
            state.ledger.note_lost(id);
        }
        self.review_missed_purges(&mut state);
        state
    }

    /// Returns whether the ledger should record `peer` as a running replica. The peer must have
    /// reported, and one of the two must belong to a store. Two new replicas without a roster do
    /// not record each other, so that neither waits for the other later.
    fn should_record(&self, peer: &LivePeer<'_>) -> bool {
        let has_store = self.roster().exists() || !self.state.join.is_joining;
        peer.heard.is_some() && (has_store || peer.has_store())
    }

    /// Returns the absent voter that was the last of the local data centre until this joining
    /// replica was added (PROTOCOL.md §6.8.5).
    fn predecessor(&self) -> Option<NodeId> {
        if !self.state.join.is_joining || !self.state.is_in_roster() {
            return None;
        }

        let mut others = self.other_local_voters();
        let other = others.next()?;
        let is_only_other = others.next().is_none();
        if is_only_other && !self.is_live(other) { Some(other) } else { None }
    }
}
