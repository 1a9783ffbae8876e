//! Decides when a *participant*, a replica for which purges wait, is *deregistered*, so that they
//! wait no longer. It also decides what depends on a participant until then (PROTOCOL.md §6.10).
//!
//! C dies for good. If it stayed a participant, no later tombstone would ever be purged. But time
//! alone is a poor reason to give a replica up. D and E form a data centre, store `k` at
//! `LocalQuorum`, and are cut off for eight days. If the others deregistered them and purged, D and
//! E would drop `k` on their return, because it would look like a deleted key.
//!
//! The invariant is that a purge needs a confirmation from every participant: at the time, or in
//! advance by a *receipt*. An operator can forget a participant. Without that, this module
//! deregisters one in three cases:
//!
//! - Its node id runs with another storage, so its documents are lost already.
//! - It is outside the roster, has handed over its documents, and does not stand for a data centre.
//! - It *expires*: it is outside the roster, and has been absent for `forget_after`. Unless the
//!   user has set that time, it must also have handed over, or its data centre, if known, must have
//!   a live voter.
//!
//! A participant is *intact* if it was not deregistered since its *promotion*, when it last began
//! to vote. A data centre is *stranded* if it has no voter, but an intact participant has last
//! voted there. That participant *stands for* it, and `EachQuorum` fails rather than going on
//! without it.
//!
//! The [glossary](crate::glossary) defines the other terms.

use std::collections::BTreeSet;

use chinwag::protocol::time::WallTime;
use chinwag::{NodeId, Timestamp};

use super::participants::{ReplicaId, SessionRecord};
use super::replica_set::{LivePeer, ReplicaSet};
use super::state::SavedState;
use super::{DataCenterId, is_majority};

