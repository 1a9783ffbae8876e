//! [`Receipts`]: the tombstones that each participant is known to hold, and which may therefore be
//! purged in its absence (PROTOCOL.md §6.5.8).
//!
//! A receipt also names a sequence number. From that number on, the participant's messages hold no
//! document that the tombstone deletes.
//!
//! Each receipt names one tombstone. A stamp could not stand for all older ones, because a replica
//! that returns can bring an old tombstone which the participant has never seen.
//!
//! The [glossary](crate::glossary) defines the terms.

use std::collections::{BTreeMap, BTreeSet};

use chinwag::protocol::id::fnv1a;

use super::participants::ReplicaId;
use super::raw::Seqno;
use crate::model::document::Version;
use crate::model::key::Key;
use crate::model::range::{hash_of, sum_of};

/// The receipts of all participants. They are not saved: losing one only delays a purge.
pub(crate) type Receipts = BTreeMap<ReplicaId, HeldTombstones>;

/// The tombstones that one participant has durably held, or replaced by something newer.
#[derive(Debug, Default)]
pub(crate) struct HeldTombstones {
    pub(crate) tombstones: BTreeSet<TombstoneId>,
    /// The participant's sequence number from which its messages have no document that these
    /// tombstones delete.
    pub(crate) seqno: Seqno,
}

/// A hash of a tombstone's keyspace, key and version, like those that exchanges compare.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TombstoneId(u64);

impl TombstoneId {
    /// Hashes a tombstone. The version is part of it, so a later delete of the key needs its own
    /// receipt.
    pub(crate) fn of(keyspace: &str, (key, version): &(Key, Version)) -> Self {
        Self(sum_of(hash_of(key) ^ fnv1a(keyspace.as_bytes()), *version))
    }
}

impl HeldTombstones {
    /// Returns whether the participant has given a receipt for exactly this tombstone.
    pub(crate) fn contains(&self, keyspace: &str, tombstone: &(Key, Version)) -> bool {
        self.tombstones.contains(&TombstoneId::of(keyspace, tombstone))
    }
}
