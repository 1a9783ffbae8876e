//! Decides which roster change a replica proposes next, which votes are enough to agree on it, and
//! when an added replica may vote (PROTOCOL.md §6.8.3 to §6.8.7).
//!
//! A, B and C are the voters. B and C store `k` at `Quorum`, while A lags. C is removed, and then
//! B. If agreement were all that a change needed, the only voter would now lack `k`. Additions have
//! the same flaw: two empty replicas that voted beside A would be a majority without any document.
//!
//! The invariant is that each majority of a roster has the `Quorum` writes of all earlier rosters.
//! It holds while fewer than half of the voters are *gone*, that is, forgotten by an operator or
//! running with another storage. These rules keep it:
//!
//! - A change adds or removes one voter, and needs a Paxos ballot among the present voters. A
//!   majority decides, or else all voters that are not gone.
//! - A voter accepts a change only after it has *compared* itself with such a set of voters: it has
//!   completed a round of anti-entropy with each.
//! - A *joining* replica copies the documents, proposes its own addition, and compares again before
//!   it votes. It first has dead voters removed, because its addition raises the quorum.
//!
//! If no voter is left to run a ballot, the live replicas *found* a roster without one. A new store
//! needs all of `replicas_at_least`, because any missing replica may have the data.
//! [`founding`](super::founding) says which replicas may begin a new store. The others wait for the
//! existing one.
//!
//! The [glossary](crate::glossary) defines the other terms.

use std::collections::{BTreeMap, BTreeSet};

use chinwag::NodeId;
use chinwag::protocol::time::WallTime;

