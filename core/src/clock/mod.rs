//! One causal clock per node: hybrid logical time in a single `u64` (`docs/protocol.md` §3).
//!
//! ```text
//!  63                                          12 11         0
//! +----------------------------------------------+------------+
//! | microseconds since the UNIX epoch, 52 bits   | counter 12 |   Timestamp
//! +----------------------------------------------+------------+
//! ```
//!
//! [`tick`](SharedHlc::tick) is `max(last + 1, wall << 12)`: a full counter carries into the
//! microseconds, so there is no overflow to fail on, and comparing stamps is comparing integers.
//! [`observe`](SharedHlc::observe) moves the clock past a stamp that came from a peer, unless that
//! stamp is further ahead of the wall clock than `drift_max`. If event e is in the past of event f
//! then `stamp(e) < stamp(f)` (Kulkarni, Demirbas et al., "Logical Physical Clocks", 2014, theorem
//! 1). The converse does not hold: a stamp resolves conflicts, it cannot detect concurrency.
//!
//! ```
//! use chinwag_core::clock::{DRIFT_MAX_DEFAULT, SharedHlc};
//! use chinwag_core::time::WallTime;
//!
//! let ada = SharedHlc::new(DRIFT_MAX_DEFAULT);
//! let bob = SharedHlc::new(DRIFT_MAX_DEFAULT);
//! let sent = ada.tick(WallTime::from_nanos(5_000_000));
//! // Bob's wall clock is 3 ms behind Ada's. After he observes her stamp, his own stamps are
//! // still later than hers.
//! let wall = WallTime::from_nanos(2_000_000);
//! bob.observe(wall, sent)?;
//! assert!(bob.tick(wall) > sent);
//! # Ok::<(), chinwag_core::clock::TooFarAhead>(())
//! ```
//!
//! [`SharedHlc`] keeps the clock in one atomic word, for all tasks of a node. It never reads a
//! system clock, waits, or fails to issue a stamp. It does not detect concurrent events, and it
//! never sets a wall clock.

mod hlc;
mod shared;
#[cfg(feature = "std")]
mod system_time;
#[cfg(test)]
mod tests;
mod timestamp;

pub use shared::SharedHlc;
#[cfg(feature = "std")]
pub use system_time::TimeRangeError;
pub use timestamp::{
    ArchivedStamp, ArchivedTimestamp, ParseStampError, ParseTimestampError, Stamp, Timestamp,
    Timestamps,
};

/// The items that only chinwag's own crates use, through [`crate::__driver`].
pub(crate) mod internal {
    pub use super::hlc::Hlc;
}

use core::time::Duration;

use crate::time::WallTime;

/// The default limit on how far a peer's timestamp may be ahead of the local wall clock: 500 ms.
///
/// uhlc and CockroachDB use the same number. It is far above the skew that NTP leaves between hosts
/// (1–50 ms), and a wrong clock can push the other clocks ahead by at most half a second.
pub const DRIFT_MAX_DEFAULT: Duration = Duration::from_millis(500);

/// The minimum time by which the upper bound from [`SharedHlc::persist_bound`] is ahead of the
/// clock. That bound is written to disk. Without this minimum, a tiny `drift_max` would need a disk
/// write more often than every half millisecond.
const PERSIST_WINDOW_MIN: Duration = Duration::from_millis(1);

/// A peer's stamp was further ahead of the local wall clock than `drift_max`. The clock has not
/// moved.
///
/// Either the peer's wall clock is wrong or the local one is. The caller knows which peer sent it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the stamp is {by:?} ahead of the local wall clock")]
pub struct TooFarAhead {
    /// How far the stamp is ahead of the local wall clock, to the microsecond.
    pub by: Duration,
}

/// A clock's two fixed limits. One is how far ahead a peer's timestamp may be. The other is the
/// distance from the clock to the upper bound that is saved for a restart.
#[derive(Clone, Copy, Debug)]
struct Limits {
    drift_max_micros: u64,
    /// The distance from the clock to the upper bound that is saved for a restart, in raw units of
    /// [`Timestamp`].
    persist_window: u64,
}

impl Limits {
    fn new(drift_max: Duration) -> Self {
        // Use half of `drift_max`. A clock that restarts immediately from its bound is one window
        // ahead, and its peers must still accept its stamps (docs/protocol.md §3.9).
        let window = (drift_max / 2).max(PERSIST_WINDOW_MIN);
        Self {
            drift_max_micros: micros(drift_max),
            persist_window: Timestamp::from_micros(micros(window)).get(),
        }
    }

    /// Fails if a peer's timestamp `remote` is more than `drift_max` ahead of `wall`, or exceeds
    /// `Timestamp::MAX` (docs/protocol.md §3.5, §3.6).
    fn check(&self, wall: WallTime, remote: Timestamp) -> Result<(), TooFarAhead> {
        let ahead = remote.micros().saturating_sub(Timestamp::at(wall).micros());
        if ahead > self.drift_max_micros || remote > Timestamp::MAX {
            return Err(TooFarAhead { by: Duration::from_micros(ahead) });
        }
        Ok(())
    }

    /// Returns the next upper bound of the timestamps to save for a restart. Returns `None` while
    /// the saved `bound` is over half a `persist_window` ahead of both `last` and `wall`
    /// (docs/protocol.md §3.9).
    fn next_bound(&self, wall: WallTime, last: Timestamp, bound: Timestamp) -> Option<Timestamp> {
        let reached = last.max(Timestamp::at(wall));
        let next = reached.saturating_add(self.persist_window);
        let left = bound.get().saturating_sub(reached.get());
        (left <= self.persist_window / 2 && next > bound).then_some(next)
    }
}

/// Returns how far `last` is ahead of `wall`, in whole microseconds, or zero if it is not ahead.
fn ahead(last: Timestamp, wall: WallTime) -> Duration {
    Duration::from_micros(last.micros().saturating_sub(Timestamp::at(wall).micros()))
}

/// Converts a duration to whole microseconds, saturating at 584,000 years.
fn micros(of: Duration) -> u64 {
    u64::try_from(of.as_micros()).unwrap_or(u64::MAX)
}
