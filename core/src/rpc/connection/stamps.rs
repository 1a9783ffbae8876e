//! [`Stamps`]: the shared clock, as the messages of one connection use it (`docs/protocol.md`
//! §5.3.2).

use alloc::sync::Arc;

use crate::clock::{SharedHlc, Timestamp};
use crate::time::Now;

/// Stamps what is sent, and moves the clock past what has come.
pub(crate) struct Stamps {
    clock: Arc<SharedHlc>,
    /// Stamps that the clock refused as too far ahead.
    pub(crate) refused: u64,
    /// All stamps are 0, for a search: else whatever is sent in another order would leave another
    /// state.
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

    /// The stamp of what is sent next.
    pub(crate) fn next(&self, now: Now) -> Timestamp {
        #[cfg(feature = "fuzzing")]
        if self.are_zero {
            return Timestamp::from_raw(0);
        }
        self.clock.tick(now.wall)
    }

    /// A message with this stamp has come.
    pub(crate) fn observe(&mut self, now: Now, stamp: Timestamp) {
        if self.clock.observe(now.wall, stamp).is_err() {
            self.refused += 1;
        }
    }
}
