//! [`Keepers`]: the replicas that may hold documents which no other has (PROTOCOL.md §6.10).
//!
//! The list travels with the roster, but no ballot decides it: a replica enters it before it can
//! reach a voter, and a leaver finishes its hand-over when it may no longer propose. Instead, every
//! field of a record only rises, so replicas merge their lists in any order.
//!
//! The *digest* is a hash of the list, by which two replicas see whether their lists are equal.
//!
//! The [glossary](crate::glossary) defines the other terms.

use std::collections::BTreeMap;

use chinwag::protocol::rng::mix;
use chinwag::{NodeId, Timestamp, message};

use super::claims::{GenerationClaim, Invalid};
use super::{Origin, Site, StorageId};
use crate::model::document::Version;
use crate::model::limits::ROSTER_MAX;

/// The term that stands for a storage's time before it first became a keeper. It is released from
/// the start, unless the storage has voted under a release up to 0.1.4, which knows no keepers.
pub(super) const TERM_BEFORE: u64 = 1;

/// The records of present and former keepers. A former keeper's record stays, so that an outdated
/// list cannot make it a keeper again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Keepers {
    records: BTreeMap<KeeperId, Record>,
    /// A hash of `records`.
    digest: u64,
    /// The keys of the open records. Reads look at them, and they are few.
    open: Vec<KeeperId>,
}

/// A storage, and the node id under which it runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct KeeperId {
    pub(crate) id: NodeId,
    pub(crate) storage: StorageId,
}

/// The history of one [`KeeperId`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Record {
    /// The number of the latest term.
    pub(crate) term: u64,
    /// The first term that is neither handed over nor released, as far as the replica knows.
    pub(crate) unsettled: Term,
    /// The number of the latest term that has ended with a hand-over.
    pub(crate) handed_over: u64,
    /// The number of the latest term for which purges no longer wait.
    pub(crate) released: u64,
    pub(crate) admission: Admission,
}

/// A period in which a replica takes writes. Each start of the replica begins one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Term {
    pub(crate) number: u64,
    /// A stamp above those of the replica's earlier writes.
    pub(crate) since: Timestamp,
}

/// The latest time that a replica began to vote, and so had missed no purge.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Admission {
    /// The number of the term, or 0 if the replica has never voted.
    pub(crate) term: u64,
    /// The number of the roster.
    pub(crate) roster: u64,
    pub(crate) origin: Origin,
    pub(crate) site: Site,
}

impl KeeperId {
    /// Returns whether both ids have the same documents. A disk may move to another id, but all
    /// storages that release 0.1.1 or 0.1.2 has created share one storage id.
    pub(crate) fn shares_disk(self, other: Self) -> bool {
        self == other || (self.storage == other.storage && self.storage != StorageId::UPGRADED)
    }
}

impl Record {
    /// Returns a record that says only that the term `number` has begun.
    pub(crate) fn of_term(number: u64) -> Self {
        Self { term: number, ..Self::default() }
    }

    /// Returns the record of a new replica, which has begun no term.
    pub(crate) fn of_new_replica() -> Self {
        Self { released: TERM_BEFORE, ..Self::of_term(TERM_BEFORE) }
    }

    /// Returns whether the replica is a keeper.
    pub(crate) const fn is_open(&self) -> bool {
        self.term > self.released
    }

    /// Returns whether the latest term has ended with a hand-over.
    pub(crate) const fn has_handed_over(&self) -> bool {
        self.handed_over > 0 && self.handed_over >= self.term
    }

    /// Returns whether the replica has voted, and every purge since then has waited for it.
    pub(crate) const fn is_intact(&self) -> bool {
        self.admission.term > self.released
    }

    /// Returns the number of the latest term whose writes were handed over or given up.
    pub(crate) fn settled(&self) -> u64 {
        self.released.max(self.handed_over)
    }

