//! Decides which roster change a replica proposes next, and which votes are enough to agree on it
//! (PROTOCOL.md §6.8.3 to §6.8.7).
//!
//! The [glossary](crate::glossary) defines the terms.
//!
//! [`founding`](super::founding) says which replicas may begin a new store. The others wait for the
//! existing one.

use std::collections::{BTreeMap, BTreeSet};

use chinwag::NodeId;
use chinwag::protocol::time::WallTime;

use super::participants::SESSION_BEFORE;
use super::replica_set::{LivePeer, ReplicaSet};
use super::{Lineage, Roster, RosterChange, Voter, is_majority};
use crate::model::limits::ROSTER_MAX;

/// Whether the local replica plans to stay a voter, or which step of departure it has reached.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Intent {
    #[default]
    Stay,
    /// The replica is about to depart, and is sending its documents to a voter first.
    HandOver,
    /// The node is leaving the cluster, and may restart soon.
    Leave,
    /// The replica is departing permanently.
    Retire,
}

impl ReplicaSet<'_> {
    /// Returns whether the voters `ids` are enough for a roster change. The voters that
    /// `is_excused` selects need not be among them (PROTOCOL.md §6.8.4, §6.9.3).
    fn are_enough(&self, ids: &BTreeSet<NodeId>, is_excused: impl Fn(NodeId) -> bool) -> bool {
        let roster = self.roster();
        let count = roster.ids().filter(|id| ids.contains(id)).count();
        if is_majority(count, roster.size()) {
            return true;
        }

        // All voters that can ever answer may stand for a majority, if there is at least one. Gone
        // voters cannot answer. One legacy leaver may be missing too, as it could in its legacy
        // store.
        let legacy_leaver = self.legacy_leaver();
        let mut has_any = false;
        for id in roster.ids() {
            if ids.contains(&id) || is_excused(id) {
                has_any = true;
            } else if !self.is_gone(id) && legacy_leaver != Some(id) {
                return false;
            }
        }
        has_any
    }

    /// Returns whether promises or acceptances from the voters `ids` are enough to win a Paxos
    /// ballot.
    pub(crate) fn can_decide(&self, ids: &BTreeSet<NodeId>) -> bool {
        self.are_enough(ids, |_| false)
    }

    /// Returns whether enough voters are live to agree on a roster change.
    pub(crate) fn may_change(&self) -> bool {
        self.can_decide(&self.voting())
    }

    /// Returns whether the local voter, having synchronized with the peers `compared`, has caught
    /// up enough to accept a proposed roster. Absent voters in `gone` are excused, because only the
    /// proposer may know that they are forgotten.
    pub(crate) fn may_accept(&self, compared: &BTreeSet<NodeId>, gone: &BTreeSet<NodeId>) -> bool {
        self.are_enough(&self.with_me(compared), |id| gone.contains(&id) && !self.is_live(id))
    }

    /// Returns the voters that are gone: forgotten by an operator, or running with a different
    /// storage than the roster records.
    pub(crate) fn gone(&self) -> BTreeSet<NodeId> {
        self.roster().ids().filter(|id| self.is_gone(*id)).collect()
    }

    /// Returns whether the local replica votes and forms a majority with the peers `compared`, with
    /// which it has synchronized. It then has every earlier `Quorum` write. That makes it ready
    /// (PROTOCOL.md §6.3.10).
    pub(crate) fn has_caught_up(&self, compared: &BTreeSet<NodeId>) -> bool {
        let total = self.roster().size().max(self.config.counted_min());
        self.state.is_voting() && is_majority(self.with_me(compared).len(), total)
    }

    /// Returns whether a joining replica, after dropping its outdated documents, has synchronized
    /// with enough peers (`compared`) to start voting.
    ///
    /// It needs the `LocalQuorum` writes of its data centre: from all live voters there, or from
    /// more than half of the other voters there. Half is too few, because a holder of a write may
    /// have been emptied and removed.
    pub(crate) fn may_vote(&self, compared: &BTreeSet<NodeId>) -> bool {
        if self.sources().all(|id| compared.contains(&id)) {
            return true;
        }

        let local_count = self.other_local_voters().count();
        let compared_count = self.other_local_voters().filter(|id| compared.contains(id)).count();
        is_majority(compared_count, local_count) && !self.needs_all()
    }

    /// Returns whether only `sick` voters keep a replica in the roster waiting. It raises the
    /// quorum meanwhile, so it votes without them if [`Self::is_vetted`] holds too.
    pub(crate) fn may_vote_beside(
        &self,
        compared: &BTreeSet<NodeId>,
        sick: &BTreeSet<NodeId>,
    ) -> bool {
        // A majority has every `Quorum` write, whatever the sick voters hold. The healthy sources
        // are still all needed.
        is_majority(self.with_me(compared).len(), self.roster().size())
            && self.sources().all(|id| compared.contains(&id) || sick.contains(&id))
    }

    /// Returns the live voters with which a joining replica should compare before it votes: those
    /// of its data centre, or all of them if it [needs all](Self::needs_all).
    fn sources(&self) -> impl Iterator<Item = NodeId> {
        let needs_all = self.needs_all();
        let voters = self.voting_peers();
        let sources = voters.filter(move |peer| needs_all || peer.data_center == self.data_center);
        sources.map(|peer| peer.id)
    }

    /// Returns whether a joining replica needs the live voters of all data centres. It does if it
    /// brings the writes of another store.
    fn needs_all(&self) -> bool {
        self.merging().contains(&self.state.me)
    }

    /// Returns whether so many voters hold the local replica's record that it reaches every later
    /// roster (PROTOCOL.md §6.10.2). Absent voters that are no participants are not needed. A
    /// joining replica votes only once this holds, so that no purge overlooks the writes that it
    /// acknowledges.
    pub(crate) fn is_record_spread(&self) -> bool {
        // The replica has voted before, and its record had spread by then.
        if self.state.own_record().has_voted() {
            return true;
        }
        // A new replica has no session that the others could know of.
        if self.state.is_new() {
            return false;
        }

        // A peer with the same list of participants has the record.
        let holders = self.peers.iter().filter(|peer| self.agrees(peer) && !self.is_gone(peer.id));
        let holders = holders.map(|peer| peer.id).collect();
        let is_excused = |id: NodeId| !self.is_live(id) && !self.state.participants().contains(id);
        self.are_enough(&self.with_me(&holders), is_excused)
    }

    /// Returns `ids` together with the local replica's id.
    fn with_me(&self, ids: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        ids.iter().copied().chain([self.state.me]).collect()
    }

    /// Returns whether to refuse a `proposer` that wants to remove another voter `id`, because that
    /// voter is live here and not gone. Two replicas that cannot reach each other would otherwise
    /// keep removing each other.
    pub(crate) fn objects_to_removal(&self, proposer: NodeId, id: NodeId) -> bool {
        id != proposer && self.is_live(id) && !self.is_gone(id)
    }

    /// Returns the next roster with `change` applied. If more than half of the voters are gone, the
    /// roster gets the new random lineage `drawn`, because those voters could still form a majority
    /// of their own.
    pub(crate) fn proposal(&self, change: RosterChange, drawn: Lineage) -> Roster {
        let roster = self.roster();
        let are_most_gone = is_majority(self.gone().len(), roster.size());
        let lineage = if are_most_gone { drawn } else { roster.id().lineage };
        roster.next(change, lineage)
    }

    /// Returns the roster change that the local replica should propose now, if any. `has_copied`
    /// says whether it has synchronized with a voter under the current roster.
    pub(crate) fn change(
        &self,
        intent: Intent,
        wall: WallTime,
        has_copied: bool,
    ) -> Option<RosterChange> {
        if !self.may_change() {
            return None;
        }

        // A departing replica removes others first if need be, and then itself.
        if let Some(id) = self.to_remove_first(intent, wall) {
            return Some(RosterChange::Remove(id));
        }
        if self.may_remove_itself(intent) {
            return Some(RosterChange::Remove(self.state.me));
        }

        let is_voting = self.state.is_voting();
        match intent {
            // Removals come first, because an addition beside an absent voter raises the quorum.
            Intent::Stay if is_voting => self.due_removal(wall).or_else(|| self.due_move()),
            Intent::Stay if has_copied && !self.state.is_in_roster() => self.step_towards_roster(),
            // A retiring voter that cannot go yet may be held back by an absent one.
            Intent::Retire if is_voting => self.due_removal(wall),
            _ => None,
        }
    }

    /// Returns the removal of an absent voter that is no longer waited for, if there is one.
    fn due_removal(&self, wall: WallTime) -> Option<RosterChange> {
        self.overdue(wall).map(RosterChange::Remove)
    }

    /// Returns the change that corrects the local replica's data centre, if needed.
    fn due_move(&self) -> Option<RosterChange> {
        if self.has_moved(self.state.me, self.data_center) {
            return Some(RosterChange::Add(self.state.me, self.own_voter()));
        }
        None
    }

    /// Returns the next roster change for a joining replica that has copied the data. First it
    /// removes voters that are gone, have left, or are absent from its data centre. Then it adds
    /// itself, unless the roster is full.
    fn step_towards_roster(&self) -> Option<RosterChange> {
        let roster = self.roster();
        if let Some(id) = roster.ids().find(|id| self.is_gone(*id)) {
            return Some(RosterChange::Remove(id));
        }

        // Adding a voter beside an absent one would raise the quorum.
        if let Some(id) = roster.ids().find(|id| self.replaces(*id)) {
            return Some(RosterChange::Remove(id));
        }

        if roster.size() >= ROSTER_MAX {
            return None;
        }
        Some(RosterChange::Add(self.state.me, self.own_voter()))
    }

    /// Returns whether the local joining replica takes the place of the voter `id`.
    fn replaces(&self, id: NodeId) -> bool {
        // A data centre's last voter stays, so that the data centre counts all the time.
        if self.is_live(id) || self.is_last_of_dc(id) {
            return false;
        }

        // A silent voter of another data centre may merely be cut off, so it stays in the roster.
        self.has_left(id) || self.may_be_local(id)
    }

    /// Returns the entry that the local replica should have in a roster.
    pub(super) fn own_voter(&self) -> Voter {
        Voter { storage: self.state.agreement.storage, data_center: Some(self.data_center.into()) }
    }

    /// Returns the other live replicas in `roster` that have begun no session. Founders vote at
    /// once, so these must become participants before `roster` is founded (PROTOCOL.md §6.10.1).
    pub(crate) fn new_peers_in(&self, roster: &Roster) -> Vec<NodeId> {
        let mut new_peers = Vec::new();
        for peer in &self.peers {
            if let Some(summary) = peer.summary()
                && summary.session == SESSION_BEFORE
                && roster.includes(peer.id, summary.storage)
            {
                new_peers.push(peer.id);
            }
        }
        new_peers
    }

    /// Returns a new roster if the local replica should create one now without a ballot. That
    /// requires a report from every live replica, no existing voter that could still vote, and
    /// [enough founders](Self::founders_min). The lineage is `drawn`. A legacy store, which has no
    /// roster, gets the result of `upgrade` instead.
    pub(crate) fn founding(&self, drawn: Lineage) -> Option<Roster> {
        // A replica that has not reported yet may hold a newer roster.
        if !self.is_founder() || !self.have_all_reported() {
            return None;
        }
        if !self.roster().exists() && self.knows_of_store() {
            return self.upgrade();
        }
        // While any voter votes or may return, only a ballot changes the roster.
        if !self.voting().is_empty() || self.roster().ids().any(|id| self.may_return(id)) {
            return None;
        }

        let voters = self.founding_voters();
        if voters.len() < self.founders_min() {
            return None;
        }

        // The size adds to the number, so that the larger of two such stores wins a merge.
        let number = self.roster().id().number + voters.len() as u64;
        Some(Roster::new(number, drawn, voters))
    }

    /// Returns the number of live replicas that founding needs. A new store needs the whole
    /// configured minimum, because any missing replica may be the one that has the data.
    pub(super) fn founders_min(&self) -> usize {
        let count = self.config.counted_min();
        if self.has_forgotten_voter() || self.continues_store() { count / 2 + 1 } else { count }
    }

    /// Returns the voters of a new store: the live peers and then the local replica, as far as they
    /// fit into a roster.
    fn founding_voters(&self) -> BTreeMap<NodeId, Voter> {
        let others = self.peers.iter().map(|peer| (peer.id, peer.voter()));
        let own = (self.state.me, self.own_voter());
        others.chain([own]).take(ROSTER_MAX).collect()
    }

    /// Returns whether each live replica has sent its ledger, and has the local roster and
    /// participants.
    fn have_all_reported(&self) -> bool {
        self.peers.iter().all(|peer| peer.ledger().is_some() && self.agrees(peer))
    }

    /// Returns whether the voter `id` is absent, but not given up.
    fn may_return(&self, id: NodeId) -> bool {
        !self.is_live(id) && !self.is_gone(id)
    }

    /// Returns whether the local replica is the one to create a roster, should one be needed.
    /// Usually only one replica is, because each founder begins a chain of its own. If several do,
    /// their stores merge (PROTOCOL.md §6.8.7).
    fn is_founder(&self) -> bool {
        // The replica with the lowest id may not have been told of the forgotten voter, and still
        // wait for it. So neither the ids nor `may_found` matter.
        if self.has_forgotten_voter() {
            return true;
        }

        // Otherwise the lowest id founds, among the replicas that are able and allowed to.
        let mut lower_peers = self.peers.iter().filter(|peer| peer.id < self.state.me);
        if self.continues_store() {
            // `may_found` does not keep the holders of a store's documents from going on with it. A
            // lower peer needs no documents for that: it learns of the store from the reports of
            // the others.
            lower_peers.next().is_none()
        } else {
            self.may_found() && !lower_peers.any(|peer| self.may_peer_found(peer))
        }
    }

    /// Returns whether an operator has forgotten a voter on this replica.
    pub(super) fn has_forgotten_voter(&self) -> bool {
        self.gone().iter().any(|id| !self.is_live(*id))
    }

    /// Returns whether a roster founded now would go on with an existing store: some voter still
    /// has its storage, or the store is a legacy one without a roster.
    pub(super) fn continues_store(&self) -> bool {
        if self.roster().exists() {
            self.gone().len() < self.roster().size()
        } else {
            self.knows_of_store()
        }
    }

    /// Returns whether this replica, or any that it knows, already belongs to a store. Without a
    /// roster, such a store is taken for a legacy one, and is upgraded instead of founded anew.
    fn knows_of_store(&self) -> bool {
        !self.state.join.is_joining
            || self.peers.iter().any(LivePeer::has_store)
            || !self.absent_members().is_empty()
    }
}
