//! The rules for storages of releases up to 0.1.4 (PROTOCOL.md §6.9).
//!
//! An old store has purged tombstones without absent replicas, and noted an absence for each. The
//! term [`TERM_BEFORE`] stands for a storage's whole time under releases that know no keepers.
//!
//! The [glossary](crate::glossary) defines the terms.

use std::collections::BTreeMap;

use super::census::{Census, Peer};
use super::keepers::{KeeperId, Record, TERM_BEFORE};
use super::keeping::Keeping;
use super::ledger::Absence;
use super::state::State;
use super::{Origin, Roster, Voter};
use crate::model::limits::ROSTER_MAX;

impl State {
    /// Returns the first record of a storage that has voted under a release up to 0.1.4. A joining
    /// one may have missed purges, and gets none unless it is upgraded in the middle of a merge.
    pub(super) fn upgraded_record(&self) -> Option<Record> {
        let mut record = Record::of_term(TERM_BEFORE);
        if !self.join.is_joining {
            return Some(record);
        }

        let is_merging = self.agreement.keeps_all && self.keeping == Keeping::default();
        if !is_merging {
            return None;
        }

        // The replica has voted in the store that lost the merge, so it counts as intact.
        record.admission.term = TERM_BEFORE;
        Some(record)
    }

    /// Enters the voters that a release up to 0.1.4 has admitted, and which may never run this one
    /// (PROTOCOL.md §6.9.6). The local replica is among them even if it has no roster yet.
    pub(super) fn enter_earlier_voters(&mut self) {
        let mut records = Vec::new();
        for keeper in self.roster().keeper_ids().chain([self.own_id()]) {
            if self.is_unrecorded_voter(keeper) {
                let admission = self.admission(keeper.id, TERM_BEFORE);
                records.push((keeper, Record { admission, ..Record::of_term(TERM_BEFORE) }));
            }
        }

        self.keeping.keepers.merge(records);
    }

    /// Returns whether the voter `keeper` must have got its seat under a release up to 0.1.4, and
    /// is not forgotten. This release would have recorded an admission, or a released first term.
    fn is_unrecorded_voter(&self, keeper: KeeperId) -> bool {
        let record = self.keepers().record(keeper);
        let is_forgotten = self.ledger.get(keeper.id).is_removed();
        !record.has_voted() && record.released == 0 && !is_forgotten
    }

    /// Marks a joining replica's term [`TERM_BEFORE`] as released, unless the voters had entered it
    /// before it lost its seat (PROTOCOL.md §6.9.6).
    ///
    /// Purges have not waited for such a replica. But once it is seated again, the voters take it
    /// for one of those that [`Self::enter_earlier_voters`] is for, and it would pass for intact.
    /// So call this before it gets a seat, and after it has merged its keepers with the voters'.
    pub(crate) fn release_unprotected_term(&mut self) {
        if self.join.is_joining && !self.own_record().has_voted() {
            self.keeping.keepers.merge(vec![(self.own_id(), Record::of_new_replica())]);
        }
    }
}

impl Census<'_> {
    /// Returns the purges that the local replica has missed, as the median of the other live
    /// voters' reports (PROTOCOL.md §6.9.5).
    pub(crate) fn own_absence(&self) -> Absence {
        let mut absences: Vec<Absence> = self
            .voting_peers()
            .map(|peer| self.absence_reported_by(peer).unwrap_or_default())
            .collect();

        // Most voters report at least this generation, so a minority cannot raise it.
        absences.sort_by_key(|absence| std::cmp::Reverse(absence.generation));
        absences.get(absences.len() / 2).copied().unwrap_or_default()
    }

    /// Returns the purges that the local replica has missed according to `peer`. A report under
    /// another roster counts as none, because it may be from before the replica was seated.
    pub(super) fn absence_reported_by(&self, peer: &Peer<'_>) -> Option<Absence> {
        let holds_roster = peer.badge().is_some_and(|badge| badge.holds(self.roster().id()));
        if !holds_roster {
            return None;
        }

        Some(peer.statement()?.absence(self.state.me))
    }

    /// Returns the first roster for an old store, or `None` until enough of its replicas are live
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
                voters.insert(id, Voter::default());
            }
        }

        if voters.len() > ROSTER_MAX {
            return None;
        }
        let number = voters.len() as u64;
        Some(Roster::new(number, Origin::UPGRADED, voters))
    }

    /// Makes the local voter join again if it is an old copy, or an old store has purged without
    /// it.
    pub(super) fn review_own_absence(&self, state: &mut State) {
        // A replica without a seat is joining, and the voters clear its absence when they add it.
        if !state.is_seated() {
            return;
        }

        state.ledger.own.merge(self.own_absence());
        if let Some(generation) = self.overruled_generation() {
            state.ledger.cleansed = state.ledger.cleansed.max(generation);
        }

        if !state.ledger.is_cleansed() && state.is_voting() {
            // A purge has passed this replica by, so it is not intact.
            state.keeping.keepers.release(|keeper, _| keeper.id == self.state.me);
            state.start_joining();
        }
    }
}