impl ReplicaSet<'_> {
    /// Updates the participants in `state`, a copy of the saved state, from the live replicas
    /// (PROTOCOL.md §6.10.3).
    pub(super) fn review_participants(&self, state: &mut SavedState, wall: WallTime) {
        // A storage is given up once its node id runs with another one.
        state.deregister(|participant, _| self.is_emptied(participant));
        self.review_own_record(state, wall);

        // With an outdated roster, a voter could deregister a replica that has been added again.
        if self.is_current() && state.is_voting() {
            state.register_legacy_voters();
            state.deregister(|participant, record| self.may_deregister(participant, record, wall));
        }

        self.review_expiry_timers(state, wall);
    }

    /// Returns whether a voter may deregister the participant `replica` now.
    fn may_deregister(&self, replica: ReplicaId, record: SessionRecord, wall: WallTime) -> bool {
        // A replica in the roster may vote again, so it must not miss a purge.
        if self.roster().includes(replica.id, replica.storage) {
            return false;
        }
        // The voters have its documents, and its data centre does not depend on it.
        if record.has_handed_over() && !self.state.stands_for_dc(record) {
            return true;
        }

        // Expiry can lose writes that only this replica holds. Without it, each replica that dies
        // for good would stop purges for ever.
        self.may_expire(record) && self.is_away_for(replica.id, self.config.absence_max(), wall)
    }

    /// Returns whether time may deregister the participant with `record`. By default it does not
    /// give up the writes of a whole data centre, which may merely be cut off.
    fn may_expire(&self, record: SessionRecord) -> bool {
        // The user has chosen to let time decide, or the voters have all its writes.
        if self.config.forget_after.is_some() || record.has_handed_over() {
            return true;
        }

        // A live voter in its data centre shows that the data centre is not cut off. The data
        // centre is unknown if the participant has never voted in a roster, and time alone then
        // decides.
        let dc = record.promotion.dc;
        let voters = self.roster().voters();
        dc == DataCenterId::UNKNOWN || self.voting().iter().any(|id| voters[id].dc() == dc)
    }

    /// Returns the absent participants outside the roster for which purges and `EachQuorum` wait
    /// without a limit, because their data centre has no voter.
    pub(crate) fn of_lost_dcs(&self) -> BTreeSet<NodeId> {
        let outside = self.state.outside_roster();
        let lost = outside
            .filter(|(_, record)| self.state.stands_for_dc(*record) && !self.may_expire(*record));
        lost.map(|(participant, _)| participant.id).filter(|id| !self.is_live(*id)).collect()
    }

    /// Starts the expiry timer of each absent participant that is outside the roster and may
    /// expire. Drops the timers of deregistered participants.
    ///
    /// A timer is also dropped if it runs out while its participant may not expire. So when one
    /// replica of a long-lost data centre returns, the others there get a whole `forget_after` to
    /// follow.
    fn review_expiry_timers(&self, state: &mut SavedState, wall: WallTime) {
        let mut timed = BTreeSet::new();
        for (participant, record) in self.state.outside_roster() {
            let may_expire = self.may_expire(record);
            if may_expire && !self.is_live(participant.id) {
                state.note_away(participant.id, wall);
            }
            if may_expire || !self.is_away_for(participant.id, self.config.absence_max(), wall) {
                timed.insert(participant.id);
            }
        }

        let participants = &state.registry.participants;
        let is_timed = |id: &NodeId| timed.contains(id) && participants.contains(*id);
        state.agreement.away.retain(|id, _| self.roster().lists(*id) || is_timed(id));
    }

    /// Begins a new session if the local replica was given up, and otherwise records its promotion.
    fn review_own_record(&self, state: &mut SavedState, wall: WallTime) {
        // A replica that was deregistered without a hand-over still runs, and may take further
        // writes. A new session makes purges wait for it again.
        let own = state.own_record();
        let was_given_up = !state.is_new() && !own.is_open() && !own.has_handed_over();

        if was_given_up {
            state.begin_session(Timestamp::at(wall));
        } else if self.is_current() && state.is_voting() && self.lacks_promotion() {
            // A majority confirms the roster, so the replica is still a voter and misses no purge.
            state.note_promotion();
        }
    }

    /// Returns whether a majority of the voters holds the local roster and list of participants.
    fn is_current(&self) -> bool {
        let peers = self.voting_peers().filter(|peer| self.agrees(peer)).count();
        let own = usize::from(self.state.is_voting());
        is_majority(peers + own, self.roster().size())
    }

    /// Returns whether the local voter must record a new promotion. It must if its record is not
    /// intact, as after an upgrade or a deregistration, or if its lineage or data centre has
    /// changed.
    fn lacks_promotion(&self) -> bool {
        let own = self.state.own_record();
        let due = self.state.promotion(self.state.me, own.session);
        let has_moved = own.promotion.lineage != due.lineage || own.promotion.dc != due.dc;
        !own.is_intact() || has_moved
    }

    /// Returns whether the participant's id runs with another storage.
    fn is_emptied(&self, participant: ReplicaId) -> bool {
        if participant.id == self.state.me {
            return participant.storage != self.state.agreement.storage;
        }
        let Some(peer) = self.peer(participant.id) else { return false };
        let Some(summary) = peer.summary() else { return false };

        // If the peer holds another list, its summary may be from an earlier storage of that node,
        // and the participant may be the later one.
        self.state.shares_participants(summary) && summary.storage != participant.storage
    }

    /// Returns whether a data centre without voters still counts for `EachQuorum`.
    pub(super) fn has_stranded_dc(&self) -> bool {
        self.state.outside_roster().any(|(_, record)| self.state.stands_for_dc(record))
    }

    /// Returns the absent replicas that an operator should start or forget.
    pub(crate) fn awaited_absentees(&self) -> BTreeSet<NodeId> {
        self.counted_absentees().into_iter().chain(self.pending_hand_overs()).collect()
    }

    /// Returns the absent replicas that `Quorum` or `EachQuorum` counts. It leaves out the
    /// participants outside the roster that have not handed over, because
    /// [`Self::pending_hand_overs`] has those.
    pub(crate) fn counted_absentees(&self) -> BTreeSet<NodeId> {
        let mut absentees = BTreeSet::from_iter(self.missing());

        // A participant outside the roster counts only for `EachQuorum`, if it stands for a data
        // centre.
        for (participant, record) in self.state.outside_roster() {
            let is_counted = record.has_handed_over() && self.state.stands_for_dc(record);
            if is_counted && !self.is_live(participant.id) {
                absentees.insert(participant.id);
            }
        }
        absentees
    }

    /// Returns whether `id` may hold documents that the live replicas lack: it is a participant, or
    /// a voter that is not gone, and has not handed over.
    pub(crate) fn owes_hand_over(&self, id: NodeId) -> bool {
        // One node id can have had several storages, and any of them may hold such documents.
        let list = self.state.participants();
        let registered = list.open().map(|(replica, _)| replica).filter(|replica| replica.id == id);
        let as_voter = if self.is_gone(id) { None } else { self.roster().replica_id(id) };

        let mut storages = registered.chain(as_voter);
        storages.any(|replica| !list.record(replica).has_handed_over() && !self.is_mounted(replica))
    }

    /// Returns whether a live replica runs on the storage of `replica`, under whichever id. Its
    /// documents are then within reach.
    fn is_mounted(&self, replica: ReplicaId) -> bool {
        let mut peers = self.peers.iter().filter_map(LivePeer::replica_id);
        replica.shares_disk(self.state.own_id()) || peers.any(|peer| replica.shares_disk(peer))
    }

    /// Returns the absent voters and participants that have not handed over. A voter that has left
    /// while it was cut off looks like one that has crashed.
    pub(crate) fn pending_hand_overs(&self) -> Vec<NodeId> {
        let participants = self.state.participants().ids();
        let ids: BTreeSet<NodeId> = self.missing().into_iter().chain(participants).collect();
        ids.into_iter().filter(|id| !self.is_live(*id) && self.owes_hand_over(*id)).collect()
    }

    /// Returns whether the local replica may store a user's write without first waiting for a voter
    /// to learn of its session: it is intact, or a voter holds its record (PROTOCOL.md §6.10.1).
    /// Otherwise the voters could delete the key and purge the tombstone without this replica, and
    /// the write would later bring the key back.
    pub(crate) fn is_announced(&self) -> bool {
        // The voters had the record before the replica began to vote. A replica that was
        // deregistered since without knowing it passes too. Its write can then outlive a purged
        // delete, which is a known limit (§6.10.4).
        let own = self.state.own_record();
        if !self.state.join.is_joining || own.is_intact() {
            return true;
        }

        // A former voter that has handed over is departing, and each of its writes needs a quorum.
        if own.has_voted() && own.has_handed_over() {
            return true;
        }

        // A new replica has no session that a voter could know of.
        if self.state.is_new() {
            return false;
        }

        // A voter with the same list has the record, and one such voter stops any purge.
        let mut summaries = self.voting_peers().filter_map(LivePeer::summary);
        summaries.any(|summary| self.state.shares_participants(summary))
    }

    /// Returns whether the live replicas may confirm a purge: all of them vote, and they are a
    /// majority (PROTOCOL.md §6.5.3).
    pub(crate) fn may_purge(&self) -> bool {
        // A minority may hold an outdated roster. A joining replica cannot confirm.
        is_majority(self.voting().len(), self.roster().size())
            && self.peers.iter().all(|peer| self.votes(peer))
    }

    /// Returns the replicas whose receipts a purge needs: the participants outside the roster, and
    /// the absent voters.
    pub(crate) fn unable_to_confirm(&self) -> Vec<ReplicaId> {
        let absent_voters = self.roster().replica_ids().filter(|voter| !self.is_live(voter.id));
        let outside = self.state.outside_roster().map(|(participant, _)| participant);
        absent_voters.chain(outside).collect()
    }

    /// Returns the live replicas of a store that has lost a merge, if they do not vote yet and the
    /// local replica may be of that store too (PROTOCOL.md §6.10.5). They may hold writes that no
    /// voter has, so reads at a quorum level ask them too.
    pub(crate) fn merging(&self) -> BTreeSet<NodeId> {
        // A voter that has not changed its lineage is not of the losing store, so its reads need
        // not see that store's writes yet.
        if !self.state.join.is_joining && !self.state.agreement.keeps_all {
            return BTreeSet::new();
        }

        let participants = self.state.participants().open();
        let foreign = participants.filter(|(_, record)| self.is_of_other_store(*record));
        foreign.map(|(replica, _)| replica.id).filter(|id| self.is_yet_to_vote(*id)).collect()
    }

    /// Returns whether an intact participant has last voted in a roster with another lineage.
    fn is_of_other_store(&self, record: SessionRecord) -> bool {
        record.is_intact() && record.promotion.lineage != self.roster().id().lineage
    }

    /// Returns whether the participant `id` of another store is live, and does not vote in this
    /// store. For the local replica the answer is always yes, because once it votes, its promotion
    /// has the present lineage, and it is no longer of another store.
    fn is_yet_to_vote(&self, id: NodeId) -> bool {
        match self.peer(id) {
            Some(peer) => !self.votes(peer),
            None => id == self.state.me,
        }
    }
}

impl SavedState {
    /// Returns whether the roster has a voter in `dc`. An unknown data centre passes, so that it
    /// never counts as stranded.
    fn has_voter_in(&self, dc: DataCenterId) -> bool {
        dc == DataCenterId::UNKNOWN || self.roster().voters().values().any(|voter| voter.dc() == dc)
    }

    /// Returns whether the participant with `record` is intact, and has last voted in a data centre
    /// that has no voter now. That data centre has stopped, but was not given up.
    pub(super) fn stands_for_dc(&self, record: SessionRecord) -> bool {
        record.is_intact() && !self.has_voter_in(record.promotion.dc)
    }
}
