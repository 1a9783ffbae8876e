//! [`Keeping`]: a replica's saved list of keepers, and the rules by which a voter becomes one
//! (PROTOCOL.md §6.10).

use chinwag::{Bytes, NodeId, Timestamp, View};

use super::keepers::{HandOver, Keepers, KeepersClaim, Record, Seat};
use super::state::State;
use super::{Lineage, Roster, StorageId, Voter};
use crate::model::limits::GENERATION_MAX;

/// The name of the storage record (mark) that holds the [`Keeping`].
pub(crate) const MARK: &str = "v1.keepers";

/// The list of keepers, and the local replica's own history as one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Keeping {
    pub(crate) keepers: Keepers,
    /// The origin and number of the roster in which the replica voted when it last lost its vote.
    pub(crate) last_vote: Option<(Lineage, u64)>,
    /// The time of the replica's latest finished hand-over.
    pub(crate) handed_over_at: Timestamp,
}

impl State {
    pub(crate) const fn keepers(&self) -> &Keepers {
        &self.keeping.keepers
    }

    /// Takes over the `saved` mark at the start of a run.
    pub(super) fn resume_keeping(&mut self, saved: Option<Keeping>) {
        let (me, storage, roster) = (self.me, self.agreement.storage, self.roster().id());
        if let Some(saved) = saved {
            self.keeping = saved;
        } else if self.join.is_joining && self.agreement.keeps_all {
            // The replica was upgraded in the middle of a merge.
            let record = Record { removed: roster.number, ..Record::default() };
            self.keeping.keepers.merge(vec![(self.own_seat(roster.origin), record)]);
            self.keeping.last_vote = Some((roster.origin, 0));
        }
        let is_own = |voter: &Voter| voter.storage == storage && storage != StorageId::UPGRADED;
        if !self.join.is_joining && !self.is_seated() && self.roster().voters().values().any(is_own)
        {
            // The disk of a voter has moved to another id.
            self.keeping.last_vote = Some((roster.origin, roster.number));
        }
        self.keeping.keepers.outdate_hand_overs(|seat, _| seat.is_held_by(me, storage));
    }

    /// Returns whether the local replica is a keeper that no purge has passed by since it last
    /// voted. None of its documents can then bring a deleted key back (PROTOCOL.md §6.10.4).
    pub(crate) fn is_intact(&self) -> bool {
        let Some((origin, number)) = self.keeping.last_vote else { return false };
        let is_own = |seat: Seat| seat.is_held_by(self.me, self.agreement.storage);
        let mut open = self.keepers().open();
        open.any(|(seat, it)| is_own(seat) && seat.origin == origin && it.released <= number)
    }

    /// Returns whether the local replica lost its last vote because two stores merged.
    pub(crate) fn has_changed_store(&self) -> bool {
        self.keeping.last_vote.is_some_and(|(origin, _)| origin != self.roster().id().origin)
    }

    /// Makes keepers of the voters that the roster `next` lacks, before it replaces the present one
    /// (PROTOCOL.md §6.10.1).
    pub(super) fn note_removals(&mut self, next: &Roster) {
        let (roster, id) = (&self.agreement.roster, self.roster().id());
        let stays = |(id, voter): (&NodeId, &Voter)| next.seats(*id, voter.storage);
        let is_seated_next = next.seats(self.me, self.agreement.storage);
        let is_merge = id.origin != next.id().origin;
        // Whether this replica can vouch that the removed voters have missed no purge.
        let is_witness = match is_merge {
            // Any other replica may have missed purges that passed the removed voters by.
            false => self.is_seated() && is_seated_next,
            // Voters that draw a new origin for themselves have given up the others.
            true => !is_seated_next && (self.is_seated() || !roster.voters().iter().any(stays)),
        };
        let removed = GENERATION_MAX.min(id.number + 1);
        let mut records = Vec::new();
        for (&node, voter) in roster.voters().iter().filter(|it| is_witness && !stays(*it)) {
            // The ledger also calls a keeper removed, if a crash kept `next` from being saved.
            let is_forgotten =
                self.ledger.standing(node).is_removed() && !self.keepers().contains(node);
            let released = if is_forgotten { removed } else { 0 };
            let seat = Seat { id: node, storage: voter.storage, origin: id.origin };
            records.push((seat, Record { removed, site: voter.site(), released, hand_over: None }));
        }
        if !self.join.is_joining && !is_seated_next {
            self.keeping.last_vote = Some((id.origin, id.number));
            // A storage of an early release may have no roster that lists it.
            let own = (self.own_seat(id.origin), Record { removed, ..Record::default() });
            records.extend(is_merge.then_some(own));
        }
        self.keeping.keepers.merge(records);
    }

    /// Merges the list of another replica.
    pub(crate) fn handle_keepers(&mut self, theirs: &Keepers) {
        for (seat, record) in theirs.open() {
            // The keeper may have run again since this replica saw it go.
            if record.removed > self.keepers().record(seat).removed {
                self.agreement.away.remove(&seat.id);
            }
        }
        self.keeping.keepers.merge(theirs.records().collect());
    }

    /// Records that the local replica, in its run `epoch`, has handed over all its documents at
    /// `now` (PROTOCOL.md §6.10.3).
    pub(crate) fn note_hand_over(&mut self, epoch: u64, now: Timestamp) {
        let (me, storage, roster) = (self.me, self.agreement.storage, self.roster().id());
        // Any other replica has withheld the documents up to the floor.
        if self.is_voting() || self.is_intact() {
            self.keeping.handed_over_at = now;
        }
        if !self.is_voting() {
            self.keeping.keepers.release(|seat, _| seat.is_held_by(me, storage));
        }
        if self.is_seated() {
            let hand_over = Some(HandOver { epoch, is_outdated: false });
            let record = Record { released: roster.number, hand_over, ..Record::default() };
            self.keeping.keepers.merge(vec![(self.own_seat(roster.origin), record)]);
        }
    }

    const fn own_seat(&self, origin: Lineage) -> Seat {
        Seat { id: self.me, storage: self.agreement.storage, origin }
    }
}

/// The stored layout of a `Keeping`.
#[derive(rkyv::Archive, rkyv::Serialize)]
struct Written {
    keepers: KeepersClaim,
    last_vote: Option<(u64, u64)>,
    handed_over_at: u64,
    /// The ledger's floor when the mark was saved.
    floor: u64,
}

impl Keeping {
    /// Encodes the mark. While there are keepers, it must be saved whenever `floor` rises.
    pub(crate) fn to_mark(&self, floor: Timestamp) -> Bytes {
        let written = Written {
            keepers: self.keepers.to_claim(),
            last_vote: self.last_vote.map(|(origin, number)| (origin.0, number)),
            handed_over_at: self.handed_over_at.get(),
            floor: floor.get(),
        };
        let bytes = rkyv::to_bytes::<rkyv::rancor::Error>(&written);
        Bytes::copy_from_slice(&bytes.expect("numbers in memory: nothing can fail"))
    }

    /// Decodes the mark and the floor in it, or returns `None` if the bytes are invalid.
    pub(crate) fn from_mark(mark: Bytes) -> Option<(Self, Timestamp)> {
        let written = View::<Written>::new(mark).ok()?;
        let last_vote = written.last_vote.as_ref();
        let keeping = Self {
            keepers: written.keepers.check().ok()?,
            last_vote: last_vote.map(|it| (Lineage(it.0.to_native()), it.1.to_native())),
            handed_over_at: Timestamp::from_raw(written.handed_over_at.to_native()),
        };
        Some((keeping, Timestamp::from_raw(written.floor.to_native())))
    }
}