    /// Returns whether the replica has ever begun to vote. That stays true after it is released.
    pub(super) const fn has_voted(&self) -> bool {
        self.admission.term > 0
    }

    /// Returns whether the term in `unsettled` is still neither handed over nor released.
    pub(super) fn has_unsettled_term(&self) -> bool {
        self.unsettled.number > self.settled()
    }

    /// Returns this record with its latest term handed over.
    pub(super) const fn after_hand_over(self) -> Self {
        Self { handed_over: self.term, ..self }
    }

    /// Returns this record with its latest term released. A later term opens it again.
    const fn after_release(self) -> Self {
        Self { released: self.term, ..self }
    }

    /// Takes the greater value of each field, so that the order of merges does not matter.
    fn merge(&mut self, other: Self) {
        self.term = self.term.max(other.term);
        self.unsettled = self.unsettled.max(other.unsettled);
        self.handed_over = self.handed_over.max(other.handed_over);
        self.released = self.released.max(other.released);
        self.admission = self.admission.max(other.admission);
    }
}

impl Keepers {
    pub(crate) const fn digest(&self) -> u64 {
        self.digest
    }

    /// Returns whether a keeper has the id `id`.
    pub(crate) fn contains(&self, id: NodeId) -> bool {
        self.open.iter().any(|keeper| keeper.id == id)
    }

