//! [`Participants`]: the replicas for which purges of tombstones wait, because they may hold
//! documents which no other has (PROTOCOL.md §6.10).
//!
//! C stops with the only copy of `k`, and is removed from the roster. A and B purge a later
//! tombstone of another key, so their *GC watermark*, the stamp up to which they may have purged,
//! passes `k`. When C returns, `k` looks like a deleted key, and would be dropped. So C stays a
//! *participant* after it has lost its vote, and purges wait for it until it is *deregistered*.
//!
//! The list travels with the roster, but no ballot can decide it: a replica enters it before it can
//! reach a voter, and a leaver finishes its hand-over when it may no longer propose. The invariant
//! is instead that every field of a record only rises. Replicas therefore merge their lists in any
//! order, and an outdated list can neither undo a deregistration nor apply it to a later run.
//!
//! - A *session* is a numbered period in which a replica takes writes, usually one run of its
//!   process. It is *settled* once its writes are handed over to the voters, or it is deregistered.
//! - A replica's *record* has the numbers of its sessions. It is *open*, and the replica is a
//!   participant, while the latest session is not deregistered.
//! - A *promotion* is the moment at which a joining replica begins to vote. The replica is *intact*
//!   if it was not deregistered since, and so has missed no purge.
//! - The *digest* is a hash of the list, by which two replicas see whether their lists are equal.
//!
//! The [glossary](crate::glossary) defines the other terms.

use std::collections::BTreeMap;

use chinwag::protocol::rng::mix;
use chinwag::{NodeId, Timestamp, message};

use super::raw::{Invalid, RawCounter};
use super::{DataCenterId, Lineage, StorageId};
use crate::model::document::Version;
use crate::model::limits::ROSTER_MAX;

/// The session that stands for a storage's time before it first became a participant. It is
/// deregistered from the start, unless the storage has voted under a release up to 0.1.4, which
/// knows no participants.
pub(super) const SESSION_BEFORE: u64 = 1;

/// The records of present and former participants. A former participant's record stays, so that an
/// outdated list cannot make it a participant again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Participants {
    records: BTreeMap<ReplicaId, SessionRecord>,
    /// A hash of `records`.
    digest: u64,
    /// The keys of the open records. They are few, and are cached because reads of documents
    /// consult them.
    open: Vec<ReplicaId>,
}

/// A storage, and the node id under which it runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ReplicaId {
    pub(crate) id: NodeId,
    pub(crate) storage: StorageId,
}

/// The history of one [`ReplicaId`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SessionRecord {
    /// The number of the latest session.
    pub(crate) session: u64,
    /// The first session that is neither handed over nor deregistered, as far as the replica knows.
    pub(crate) unsettled: WriteSession,
    /// The number of the latest session that has ended with a hand-over.
    pub(crate) handed_over: u64,
    /// The number of the latest session for which purges no longer wait.
    pub(crate) deregistered: u64,
    pub(crate) promotion: Promotion,
}

/// A period in which a replica takes writes. Each start of the replica begins one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct WriteSession {
    pub(crate) number: u64,
    /// A stamp above those of the replica's earlier writes.
    pub(crate) since: Timestamp,
}

/// The latest time that a replica began to vote, and so had missed no purge.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Promotion {
    /// The number of the session, or 0 if the replica has never voted.
    pub(crate) session: u64,
    /// The number of the roster.
    pub(crate) roster: u64,
    pub(crate) lineage: Lineage,
    pub(crate) dc: DataCenterId,
}

impl ReplicaId {
    /// Returns whether both replica ids name the same storage. A disk may move to another node id,
    /// so equal storage ids are enough. The exception is the one id that all storages of release
    /// 0.1.1 or 0.1.2 share.
    pub(crate) fn shares_disk(self, other: Self) -> bool {
        self == other || (self.storage == other.storage && self.storage != StorageId::UPGRADED)
    }
}

impl SessionRecord {
    /// Returns a record that says only that the session `number` has begun.
    pub(crate) fn of_session(number: u64) -> Self {
        Self { session: number, ..Self::default() }
    }

    /// Returns the record of a new replica, which has begun no session.
    pub(crate) fn of_new_replica() -> Self {
        Self { deregistered: SESSION_BEFORE, ..Self::of_session(SESSION_BEFORE) }
    }

