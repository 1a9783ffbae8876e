//! Decides which roster change a replica proposes next, and which votes are enough to agree on it
//! (PROTOCOL.md §6.8.3 to §6.8.7).
//!
//! A voter is *gone* if it is considered permanently lost. A roster's *origin* is the id of the
//! chain of rosters that it belongs to.

use std::collections::{BTreeMap, BTreeSet};

use chinwag::NodeId;
use chinwag::protocol::time::WallTime;

use super::census::{Census, Peer};
use super::keepers::TERM_BEFORE;
use super::{Change, Origin, Roster, Voter};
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

impl Census<'_> {
    /// Returns whether `ids` are enough voters for a roster change: a majority, or else all voters
    /// that are neither gone nor excused by `is_excused`. One voter that left under an earlier
    /// release may be missing too.
    fn suffice(&self, ids: &BTreeSet<NodeId>, is_excused: impl Fn(NodeId) -> bool) -> bool {
        let voters = self.roster().voters();
        if 2 * voters.keys().filter(|id| ids.contains(id)).count() > voters.len() {
            return true;
        }
        let old_leaver = voters.keys().copied().find(|id| self.is_old_leaver(*id));
        let is_there = |id: &NodeId| ids.contains(id) || is_excused(*id);
        let may_be_missing = |id: &NodeId| self.is_gone(*id) || old_leaver == Some(*id);
        voters.keys().any(is_there) && voters.keys().all(|id| is_there(id) || may_be_missing(id))
    }

    /// Returns whether `id` has left under an earlier release, and so could not remove itself.
    fn is_old_leaver(&self, id: NodeId) -> bool {
        self.has_left(id) && self.state.agreement.away.get(&id).is_some_and(|it| it.is_old_leaver)
    }

    /// Returns whether promises or acceptances from the voters `ids` are enough to win a Paxos
    /// ballot. Live voters of an earlier release cannot take part, and are excused.
    pub(crate) fn decide(&self, ids: &BTreeSet<NodeId>) -> bool {
        self.suffice(ids, |id| self.peer(id).is_some_and(|peer| peer.is_old && self.votes(peer)))
    }

    /// Returns the voters that take part in Paxos ballots: live, not joining, and not of an earlier
    /// release. The local replica is included if it votes.
    pub(crate) fn acceptors(&self) -> BTreeSet<NodeId> {
        let mut voting = self.voting();
        voting.retain(|id| self.peer(*id).is_none_or(|peer| !peer.is_old));
        voting
    }

    /// Returns whether enough voters are live to agree on a roster change.
    pub(crate) fn may_change(&self) -> bool {
        self.decide(&self.acceptors())
    }

    /// Returns whether the local voter, having synchronized with the peers `compared`, has caught
    /// up enough to accept a proposed roster. Absent voters in `gone` are excused, because only the
    /// proposer may know that they are forgotten.
    pub(crate) fn may_accept(&self, compared: &BTreeSet<NodeId>, gone: &BTreeSet<NodeId>) -> bool {
        self.suffice(&self.with_me(compared), |id| gone.contains(&id) && !self.is_live(id))
    }

    /// Returns the voters that are permanently lost: forgotten by an operator, or running with a
    /// different storage than the roster records.
    pub(crate) fn gone(&self) -> BTreeSet<NodeId> {
        self.roster().voters().keys().copied().filter(|id| self.is_gone(*id)).collect()
    }

    /// Returns whether the local replica votes and forms a majority with the peers `compared`, with
    /// which it has synchronized. It then has every earlier `Quorum` write.
    pub(crate) fn has_caught_up(&self, compared: &BTreeSet<NodeId>) -> bool {
        let total = self.roster().voters().len().max(self.config.counted_min());
        self.state.is_voting() && 2 * self.with_me(compared).len() > total
    }

    /// Returns whether a joining replica, after dropping its outdated documents, has synchronized
    /// with enough peers (`compared`) to start voting.
    ///
    /// It needs the `LocalQuorum` writes of its data centre: from all live voters there, or from
    /// more than half of the other voters there. Half is too few, because a holder of a write may
    /// have been emptied and removed.
    pub(crate) fn may_vote(&self, compared: &BTreeSet<NodeId>) -> bool {
        let local = || self.roster().voters_in(self.data_center).filter(|id| *id != self.state.me);
        let has_most = 2 * local().filter(|id| compared.contains(id)).count() > local().count();
        has_most && !self.needs_all() || self.sources().all(|id| compared.contains(&id))
    }

    /// Returns whether only `sick` voters keep a seated replica waiting. Its seat raises the quorum
    /// meanwhile, so it votes without them if [`Self::is_vetted`] holds too.
    pub(crate) fn may_vote_beside(
        &self,
        compared: &BTreeSet<NodeId>,
        sick: &BTreeSet<NodeId>,
    ) -> bool {
        2 * self.with_me(compared).len() > self.roster().voters().len()
            && self.sources().all(|id| compared.contains(&id) || sick.contains(&id))
    }

    /// Returns the live voters with which a joining replica should compare before it votes.
    fn sources(&self) -> impl Iterator<Item = NodeId> {
        let needs_all = self.needs_all();
        let is_source = move |peer: &&Peer<'_>| needs_all || peer.data_center == self.data_center;
        self.voting_peers().filter(is_source).map(|peer| peer.id)
    }

    /// Returns whether a joining replica needs the live voters of all data centres. It does if a
    /// voter of an earlier release is live, because such a voter does not catch up when a replica
    /// is added. So does a replica that brings the writes of another store.
    fn needs_all(&self) -> bool {
        self.voting_peers().any(|peer| peer.is_old) || self.merging().contains(&self.state.me)
    }

    /// Returns whether so many voters hold the local replica's record that it reaches every later
    /// roster (PROTOCOL.md §6.10.2). Absent voters that are no keepers are not needed.
    pub(crate) fn is_known_as_keeper(&self) -> bool {
        if self.state.own_record().admission.term > 0 {
            return true;
        }
        let holders = self.peers.iter().filter(|peer| self.agrees(peer)).map(|peer| peer.id);
        let holders = holders.filter(|id| !self.is_gone(*id)).collect();
        !self.state.is_new()
            && self.suffice(&self.with_me(&holders), |id| {
                !self.is_live(id) && !self.state.keepers().contains(id)
            })
    }

    fn with_me(&self, ids: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        ids.iter().copied().chain([self.state.me]).collect()
    }

    /// Returns whether to refuse a `proposer` that wants to remove another voter `id`, because that
    /// voter is live here and not gone. Two replicas that cannot reach each other would otherwise
    /// keep removing each other.
    pub(crate) fn objects(&self, proposer: NodeId, id: NodeId) -> bool {
        id != proposer && self.is_live(id) && !self.is_gone(id)
    }

    /// Returns the next roster with `change` applied. If more than half of the voters are gone, the
    /// roster gets the new random origin `drawn`, because those voters could still form a majority
    /// of their own.
    pub(crate) fn proposal(&self, change: Change, drawn: Origin) -> Roster {
        let roster = self.roster();
        let gone = self.gone().len();
        let origin = if 2 * gone > roster.voters().len() { drawn } else { roster.id().origin };
        roster.next(change, origin)
    }

    /// Returns the roster change that the local replica should propose now, if any. `has_copied`
    /// says whether it has synchronized with a voter under the current roster.
    pub(crate) fn change(
        &self,
        intent: Intent,
        wall: WallTime,
        has_copied: bool,
    ) -> Option<Change> {
        if !self.may_change() {
            return None;
        }
        if let Some(id) = self.to_remove_first(intent, wall) {
            return Some(Change::Remove(id));
        }
        let is_voting = self.state.is_voting();
        let due_removal = || self.overdue(wall).map(Change::Remove);
        match intent {
            _ if self.may_go(intent) => Some(Change::Remove(self.state.me)),
            Intent::Retire if is_voting => due_removal(),
            Intent::Stay if is_voting => due_removal().or_else(|| self.due_addition()),
            Intent::Stay if has_copied && !self.state.is_seated() => self.join(),
            _ => None,
        }
    }

    /// Returns the change that corrects the local replica's data centre, if needed. Otherwise
    /// returns one that adds or corrects a replica of an earlier release, which cannot propose
    /// changes itself.
    fn due_addition(&self) -> Option<Change> {
        if self.has_moved(self.state.me, self.data_center) {
            return Some(Change::Add(self.state.me, self.own_voter()));
        }
        self.old_peer_addition()
    }

    /// Returns the next roster change for a joining replica that has copied the data. First it
    /// removes voters that are gone, have left, or are absent from its data centre. Then it adds
    /// itself, unless the roster is full.
    fn join(&self) -> Option<Change> {
        let voters = self.roster().voters();
        if let Some(id) = voters.keys().find(|id| self.is_gone(**id)) {
            return Some(Change::Remove(*id));
        }
        // Adding a voter beside an absent one would raise the quorum.
        if let Some((id, _)) = voters.iter().find(|(id, voter)| self.replaces(**id, voter)) {
            return Some(Change::Remove(*id));
        }
        (voters.len() < ROSTER_MAX).then(|| Change::Add(self.state.me, self.own_voter()))
    }

    /// Returns whether the local joining replica takes the place of the voter `id`.
    fn replaces(&self, id: NodeId, voter: &Voter) -> bool {
        // A data centre's last voter stays, so that the data centre counts all the time.
        if self.is_live(id) || self.is_last_of_site(id) {
            return false;
        }
        let may_be_local = voter.data_center.as_deref().is_none_or(|name| name == self.data_center);
        self.has_left(id) || may_be_local
    }

    pub(super) fn own_voter(&self) -> Voter {
        Voter { storage: self.state.agreement.storage, data_center: Some(self.data_center.into()) }
    }

    /// Returns the other live replicas in `roster` that have begun no term.
    pub(crate) fn new_peers_in(&self, roster: &Roster) -> Vec<NodeId> {
        let terms = self.peers.iter().filter_map(|peer| peer.heard?.badge.keeper(peer.id));
        let new =
            terms.filter(|(it, term)| *term == TERM_BEFORE && roster.seats(it.id, it.storage));
        new.map(|(keeper, _)| keeper.id).collect()
    }

    /// Returns a new roster if the local replica should create one now without a ballot. That
    /// requires a report from every live replica, no existing voter that could still vote, and a
    /// majority of the configured minimum. The origin is `drawn`. A store that an earlier release
    /// created gets the result of `upgrade` instead.
    pub(crate) fn founding(&self, drawn: Origin) -> Option<Roster> {
        let roster = self.roster();
        // A replica that has not reported yet may hold a newer roster.
        let is_heard = |peer: &Peer<'_>| peer.statement().is_some() && self.agrees(peer);
        if !self.is_founder() || !self.peers.iter().all(is_heard) {
            return None;
        }
        if !roster.exists() && self.knows_of_store() {
            return self.upgrade();
        }
        // While any voter votes or may return, only a ballot changes the roster.
        let may_return = |id: &NodeId| !self.is_live(*id) && !self.is_gone(*id);
        if !self.voting().is_empty() || roster.voters().keys().any(may_return) {
            return None;
        }
        let peers =
            self.peers.iter().filter(|peer| !peer.is_old).map(|peer| (peer.id, peer.voter()));
        let voters: BTreeMap<_, _> =
            peers.chain([(self.state.me, self.own_voter())]).take(ROSTER_MAX).collect();
        let number = roster.id().number + voters.len() as u64;
        (2 * voters.len() > self.config.counted_min()).then(|| Roster::new(number, drawn, voters))
    }

    /// Returns whether the local replica is the one to create a roster, should one be needed.
    fn is_founder(&self) -> bool {
        let gone = self.gone();
        // Only this replica knows that it was told to forget a voter. The replica with the lowest
        // id may still wait for that voter.
        if gone.iter().any(|id| !self.is_live(*id)) {
            return true;
        }
        let continues_store = if self.roster().exists() {
            gone.len() < self.roster().voters().len()
        } else {
            self.knows_of_store()
        };
        let mut lower_peers = self.peers.iter().filter(|it| !it.is_old && it.id < self.state.me);
        if continues_store {
            // `may_found` does not keep the holders of a store's documents from going on with it.
            lower_peers.next().is_none()
        } else {
            self.config.may_found && !lower_peers.any(Peer::may_found)
        }
    }

    /// Returns whether this replica, or any that it knows, already belongs to a store.
    fn knows_of_store(&self) -> bool {
        !self.state.join.is_joining
            || self.peers.iter().any(Peer::has_store)
            || !self.absent_members().is_empty()
    }
}
