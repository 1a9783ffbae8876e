//! A fixed hasher for the integer keys of core's maps.

use core::hash::BuildHasherDefault;

use crate::rng::mix;

/// The hasher of core's maps. It has no seed, so that behaviour is deterministic. The number of
/// keys in each map is bounded, so colliding keys cost at most a bounded scan.
pub(crate) type Hasher = BuildHasherDefault<MixHasher>;

/// Applies SplitMix64's finaliser to each integer written.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct MixHasher(u64);

impl core::hash::Hasher for MixHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for &byte in bytes {
            self.write_u64(u64::from(byte));
        }
    }

    fn write_u32(&mut self, value: u32) {
        self.write_u64(u64::from(value));
    }

    fn write_u64(&mut self, value: u64) {
        self.0 = mix(self.0 ^ value);
    }
}
