//! [`IdMap`]: a map by member whose look-up does not get slower in a large cluster.

use std::hash::{BuildHasherDefault, Hasher};

use chinwag_core::id::NodeId;

/// A hash map with node ids as its keys. Its order must not show.
#[expect(clippy::disallowed_types, reason = "its hasher is fixed")]
pub(crate) type IdMap<T> = std::collections::HashMap<NodeId, T, BuildHasherDefault<IdHasher>>;

/// A hasher that takes one multiplication for an id. It does not resist chosen collisions, so a
/// map's size must be bounded.
#[derive(Default)]
pub(crate) struct IdHasher(u64);

impl Hasher for IdHasher {
    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.write_u64((*byte).into()));
    }

    #[inline]
    fn write_u64(&mut self, id: u64) {
        self.0 = (self.0 ^ id).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    }

    /// The map indexes by the low bits, but only the product's high bits depend on the whole id.
    #[inline]
    fn finish(&self) -> u64 {
        self.0.swap_bytes()
    }
}
