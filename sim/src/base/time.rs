//! [`SimTime`]: the simulator's own virtual time.

use std::fmt;
use std::ops::{Add, AddAssign, Sub};
use std::time::Duration;

use chinwag_core::time::nanos;

/// A point in *true time*: the virtual time of a run, which begins at zero.
///
/// A program never sees it, but only its host's clocks, which may be wrong. A
/// [`HostClock`](super::clock::HostClock) converts between the two. All arithmetic saturates, so
/// [`NEVER`](Self::NEVER) stays itself if a duration is added.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SimTime(u64);

impl SimTime {
    /// The beginning of the run.
    pub const ZERO: Self = Self(0);
    /// A time that no run reaches.
    pub const NEVER: Self = Self(u64::MAX);

    /// Returns the time at which the run has lasted for `elapsed`.
    pub fn after(elapsed: Duration) -> Self {
        Self(nanos(elapsed))
    }

    /// Returns the time at which the run has lasted for `nanos` nanoseconds.
    pub const fn from_nanos(nanos: u64) -> Self {
        Self(nanos)
    }

    /// Returns the nanoseconds since the run began.
    pub const fn as_nanos(self) -> u64 {
        self.0
    }

    /// Returns the seconds since the run began.
    pub const fn as_secs_f64(self) -> f64 {
        self.elapsed().as_secs_f64()
    }

    /// Returns the time since the run began.
    pub const fn elapsed(self) -> Duration {
        Duration::from_nanos(self.0)
    }

    /// Returns the time since `earlier`, or zero if that is later.
    pub const fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for SimTime {
    type Output = Self;

    fn add(self, time: Duration) -> Self {
        Self(self.0.saturating_add(nanos(time)))
    }
}

impl AddAssign<Duration> for SimTime {
    fn add_assign(&mut self, time: Duration) {
        *self = *self + time;
    }
}

impl Sub<Duration> for SimTime {
    type Output = Self;

    fn sub(self, time: Duration) -> Self {
        Self(self.0.saturating_sub(nanos(time)))
    }
}

impl fmt::Debug for SimTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == Self::NEVER { f.write_str("never") } else { self.elapsed().fmt(f) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arithmetic_stops_at_both_ends() {
        let second = Duration::from_secs(1);
        let time = SimTime::after(second);

        assert_eq!((time + second).since(time), second);
        assert_eq!(time.since(time + second), Duration::ZERO);
        assert_eq!(time - 2 * second, SimTime::ZERO);
        assert_eq!(time + Duration::MAX, SimTime::NEVER);
        assert_eq!(SimTime::NEVER + second, SimTime::NEVER);
    }
}
