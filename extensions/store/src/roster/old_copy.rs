//! The rules by which replicas recognise an *old copy*: a storage that was restored from before a
//! purge which its replica had confirmed (PROTOCOL.md §6.5.9).
//!
//! A, B and C hold `k`, and C's volume gets a snapshot. All three delete `k` and purge its
//! tombstone. Then C is restored from the snapshot. Its storage id is the same, so it passes for a
//! voter that has missed nothing, and A and B would copy `k` from it.
//!
//! The invariant is that a voter's *generation*, `Ledger::generation`, never falls unless its
//! storage is rolled back. The voter raises it when it confirms a purge or gives receipts for one,
//! and saves it before it answers. The GC watermark cannot serve instead, because neither a receipt
//! nor the purge of a late tombstone need raise it.
//!
//! The peers save each voter's generation, and *accuse* a voter that shows a lower one. They also
//! save a *horizon*, the stamp up to which they have had that voter's documents and may have purged
//! them. Up to there, an accuser refuses the documents that it lacks. A voter that most other live
//! voters accuse stops voting, drops such documents, and catches up again. It is *cleared* once all
//! live voters have reported, and most do not accuse it.
//!
//! PROTOCOL.md lists the cases in which an old copy goes unnoticed. The [glossary](crate::glossary)
//! defines the other terms.

use std::collections::{BTreeMap, BTreeSet};

use chinwag::client::Headers;
use chinwag::{NodeId, Timestamp};

use super::ledger::{MissedPurges, PeerLedger};
use super::participants::ReplicaId;
use super::replica_set::{LivePeer, ReplicaSet};
use super::state::SavedState;
use super::summary::{Phase, ReplicaSummary};
use super::{RosterId, is_majority};
use crate::model::limits::GENERATION_MAX;

/// The greatest generation that confirmations can reach, and the greatest that is saved from a
/// peer's report. The upper half of the range stays free for counting the purges that a peer
/// misses.
const CONFIRMED_MAX: u64 = GENERATION_MAX / 2;

/// For each voter, the wall time at which the latest complete exchange with it began. The local
/// replica has had every document that this voter held then.
pub(crate) type ComparedAt = BTreeMap<ReplicaId, Timestamp>;

/// The generations with which the voters of one roster have confirmed a purge.
pub(crate) struct Confirmations {
    /// The digest of the roster.
    roster: u64,
    generations: Vec<(NodeId, u64)>,
}

impl Confirmations {
    /// The name of their header in a `Purge`.
    pub(crate) const HEADER: &str = "confirmed";

    /// The most voters in the header. This many fit into the smallest header limit that a node can
    /// have. Exchanges bring the generations of the others.
    const LISTED_MAX: usize = 12;

    pub(crate) const fn new(roster: RosterId) -> Self {
        Self { roster: roster.digest, generations: Vec::new() }
    }

    pub(crate) fn add(&mut self, voter: NodeId, generation: u64) {
        self.generations.push((voter, generation));
    }

    /// Encodes the digest, and then each id and generation, as little-endian `u64`s.
    pub(crate) fn to_header(&self) -> Vec<u8> {
        let listed = self.generations.iter().take(Self::LISTED_MAX);
        let pairs = listed.flat_map(|(voter, generation)| [voter.get(), *generation]);
        [self.roster].into_iter().chain(pairs).flat_map(u64::to_le_bytes).collect()
    }

    /// Decodes the header. A coordinator of release 0.2.0 sends none.
    pub(crate) fn of(headers: &Headers) -> Option<Self> {
        let (roster, pairs) = headers.get(Self::HEADER)?.as_chunks().0.split_first()?;
        let decode = |[voter, generation]: &[[u8; 8]; 2]| {
            (NodeId::new(u64::from_le_bytes(*voter)), u64::from_le_bytes(*generation))
        };
        let generations = pairs.as_chunks().0.iter().map(decode).collect();
        Some(Self { roster: u64::from_le_bytes(*roster), generations })
    }
}

