//! [`Keepers`]: the former voters that may hold documents which no voter has (PROTOCOL.md §6.10).
//!
//! The list travels with the roster, but no ballot decides it: a leaver finishes its hand-over when
//! it may no longer propose, and the losers of a merge have no vote. Instead, every field of a
//! record only rises, so replicas merge their lists in any order. A purge needs equal lists.

use std::collections::BTreeMap;

use chinwag::protocol::rng::mix;
use chinwag::{NodeId, message};

use super::claims::{GenerationClaim, Invalid};
use super::{Lineage, Site, StorageId};
use crate::model::limits::ROSTER_MAX;

/// The records of present and former keepers. A former keeper's record stays, so that an outdated
/// list cannot make it a keeper again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Keepers {
    records: BTreeMap<Seat, Record>,
    /// A hash of `records`.
    digest: u64,
    /// The keys of the open records. Reads look at them, and they are few.
    open: Vec<Seat>,
}

/// A replica as a voter in the rosters of one origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Seat {
    pub(crate) id: NodeId,
    pub(crate) storage: StorageId,
    pub(crate) origin: Lineage,
}

/// The history of one [`Seat`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Record {
    /// The number of the latest roster that removed the replica, or 0.
    pub(crate) removed: u64,
    /// The replica's data centre at that removal.
    pub(crate) site: Site,
    /// The roster number up to which removals no longer hold back purges.
    pub(crate) released: u64,
    pub(crate) hand_over: Option<HandOver>,
}

/// A hand-over that a leaver finished while it was still a voter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct HandOver {
    /// The epoch of the run that left.
    pub(crate) epoch: u64,
    /// Whether the replica has run again, and so may have further writes.
    pub(crate) is_outdated: bool,
}

impl Seat {
    /// Returns whether the node `id` with `storage` has this seat's documents. A disk may move to
    /// another id, but all storages of early releases share one storage id.
    pub(crate) fn is_held_by(&self, id: NodeId, storage: StorageId) -> bool {
        self.storage == storage && (self.id == id || storage != StorageId::UPGRADED)
    }
}

impl Record {
    /// Returns whether the replica is a keeper, and so holds back purges.
    pub(crate) const fn is_open(&self) -> bool {
        self.removed > self.released
    }

    pub(crate) fn has_handed_over(&self) -> bool {
        self.hand_over.is_some_and(|it| !it.is_outdated)
    }

    fn merge(&mut self, other: Self) {
        (self.removed, self.site) = (self.removed, self.site).max((other.removed, other.site));
        self.released = self.released.max(other.released);
        self.hand_over = self.hand_over.max(other.hand_over);
    }
}

impl Keepers {
    pub(crate) const fn digest(&self) -> u64 {
        self.digest
    }

    pub(crate) const fn hold_back_purges(&self) -> bool {
        !self.open.is_empty()
    }

    /// Returns whether a keeper has the id `id`.
    pub(crate) fn contains(&self, id: NodeId) -> bool {
        self.open.iter().any(|seat| seat.id == id)
    }

