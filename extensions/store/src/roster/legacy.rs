//! The rules for the files of releases 0.1.1 to 0.1.4 (PROTOCOL.md §6.9). A reader can skip this
//! module, with one exception: a new replica has no roster either, so the rules for a store
//! without one also apply to it until it has adopted a roster.
//!
//! A, B and C ran 0.1.2, which saves no roster, and B and C have stored `k` at `Quorum`. All stop,
//! and A starts first under this release. If A founded a roster of the live replicas, it would be a
//! quorum by itself, and its reads would miss `k`.
//!
//! The invariant is that an upgrade still counts the replicas that the earlier release counted. So
//! the first roster includes the absent replicas that the *ledgers*, the saved records of the known
//! replicas, have not given up. It is created only once the live replicas outnumber them, not
//! counting one that has left. Likewise, the voters of an earlier release become *participants*,
//! for which purges wait, even if they never run this release.
//!
//! - A *legacy store* last ran 0.1.1 or 0.1.2. It has ledgers, but no roster. It has purged
//!   tombstones without its absent replicas, and has noted the purges that each has missed.
//! - A *legacy leaver* has left such a store, and so could not remove itself from a roster.
//! - A *legacy voter* was added to its roster by a release up to 0.1.4, which registers no
//!   participants. [`SESSION_BEFORE`] stands for its storage's whole time under those releases.
//!
//! [`SavedState::upgrade_on_open`] and [`SavedState::may_have_purged_unregistered`] are steps of
//! opening the file. The other rules cannot be, because they depend on the peers' reports.
//!
//! The [glossary](crate::glossary) defines the other terms.

use std::collections::BTreeMap;

use chinwag::protocol::time::WallTime;
use chinwag::{NodeId, Timestamp};

use super::ledger::{PeerLedger, WATERMARK_MIN};
use super::participants::{SESSION_BEFORE, SessionRecord};
use super::registry::PurgeRegistry;
use super::replica_set::ReplicaSet;
use super::state::SavedState;
use super::{Lineage, Roster, VoterEntry};
use crate::model::limits::ROSTER_MAX;

impl SavedState {
    /// Gives a storage from a release without participants the participant's record that its past
    /// implies. A joining replica may have missed purges, so it gets none unless it is in the
    /// middle of a merge.
    pub(super) fn upgrade_on_open(&mut self) {
        let mut record = SessionRecord::of_session(SESSION_BEFORE);
        let is_merging = self.agreement.keeps_all && self.registry == PurgeRegistry::default();
        if !self.join.is_joining && self.own_record() == SessionRecord::default() {
            // The replica has finished joining, so it may hold the only copy of a write.
            self.note_own(record);
        } else if self.join.is_joining && is_merging {
            // The replica has voted in the store that lost the merge, so it counts as intact.
            record.promotion.session = SESSION_BEFORE;
            self.note_own(record);
        }

        // The proposer normally deregisters this session before the addition to the roster, but a
        // release up to 0.1.9 can have added the replica without that.
        if self.is_in_roster() {
            self.deregister_legacy_session();
        }
    }

    /// Returns whether a release up to 0.1.4 has run on this storage since a later one, and may
    /// have purged without the participants outside the roster (PROTOCOL.md §6.9.6). Only such a
    /// release raises the ledger's watermark above the `copy` in the registry's mark.
    pub(crate) fn may_have_purged_unregistered(&self, copy: Timestamp) -> bool {
        self.ledger.watermark > copy.max(WATERMARK_MIN) && self.outside_roster().next().is_some()
    }

