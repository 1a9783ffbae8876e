//! Decides when a keeper stops holding back purges, and what depends on it until then (PROTOCOL.md
//! §6.10).
//!
//! While a site is stranded, `EachQuorum` fails, rather than going on without that data centre.
//!
//! The [glossary](crate::glossary) defines the terms.

use std::collections::BTreeSet;

use chinwag::protocol::time::WallTime;
use chinwag::{NodeId, Timestamp};

use super::census::{Census, Peer};
use super::keepers::{KeeperId, Record};
use super::state::State;
use super::{Site, is_majority};

impl Census<'_> {
    /// Updates the keepers in `state`, a copy of the saved state, from the live replicas
    /// (PROTOCOL.md §6.10.3).
    pub(super) fn review_keepers(&self, state: &mut State, wall: WallTime) {
        // A storage is given up once its node id runs with another one.
        state.keeping.keepers.release(|keeper, _| self.is_emptied(keeper));
        self.review_own_record(state, wall);

        // With an outdated roster, a voter could release a keeper that has been seated again.
        if self.is_current() && state.is_voting() {
            state.enter_earlier_voters();
            state.keeping.keepers.release(|keeper, record| self.may_release(keeper, record, wall));
        }

        self.review_absences_of_keepers(state, wall);
    }

    /// Returns whether a voter may release `keeper` now.
    fn may_release(&self, keeper: KeeperId, record: Record, wall: WallTime) -> bool {
        // A seated replica may vote again, so it must not miss a purge.
        if self.roster().seats(keeper.id, keeper.storage) {
            return false;
        }
        // The voters have its documents, and its data centre does not depend on it.
        if record.has_handed_over() && !self.state.stands_for_site(record) {
            return true;
        }

        // Each killed pod would otherwise stop purges for ever, so this may lose writes.
        self.may_expire(record) && self.is_away_for(keeper.id, self.config.absence_max(), wall)
    }

    /// Returns whether time may release the keeper with `record`. By default it does not give up
    /// the writes of a whole data centre, which may merely be cut off.
    fn may_expire(&self, record: Record) -> bool {
        if self.config.forget_after.is_some() || record.has_handed_over() {
            return true;
        }

        // The data centre is unknown if the keeper has never voted in a roster.
        let site = record.admission.site;
        let voters = self.roster().voters();
        site == Site::UNKNOWN || self.voting().iter().any(|id| voters[id].site() == site)
    }

    /// Returns the absent keepers outside the roster for which purges and `EachQuorum` wait without
    /// a limit, because their data centre has no voter.
    pub(crate) fn of_lost_sites(&self) -> BTreeSet<NodeId> {
        let unseated = self.state.unseated_keepers();
        let lost = unseated
            .filter(|(_, record)| self.state.stands_for_site(*record) && !self.may_expire(*record));
        lost.map(|(keeper, _)| keeper.id).filter(|id| !self.is_live(*id)).collect()
    }

    /// Starts the time of absence for the keepers outside the roster that are not live and may
    /// expire. Drops it for the released ones, and if it runs out while the keeper may not expire.
    /// So when one replica of a long-lost data centre returns, the rest have time to follow.
    fn review_absences_of_keepers(&self, state: &mut State, wall: WallTime) {
        let mut timed = BTreeSet::new();
        for (keeper, record) in self.state.unseated_keepers() {
            let may_expire = self.may_expire(record);
            if may_expire && !self.is_live(keeper.id) {
                state.note_away(keeper.id, wall);
            }
            if may_expire || !self.is_away_for(keeper.id, self.config.absence_max(), wall) {
                timed.insert(keeper.id);
            }
        }

        let keepers = &state.keeping.keepers;
        let is_timed = |id: &NodeId| timed.contains(id) && keepers.contains(*id);
        state.agreement.away.retain(|id, _| self.roster().lists(*id) || is_timed(id));
    }

    /// Begins a new term if the local replica was given up, and otherwise records its admission.
    fn review_own_record(&self, state: &mut State, wall: WallTime) {
        // The replica was released without a hand-over, but it runs and may take further writes.
        let own = state.own_record();
        let was_given_up = !state.is_new() && !own.is_open() && !own.has_handed_over();

        if was_given_up {
            state.begin_term(Timestamp::at(wall));
        } else if self.is_current() && state.is_voting() && self.lacks_admission() {
            state.note_admission();
        }
    }

    /// Returns whether a majority of the voters holds the local roster and list of keepers.
    fn is_current(&self) -> bool {
        let peers = self.voting_peers().filter(|peer| self.agrees(peer)).count();
        let own = usize::from(self.state.is_voting());
        is_majority(peers + own, self.roster().size())
    }

    /// Returns whether the local voter was upgraded, released or moved since it began to vote.
    fn lacks_admission(&self) -> bool {
        let own = self.state.own_record();
        let due = self.state.admission(self.state.me, own.term);
        let has_moved = own.admission.origin != due.origin || own.admission.site != due.site;
        !own.is_intact() || has_moved
    }

    /// Returns whether the keeper's id runs with another storage.
    fn is_emptied(&self, keeper: KeeperId) -> bool {
        if keeper.id == self.state.me {
            return keeper.storage != self.state.agreement.storage;
        }
        let Some(badge) = self.peer(keeper.id).and_then(Peer::badge) else { return false };

        // A badge with another list of keepers may be older than this keeper.
        self.state.shares_keepers(badge) && badge.storage != keeper.storage
    }

    /// Returns whether a data centre without voters still counts for `EachQuorum`.
    pub(super) fn has_stranded_site(&self) -> bool {
        self.state.unseated_keepers().any(|(_, record)| self.state.stands_for_site(record))
    }

    /// Returns the absent replicas that an operator should start or forget.
    pub(crate) fn awaited_absentees(&self) -> BTreeSet<NodeId> {
        self.counted_absentees().into_iter().chain(self.pending_hand_overs()).collect()
    }

    /// Returns the absent replicas that `Quorum` or `EachQuorum` counts, except the removed ones
    /// among [`Self::pending_hand_overs`].
    pub(crate) fn counted_absentees(&self) -> BTreeSet<NodeId> {
        let mut absentees = BTreeSet::from_iter(self.missing());

        // A keeper outside the roster counts only for `EachQuorum`, if it stands for a data centre.
        for (keeper, record) in self.state.unseated_keepers() {
            let is_counted = record.has_handed_over() && self.state.stands_for_site(record);
            if is_counted && !self.is_live(keeper.id) {
                absentees.insert(keeper.id);
            }
        }
        absentees
    }

    /// Returns whether `id` may hold documents that the live replicas lack: it is a keeper, or a
    /// voter that is not gone, and has not handed over.
    pub(crate) fn owes_hand_over(&self, id: NodeId) -> bool {
        // One node id can have had several storages, and any of them may hold such documents.
        let keepers = self.state.keepers();
        let as_keeper = keepers.open().map(|(keeper, _)| keeper).filter(|keeper| keeper.id == id);
        let as_voter = if self.is_gone(id) { None } else { self.roster().keeper_id(id) };

        let mut storages = as_keeper.chain(as_voter);
        storages.any(|keeper| !keepers.record(keeper).has_handed_over() && !self.is_mounted(keeper))
    }

    /// Returns whether a live replica runs on the storage of `keeper`, under whichever id. Its
    /// documents are then within reach.
    fn is_mounted(&self, keeper: KeeperId) -> bool {
        let mut peers = self.peers.iter().filter_map(Peer::keeper_id);
        keeper.shares_disk(self.state.own_id()) || peers.any(|peer| keeper.shares_disk(peer))
    }

    /// Returns the absent voters and keepers that have not handed over. A voter that has left while
    /// it was cut off looks like one that has crashed.
    pub(crate) fn pending_hand_overs(&self) -> Vec<NodeId> {
        let keepers = self.state.keepers().open().map(|(keeper, _)| keeper.id);
        let ids: BTreeSet<NodeId> = self.missing().into_iter().chain(keepers).collect();
        ids.into_iter().filter(|id| !self.is_live(*id) && self.owes_hand_over(*id)).collect()
    }

    /// Returns whether the local replica may store a user's write without first waiting for a voter
    /// to learn of its term: it has voted, or a voter holds its record (PROTOCOL.md §6.10.1).
    /// Otherwise the voters could delete the key and purge the tombstone without this replica, and
    /// the write would later bring the key back.
    pub(crate) fn is_announced(&self) -> bool {
        // The record had spread before the replica began to vote. One that was released since
        // passes too, although purges may not wait for it. Its write can then outlive a purged
        // delete, which is a known limit (§6.10.4).
        if !self.state.join.is_joining || self.state.own_record().has_voted() {
            return true;
        }
        // A new replica has no term that a voter could know of.
        if self.state.is_new() {
            return false;
        }

        // A voter with the same list has the record, and one such voter stops any purge.
        let mut badges = self.voting_peers().filter_map(Peer::badge);
        badges.any(|badge| self.state.shares_keepers(badge))
    }

    /// Returns whether the live replicas may confirm a purge: all of them vote, and they are a
    /// majority (PROTOCOL.md §6.5.3).
    pub(crate) fn may_purge(&self) -> bool {
        // A minority may hold an outdated roster. A joining replica cannot confirm.
        is_majority(self.voting().len(), self.roster().size())
            && self.peers.iter().all(|peer| self.votes(peer))
    }

    /// Returns the replicas whose receipts a purge needs: the keepers outside the roster, and the
    /// absent voters.
    pub(crate) fn unable_to_confirm(&self) -> Vec<KeeperId> {
        let absent_voters = self.roster().keeper_ids().filter(|voter| !self.is_live(voter.id));
        let unseated = self.state.unseated_keepers().map(|(keeper, _)| keeper);
        absent_voters.chain(unseated).collect()
    }

    /// Returns the live replicas of a store that has lost a merge, if they do not vote yet and the
    /// local replica may be of that store too (PROTOCOL.md §6.10.5). They may hold writes that no
    /// voter has, so reads at a level that counts ask them too.
    pub(crate) fn merging(&self) -> BTreeSet<NodeId> {
        // A voter that has not changed its origin is not of the losing store.
        if !self.state.join.is_joining && !self.state.agreement.keeps_all {
            return BTreeSet::new();
        }

        let keepers = self.state.keepers().open();
        let foreign = keepers.filter(|(_, record)| self.is_of_other_store(*record));
        foreign.map(|(keeper, _)| keeper.id).filter(|id| self.is_yet_to_vote(*id)).collect()
    }

    /// Returns whether an intact keeper has last voted in a roster with another origin.
    fn is_of_other_store(&self, record: Record) -> bool {
        record.is_intact() && record.admission.origin != self.roster().id().origin
    }

    /// Returns whether the keeper `id` of another store is live, and does not vote in this one. The
    /// local replica always passes: once it votes, its admission has the present origin.
    fn is_yet_to_vote(&self, id: NodeId) -> bool {
        match self.peer(id) {
            Some(peer) => !self.votes(peer),
            None => id == self.state.me,
        }
    }
}

impl State {
    /// Returns whether the roster has a voter in `site`. An unknown site passes, so that it never
    /// counts as stranded.
    fn has_voter_in(&self, site: Site) -> bool {
        site == Site::UNKNOWN || self.roster().voters().values().any(|voter| voter.site() == site)
    }

    /// Returns whether the keeper has voted in a data centre that has no voter now. That one is
    /// stopped, but was not given up.
    pub(super) fn stands_for_site(&self, record: Record) -> bool {
        record.is_intact() && !self.has_voter_in(record.admission.site)
    }
}
