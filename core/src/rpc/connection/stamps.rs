//! [`Stamps`]: one connection's access to the node's hybrid logical clock (`docs/protocol.md`
//! §5.3.2).

use alloc::sync::Arc;

use crate::clock::{SharedHlc, Timestamp};
use crate::time::Now;

/// A handle to the node's clock. It timestamps outgoing messages, and advances the clock past the
/// timestamps of incoming ones.
pub(crate) struct Stamps {
    clock: Arc<SharedHlc>,
    /// The number of received timestamps that the clock refused as too far ahead.
    pub(crate) refused: u64,
    /// Whether all outgoing timestamps are 0, so that a state-space search sees equal states after
    /// different orders of sending.
    #[cfg(feature = "fuzzing")]
    pub(crate) are_zero: bool,
}

impl Stamps {
    pub(crate) fn new(clock: Arc<SharedHlc>) -> Self {
        Self {
            clock,
            refused: 0,
            #[cfg(feature = "fuzzing")]
            are_zero: false,
        }
    }

    /// Ticks the clock, and returns the timestamp for an outgoing message.
    pub(crate) fn next(&self, now: Now) -> Timestamp {
        #[cfg(feature = "fuzzing")]
        if self.are_zero {
            return Timestamp::from_raw(0);
        }
        self.clock.tick(now.wall)
    }

    /// Advances the clock past a received timestamp. A timestamp too far ahead is only counted.
    pub(crate) fn observe(&mut self, now: Now, stamp: Timestamp) {
        if self.clock.observe(now.wall, stamp).is_err() {
            self.refused += 1;
        }
    }
}
