//! Finds the parts in which two member tables differ, and which must be sent (`docs/protocol.md`
//! §4.7.1).

use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;

use crate::id::NodeId;
use crate::membership::table::{Table, bucket_of};
use crate::rng::mix;
use crate::wire::datagram::{BUCKETS, Digest};

/// The number of live members, two per hash bucket, from which it pays to compare member tables in
/// parts smaller than buckets.
const MEMBERS_MIN: usize = 2 * BUCKETS;
/// The maximum number of parts into which a member table is split for comparison. Their hashes then
/// fill half a stream payload.
const PARTS_MAX: usize = 4_096;
/// The length in bytes of the hash of one part (a subdivision of a bucket) of the member table. A
/// collision hides no difference between tables, because the bucket has its own hash.
const PART_LEN: usize = 4;

/// The hashes of a peer's member table, for comparison: of its buckets, and of their subdivisions
/// (empty if the peer sent none).
#[derive(Clone, Copy, Debug)]
pub(crate) struct Theirs<'a> {
    pub(crate) digest: Digest<'a>,
    pub(crate) finer: &'a [u8],
}

/// A subset of the member table: a set of hash buckets, optionally narrowed to some of their finer
/// parts.
#[derive(Clone, Debug)]
pub(crate) struct Parts {
    buckets: u64,
    /// A bit mask of the selected subdivisions of the hash buckets; `None` selects whole buckets.
    finer: Option<Arc<[u8]>>,
}

impl Parts {
    /// The subset that selects the whole table.
    pub(crate) const ALL: Self = Self { buckets: u64::MAX, finer: None };

    /// Builds a subset of the member table from the bit masks in a received chunk: of hash buckets,
    /// and of their subdivisions. Ignores a `finer` mask of invalid length, such as an empty one.
    pub(crate) fn named(buckets: u64, finer: &[u8]) -> Self {
        let is_mask = is_count(finer.len() * 8);
        Self { buckets, finer: is_mask.then(|| finer.into()) }
    }

    /// Returns the hash buckets, and their subdivisions, in which `table` differs from a peer's
    /// table with the hashes `theirs`.
    pub(crate) fn differing(theirs: Theirs<'_>, table: &Table) -> Self {
        let buckets = theirs.digest.differing(table.digest());
        let (digests, rest) = theirs.finer.as_chunks::<PART_LEN>();
        // §4.7.1: finer hashes that are missing or have the wrong length are ignored.
        if buckets == 0 || !rest.is_empty() || !is_count(digests.len()) {
            return Self { buckets, finer: None };
        }

        let mut finer = vec![0; digests.len() / 8];
        let own = digests_of(table, digests.len());
        for (at, (theirs, own)) in digests.iter().zip(own).enumerate() {
            finer[at / 8] |= u8::from(*theirs != own.to_le_bytes()) << (at % 8);
        }

        let parts_per_bucket = digests.len() / BUCKETS;
        for bucket in (0..BUCKETS).filter(|bucket| buckets >> bucket & 1 == 1) {
            let parts = bucket * parts_per_bucket..(bucket + 1) * parts_per_bucket;
            // The bucket differs, but the digests of its parts collide: select all its parts.
            if !parts.clone().any(|at| has_bit(&finer, at)) {
                parts.for_each(|at| finer[at / 8] |= 1 << (at % 8));
            }
        }
        Self { buckets, finer: Some(finer.into()) }
    }

    /// Returns whether no bucket is selected.
    pub(crate) const fn is_empty(&self) -> bool {
        self.buckets == 0
    }

    /// Returns whether the whole table is selected.
    pub(crate) const fn is_all(&self) -> bool {
        self.buckets == u64::MAX && self.finer.is_none()
    }

    /// Returns whether the member `id` falls into the selected buckets and parts.
    pub(crate) fn has(&self, id: NodeId) -> bool {
        let is_in = |finer: &Arc<[u8]>| has_bit(finer, part_of(id, finer.len() * 8));
        self.buckets >> bucket_of(id) & 1 == 1 && self.finer.as_ref().is_none_or(is_in)
    }

    /// Returns the bit masks of the selected hash buckets and of their subdivisions. The second is
    /// empty if whole buckets are selected.
    pub(crate) fn masks(&self) -> (u64, &[u8]) {
        (self.buckets, self.finer.as_deref().unwrap_or_default())
    }
}

/// Returns the encoded hashes of small parts of `table`, about one part per live member, so that a
/// peer can find the differences precisely. Returns `None` if the table is small enough for its
/// buckets' hashes alone.
pub(crate) fn finer_digest(table: &Table) -> Option<Vec<u8>> {
    let count = (table.live_count() + 1).next_power_of_two().min(PARTS_MAX);
    let digests = is_large(table).then(|| digests_of(table, count))?;
    Some(digests.into_iter().flat_map(u32::to_le_bytes).collect())
}

/// Returns whether `table` has enough live members that it pays to compare it in parts smaller than
/// its hash buckets.
pub(crate) fn is_large(table: &Table) -> bool {
    table.live_count() >= MEMBERS_MIN
}

fn digests_of(table: &Table, count: usize) -> Vec<u32> {
    let mut digests = vec![0; count];
    for (_, record) in table.iter().filter(|(_, record)| record.state.is_live()) {
        let [a, b, c, d, ..] = record.digest().to_le_bytes();
        digests[part_of(record.id, count)] ^= u32::from_le_bytes([a, b, c, d]);
    }
    digests
}

/// Returns whether a member table can be split into this many `parts` for comparison: a power of
/// two above `BUCKETS` and up to `PARTS_MAX`, so that all buckets divide equally.
const fn is_count(parts: usize) -> bool {
    parts.is_power_of_two() && parts > BUCKETS && parts <= PARTS_MAX
}

/// Returns which of the member table's `count` parts holds `id`. The index is the high bits of the
/// id's hash, so each part lies within one bucket.
#[expect(clippy::cast_possible_truncation, reason = "it is less than `count`")]
fn part_of(id: NodeId, count: usize) -> usize {
    (mix(id.get()) >> (u64::BITS - count.ilog2())) as usize
}

fn has_bit(bits: &[u8], at: usize) -> bool {
    bits[at / 8] >> (at % 8) & 1 == 1
}

#[cfg(test)]
mod tests;