    /// Returns whether the replica is a participant.
    pub(crate) const fn is_open(&self) -> bool {
        self.session > self.deregistered
    }

    /// Returns whether the latest session has ended with a hand-over.
    pub(crate) const fn has_handed_over(&self) -> bool {
        self.handed_over > 0 && self.handed_over >= self.session
    }

    /// Returns whether the replica has voted, and every purge since then has waited for it.
    pub(crate) const fn is_intact(&self) -> bool {
        self.promotion.session > self.deregistered
    }

    /// Returns the number of the latest session whose writes were handed over or given up.
    pub(crate) fn settled(&self) -> u64 {
        self.deregistered.max(self.handed_over)
    }

    /// Returns whether the replica has ever begun to vote. That stays true after it is
    /// deregistered.
    pub(super) const fn has_voted(&self) -> bool {
        self.promotion.session > 0
    }

    /// Returns whether the session in `unsettled` is still neither handed over nor deregistered.
    pub(super) fn has_unsettled_session(&self) -> bool {
        self.unsettled.number > self.settled()
    }

    /// Takes the greater value of each field, so that the order of merges does not matter.
    fn merge(&mut self, other: Self) {
        self.session = self.session.max(other.session);
        self.unsettled = self.unsettled.max(other.unsettled);
        self.handed_over = self.handed_over.max(other.handed_over);
        self.deregistered = self.deregistered.max(other.deregistered);
        self.promotion = self.promotion.max(other.promotion);
    }
}

impl Participants {
    pub(crate) const fn digest(&self) -> u64 {
        self.digest
    }

    /// Returns whether a participant has the id `id`.
    pub(crate) fn contains(&self, id: NodeId) -> bool {
        self.open.iter().any(|participant| participant.id == id)
    }

