//! The rules for storages and peers of releases up to 0.1.4 (PROTOCOL.md §6.9).

use std::collections::BTreeMap;

use chinwag::NodeId;

use super::census::{Census, Peer};
use super::keepers::{KeeperId, Record, TERM_BEFORE};
use super::keeping::Keeping;
use super::ledger::Absence;
use super::state::State;
use super::{Change, Origin, Roster, Voter};
use crate::model::limits::ROSTER_MAX;

impl State {
    /// Returns the first record of a storage that has voted under an earlier release. A joining one
    /// may have missed purges, and gets none unless it is upgraded in the middle of a merge.
    pub(super) fn upgraded_record(&self) -> Option<Record> {
        let mut record = Record::of_term(TERM_BEFORE);
        if !self.join.is_joining {
            return Some(record);
        }
        record.admission.term = TERM_BEFORE;
        (self.agreement.keeps_all && self.keeping == Keeping::default()).then_some(record)
    }

    /// Enters the voters that an earlier version has admitted, and which may never run this one
    /// (PROTOCOL.md §6.9.6). The local replica is among them even if it has no roster yet.
    pub(super) fn enter_earlier_voters(&mut self) {
        let voters = self.roster().voters().iter();
        let ids = voters.map(|(id, voter)| KeeperId { id: *id, storage: voter.storage });
        let records = ids.chain([self.own_id()]).filter_map(|keeper| {
            let known = self.keepers().record(keeper);
            let admission = self.admission(keeper.id, TERM_BEFORE);
            let record = Record { admission, ..Record::of_term(TERM_BEFORE) };
            let is_forgotten = self.ledger.standing(keeper.id).is_removed();
            (known.admission.term == 0 && known.released == 0 && !is_forgotten)
                .then_some((keeper, record))
        });
        self.keeping.keepers.merge(records.collect());
    }

    /// Releases a joining replica's time under an earlier version, unless the voters had entered it
    /// before it lost its seat (PROTOCOL.md §6.9.6).
    ///
    /// Purges have not waited for such a replica. But once it is seated again, the voters take it
    /// for one of those that [`Self::enter_earlier_voters`] is for, and it would pass for intact.
    /// So call this before it gets a seat, and after it has merged its keepers with the voters'.
    pub(crate) fn release_unprotected_term(&mut self) {
        if self.join.is_joining && self.own_record().admission.term == 0 {
            self.keeping.keepers.merge(vec![(self.own_id(), Record::of_new_replica())]);
        }
    }
}

impl Census<'_> {
    /// Releases the local replica if all other live voters run 0.1.4 or earlier, and returns
    /// whether so. They can remove it and purge, and no list would tell of that.
    pub(super) fn release_among_earlier_voters(&self, state: &mut State) -> bool {
        let is_unprotected = self.is_current() && self.has_only_earlier_voters();
        if is_unprotected {
            state.keeping.keepers.release(|keeper, _| keeper.id == self.state.me);
        }
        is_unprotected
    }

    /// Returns whether other voters are live, and all of them run 0.1.4 or earlier.
    fn has_only_earlier_voters(&self) -> bool {
        let is_earlier = |peer: &Peer<'_>| peer.heard.is_some_and(|it| it.badge.suffix.is_none());
        self.voting_peers().next().is_some() && self.voting_peers().all(is_earlier)
    }

    /// Returns whether the local joining replica drops none of its documents (PROTOCOL.md §6.10.4).
    /// Voters of 0.1.4 alone hold back no purge for a keeper, so their rule applies then.
    pub(crate) fn keeps_all(&self) -> bool {
        match self.has_only_earlier_voters() {
            true => self.state.agreement.keeps_all,
            false => self.state.is_intact(),
        }
    }

    /// Returns the purges that the local replica has missed, as the median of the other live
    /// voters' reports (PROTOCOL.md §6.9.5).
    pub(crate) fn own_absence(&self) -> Absence {
        let roster = self.roster();
        let me = self.state.me;
        let stated = |peer: &Peer<'_>| {
            let is_current = peer.heard.is_some_and(|heard| heard.badge.holds(roster.id()));
            match peer.statement() {
                Some(statement) if is_current => statement.absence(me),
                _ => Absence::default(),
            }
        };
        let mut absences: Vec<Absence> = self.voting_peers().map(stated).collect();
        absences.sort_by_key(|absence| std::cmp::Reverse(absence.generation));
        absences.get(absences.len() / 2).copied().unwrap_or_default()
    }

    /// Returns whether `peer`, a replica of an earlier release, reports that it has finished
    /// joining and has cleaned up after every purge that it missed.
    fn is_cleansed(&self, peer: &Peer<'_>) -> bool {
        let generation = self.state.ledger.standing(peer.id).absence.generation;
        let Some(statement) = peer.statement() else { return false };
        !peer.is_joining() && statement.is_cleansed && statement.cleansed >= generation
    }

    /// Returns the first roster for a store that was created by an earlier release, or `None` until
    /// that release would have a quorum (PROTOCOL.md §6.9.2).
    pub(super) fn upgrade(&self) -> Option<Roster> {
        let own = (!self.state.join.is_joining).then(|| (self.state.me, self.own_voter()));
        let peers = self.peers.iter().filter(|peer| peer.has_store());
        let mut voters: BTreeMap<_, _> = peers.map(|it| (it.id, it.voter())).chain(own).collect();
        if voters.len() <= self.missing().len() {
            return None;
        }
        // The earlier release stops counting a lost replica as soon as a majority is live.
        let counts = |id: &NodeId| !self.state.ledger.standing(*id).is_lost;
        let absent = self.absent_members().into_iter().filter(counts);
        voters.extend(absent.map(|id| (id, Voter::default())));
        let number = voters.len() as u64;
        (voters.len() <= ROSTER_MAX).then(|| Roster::new(number, Origin::UPGRADED, voters))
    }

    /// Returns the change that adds or corrects a replica of 0.1.1 or 0.1.2 (PROTOCOL.md §6.9.3).
    pub(super) fn old_peer_addition(&self) -> Option<Change> {
        let voters = self.roster().voters();
        let seat = |peer: &Peer<'_>| {
            let voter = match voters.get(&peer.id) {
                Some(voter) if self.has_moved(peer.id, peer.data_center) => {
                    Voter { storage: voter.storage, ..peer.voter() }
                }
                None if voters.len() < ROSTER_MAX && self.is_cleansed(peer) => peer.voter(),
                _ => return None,
            };
            Some(Change::Add(peer.id, voter))
        };
        self.peers.iter().filter(|peer| peer.is_old).find_map(seat)
    }

    /// Makes the local voter join again if 0.1.1 or 0.1.2 has purged without it.
    pub(super) fn review_own_absence(&self, state: &mut State) {
        if state.is_seated() {
            state.ledger.own.merge(self.own_absence());
            if !state.ledger.is_cleansed() && state.is_voting() {
                // An earlier version has purged without this replica, so it is not intact.
                state.keeping.keepers.release(|keeper, _| keeper.id == self.state.me);
                state.start_joining();
            }
        }
    }
}