    pub(crate) fn record(&self, seat: Seat) -> Record {
        self.records.get(&seat).copied().unwrap_or_default()
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = (Seat, Record)> {
        self.records.iter().map(|(seat, record)| (*seat, *record))
    }

    /// Returns the records of the present keepers.
    pub(crate) fn open(&self) -> impl Iterator<Item = (Seat, Record)> {
        self.open.iter().map(|seat| (*seat, self.record(*seat)))
    }

    /// Ends the hold on purges of the keepers that `is_released` selects.
    pub(crate) fn release(&mut self, is_released: impl Fn(Seat, Record) -> bool) {
        let selected = self.open().filter(|(seat, record)| is_released(*seat, *record));
        let released = selected.map(|(seat, it)| (seat, Record { released: it.removed, ..it }));
        self.merge(released.collect());
    }

    /// Marks the hand-overs of the replicas that have run again as outdated.
    pub(crate) fn outdate_hand_overs(&mut self, has_run_again: impl Fn(Seat, HandOver) -> bool) {
        let outdated = self.records().filter_map(|(seat, record)| {
            let last = record.hand_over.filter(|it| !it.is_outdated && has_run_again(seat, *it))?;
            let hand_over = Some(HandOver { is_outdated: true, ..last });
            Some((seat, Record { hand_over, ..record }))
        });
        self.merge(outdated.collect());
    }

    /// Merges `records` into the list. Beyond `ROSTER_MAX`, drops the oldest records, beginning
    /// with those of former keepers.
    pub(crate) fn merge(&mut self, records: Vec<(Seat, Record)>) {
        if records.is_empty() {
            return;
        }
        for (seat, record) in records {
            self.records.entry(seat).or_default().merge(record);
        }
        if self.records.len() > ROSTER_MAX {
            let mut all: Vec<_> = self.records().collect();
            all.sort_by_key(|(_, it)| (it.is_open(), it.removed.max(it.released)));
            self.records = all.into_iter().rev().take(ROSTER_MAX).collect();
        }
        self.open = self.records().filter(|(_, it)| it.is_open()).map(|(seat, _)| seat).collect();
        let numbers = self.records().flat_map(|(Seat { id, storage, origin }, it)| {
            let (epoch, is_current) = (it.hand_over.map_or(0, |it| it.epoch), it.has_handed_over());
            let record = [it.removed, it.site.0, it.released, epoch, is_current.into()];
            [id.get(), storage.0, origin.0].into_iter().chain(record)
        });
        self.digest = numbers.fold(0, |digest, number| mix(digest ^ number));
    }

    pub(crate) fn to_claim(&self) -> KeepersClaim {
        let claim = |(seat, record): (Seat, Record)| RecordClaim {
            id: seat.id.get(),
            storage: seat.storage.0,
            origin: seat.origin.0,
            removed: record.removed.into(),
            site: record.site.0,
            released: record.released.into(),
            hand_over: record.hand_over.map(|it| (it.epoch, it.is_outdated)),
        };
        KeepersClaim(self.records().map(claim).collect())
    }
}

/// A list of keepers in serialized form, for a message or the storage. It is not yet validated.
#[message]
pub(crate) struct KeepersClaim(pub(crate) Vec<RecordClaim>);

/// The fields of a [`Seat`] and of its [`Record`].
#[message]
#[derive(Clone)]
pub(crate) struct RecordClaim {
    pub(crate) id: u64,
    pub(crate) storage: u64,
    pub(crate) origin: u64,
    pub(crate) removed: GenerationClaim,
    pub(crate) site: u64,
    pub(crate) released: GenerationClaim,
    pub(crate) hand_over: Option<(u64, bool)>,
}

impl ArchivedKeepersClaim {
    pub(crate) fn check(&self) -> Result<Keepers, Invalid> {
        if self.0.len() > ROSTER_MAX {
            return Err(Invalid("the number of keepers"));
        }
        let mut keepers = Keepers::default();
        keepers.merge(self.0.iter().map(ArchivedRecordClaim::check).collect::<Result<_, _>>()?);
        Ok(keepers)
    }
}

impl ArchivedRecordClaim {
    fn check(&self) -> Result<(Seat, Record), Invalid> {
        let seat = Seat {
            id: NodeId::new(self.id.to_native()),
            storage: StorageId(self.storage.to_native()),
            origin: Lineage(self.origin.to_native()),
        };
        let hand_over = self.hand_over.as_ref();
        let record = Record {
            removed: self.removed.check("the roster number of a keeper")?,
            site: Site(self.site.to_native()),
            released: self.released.check("the roster number of a keeper")?,
            hand_over: hand_over.map(|it| HandOver { epoch: it.0.to_native(), is_outdated: it.1 }),
        };
        Ok((seat, record))
    }
}