impl SavedState {
    /// Records that the voter `id` has reached `generation`.
    pub(super) fn note_generation(&mut self, id: NodeId, generation: u64) {
        let known = &mut self.ledger.entry(id).missed.generation;
        *known = generation.min(CONFIRMED_MAX).max(*known);
    }

    /// Records the generations with which the other voters have confirmed a purge.
    pub(crate) fn handle_confirmations(&mut self, confirmations: &Confirmations) {
        // Under another roster, a node id may stand for another storage.
        if confirmations.roster != self.roster().id().digest {
            return;
        }

        for &(id, generation) in &confirmations.generations {
            if id != self.me && self.roster().lists(id) {
                self.note_generation(id, generation);
            }
        }
    }

    /// Raises each voter's horizon. If the voter turns out to be an old copy, it drops its
    /// documents up to there that this replica lacks. So the horizon stops at the watermark, above
    /// which nothing was purged. It also stops at the start of the latest exchange with the voter,
    /// because a later document may never have arrived here.
    pub(crate) fn raise_horizons(&mut self, compared_at: &ComparedAt) {
        for (voter, began) in compared_at {
            let horizon = self.ledger.watermark.min(*began);
            if self.roster().includes(voter.id, voter.storage)
                && let Some(entry) = self.ledger.members.get_mut(&voter.id)
            {
                entry.missed.horizon = entry.missed.horizon.max(horizon);
            }
        }
    }

    /// Returns whether the sender of `ledger` knows of a later generation of the local replica.
    pub(crate) fn is_accused_by(&self, ledger: &PeerLedger) -> bool {
        ledger.missed(self.me).generation > self.ledger.generation
    }

    /// Returns whether the sender `id` votes, but shows a lower `generation` than it has had.
    pub(crate) fn accuses(&self, id: NodeId, summary: &ReplicaSummary, generation: u64) -> bool {
        summary.votes_in(self.roster(), id) && self.knows_later_generation(id, generation)
    }

    /// Returns whether the replica `id` has just started, and is an old copy by its `generation`. A
    /// ready replica is not accused, because its message may merely have been overtaken by its next
    /// confirmation.
    pub(crate) fn accuses_starting(&self, id: NodeId, phase: Phase, generation: u64) -> bool {
        phase == Phase::Behind && self.knows_later_generation(id, generation)
    }

    fn knows_later_generation(&self, id: NodeId, generation: u64) -> bool {
        generation < self.ledger.get(id).missed.generation
    }
}

