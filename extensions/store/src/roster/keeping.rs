//! [`Keeping`]: a replica's saved list of keepers, and the entries that the replica makes in it
//! (PROTOCOL.md §6.10).

use chinwag::protocol::time::WallTime;
use chinwag::{Bytes, NodeId, Timestamp, View};

use super::badge::Badge;
use super::changes::Intent;
use super::keepers::{Admission, KeeperId, Keepers, KeepersClaim, Record, TERM_BEFORE, Term};
use super::state::State;
use super::{Site, Voter};
use crate::model::document::Version;
use crate::model::limits::GENERATION_MAX;

/// The name of the storage record (mark) that holds the [`Keeping`].
pub(crate) const MARK: &str = "v1.keepers";

/// The most terms whose starts a replica remembers.
const TERMS_MAX: usize = 256;

/// The list of keepers, and the local replica's own history as one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Keeping {
    pub(crate) keepers: Keepers,
    /// The replica's latest terms, in order. A release of any of them may yet arrive.
    pub(crate) terms: Vec<Term>,
    /// The time of the replica's latest finished hand-over.
    pub(crate) handed_over_at: Timestamp,
}

impl State {
    pub(crate) const fn keepers(&self) -> &Keepers {
        &self.keeping.keepers
    }

    pub(crate) const fn own_id(&self) -> KeeperId {
        KeeperId { id: self.me, storage: self.agreement.storage }
    }

    pub(crate) fn own_record(&self) -> Record {
        self.keepers().record(self.own_id())
    }

    fn note_own(&mut self, record: Record) {
        self.keeping.keepers.merge(vec![(self.own_id(), record)]);
    }

    /// Returns the keepers outside the roster. A purge needs their receipts.
    pub(crate) fn unseated_keepers(&self) -> impl Iterator<Item = (KeeperId, Record)> {
        self.keepers().open().filter(|(keeper, _)| !self.roster().seats(keeper.id, keeper.storage))
    }

    /// Gives the replica a record, if it has none.
    pub(super) fn enter_keepers(&mut self) {
        if self.own_record() == Record::default() {
            self.note_own(self.upgraded_record().unwrap_or_else(Record::of_new_replica));
        }
    }

    /// Begins the term of a start at `now`, unless the replica is new. `written` is the greatest
    /// stamp of its own documents, which belong to earlier terms even if the clock is behind now.
    pub(crate) fn handle_start(&mut self, now: Timestamp, written: Timestamp) {
        let after = Timestamp::from_raw(written.get().saturating_add(1));
        if !self.is_new() || after > now {
            self.begin_term(after.max(now));
        }
    }

    /// Gives up the replica `id`, as a voter and as a keeper.
    pub(crate) fn forget(&mut self, id: NodeId) {
        self.ledger.remove(id);
        self.keeping.keepers.release(|keeper, _| keeper.id == id);
    }

    /// Makes the replica a keeper of its writes from `since` on (PROTOCOL.md §6.10.1).
    pub(crate) fn begin_term(&mut self, since: Timestamp) {
        let own = self.own_record();
        let number = own.term.max(own.settled()) + 1;
        let terms = &mut self.keeping.terms;
        if number > GENERATION_MAX {
            return;
        }
        // Under a new id, the numbers begin again.
        terms.retain(|it| own.settled() < it.number && it.number < number);
        terms.push(Term { number, since });
        terms.drain(..terms.len().saturating_sub(TERMS_MAX));
        self.note_own(Record::of_term(number));
        self.advance_unsettled();
    }

    /// Returns whether the storage has had no term. It has then neither taken a write nor voted,
    /// so no purge has to wait for it (PROTOCOL.md §6.10.1).
    pub(crate) fn is_new(&self) -> bool {
        self.join.is_joining && self.keeping.terms.is_empty() && !self.own_record().is_open()
    }

    /// Makes a new replica a keeper. Does nothing for any other.
    pub(crate) fn begin_first_term(&mut self, wall: WallTime) {
        if self.is_new() {
            self.begin_term(Timestamp::at(wall));
        }
    }

    /// Once the own record's unsettled term is handed over or released, names the next one.
    fn advance_unsettled(&mut self) {
        let own = self.own_record();
        if own.unsettled.number > own.settled() {
            return;
        }
        if let Some(&unsettled) = self.keeping.terms.iter().find(|it| it.number > own.settled()) {
            self.note_own(Record { unsettled, ..own });
        }
    }

