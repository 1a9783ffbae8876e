//! Time as an argument: monotonic [`Instant`], wall-clock [`WallTime`], and [`Now`] that carries
//! both.
//!
//! Both are plain `u64` counts of nanoseconds, so simulators and tests can construct them. This
//! crate never reads a clock: the caller passes the current time in.

use core::fmt;
use core::ops::{Add, Sub};
use core::time::Duration;

/// A point on the driver's monotonic clock: nanoseconds since an origin of the driver's choice.
///
/// Arithmetic saturates at both ends: a deadline past the end of time is "never", not a panic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Instant(u64);

impl Instant {
    /// The origin of the monotonic clock.
    pub const ZERO: Self = Self(0);
    /// A deadline that never comes.
    pub const FAR_FUTURE: Self = Self(u64::MAX);

    /// Returns the instant `nanos` nanoseconds after the origin.
    pub const fn from_nanos(nanos: u64) -> Self {
        Self(nanos)
    }

    /// Returns the nanoseconds since the origin.
    pub const fn as_nanos(self) -> u64 {
        self.0
    }

    /// Returns the time from `earlier` to `self`, or zero if `earlier` is later.
    #[inline]
    pub const fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }

    /// Adds microseconds, without the divisions that a `Duration` needs.
    #[inline]
    pub(crate) const fn after_micros(self, micros: u64) -> Self {
        Self(self.0.saturating_add(micros.saturating_mul(1_000)))
    }
}

impl Add<Duration> for Instant {
    type Output = Self;
    #[inline]
    fn add(self, by: Duration) -> Self {
        Self(self.0.saturating_add(nanos(by)))
    }
}

impl Sub<Duration> for Instant {
    type Output = Self;
    #[inline]
    fn sub(self, by: Duration) -> Self {
        Self(self.0.saturating_sub(nanos(by)))
    }
}

/// A reading of the node's wall clock: nanoseconds since the UNIX epoch. It may step in either
/// direction.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WallTime(u64);

impl WallTime {
    /// 1970-01-01T00:00:00Z.
    pub const UNIX_EPOCH: Self = Self(0);

    /// Returns the time `nanos` nanoseconds after the UNIX epoch.
    pub const fn from_nanos(nanos: u64) -> Self {
        Self(nanos)
    }

    /// Returns the nanoseconds since the UNIX epoch.
    pub const fn as_nanos(self) -> u64 {
        self.0
    }

    /// Returns the whole microseconds since the UNIX epoch.
    pub const fn as_micros(self) -> u64 {
        self.0 / 1_000
    }

    /// Returns the whole milliseconds since the UNIX epoch.
    pub const fn as_millis(self) -> u64 {
        self.0 / 1_000_000
    }
}

impl Add<Duration> for WallTime {
    type Output = Self;
    #[inline]
    fn add(self, by: Duration) -> Self {
        Self(self.0.saturating_add(nanos(by)))
    }
}

impl Sub<Duration> for WallTime {
    type Output = Self;
    #[inline]
    fn sub(self, by: Duration) -> Self {
        Self(self.0.saturating_sub(nanos(by)))
    }
}

impl fmt::Debug for WallTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "WallTime({}.{:09}s)", self.0 / 1_000_000_000, self.0 % 1_000_000_000)
    }
}

/// The current time on both clocks, which the caller passes to every state machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Now {
    /// The monotonic time, used for deadlines.
    pub mono: Instant,
    /// The wall-clock time, used for timestamps, epochs and the schedule of probes.
    pub wall: WallTime,
}

/// Converts a duration to nanoseconds, saturating at 584 years.
#[inline]
pub fn nanos(of: Duration) -> u64 {
    u64::try_from(of.as_nanos()).unwrap_or(u64::MAX)
}

/// Parses a duration as people write it, such as `1m 30s` or `1.5s`.
///
/// # Errors
/// A message for the user. The unit `M` is refused, because it is usually meant as minutes.
#[cfg(feature = "serde")]
pub fn parse_duration(text: &str) -> Result<Duration, alloc::string::String> {
    use crate::excerpt;

    let quoted = excerpt(text);
    let wrong =
        |why: &dyn fmt::Display| alloc::format!("`{quoted}` is no duration: {}", excerpt(why));
    if text.split(|char: char| !char.is_alphabetic()).any(|unit| unit == "M") {
        return Err(wrong(&"`M` means months, so write `m` for minutes, or `month`"));
    }
    humantime::parse_duration(text).map_err(|error| wrong(&error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arithmetic_saturates_at_both_ends() {
        assert_eq!(Instant::FAR_FUTURE + Duration::from_secs(1), Instant::FAR_FUTURE);
        assert_eq!(Instant::ZERO - Duration::from_secs(1), Instant::ZERO);
        assert_eq!(Instant::ZERO.since(Instant::FAR_FUTURE), Duration::ZERO);
        assert_eq!(Instant::ZERO + Duration::MAX, Instant::FAR_FUTURE);
        assert_eq!(WallTime::UNIX_EPOCH - Duration::from_nanos(1), WallTime::UNIX_EPOCH);
    }
}