    /// Returns the record of `keeper`. An unknown one has only zeros, and so is not open.
    pub(crate) fn record(&self, keeper: KeeperId) -> Record {
        self.records.get(&keeper).copied().unwrap_or_default()
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = (KeeperId, Record)> {
        self.records.iter().map(|(keeper, record)| (*keeper, *record))
    }

    /// Returns the records of the present keepers.
    pub(crate) fn open(&self) -> impl Iterator<Item = (KeeperId, Record)> {
        self.open.iter().map(|keeper| (*keeper, self.record(*keeper)))
    }

    /// Returns whether `holder` wrote `version` itself, in a term that was neither handed over nor
    /// given up. No floor applies to such a document (PROTOCOL.md §6.10.4).
    pub(crate) fn is_unsettled(&self, holder: KeeperId, version: Version) -> bool {
        // The storage may have run under another node id when it wrote the version.
        let writer = KeeperId { id: version.node, ..holder };
        if !writer.shares_disk(holder) {
            return false;
        }

        let record = self.record(writer);
        record.has_unsettled_term() && version.stamp >= record.unsettled.since
    }

    /// Lets purges go on without the keepers that `is_released` selects.
    pub(crate) fn release(&mut self, is_released: impl Fn(KeeperId, Record) -> bool) {
        let selected = self.open().filter(|(keeper, record)| is_released(*keeper, *record));
        let ended = selected.map(|(keeper, record)| (keeper, record.after_release()));
        self.merge(ended.collect());
    }

    /// Merges `records` into the list. Every storage that has ever been a keeper leaves a record,
    /// and the list is saved and sent whole. So it keeps at most `ROSTER_MAX`, and drops released
    /// records before open ones. Only within that limit is the order of merges sure not to matter.
    pub(crate) fn merge(&mut self, records: Vec<(KeeperId, Record)>) {
        if records.is_empty() {
            return;
        }

        for (keeper, record) in records {
            self.records.entry(keeper).or_default().merge(record);
        }
        if self.records.len() > ROSTER_MAX {
            self.drop_oldest();
        }

        let open = self.records().filter(|(_, record)| record.is_open());
        self.open = open.map(|(keeper, _)| keeper).collect();
        self.digest = self.compute_digest();
    }

    /// Cuts the list down to `ROSTER_MAX` records. Those of former keepers go first, because no
    /// purge waits for them. Among each kind, those go first whose term in `unsettled` began
    /// earliest.
    ///
    /// This weakens the promises. The storage of a dropped released record can pass for intact if
    /// it returns (PROTOCOL.md §6.10.6). An open record is dropped only if more than `ROSTER_MAX`
    /// are open, and then no longer holds back purges.
    fn drop_oldest(&mut self) {
        let mut all: Vec<_> = self.records().collect();
        all.sort_by_key(|(_, record)| (record.is_open(), record.unsettled.since));
        self.records = all.into_iter().rev().take(ROSTER_MAX).collect();
    }

    /// Hashes all records. Replicas of different releases compare the result, so the order of the
    /// fields is fixed.
    fn compute_digest(&self) -> u64 {
        let mut digest = 0;
        for (keeper, record) in self.records() {
            let fields = [
                record.term,
                record.unsettled.number,
                record.handed_over,
                record.released,
                record.admission.term,
                keeper.id.get(),
                keeper.storage.0,
                record.unsettled.since.get(),
                record.admission.roster,
                record.admission.origin.0,
                record.admission.site.0,
            ];
            for field in fields {
                digest = mix(digest ^ field);
            }
        }
        digest
    }

    /// Returns the list in serialized form.
    pub(crate) fn to_claim(&self) -> KeepersClaim {
        let claim = |(keeper, record): (KeeperId, Record)| {
            let Admission { term, roster, origin, site } = record.admission;
            RecordClaim {
                id: keeper.id.get(),
                storage: keeper.storage.0,
                term: record.term.into(),
                unsettled: record.unsettled.number.into(),
                since: record.unsettled.since.get(),
                handed_over: record.handed_over.into(),
                released: record.released.into(),
                admitted: term.into(),
                roster,
                origin: origin.0,
                site: site.0,
            }
        };

        KeepersClaim(self.records().map(claim).collect())
    }
}

/// A list of keepers in serialized form, for a message or the storage. It is not yet validated.
#[message]
pub(crate) struct KeepersClaim(pub(crate) Vec<RecordClaim>);

/// The fields of a [`KeeperId`] and of its [`Record`].
#[message]
#[derive(Clone)]
pub(crate) struct RecordClaim {
    pub(crate) id: u64,
    pub(crate) storage: u64,
    pub(crate) term: GenerationClaim,
    pub(crate) unsettled: GenerationClaim,
    pub(crate) since: u64,
    pub(crate) handed_over: GenerationClaim,
    pub(crate) released: GenerationClaim,
    pub(crate) admitted: GenerationClaim,
    pub(crate) roster: u64,
    pub(crate) origin: u64,
    pub(crate) site: u64,
}

impl ArchivedKeepersClaim {
    /// Validates the number of records and each of them, and builds the list.
    pub(crate) fn check(&self) -> Result<Keepers, Invalid> {
        if self.0.len() > ROSTER_MAX {
            return Err(Invalid("the number of keepers"));
        }

        let checked = self.0.iter().map(ArchivedRecordClaim::check);
        let records = checked.collect::<Result<Vec<_>, Invalid>>()?;

        let mut keepers = Keepers::default();
        keepers.merge(records);
        Ok(keepers)
    }
}

impl ArchivedRecordClaim {
    /// Validates the numbers of the terms. Any value is allowed in the other fields.
    fn check(&self) -> Result<(KeeperId, Record), Invalid> {
        const FIELD: &str = "the term of a keeper";
        let since = Timestamp::from_raw(self.since.to_native());
        let record = Record {
            term: self.term.check(FIELD)?,
            unsettled: Term { number: self.unsettled.check(FIELD)?, since },
            handed_over: self.handed_over.check(FIELD)?,
            released: self.released.check(FIELD)?,
            admission: Admission {
                term: self.admitted.check(FIELD)?,
                roster: self.roster.to_native(),
                origin: Origin(self.origin.to_native()),
                site: Site(self.site.to_native()),
            },
        };

        let id = NodeId::new(self.id.to_native());
        let storage = StorageId(self.storage.to_native());
        Ok((KeeperId { id, storage }, record))
    }
}
