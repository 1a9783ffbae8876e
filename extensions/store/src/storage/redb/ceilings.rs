//! [`StampCeilings`]: tells that a write is newer than the stored document, without reading that.
//!
//! A merge keeps the greater version, so it must know the stored one. In a large file, that is a
//! read of a random page for each key, on which the commit waits. But nearly every write is newer
//! than all that is stored.

use chinwag::Timestamp;

use crate::model::key::Key;
use crate::model::range::hash_of;

/// The number of ceilings. The writes of several replicas arrive slightly out of order, so a single
/// ceiling would be too high for many of them.
const BUCKETS: u16 = 4_096;

/// For each bucket of key hashes, a stamp that no stored document of those keys exceeds.
pub(super) struct StampCeilings(Vec<Timestamp>);

impl StampCeilings {
    /// Returns the ceilings of a file whose greatest stamp is `latest`.
    pub(super) fn new(latest: Timestamp) -> Self {
        Self(vec![latest; usize::from(BUCKETS)])
    }

    /// Returns whether `stamp` is certainly greater than the stored stamp of `key`.
    pub(super) fn is_above(&self, key: &Key, stamp: Timestamp) -> bool {
        stamp > self.0[bucket(key)]
    }

    /// Records a document before it is committed. A commit that fails may still take effect.
    pub(super) fn raise(&mut self, key: &Key, stamp: Timestamp) {
        let ceiling = &mut self.0[bucket(key)];
        *ceiling = stamp.max(*ceiling);
    }
}

fn bucket(key: &Key) -> usize {
    usize::try_from(hash_of(key) % u64::from(BUCKETS)).expect("it is small")
}
