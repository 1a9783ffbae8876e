//! [`Stamps`]: one connection's access to the node's hybrid logical clock (`docs/protocol.md`
//! §5.3.2).

use alloc::sync::Arc;

use crate::clock::{SharedHlc, Timestamp};
use crate::time::{Now, WallTime};

/// A handle to the node's clock. It timestamps outgoing messages, and advances the clock past the
/// timestamps of incoming ones.
pub(crate) struct Stamps {
    clock: Arc<SharedHlc>,
    /// The number of received timestamps that the clock refused as too far ahead.
    pub(crate) refused: u64,
    /// Whether the peer has shown a guest's certificate.
    pub(crate) is_from_guest: bool,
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
            is_from_guest: false,
            #[cfg(feature = "fuzzing")]
            are_zero: false,
        }
    }

    /// Ticks the clock, and returns the timestamp for a message, a chunk or the end of a stream.
    ///
    /// Each frame has its own, because frames of different streams overtake each other, and a
    /// receiver skips the chunks of a call that has ended.
    pub(crate) fn next(&self, now: Now) -> Timestamp {
        self.tick(now.wall)
    }

    /// Returns the timestamp for a `Cancel`. It needs no wall time to be later than every timestamp
    /// that this node has seen.
    pub(crate) fn next_of_cancel(&self) -> Timestamp {
        self.tick(WallTime::from_nanos(0))
    }

    fn tick(&self, wall: WallTime) -> Timestamp {
        #[cfg(feature = "fuzzing")]
        if self.are_zero {
            return Timestamp::from_raw(0);
        }
        self.clock.tick(wall)
    }

    /// Advances the clock past a received timestamp. A timestamp too far ahead is only counted.
    pub(crate) fn observe(&mut self, now: Now, stamp: Timestamp) {
        // A guest must not push the clock so far that members refuse this node's stamps (§5.19.4).
        let is_too_far = self.is_from_guest && !self.clock.is_within_half_drift(now.wall, stamp);
        if is_too_far || self.clock.observe(now.wall, stamp).is_err() {
            self.refused += 1;
        }
    }
}
