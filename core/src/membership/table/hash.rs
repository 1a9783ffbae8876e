//! A fixed hasher for the integer keys of core's maps.

use core::hash::Hasher;

use crate::rng::mix;

/// An unseeded, deterministic hasher that applies SplitMix64's finaliser to each integer written.
/// Keys are slots or member ids, whose number is bounded, so colliding keys cost at most a bounded
/// scan.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct MixHasher(u64);

impl Hasher for MixHasher {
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
