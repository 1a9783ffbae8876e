//! The rules for storages and peers of releases up to 0.1.4 (PROTOCOL.md §6.9).
//!
//! An old replica purges tombstones without absent replicas, and notes an absence for each. The
//! term [`TERM_BEFORE`] stands for a storage's whole time under releases that know no keepers.
//!
//! The [glossary](crate::glossary) defines the terms.

use std::collections::BTreeMap;

use super::census::{Census, Peer};
use super::keepers::{KeeperId, Record, TERM_BEFORE};
use super::keeping::Keeping;
use super::ledger::Absence;
use super::state::State;
use super::{Change, Origin, Roster, Voter};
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

impl Peer<'_> {
    /// Returns whether the peer is known to run 0.1.4 or earlier, whose badges have no suffix.
    fn is_earlier(&self) -> bool {
        self.badge().is_some_and(|badge| badge.suffix.is_none())
    }
}

impl Census<'_> {
    /// Returns whether all other live voters run 0.1.4 or earlier, by a roster that a majority
    /// holds. No purge of theirs would wait for the local replica once it is removed.
    pub(super) fn is_among_earlier_voters(&self) -> bool {
        self.is_current() && self.has_only_earlier_voters()
    }

    /// Returns whether other voters are live, and all of them run 0.1.4 or earlier.
    fn has_only_earlier_voters(&self) -> bool {
        self.voting_peers().next().is_some() && self.voting_peers().all(Peer::is_earlier)
    }

    /// Returns whether the local joining replica drops none of its documents (PROTOCOL.md §6.10.4).
    /// Voters of 0.1.4 alone hold back no purge for a keeper, so their rule applies then.
    pub(crate) fn keeps_all(&self) -> bool {
        if self.has_only_earlier_voters() {
            // Their rule spares only a replica that comes from a store which has lost a merge.
            return self.state.agreement.keeps_all;
        }
        self.state.is_intact()
    }

    /// Returns the purges that the local replica has missed, as the median of the other live
    /// voters' reports (PROTOCOL.md §6.9.5).
    pub(crate) fn own_absence(&self) -> Absence {
        let mut absences: Vec<Absence> =
            self.voting_peers().map(|peer| self.absence_reported_by(peer)).collect();

        // Most voters report at least this generation, so a minority cannot raise it.
        absences.sort_by_key(|absence| std::cmp::Reverse(absence.generation));
        absences.get(absences.len() / 2).copied().unwrap_or_default()
    }

    /// Returns the purges that the local replica has missed according to `peer`. A report under
    /// another roster counts as none, because it may be from before the replica was seated.
    fn absence_reported_by(&self, peer: &Peer<'_>) -> Absence {
        let holds_roster = peer.badge().is_some_and(|badge| badge.holds(self.roster().id()));
        match peer.statement() {
            Some(statement) if holds_roster => statement.absence(self.state.me),
            _ => Absence::default(),
        }
    }

    /// Returns whether the old replica `peer` reports that it has finished joining and has cleaned
    /// up after every purge that it missed.
    fn is_cleansed(&self, peer: &Peer<'_>) -> bool {
        let generation = self.state.ledger.get(peer.id).absence.generation;
        let Some(statement) = peer.statement() else { return false };
        !peer.is_joining() && statement.is_cleansed && statement.cleansed >= generation
    }

    /// Returns the first roster for a store that was created by old replicas, or `None` until they
    /// would have a quorum (PROTOCOL.md §6.9.2).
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

        // The absent replicas vote too, with an unknown data centre. But an old replica stops
        // counting a lost replica as soon as a majority is live.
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

    /// Returns the change that adds or corrects a replica of 0.1.1 or 0.1.2 (PROTOCOL.md §6.9.3).
    pub(super) fn old_peer_addition(&self) -> Option<Change> {
        for peer in self.peers.iter().filter(|peer| peer.is_old) {
            if let Some(voter) = self.due_entry_of(peer) {
                return Some(Change::Add(peer.id, voter));
            }
        }
        None
    }

    /// Returns the roster entry that the old replica `peer` should get now, if any. It cannot
    /// propose one itself.
    fn due_entry_of(&self, peer: &Peer<'_>) -> Option<Voter> {
        let roster = self.roster();
        match roster.voters().get(&peer.id) {
            // Only the data centre is corrected. The peer does not report its storage.
            Some(voter) if self.has_moved(peer.id, peer.data_center) => {
                Some(Voter { storage: voter.storage, ..peer.voter() })
            }
            // The peer has caught up by its own rules.
            None if roster.size() < ROSTER_MAX && self.is_cleansed(peer) => Some(peer.voter()),
            _ => None,
        }
    }

    /// Makes the local voter join again if 0.1.1 or 0.1.2 has purged without it.
    pub(super) fn review_own_absence(&self, state: &mut State) {
        // A replica without a seat is joining, and the voters clear its absence when they add it.
        if !state.is_seated() {
            return;
        }

        state.ledger.own.merge(self.own_absence());
        if !state.ledger.is_cleansed() && state.is_voting() {
            // An old replica has purged without this replica, so it is not intact.
            state.keeping.keepers.release(|keeper, _| keeper.id == self.state.me);
            state.start_joining();
        }
    }
}
