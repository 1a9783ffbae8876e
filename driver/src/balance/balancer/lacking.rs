//! [`Lacking`]: the members that have lacked a service, or one of its methods (`docs/protocol.md`
//! §5.5.8).
//!
//! Balanced calls go to these members last. A member that adds the service sends a *notice*,
//! which removes its records. A notice can be lost, so each record is also *checked* now and then,
//! with a request that runs no handler.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use chinwag_core::id::{Epoch, NodeId};
use chinwag_core::time::Instant;

use crate::base::sync::lock;

/// The time between two checks of one record. A call starts at most one check, so 50 calls a second
/// need 1.2 s more for 60 members. A member that adds the service is then found within 5 s.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(3);

/// The age from which a record is stale, because calls were too rare to check it. It is below the
/// 5 s after which all nodes must agree on the owner of a key.
const STALE_AGE: Duration = Duration::from_millis(4_500);

/// The part of a service that a member lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Missing {
    Service,
    Method(&'static str),
}

/// Whether a refusal within [`STALE_AGE`] has renewed a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RecordAge {
    Recent,
    Stale,
}

/// The members that have lacked one service or its methods. All clients of a node share it.
#[derive(Debug, Default)]
pub(crate) struct Lacking {
    /// Whether the table has any record. Usually it has none, and calls then take no lock.
    has_records: AtomicBool,
    /// The number of times that a member with a record has turned out to have the method.
    finds: AtomicU64,
    table: Mutex<Table>,
}

#[derive(Debug, Default)]
struct Table {
    records: BTreeMap<(NodeId, Missing), Record>,
    /// The version of the view with which the records were last compared.
    view_version: Option<u64>,
    /// A time before which no check is due.
    next_check_at: Instant,
    /// The time at which each member's records were last forgotten.
    forgotten_at: BTreeMap<NodeId, Instant>,
}

#[derive(Debug)]
struct Record {
    epoch: Epoch,
    /// The time of the member's latest refusal.
    refused_at: Instant,
    check_at: Instant,
}

/// The answer of the run `epoch` of `member` that it lacks what a request needs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Refusal {
    pub(crate) member: NodeId,
    pub(crate) epoch: Epoch,
    pub(crate) missing: Missing,
    /// The start of the refused request.
    pub(crate) asked_at: Instant,
}

/// The records that concern one method.
#[derive(Clone, Copy)]
pub(crate) struct LackingMethod<'a> {
    lacking: &'a Lacking,
    /// The kind of record that counts, beside those of the whole service.
    missing: Missing,
}

impl Lacking {
    /// Returns the records that concern `method`, or `None` if the whole service has none.
    #[inline]
    pub(crate) fn of(&self, method: &'static str) -> Option<LackingMethod<'_>> {
        let missing = Missing::Method(method);
        self.has_records.load(Relaxed).then_some(LackingMethod { lacking: self, missing })
    }

    /// Records `refusal`, unless a notice may have overtaken it.
    pub(crate) fn insert(&self, now: Instant, refusal: Refusal) {
        let Refusal { member, epoch, missing, asked_at } = refusal;
        self.change(|table| {
            // No further notice would come to remove the record.
            if table.forgotten_at.get(&member).is_some_and(|at| asked_at <= *at) {
                return;
            }

            // A member that lacks only a method has the service.
            table.records.remove(&(member, Missing::Service));
            let record = Record { epoch, refused_at: now, check_at: now + CHECK_INTERVAL };
            table.records.insert((member, missing), record);
        });
    }

    /// Removes the records of `member`, and ignores its refusals of the requests begun so far.
    pub(crate) fn forget(&self, now: Instant, member: NodeId) {
        self.change(|table| {
            table.forgotten_at.insert(member, now);

            let len_before = table.records.len();
            table.records.retain(|(id, _), _| *id != member);
            if table.records.len() < len_before {
                self.finds.fetch_add(1, Relaxed);
            }
        });
    }

    /// Returns whether `member` has lacked the service or any of its methods.
    pub(crate) fn has_record_of(&self, member: NodeId) -> bool {
        let table = lock(&self.table);
        let first = table.records.range((member, Missing::Service)..).next();
        first.is_some_and(|((id, _), _)| *id == member)
    }

    /// Forgets the runs that have ended, if the view's `version` is new. `epoch_of` returns the
    /// epoch of a member in that view.
    pub(crate) fn handle_view(&self, version: u64, epoch_of: impl Fn(NodeId) -> Option<Epoch>) {
        self.change(|table| {
            if table.view_version.replace(version) != Some(version) {
                table.records.retain(|(member, _), record| epoch_of(*member) == Some(record.epoch));
                table.forgotten_at.retain(|member, _| epoch_of(*member).is_some());
            }
        });
    }

    fn change<T>(&self, work: impl FnOnce(&mut Table) -> T) -> T {
        let mut table = lock(&self.table);
        let result = work(&mut table);
        self.has_records.store(!table.records.is_empty(), Relaxed);
        result
    }
}

impl LackingMethod<'_> {
    /// Returns only the records of the members that lack the whole service.
    #[inline]
    pub(crate) fn of_whole_service(self) -> Self {
        Self { missing: Missing::Service, ..self }
    }

    pub(crate) fn contains(self, member: NodeId) -> bool {
        self.refused_at(member).is_some()
    }

    /// Returns the age of the record of `member`, if it has one.
    pub(crate) fn age(self, now: Instant, member: NodeId) -> Option<RecordAge> {
        let is_recent = now < self.refused_at(member)? + STALE_AGE;
        Some(if is_recent { RecordAge::Recent } else { RecordAge::Stale })
    }

    /// Returns the time of the latest refusal of `member`, if it has a record.
    pub(crate) fn refused_at(self, member: NodeId) -> Option<Instant> {
        let table = lock(&self.lacking.table);
        let record = |missing| table.records.get(&(member, missing));
        let found = record(Missing::Service).or_else(|| record(self.missing));
        found.map(|record| record.refused_at)
    }

    /// Records that `member` has the method.
    pub(crate) fn remove(self, member: NodeId) {
        self.lacking.change(|table| {
            let of_service = table.records.remove(&(member, Missing::Service));
            let of_method = table.records.remove(&(member, self.missing));
            if of_service.is_some() || of_method.is_some() {
                self.lacking.finds.fetch_add(1, Relaxed);
            }
        });
    }

    /// Returns a number that changes whenever an answer or a notice removes a record.
    pub(super) fn finds(self) -> u64 {
        self.lacking.finds.load(Relaxed)
    }

    /// Returns the member whose check is most overdue, if any, and what it has lacked.
    pub(crate) fn poll_check(self, now: Instant) -> Option<(NodeId, Missing)> {
        let mut table = lock(&self.lacking.table);
        let Table { records, next_check_at, .. } = &mut *table;
        if now < *next_check_at {
            return None;
        }

        let (&(member, missing), record) =
            records.iter_mut().min_by_key(|(_, record)| record.check_at)?;
        if now < record.check_at {
            *next_check_at = record.check_at;
            return None;
        }

        record.check_at = now + CHECK_INTERVAL;
        Some((member, missing))
    }
}