    /// Registers the legacy voters, which may never run this release (PROTOCOL.md §6.9.6). The
    /// local replica is among them even if it has no roster yet.
    pub(super) fn register_legacy_voters(&mut self) {
        let mut records = Vec::new();
        for voter in self.roster().replica_ids().chain([self.own_id()]) {
            // This release would have recorded a promotion, or a deregistered first session.
            let known = self.participants().record(voter);
            let is_legacy = !known.has_voted() && known.deregistered == 0;
            if is_legacy && !self.ledger.get(voter.id).is_removed() {
                let mut record = SessionRecord::of_session(SESSION_BEFORE);
                record.promotion = self.promotion(voter.id, SESSION_BEFORE);
                records.push((voter, record));
            }
        }

        self.registry.participants.merge(records);
    }

    /// Marks a joining replica's session [`SESSION_BEFORE`] as deregistered, unless the voters had
    /// registered it before its removal (PROTOCOL.md §6.9.6).
    ///
    /// Purges have not waited for such a replica. But once it is in the roster again,
    /// [`Self::register_legacy_voters`] would take it for a legacy voter. It would then pass for
    /// intact, and keep documents whose keys were deleted. So call this before the replica is
    /// added, and after it has merged its list of participants with the voters' list.
    pub(crate) fn deregister_legacy_session(&mut self) {
        if self.join.is_joining && !self.own_record().has_voted() {
            self.note_own(SessionRecord::of_new_replica());
        }
    }
}

impl ReplicaSet<'_> {
    /// Returns the absent replicas that count for the upgrade of a legacy store (PROTOCOL.md
    /// §6.9.2). Such a store does without one replica that has left, but not without more.
    pub(super) fn missing_of_legacy_store(&self) -> Vec<NodeId> {
        let mut absent = self.absent_members();
        if let Some(position) = absent.iter().position(|id| self.has_left(*id)) {
            absent.remove(position);
        }
        absent
    }

    /// Copies into `state` the absent replicas in a peer's `ledger`. Without a roster, only the
    /// ledgers tell which replicas the store has.
    pub(super) fn copy_legacy_members(&self, state: &mut SavedState, ledger: &PeerLedger) {
        for &id in ledger.members.keys().filter(|id| !self.is_live(**id)) {
            state.ledger.entry(id);
            if ledger.removed.contains(&id) {
                state.ledger.remove(id);
            } else if ledger.left.contains(&id) {
                state.ledger.note_left(id);
            }
        }
    }

    /// Notes each leaver as a legacy one. Call it only while there is no roster.
    pub(super) fn note_legacy_leavers(&self, state: &mut SavedState, wall: WallTime) {
        for id in self.absent_members().into_iter().filter(|id| self.has_left(*id)) {
            state.note_away(id, wall).is_legacy_leaver = true;
        }
    }

    /// Returns the one legacy leaver that a ballot may do without (PROTOCOL.md §6.9.3).
    pub(super) fn legacy_leaver(&self) -> Option<NodeId> {
        let away = &self.state.agreement.away;
        let mut leavers = self.roster().ids().filter(|id| self.has_left(*id));
        leavers.find(|id| away.get(id).is_some_and(|away| away.is_legacy_leaver))
    }

    /// Returns the first roster for a legacy store, or `None` until enough of its replicas are live
    /// (PROTOCOL.md §6.9.2).
    pub(super) fn upgrade(&self) -> Option<Roster> {
        let peers = self.peers.iter().filter(|peer| peer.has_store());
        let mut voters: BTreeMap<_, _> = peers.map(|peer| (peer.id, peer.voter())).collect();
        if !self.state.join.is_joining {
            voters.insert(self.state.me, self.own_voter());
        }

        // The live replicas of the store must outnumber the absent ones that still count.
        if voters.len() <= self.missing().len() {
            return None;
        }

        // The absent replicas vote too, with an unknown data centre. A lost one stops counting as
        // soon as a majority is live.
        for id in self.absent_members() {
            if !self.state.ledger.get(id).is_lost {
                voters.insert(id, VoterEntry::default());
            }
        }

        if voters.len() > ROSTER_MAX {
            return None;
        }
        let number = voters.len() as u64;
        Some(Roster::new(number, Lineage::UPGRADED, voters))
    }
}