impl ReplicaSet<'_> {
    /// Copies the generations and horizons of the absent voters from a voter's `ledger` into
    /// `state`. A joining replica has not heard from those voters, and could not accuse them
    /// otherwise. Call it only once the replica has had the documents of the ledger's sender.
    pub(crate) fn inherit_missed(&self, state: &mut SavedState, ledger: &PeerLedger) {
        for id in self.missing() {
            let Some(missed) = ledger.members.get(&id) else { continue };
            state.ledger.entry(id).missed.merge(*missed);
        }
    }

    /// Returns the generation and horizon that the other live voters have saved for the local
    /// replica, as the median of their reports (PROTOCOL.md §6.5.9, §6.9.5).
    pub(crate) fn own_missed_purges(&self) -> MissedPurges {
        let reports = self.voting_peers().map(|peer| self.missed_according_to(peer));
        let mut all_missed = Vec::from_iter(reports.map(Option::unwrap_or_default));

        // Most voters report at least this generation, so a minority cannot raise it.
        all_missed.sort_by_key(|missed| std::cmp::Reverse(missed.generation));
        all_missed.get(all_missed.len() / 2).copied().unwrap_or_default()
    }

    /// Returns the purges that the local replica has missed according to `peer`. A report under
    /// another roster counts as none, because it may be from before the replica was added.
    fn missed_according_to(&self, peer: &LivePeer<'_>) -> Option<MissedPurges> {
        if !peer.summary()?.holds(self.roster().id()) {
            return None;
        }

        Some(peer.ledger()?.missed(self.state.me))
    }

    /// Makes the local voter join again if it is an old copy, or a legacy store has purged without
    /// it.
    pub(super) fn review_missed_purges(&self, state: &mut SavedState) {
        // A replica outside the roster is joining, and its addition clears its missed purges.
        if !state.is_in_roster() {
            return;
        }

        state.ledger.own.merge(self.own_missed_purges());
        if let Some(generation) = self.overruled_generation() {
            state.ledger.generation = state.ledger.generation.max(generation);
        }

        if !state.ledger.has_latest_generation() && state.is_voting() {
            // The replica has missed a purge, so it must not pass for intact, which would let it
            // keep deleted keys.
            state.deregister_node(self.state.me);
            state.start_joining();
        }
    }

    /// Returns whether all live voters have reported, and most do not accuse the local replica.
    fn is_cleared(&self) -> bool {
        self.voting_peers().all(|peer| peer.ledger().is_some())
            && self.own_missed_purges().generation <= self.state.ledger.generation
    }

    /// Returns the greatest generation that the other voters have saved for the local replica, if
    /// all of them have reported and most do not accuse it. The replica adopts that generation,
    /// because a minority of accusers would become the majority whenever the other voters are away.
    fn overruled_generation(&self) -> Option<u64> {
        let reports = self.voting_peers().filter_map(|peer| self.missed_according_to(peer));
        let generations = Vec::from_iter(reports.map(|missed| missed.generation));

        // In a legacy store, a generation counts missed purges. A minority may then be right,
        // because the other voters may hear of such a purge only later.
        let is_decided = !self.roster().is_upgraded()
            && generations.len() + 1 == self.roster().size()
            && self.state.is_voting()
            && self.is_cleared();
        generations.into_iter().max().filter(|greatest| is_decided && *greatest <= CONFIRMED_MAX)
    }

    /// Returns whether a voter accuses the local replica, and the others have not cleared it.
    pub(crate) fn may_be_old_copy(&self) -> bool {
        let mut ledgers = self.voting_peers().filter_map(|peer| peer.ledger());
        ledgers.any(|ledger| self.state.is_accused_by(ledger)) && !self.is_cleared()
    }

    /// Returns the local replica's generation after one more confirmation. It stays as it is until
    /// the replica is cleared, because an old copy would otherwise catch up with its accusers.
    pub(crate) fn next_generation(&self) -> u64 {
        let generation = self.state.ledger.generation;
        let may_rise = self.state.is_voting() && self.is_cleared() && generation < CONFIRMED_MAX;
        generation + u64::from(may_rise)
    }

    /// Returns whether the local replica is an old copy that may still lack `Quorum` writes which
    /// it has acknowledged, after its exchanges with the voters `compared`.
    pub(crate) fn lacks_forgotten_writes(&self, compared: &BTreeSet<NodeId>) -> bool {
        // A replica with the latest generation is no old copy. In a legacy store, a voter that has
        // missed a purge was merely absent, and has lost no write.
        if self.state.ledger.has_latest_generation() || self.roster().is_upgraded() {
            return false;
        }

        // At least half of the other voters hold each such write, so more than half of them are
        // enough. So are all that are not excused: a joining voter sends its documents by itself,
        // and those of a gone or deregistered voter are given up.
        let is_excused = |id: NodeId| {
            self.is_about_to_vote(id) || self.is_gone(id) || !self.state.participants().contains(id)
        };
        let mut others = self.roster().ids().filter(|id| *id != self.state.me);
        !is_majority(compared.len(), self.roster().size() - 1)
            && !others.all(|id| compared.contains(&id) || is_excused(id))
    }
}
