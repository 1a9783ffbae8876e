//! [`Receipts`]: the tombstones that each participant is known to hold, and which may therefore be
//! purged in its absence (PROTOCOL.md §6.5.8). A *participant* is a replica for which every purge
//! waits.
//!
//! A to E are the voters. E dies, and purges wait for it. Before E is given up, D dies, and so on
//! with their successors. If each participant had to confirm at the time of the purge, one would
//! always be absent, and nothing would ever be purged. So while purges are overdue, the voters
//! confirm their tombstones in advance. Such a confirmation is a *receipt*, and D's receipts stand
//! in for D once it has died.
//!
//! The invariant is that a participant which has given a receipt cannot bring that key back. Its
//! storage holds the tombstone or something newer. The receipt also names a sequence number, from
//! which on the participant's messages hold no document that the tombstone deletes. After the
//! purge, its earlier messages are refused.
//!
//! Each receipt names one tombstone. A stamp could not stand for all older ones, because a replica
//! that returns can bring an old tombstone which the participant has never seen.
//!
//! The [glossary](crate::glossary) defines the other terms.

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