use super::participants::SESSION_BEFORE;
use super::replica_set::{LivePeer, ReplicaSet};
use super::{Lineage, Roster, RosterChange, VoterEntry, is_majority};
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
        // Any two majorities overlap, so absent voters cannot decide otherwise.
        if is_majority(count, roster.size()) {
            return true;
        }

        // Without a majority, all voters that can ever answer are enough, if there is at least one.
        // Gone voters cannot answer. One voter that has left a legacy store may be missing too,
        // because it could not remove itself (§6.9.3).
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

    /// Returns whether the local voter, having compared itself with the peers `compared`, has
    /// caught up enough to accept a proposed roster. Absent voters in `gone` are excused, because
    /// the proposer may be the only replica to know that they are forgotten.
    pub(crate) fn may_accept(&self, compared: &BTreeSet<NodeId>, gone: &BTreeSet<NodeId>) -> bool {
        self.are_enough(&self.with_me(compared), |id| gone.contains(&id) && !self.is_live(id))
    }

    /// Returns the voters that are gone: forgotten by an operator, or running with a different
    /// storage than the roster records.
    pub(crate) fn gone(&self) -> BTreeSet<NodeId> {
        self.roster().ids().filter(|id| self.is_gone(*id)).collect()
    }

    /// Returns whether the local replica votes and forms a majority with the peers `compared`. It
    /// then has every earlier `Quorum` write, which makes it ready (PROTOCOL.md §6.3.10).
    pub(crate) fn has_caught_up(&self, compared: &BTreeSet<NodeId>) -> bool {
        let total = self.roster().size().max(self.config.counted_min());
        self.state.is_voting() && is_majority(self.with_me(compared).len(), total)
    }

    /// Returns whether a joining replica has compared itself with enough peers (`compared`) to
    /// start voting. It needs the `LocalQuorum` writes of its data centre.
    pub(crate) fn may_vote(&self, compared: &BTreeSet<NodeId>) -> bool {
        // No live voter is left that could have further such writes.
        if self.sources().all(|id| compared.contains(&id)) {
            return true;
        }

        // More than half of the other local voters include a holder of each write. Half is too few,
        // because a holder may have been emptied and removed.
        let local_count = self.other_local_voters().count();
        let compared_count = self.other_local_voters().filter(|id| compared.contains(id)).count();
        is_majority(compared_count, local_count) && !self.needs_all()
    }

    /// Returns whether a joining replica in the roster waits only for `sick` voters, with which all
    /// exchanges fail. While it waits, it raises the quorum without helping to reach it. So it
    /// votes without them if [`Self::is_vetted`] holds too.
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

    /// Returns whether so many voters list the local replica as a purge participant that its record
    /// reaches every later roster (PROTOCOL.md §6.10.2). Absent voters that are not participants
    /// are not needed. A joining replica votes only once this holds, so that no purge overlooks the
    /// writes that it acknowledges.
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

    /// Returns the next roster with `change` applied. If more than half of the voters are gone,
    /// they could still return and form a majority of their own. The roster then gets the new
    /// random lineage `drawn`, so that the two chains of rosters can be told apart and merged.
    pub(crate) fn proposal(&self, change: RosterChange, drawn: Lineage) -> Roster {
        let roster = self.roster();
        let are_most_gone = is_majority(self.gone().len(), roster.size());
        let lineage = if are_most_gone { drawn } else { roster.id().lineage };
        roster.next(change, lineage)
    }

    /// Returns the roster change that the local replica should propose now, if any. `has_copied`
    /// says whether it has compared itself with a voter under the current roster.
    pub(crate) fn change(
        &self,
        intent: Intent,
        wall: WallTime,
        has_copied: bool,
    ) -> Option<RosterChange> {
        // No ballot could succeed.
        if !self.may_change() {
            return None;
        }

        // A departing replica first removes absent voters, if the rest would otherwise lack a
        // majority.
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
            // The copy comes first, because the replica raises the quorum from its addition on.
            Intent::Stay if has_copied && !self.state.is_in_roster() => self.step_towards_roster(),
            // A retiring voter that cannot go yet may be held back by an absent one.
            Intent::Retire if is_voting => self.due_removal(wall),
            // Any other replica is still catching up, or cannot depart yet.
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
        // A gone voter only raises the quorum. It may be this node's own earlier storage.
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
        // A live voter needs no successor. A data centre's last voter stays until its successor is
        // added, so that `EachQuorum` counts that data centre all the time.
        if self.is_live(id) || self.is_last_of_dc(id) {
            return false;
        }

        // A silent voter of another data centre may merely be cut off, so it stays in the roster.
        self.has_left(id) || self.may_be_local(id)
    }

    /// Returns the entry that the local replica should have in a roster.
    pub(super) fn own_voter(&self) -> VoterEntry {
        VoterEntry {
            storage: self.state.agreement.storage,
            data_center: Some(self.data_center.into()),
        }
    }

    /// Returns the other live replicas in `roster` that have begun no write session, and so are not
    /// purge participants yet. Founders vote at once, so these must become participants before
    /// `roster` is founded (PROTOCOL.md §6.10.1).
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
        // A store without a roster is a legacy one, and its absent replicas must still count.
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

    /// Returns the number of live replicas that founding needs. A new store needs all of
    /// `replicas_at_least`, because any missing replica may be the one that has the data. A
    /// majority of that number may go on with an existing store.
    pub(super) fn founders_min(&self) -> usize {
        let count = self.config.counted_min();
        if self.has_forgotten_voter() || self.continues_store() { count / 2 + 1 } else { count }
    }

    /// Returns the voters of a new store: the live peers and then the local replica, as far as they
    /// fit into a roster.
    fn founding_voters(&self) -> BTreeMap<NodeId, VoterEntry> {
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
        // An operator has forgotten a voter on this replica. The replica with the lowest id may not
        // know that, and may still wait for the voter. So neither the ids nor `may_found` matter.
        if self.has_forgotten_voter() {
            return true;
        }

        // Otherwise the lowest id founds, among the replicas that are able and allowed to.
        let mut lower_peers = self.peers.iter().filter(|peer| peer.id < self.state.me);
        if self.continues_store() {
            // `may_found` restricts only new stores, so the lowest id acts whatever its permission.
            // It needs no documents for that, because it learns of the store from the others'
            // reports.
            lower_peers.next().is_none()
        } else {
            // A lower peer that may not found a store would keep this replica waiting for ever.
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