    /// Returns the record of `participant`. An unknown one has only zeros, and so is not open.
    pub(crate) fn record(&self, participant: ReplicaId) -> SessionRecord {
        self.records.get(&participant).copied().unwrap_or_default()
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = (ReplicaId, SessionRecord)> {
        self.records.iter().map(|(participant, record)| (*participant, *record))
    }

    /// Returns the records of the present participants.
    pub(crate) fn open(&self) -> impl Iterator<Item = (ReplicaId, SessionRecord)> {
        self.open.iter().map(|participant| (*participant, self.record(*participant)))
    }

    /// Returns the node ids of the present participants.
    pub(crate) fn ids(&self) -> impl Iterator<Item = NodeId> {
        self.open.iter().map(|participant| participant.id)
    }

    /// Returns whether `holder` wrote `version` itself, in a session that is neither handed over
    /// nor deregistered. The holder may have the only copy, so no watermark applies to such a
    /// document (PROTOCOL.md §6.10.4).
    pub(crate) fn is_unsettled(&self, holder: ReplicaId, version: Version) -> bool {
        // The storage may have run under another node id when it wrote the version.
        let writer = ReplicaId { id: version.node, ..holder };
        if !writer.shares_disk(holder) {
            return false;
        }

        let record = self.record(writer);
        record.has_unsettled_session() && version.stamp >= record.unsettled.since
    }

    /// Merges `records` into the list. Every storage that has ever been a participant leaves a
    /// record, and the list is saved and sent whole. So the list keeps at most `ROSTER_MAX`
    /// records. Beyond that limit, the result can depend on the order of merges.
    pub(crate) fn merge(&mut self, records: Vec<(ReplicaId, SessionRecord)>) {
        if records.is_empty() {
            return;
        }

        for (participant, record) in records {
            self.records.entry(participant).or_default().merge(record);
        }
        if self.records.len() > ROSTER_MAX {
            self.drop_oldest();
        }

        let open = self.records().filter(|(_, record)| record.is_open());
        self.open = open.map(|(participant, _)| participant).collect();
        self.digest = self.compute_digest();
    }

    /// Cuts the list down to `ROSTER_MAX` records. Those of former participants go first, because
    /// no purge waits for them. Among each kind, those go first whose session in `unsettled` began
    /// earliest.
    ///
    /// This weakens the promises. The storage of a dropped record can pass for intact if it returns
    /// (PROTOCOL.md §6.10.6). An open record is dropped only if more than `ROSTER_MAX` are open,
    /// and then no longer holds back purges.
    fn drop_oldest(&mut self) {
        let mut all: Vec<_> = self.records().collect();
        all.sort_by_key(|(_, record)| (record.is_open(), record.unsettled.since));
        self.records = all.into_iter().rev().take(ROSTER_MAX).collect();
    }

    /// Hashes all records. Replicas of different releases compare the result, so the order of the
    /// fields is fixed.
    fn compute_digest(&self) -> u64 {
        let mut digest = 0;
        for (participant, record) in self.records() {
            let fields = [
                record.session,
                record.unsettled.number,
                record.handed_over,
                record.deregistered,
                record.promotion.session,
                participant.id.get(),
                participant.storage.0,
                record.unsettled.since.get(),
                record.promotion.roster,
                record.promotion.lineage.0,
                record.promotion.dc.0,
            ];
            for field in fields {
                digest = mix(digest ^ field);
            }
        }
        digest
    }

    /// Returns the list in serialized form.
    pub(crate) fn to_raw(&self) -> RawRecords {
        let raw = |(participant, record): (ReplicaId, SessionRecord)| {
            let Promotion { session, roster, lineage, dc } = record.promotion;
            RawRecord {
                id: participant.id.get(),
                storage: participant.storage.0,
                session: record.session.into(),
                unsettled: record.unsettled.number.into(),
                since: record.unsettled.since.get(),
                handed_over: record.handed_over.into(),
                deregistered: record.deregistered.into(),
                promoted: session.into(),
                roster,
                lineage: lineage.0,
                dc: dc.0,
            }
        };

        RawRecords(self.records().map(raw).collect())
    }
}

/// A list of participants in serialized form, for a message or the storage. It is not yet
/// validated.
#[message]
pub(crate) struct RawRecords(pub(crate) Vec<RawRecord>);

/// The fields of a [`ReplicaId`] and of its [`SessionRecord`].
#[message]
#[derive(Clone)]
pub(crate) struct RawRecord {
    pub(crate) id: u64,
    pub(crate) storage: u64,
    #[layout(rename = "term")]
    pub(crate) session: RawCounter,
    pub(crate) unsettled: RawCounter,
    pub(crate) since: u64,
    pub(crate) handed_over: RawCounter,
    #[layout(rename = "released")]
    pub(crate) deregistered: RawCounter,
    #[layout(rename = "admitted")]
    pub(crate) promoted: RawCounter,
    pub(crate) roster: u64,
    #[layout(rename = "origin")]
    pub(crate) lineage: u64,
    #[layout(rename = "site")]
    pub(crate) dc: u64,
}

impl ArchivedRawRecords {
    /// Validates the number of records and each of them, and builds the list.
    pub(crate) fn check(&self) -> Result<Participants, Invalid> {
        if self.0.len() > ROSTER_MAX {
            return Err(Invalid("the number of keepers"));
        }

        let checked = self.0.iter().map(ArchivedRawRecord::check);
        let records = checked.collect::<Result<Vec<_>, Invalid>>()?;

        let mut participants = Participants::default();
        participants.merge(records);
        Ok(participants)
    }
}

impl ArchivedRawRecord {
    /// Validates the numbers of the sessions. Any value is allowed in the other fields.
    fn check(&self) -> Result<(ReplicaId, SessionRecord), Invalid> {
        const FIELD: &str = "the term of a keeper";
        let since = Timestamp::from_raw(self.since.to_native());
        let record = SessionRecord {
            session: self.session.check(FIELD)?,
            unsettled: WriteSession { number: self.unsettled.check(FIELD)?, since },
            handed_over: self.handed_over.check(FIELD)?,
            deregistered: self.deregistered.check(FIELD)?,
            promotion: Promotion {
                session: self.promoted.check(FIELD)?,
                roster: self.roster.to_native(),
                lineage: Lineage(self.lineage.to_native()),
                dc: DataCenterId(self.dc.to_native()),
            },
        };

        let id = NodeId::new(self.id.to_native());
        let storage = StorageId(self.storage.to_native());
        Ok((ReplicaId { id, storage }, record))
    }
}
