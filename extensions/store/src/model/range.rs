//! [`Range`]: a node of the Merkle tree over key hashes, and the hash functions of that tree.
//!
//! A range is an interval of key hashes, which splits into 16 children. Its *sum* adds up the
//! hashes of its keys and versions.

use chinwag::protocol::id::fnv1a;
use chinwag::protocol::rng::mix;

use crate::model::document::Version;
use crate::model::key::Key;

/// The number of subranges of a range: one for each value of the next four bits of the hash.
pub(crate) const CHILDREN: usize = 16;
/// The greatest depth of a range. Each level fixes four bits, so a range at this depth is one
/// 64-bit hash.
pub(crate) const DEPTH_MAX: u8 = 16;

/// The key hashes that share their first `4 * depth` bits with `start`: one node of the Merkle tree
/// that replicas compare. The remaining bits of `start` are 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Range {
    pub(crate) depth: u8,
    pub(crate) start: u64,
}

impl Range {
    /// The range of all key hashes: the root of the tree.
    pub(crate) const ALL: Self = Self { depth: 0, start: 0 };

    /// Returns the range that contains only `hash`.
    pub(crate) const fn one(hash: u64) -> Self {
        Self { depth: DEPTH_MAX, start: hash }
    }

    /// Returns the range at `depth` that contains `hash`. `depth` must be at most [`DEPTH_MAX`].
    pub(crate) const fn around(hash: u64, depth: u8) -> Self {
        Self { depth, start: hash & !below(depth) }
    }

    /// Validates a range received from a peer. Returns `None` if `depth` is too great, or if
    /// `start` has a bit set after its first `4 * depth` bits.
    pub(crate) fn from_wire(depth: u8, start: u64) -> Option<Self> {
        let is_valid = depth <= DEPTH_MAX && start & below(depth) == 0;
        if is_valid { Some(Self { depth, start }) } else { None }
    }

    /// Returns the greatest hash in the range.
    pub(crate) const fn end(self) -> u64 {
        self.start | below(self.depth)
    }

    /// Returns the sixteen subranges in ascending order, or none if the range is a single hash.
    pub(crate) fn children(self) -> impl Iterator<Item = Self> {
        let depth = self.depth + 1;
        let count = if self.depth < DEPTH_MAX { CHILDREN as u64 } else { 0 };

        // A child's number fills the four bits that follow those which this range has fixed.
        let shift = 64 - 4 * u32::from(depth.min(DEPTH_MAX));
        (0..count).map(move |child| Self { depth, start: self.start | child << shift })
    }
}

/// Returns the mask of the low bits in which the hashes of one range at `depth` can differ.
const fn below(depth: u8) -> u64 {
    if depth >= DEPTH_MAX { 0 } else { u64::MAX >> (4 * depth as u32) }
}

/// Returns the hash that positions `key` in the Merkle tree. Its bits are mixed, so that similar
/// keys are spread over all ranges.
pub(crate) fn hash_of(key: &Key) -> u64 {
    mix(fnv1a(key.as_bytes()))
}

/// Returns the checksum of one key, from the key's `hash` and its latest `version`. A range's
/// checksum is the sum of these. The result is never 0, which is the sum of an empty range.
pub(crate) fn sum_of(hash: u64, version: Version) -> u64 {
    mix(mix(hash ^ version.stamp.get()) ^ version.node.get()).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn children_part_their_range() {
        for range in
            [Range::ALL, Range::around(u64::MAX, 3), Range::around(0x1234_5678_9abc_def0, 15)]
        {
            let children: Vec<Range> = range.children().collect();
            assert_eq!(children.len(), CHILDREN);
            assert_eq!((children[0].start, children[15].end()), (range.start, range.end()));
            for pair in children.windows(2) {
                assert_eq!(pair[0].end() + 1, pair[1].start);
            }
            for child in children {
                assert_eq!(Range::from_wire(child.depth, child.start), Some(child));
                assert_eq!(Range::around(child.end(), range.depth), range);
            }
        }
        assert_eq!(Range::one(7).children().count(), 0);
        assert_eq!((Range::one(7).start, Range::one(7).end()), (7, 7));
    }

    #[test]
    fn a_range_from_the_wire_is_checked() {
        for (depth, start) in [(0, 1), (1, 1 << 59), (17, 0), (255, 0), (15, 1)] {
            assert_eq!(Range::from_wire(depth, start), None, "{depth} {start}");
        }
        assert_eq!(Range::from_wire(1, 0xf << 60), Some(Range::around(u64::MAX, 1)));
    }
}
