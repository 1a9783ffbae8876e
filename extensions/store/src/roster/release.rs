//! Decides when a keeper stops holding back purges, and what depends on it until then (PROTOCOL.md
//! §6.10).

use std::collections::BTreeSet;

use chinwag::protocol::time::WallTime;
use chinwag::{NodeId, Timestamp};

use super::Site;
use super::census::{Census, Peer};
use super::keepers::{KeeperId, Record};
use super::state::State;

impl Census<'_> {
    /// Updates the keepers in `state`, a copy of the saved state, from the live replicas
    /// (PROTOCOL.md §6.10.3).
    pub(super) fn review_keepers(&self, state: &mut State, wall: WallTime) {
        state.keeping.keepers.release(|keeper, _| self.is_emptied(keeper));
        if !self.release_among_earlier_voters(state) {
            self.review_own_record(state, wall);
        }
        if self.is_current() && state.is_voting() {
            state.enter_earlier_voters();
            state.keeping.keepers.release(|keeper, record| {
                let is_overdue = self.is_away_for(keeper.id, self.config.forget_after, wall);
                let is_done = record.has_handed_over() && !self.state.stands_for_site(record);
                !self.roster().seats(keeper.id, keeper.storage) && (is_done || is_overdue)
            });
        }
        for (keeper, _) in self.state.unseated_keepers().filter(|(it, _)| !self.is_live(it.id)) {
            state.note_away(keeper.id, wall);
        }
        let voters = self.roster().voters();
        let keepers = &state.keeping.keepers;
        state.agreement.away.retain(|id, _| voters.contains_key(id) || keepers.contains(*id));
    }

    /// Begins a new term if the local replica was given up, and otherwise records its admission.
    fn review_own_record(&self, state: &mut State, wall: WallTime) {
        let own = state.own_record();
        if !state.is_new() && !own.is_open() && !own.has_handed_over() {
            state.begin_term(Timestamp::at(wall));
        } else if self.is_current() && state.is_voting() && self.lacks_admission() {
            state.note_admission();
        }
    }

    /// Returns whether a majority of the voters holds the local roster and list of keepers.
    pub(super) fn is_current(&self) -> bool {
        let peers = self.voting_peers().filter(|peer| self.agrees(peer)).count();
        let count = peers + usize::from(self.state.is_voting());
        2 * count > self.roster().voters().len()
    }

    /// Returns whether the local voter was upgraded, released or moved since it began to vote.
    fn lacks_admission(&self) -> bool {
        let own = self.state.own_record();
        let due = self.state.admission(self.state.me, own.term);
        !own.is_intact() || (own.admission.origin, own.admission.site) != (due.origin, due.site)
    }

    /// Returns whether the keeper's id runs with another storage.
    fn is_emptied(&self, keeper: KeeperId) -> bool {
        if keeper.id == self.state.me {
            return keeper.storage != self.state.agreement.storage;
        }
        let Some(heard) = self.peer(keeper.id).and_then(|peer| peer.heard) else { return false };
        // A badge with another list of keepers may be older than this keeper.
        self.state.shares_keepers(&heard.badge)
            && heard.badge.holder.is_some_and(|holder| holder.storage != keeper.storage)
    }

    /// Returns whether a data centre without voters still counts for `EachQuorum`.
    pub(super) fn has_stranded_site(&self) -> bool {
        self.state.unseated_keepers().any(|(_, it)| self.state.stands_for_site(it))
    }

    /// Returns the absent replicas that an operator should start or forget.
    pub(crate) fn awaited_absentees(&self) -> BTreeSet<NodeId> {
        self.counted_absentees().into_iter().chain(self.pending_hand_overs()).collect()
    }

    /// Returns the absent replicas that `Quorum` or `EachQuorum` counts, except the removed ones
    /// among [`Self::pending_hand_overs`].
    pub(crate) fn counted_absentees(&self) -> BTreeSet<NodeId> {
        let stranded = self
            .state
            .unseated_keepers()
            .filter(|(_, it)| it.has_handed_over() && self.state.stands_for_site(*it));
        let stranded = stranded.map(|(keeper, _)| keeper.id).filter(|id| !self.is_live(*id));
        stranded.chain(self.missing()).collect()
    }

    /// Returns whether `id` is a keeper, or a voter that is not gone, and has not handed over.
    pub(crate) fn owes_hand_over(&self, id: NodeId) -> bool {
        let keepers = self.state.keepers();
        let as_voter = match self.roster().voters().get(&id) {
            Some(voter) if !self.is_gone(id) => Some(KeeperId { id, storage: voter.storage }),
            _ => None,
        };
        let as_keeper = keepers.open().map(|(keeper, _)| keeper).filter(|keeper| keeper.id == id);
        let mut ids = as_keeper.chain(as_voter);
        ids.any(|keeper| !keepers.record(keeper).has_handed_over() && !self.is_mounted(keeper))
    }

    /// Returns whether a live replica runs on the storage of `keeper`, under whichever id.
    fn is_mounted(&self, keeper: KeeperId) -> bool {
        let peers =
            self.peers.iter().filter_map(|it| Some((it.id, it.heard?.badge.holder?.storage)));
        let own = (self.state.me, self.state.agreement.storage);
        peers.chain([own]).any(|(id, storage)| keeper.shares_disk(KeeperId { id, storage }))
    }

    /// Returns the absent voters and keepers that have not handed over. A voter that has left while
    /// it was cut off looks like one that has crashed.
    pub(crate) fn pending_hand_overs(&self) -> Vec<NodeId> {
        let keepers = self.state.keepers().open().map(|(keeper, _)| keeper.id);
        let ids: BTreeSet<NodeId> = self.missing().into_iter().chain(keepers).collect();
        ids.into_iter().filter(|id| !self.is_live(*id) && self.owes_hand_over(*id)).collect()
    }

    /// Returns whether purges are known to wait for the local replica: it has voted, or a voter
    /// holds its record.
    pub(crate) fn is_announced(&self) -> bool {
        let knows =
            |peer: &Peer<'_>| peer.heard.is_some_and(|it| self.state.shares_keepers(&it.badge));
        !self.state.join.is_joining
            || self.state.own_record().admission.term > 0
            || !self.state.is_new() && self.voting_peers().any(knows)
    }

    /// Returns whether the live replicas may confirm a purge: all of them vote, and they are a
    /// majority (PROTOCOL.md §6.5.3).
    pub(crate) fn may_purge(&self) -> bool {
        2 * self.voting().len() > self.roster().voters().len()
            && self.peers.iter().all(|peer| self.votes(peer) && !peer.is_old)
    }

    /// Returns the replicas whose receipts a purge needs: the keepers outside the roster, and the
    /// absent voters.
    pub(crate) fn unable_to_confirm(&self) -> Vec<KeeperId> {
        let absent = self.roster().voters().iter().filter(|(id, _)| !self.is_live(**id));
        let absent = absent.map(|(id, voter)| KeeperId { id: *id, storage: voter.storage });
        absent.chain(self.state.unseated_keepers().map(|(keeper, _)| keeper)).collect()
    }

    /// Returns the live replicas of a store that has lost a merge, if they do not vote yet and the
    /// local replica may be of that store too (PROTOCOL.md §6.10.5).
    pub(crate) fn merging(&self) -> BTreeSet<NodeId> {
        if !self.state.join.is_joining && !self.state.agreement.keeps_all {
            return BTreeSet::new();
        }
        let is_joining = |id: &NodeId| match self.peer(*id) {
            Some(peer) => !self.votes(peer),
            None => *id == self.state.me,
        };
        let intact = self.state.keepers().open().filter(|(_, it)| it.is_intact());
        let foreign = intact.filter(|(_, it)| it.admission.origin != self.roster().id().origin);
        foreign.map(|(keeper, _)| keeper.id).filter(is_joining).collect()
    }
}

impl State {
    fn has_voter_in(&self, site: Site) -> bool {
        site == Site::UNKNOWN || self.roster().voters().values().any(|it| it.site() == site)
    }

    /// Returns whether the keeper has voted in a data centre that has no voter now. That one is
    /// stopped, but was not given up.
    pub(super) fn stands_for_site(&self, record: Record) -> bool {
        record.is_intact() && !self.has_voter_in(record.admission.site)
    }
}
