//! [`Keeping`]: a replica's saved list of keepers, and the entries that the replica makes in it
//! (PROTOCOL.md §6.10).
//!
//! The floor applies neither to an intact keeper's documents nor to unsettled writes.
//!
//! The [glossary](crate::glossary) defines the terms.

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

/// The most terms whose starts a replica remembers. Each restart adds one, so the list needs a
/// limit. Beyond it the oldest start is dropped, and the floor may then apply to the writes of that
/// term.
const TERMS_MAX: usize = 256;

/// The list of keepers, and the local replica's own history as one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Keeping {
    pub(crate) keepers: Keepers,
    /// The replica's latest terms, in order. A release of any of them may yet arrive.
    pub(crate) terms: Vec<Term>,
    /// The time of the replica's latest finished hand-over. Cleansing warns if it drops a newer
    /// document (PROTOCOL.md §6.5.6).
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

    /// Merges `record` into the local replica's own record. Its numbers can only rise.
    fn note_own(&mut self, record: Record) {
        self.keeping.keepers.merge(vec![(self.own_id(), record)]);
    }

    /// Returns the keepers outside the roster. A purge needs their receipts.
    pub(crate) fn unseated_keepers(&self) -> impl Iterator<Item = (KeeperId, Record)> {
        self.keepers().open().filter(|(keeper, _)| !self.roster().seats(keeper.id, keeper.storage))
    }

    /// Gives the replica a record if it has none: that of an upgraded storage, or else of a new
    /// replica.
    pub(super) fn ensure_own_record(&mut self) {
        if self.own_record() == Record::default() {
            let record = self.upgraded_record().unwrap_or_else(Record::of_new_replica);
            self.note_own(record);
        }
    }

    /// Begins the term of a start at `now`, unless the replica is new. `latest_write` is the
    /// greatest stamp of its own documents.
    pub(crate) fn handle_start(&mut self, now: Timestamp, latest_write: Timestamp) {
        // Stamps tell the terms apart. The stored writes belong to earlier terms, so this one must
        // begin above them even if the clock is behind now.
        let after_writes = Timestamp::from_raw(latest_write.get().saturating_add(1));
        let is_clock_behind = after_writes > now;

        // A new replica puts off its first term, which then begins at the wall clock. That is not
        // possible while the clock is behind.
        if !self.is_new() || is_clock_behind {
            self.begin_term(after_writes.max(now));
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
        // Peers would refuse a greater number.
        if number > GENERATION_MAX {
            return;
        }

        // Only the starts of unsettled terms still matter. Terms from `number` on were begun under
        // another node id, whose numbers do not apply here.
        let terms = &mut self.keeping.terms;
        terms.retain(|term| own.settled() < term.number && term.number < number);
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

    /// Makes the own record name the replica's first unsettled term, once the one that it names is
    /// settled. Peers need the start of that term to tell which writes the floor spares.
    fn advance_unsettled(&mut self) {
        let own = self.own_record();
        if own.has_unsettled_term() {
            return;
        }

        let next = self.keeping.terms.iter().find(|term| term.number > own.settled());
        if let Some(&unsettled) = next {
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

    /// Returns the admission of the replica `id` if it began to vote now, in its term `term`.
    pub(super) fn admission(&self, id: NodeId, term: u64) -> Admission {
        let roster = self.roster().id();
        let voter = self.roster().voters().get(&id);
        let site = voter.map_or(Site::UNKNOWN, Voter::site);
        Admission { term, roster: roster.number, origin: roster.origin, site }
    }

    /// Returns whether the local replica has lost its vote, but no purge has passed it by. None of
    /// its documents can then bring a deleted key back (PROTOCOL.md §6.10.4).
    pub(crate) fn is_intact(&self) -> bool {
        !self.is_voting() && self.records_of_own_disk().any(|(_, record)| record.is_intact())
    }

    /// Returns whether the local storage has ever belonged to a voter, under whichever node id.
    pub(crate) fn has_ever_voted(&self) -> bool {
        let mut records = self.keepers().records();
        !self.join.is_joining
            || records
                .any(|(keeper, record)| keeper.shares_disk(self.own_id()) && record.has_voted())
    }

    /// Returns the open records of the local storage, which may have run under several node ids.
    fn records_of_own_disk(&self) -> impl Iterator<Item = (KeeperId, Record)> {
        self.keepers().open().filter(|(keeper, _)| keeper.shares_disk(self.own_id()))
    }

    /// Returns whether the sender `id` wrote `version` itself, and still has to hand it over.
    pub(crate) fn is_unsettled_at(&self, id: NodeId, badge: &Badge, version: Version) -> bool {
        // With different lists, the local one may lack a release of the sender.
        self.shares_keepers(badge) && self.keepers().is_unsettled(badge.keeper(id), version)
    }

    /// Merges records from another replica.
    pub(crate) fn handle_keepers(&mut self, records: Vec<(KeeperId, Record)>) {
        for (keeper, record) in &records {
            // With a later term, the keeper may have run again since this replica saw it go. So the
            // time of its absence starts anew.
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

        let own_records = self.records_of_own_disk();
        let ended = own_records.map(|(keeper, record)| (keeper, record.after_hand_over()));
        self.keeping.keepers.merge(ended.collect());

        if self.is_released_by_hand_over(intent) {
            let me = self.own_id();
            self.keeping.keepers.release(|keeper, _| keeper.shares_disk(me));
        }
    }

    /// Returns whether purges may stop waiting for the local replica once it has handed over.
    fn is_released_by_hand_over(&self, intent: Intent) -> bool {
        // Purges keep waiting for a replica that the roster lists, because it may vote again.
        if self.is_seated() {
            return false;
        }

        // Only a replica that retires gives up a data centre that has no voter left.
        intent == Intent::Retire || !self.stands_for_site(self.own_record())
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
    /// Encodes the mark. It must be saved whenever `floor` rises. A copy that lags behind the
    /// ledger is taken as a sign that a release without keepers has run (PROTOCOL.md §6.9.6).
    pub(crate) fn to_mark(&self, floor: Timestamp) -> Bytes {
        let written = Written {
            keepers: self.keepers.to_claim(),
            terms: self.terms.iter().map(|term| (term.number, term.since.get())).collect(),
            handed_over_at: self.handed_over_at.get(),
            floor: floor.get(),
        };

        let bytes = rkyv::to_bytes::<rkyv::rancor::Error>(&written);
        Bytes::copy_from_slice(&bytes.expect("numbers in memory: nothing can fail"))
    }

    /// Decodes the mark and the floor in it, or returns `None` if the bytes are invalid.
    pub(crate) fn from_mark(mark: Bytes) -> Option<(Self, Timestamp)> {
        let written = View::<Written>::new(mark).ok()?;
        let decode_term = |term: &rkyv::Archived<(u64, u64)>| Term {
            number: term.0.to_native(),
            since: Timestamp::from_raw(term.1.to_native()),
        };

        let keeping = Self {
            keepers: written.keepers.check().ok()?,
            terms: written.terms.iter().map(decode_term).collect(),
            handed_over_at: Timestamp::from_raw(written.handed_over_at.to_native()),
        };
        Some((keeping, Timestamp::from_raw(written.floor.to_native())))
    }
}
