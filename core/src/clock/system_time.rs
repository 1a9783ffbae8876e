//! Conversions between [`Timestamp`] and the standard library's `SystemTime`.
#![expect(clippy::disallowed_types, reason = "it converts values, and reads no clock")]

extern crate std;

use core::time::Duration;
use std::time::SystemTime;

use super::{Timestamp, micros};

/// Returns the timestamp's microseconds as a date, and drops its counter. So timestamps of one
/// microsecond give the same date.
impl From<Timestamp> for SystemTime {
    fn from(timestamp: Timestamp) -> Self {
        Self::UNIX_EPOCH + Duration::from_micros(timestamp.micros())
    }
}

/// Returns the first timestamp of the microsecond in which `time` lies.
///
/// ```
/// use std::time::{Duration, SystemTime};
/// use chinwag_core::clock::Timestamp;
///
/// let date = SystemTime::UNIX_EPOCH + Duration::from_secs(1_790_000_000);
/// let timestamp = Timestamp::try_from(date)?;
/// assert_eq!(timestamp.to_string(), "1790000000000000.0000");
/// assert_eq!(SystemTime::from(timestamp), date);
/// # Ok::<(), chinwag_core::clock::TimeRangeError>(())
/// ```
impl TryFrom<SystemTime> for Timestamp {
    type Error = TimeRangeError;

    fn try_from(time: SystemTime) -> Result<Self, TimeRangeError> {
        let Ok(since_epoch) = time.duration_since(SystemTime::UNIX_EPOCH) else {
            return Err(TimeRangeError::TooEarly);
        };
        let micros = micros(since_epoch);
        if micros > Self::MAX.micros() {
            return Err(TimeRangeError::TooLate);
        }
        Ok(Self::from_micros(micros))
    }
}

/// The error for a `SystemTime` that no [`Timestamp`] can hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TimeRangeError {
    /// The time is before the UNIX epoch.
    #[error("the time is before 1970, when timestamps begin")]
    TooEarly,
    /// The time is after [`Timestamp::MAX`].
    #[error("the time is after the last timestamp, which is in the year 2112")]
    TooLate,
}