    /// Records that the replica votes, and has missed no purge. That ends the records of the ids
    /// under which its disk has run before.
    pub(super) fn note_admission(&mut self) {
        let me = self.own_id();
        let own = self.own_record();
        self.note_own(Record { admission: self.admission(self.me, own.term), ..own });
        self.keeping.keepers.release(|keeper, _| keeper != me && keeper.shares_disk(me));
    }

    pub(super) fn admission(&self, id: NodeId, term: u64) -> Admission {
        let roster = self.roster().id();
        let voter = self.roster().voters().get(&id);
        let site = voter.map_or(Site::UNKNOWN, Voter::site);
        Admission { term, roster: roster.number, origin: roster.origin, site }
    }

    /// Returns whether the local replica has lost its vote, but no purge has passed it by. None of
    /// its documents can then bring a deleted key back (PROTOCOL.md §6.10.4).
    pub(crate) fn is_intact(&self) -> bool {
        let is_own = |keeper: KeeperId| keeper.shares_disk(self.own_id());
        !self.is_voting()
            && self.keepers().open().any(|(keeper, it)| is_own(keeper) && it.is_intact())
    }

    /// Returns whether the sender `id` wrote `version` itself, and still has to hand it over.
    pub(crate) fn is_unsettled_at(&self, id: NodeId, badge: &Badge, version: Version) -> bool {
        let Some((sender, _)) = badge.keeper(id) else { return false };
        self.shares_keepers(badge) && self.keepers().is_unsettled(sender, version)
    }

    /// Merges records from another replica.
    pub(crate) fn handle_keepers(&mut self, records: Vec<(KeeperId, Record)>) {
        for (keeper, record) in &records {
            // The keeper may have run again since this replica saw it go.
            if record.term > self.keepers().record(*keeper).term.max(TERM_BEFORE) {
                self.agreement.away.remove(&keeper.id);
            }
        }
        self.keeping.keepers.merge(records);
        self.advance_unsettled();
    }

    /// Records that the replica has handed over its documents at `now` (PROTOCOL.md §6.10.3).
    pub(crate) fn note_hand_over(&mut self, now: Timestamp, intent: Intent) {
        // Any other replica has withheld documents up to the floor.
        if self.is_voting() || self.is_intact() {
            self.keeping.handed_over_at = now;
        }
        let me = self.own_id();
        let own = self.keepers().open().filter(|(keeper, _)| keeper.shares_disk(me));
        let ended = own.map(|(keeper, it)| (keeper, Record { handed_over: it.term, ..it }));
        self.keeping.keepers.merge(ended.collect());
        // Purges keep waiting for a replica that the roster lists, because it may vote again.
        // Only a replica that retires gives up its data centre.
        let keeps_site = intent != Intent::Retire && self.stands_for_site(self.own_record());
        if !self.is_seated() && !keeps_site {
            self.keeping.keepers.release(|keeper, _| keeper.shares_disk(me));
        }
    }
}

/// The stored layout of a `Keeping`.
#[derive(rkyv::Archive, rkyv::Serialize)]
struct Written {
    keepers: KeepersClaim,
    /// The number and the start of each term.
    terms: Vec<(u64, u64)>,
    handed_over_at: u64,
    /// The ledger's floor when the mark was saved.
    floor: u64,
}

impl Keeping {
    /// Encodes the mark. It must be saved whenever `floor` rises.
    pub(crate) fn to_mark(&self, floor: Timestamp) -> Bytes {
        let written = Written {
            keepers: self.keepers.to_claim(),
            terms: self.terms.iter().map(|it| (it.number, it.since.get())).collect(),
            handed_over_at: self.handed_over_at.get(),
            floor: floor.get(),
        };
        let bytes = rkyv::to_bytes::<rkyv::rancor::Error>(&written);
        Bytes::copy_from_slice(&bytes.expect("numbers in memory: nothing can fail"))
    }

    /// Decodes the mark and the floor in it, or returns `None` if the bytes are invalid.
    pub(crate) fn from_mark(mark: Bytes) -> Option<(Self, Timestamp)> {
        let written = View::<Written>::new(mark).ok()?;
        let term = |it: &rkyv::Archived<(u64, u64)>| Term {
            number: it.0.to_native(),
            since: Timestamp::from_raw(it.1.to_native()),
        };
        let keeping = Self {
            keepers: written.keepers.check().ok()?,
            terms: written.terms.iter().map(term).collect(),
            handed_over_at: Timestamp::from_raw(written.handed_over_at.to_native()),
        };
        Some((keeping, Timestamp::from_raw(written.floor.to_native())))
    }
}
