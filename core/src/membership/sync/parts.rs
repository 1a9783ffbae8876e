//! Which parts of two tables differ, and so have to travel (`docs/protocol.md` §4.7.1).

use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;

use crate::id::NodeId;
use crate::membership::table::{Table, bucket_of};
use crate::rng::mix;
use crate::wire::datagram::{BUCKETS, Digest};

/// Members from which on a finer digest is worth its bytes: a bucket has two of them.
const MEMBERS_MIN: usize = 2 * BUCKETS;
/// Parts of a table at most: their digest takes half of a stream payload.
const PARTS_MAX: usize = 4_096;
/// Bytes of the digest of one part. Two that are equal by chance make no two tables equal: the
/// bucket has a digest of its own.
const PART_LEN: usize = 4;

/// The digest of another table: of its buckets, and of finer parts if the asker sent them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Theirs<'a> {
    pub(crate) digest: Digest<'a>,
    pub(crate) finer: &'a [u8],
}

/// A share of the table: buckets, and of each of them only those finer parts that are named, if any
/// are.
#[derive(Clone, Debug)]
pub(crate) struct Parts {
    buckets: u64,
    /// One bit for each finer part.
    finer: Option<Arc<[u8]>>,
}

impl Parts {
    /// The whole table.
    pub(crate) const ALL: Self = Self { buckets: u64::MAX, finer: None };

    /// What a chunk names: a mask of buckets, and one of finer parts or nothing.
    pub(crate) fn named(buckets: u64, finer: &[u8]) -> Self {
        let is_mask = is_count(finer.len() * 8);
        Self { buckets, finer: is_mask.then(|| finer.into()) }
    }

    /// Where `table` and another one differ.
    pub(crate) fn differing(theirs: Theirs<'_>, table: &Table) -> Self {
        let buckets = theirs.digest.differing(table.digest());
        let (digests, rest) = theirs.finer.as_chunks::<PART_LEN>();
        if buckets == 0 || !rest.is_empty() || !is_count(digests.len()) {
            return Self { buckets, finer: None };
        }
        let mut finer = vec![0; digests.len() / 8];
        let own = digests_of(table, digests.len());
        for (at, (theirs, own)) in digests.iter().zip(own).enumerate() {
            finer[at / 8] |= u8::from(*theirs != own.to_le_bytes()) << (at % 8);
        }
        let each = digests.len() / BUCKETS;
        for bucket in (0..BUCKETS).filter(|bucket| buckets >> bucket & 1 == 1) {
            let parts = bucket * each..(bucket + 1) * each;
            // Equal by chance, but the bucket is not.
            if !parts.clone().any(|at| has_bit(&finer, at)) {
                parts.for_each(|at| finer[at / 8] |= 1 << (at % 8));
            }
        }
        Self { buckets, finer: Some(finer.into()) }
    }

    /// Whether nothing is in it.
    pub(crate) const fn is_empty(&self) -> bool {
        self.buckets == 0
    }

    /// Whether the record of `id` is in it.
    pub(crate) fn has(&self, id: NodeId) -> bool {
        let is_in = |finer: &Arc<[u8]>| has_bit(finer, part_of(id, finer.len() * 8));
        self.buckets >> bucket_of(id) & 1 == 1 && self.finer.as_ref().is_none_or(is_in)
    }

    /// The mask of buckets, and that of finer parts, empty if there is none.
    pub(crate) fn masks(&self) -> (u64, &[u8]) {
        (self.buckets, self.finer.as_deref().unwrap_or_default())
    }
}

/// The digest of finer parts of `table`, as it travels: about one part for each live member. `None`
/// if the buckets are fine enough.
pub(crate) fn finer_digest(table: &Table) -> Option<Vec<u8>> {
    let count = (table.live_count() + 1).next_power_of_two().min(PARTS_MAX);
    let digests = is_large(table).then(|| digests_of(table, count))?;
    Some(digests.into_iter().flat_map(u32::to_le_bytes).collect())
}

/// Whether `table` has so many live members that a finer digest is worth its bytes.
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

/// Whether a table is cut into so many finer parts: each bucket into as many as any other.
const fn is_count(parts: usize) -> bool {
    parts.is_power_of_two() && parts > BUCKETS && parts <= PARTS_MAX
}

/// The part of a member, of `count`: the bits behind those that pick its bucket pick a part of it.
#[expect(clippy::cast_possible_truncation, reason = "it is less than `count`")]
fn part_of(id: NodeId, count: usize) -> usize {
    (mix(id.get()) >> (u64::BITS - count.ilog2())) as usize
}

fn has_bit(bits: &[u8], at: usize) -> bool {
    bits[at / 8] >> (at % 8) & 1 == 1
}

#[cfg(test)]
mod tests;
