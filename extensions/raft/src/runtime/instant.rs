//! [`Instant`]: openraft's time.

use std::cmp::Ordering;
use std::ops::{Add, AddAssign, Sub, SubAssign};
use std::sync::LazyLock;
use std::time::Duration;

use chinwag::NodeRuntime;
use chinwag::protocol::time::{self, nanos};

/// A time on the node's monotonic clock, or on the host's if it was read outside of a node.
///
/// The two clocks have different origins, so a time of one is compared with a time of the other by
/// the wall clock. Raft itself never does that. It happens when metrics are printed or serialised.
#[derive(Clone, Copy, Debug)]
pub struct Instant {
    clock: Clock,
    /// The monotonic time in nanoseconds. It is signed because a clock may begin at zero, and
    /// openraft computes times before the present.
    mono: i128,
    /// The nanoseconds to add to `mono` to get the time since the Unix epoch.
    wall_offset: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Clock {
    Node,
    Host,
}

impl Instant {
    fn new(clock: Clock, mono: u64, wall: u64) -> Self {
        Self { clock, mono: mono.into(), wall_offset: wall.wrapping_sub(mono).cast_signed() }
    }

    #[expect(
        clippy::disallowed_methods,
        clippy::disallowed_types,
        reason = "there is no node to ask for the time"
    )]
    fn of_host() -> Self {
        static ORIGIN: LazyLock<std::time::Instant> = LazyLock::new(std::time::Instant::now);
        let wall = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
        Self::new(Clock::Host, nanos(ORIGIN.elapsed()), nanos(wall.unwrap_or_default()))
    }

    /// Returns this time on the monotonic clock of `runtime`.
    pub(crate) fn on(self, runtime: &NodeRuntime) -> time::Instant {
        match self.clock {
            Clock::Node => time::Instant::ZERO + duration(self.mono),
            Clock::Host => runtime.now().mono + (self - Self::of_host()),
        }
    }

    fn nanos_since(self, other: Self) -> i128 {
        let difference = self.mono - other.mono;
        if self.clock == other.clock {
            return difference;
        }

        // The two clocks have different origins, which only the wall clock relates.
        let origins = i128::from(self.wall_offset) - i128::from(other.wall_offset);
        difference + origins
    }
}

/// Converts nanoseconds to a duration. A negative number becomes zero.
fn duration(nanos: i128) -> Duration {
    Duration::from_nanos(u64::try_from(nanos.max(0)).unwrap_or(u64::MAX))
}

impl openraft::Instant for Instant {
    fn now() -> Self {
        let Some(runtime) = NodeRuntime::try_current() else { return Self::of_host() };
        let now = runtime.now();
        Self::new(Clock::Node, now.mono.as_nanos(), now.wall.as_nanos())
    }

    fn checked_add(&self, duration: Duration) -> Option<Self> {
        let mono = self.mono.checked_add(duration.as_nanos().try_into().ok()?)?;
        Some(Self { mono, ..*self })
    }

    fn checked_sub(&self, duration: Duration) -> Option<Self> {
        let mono = self.mono.checked_sub(duration.as_nanos().try_into().ok()?)?;
        Some(Self { mono, ..*self })
    }
}

impl Ord for Instant {
    fn cmp(&self, other: &Self) -> Ordering {
        self.nanos_since(*other).cmp(&0)
    }
}

impl PartialOrd for Instant {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Instant {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Instant {}

impl Add<Duration> for Instant {
    type Output = Self;

    fn add(self, duration: Duration) -> Self {
        Self { mono: self.mono + i128::from(nanos(duration)), ..self }
    }
}

impl Sub<Duration> for Instant {
    type Output = Self;

    fn sub(self, duration: Duration) -> Self {
        Self { mono: self.mono - i128::from(nanos(duration)), ..self }
    }
}

/// Zero if `earlier` is later, as for the standard library's instants.
impl Sub for Instant {
    type Output = Duration;

    fn sub(self, earlier: Self) -> Duration {
        duration(self.nanos_since(earlier))
    }
}

impl AddAssign<Duration> for Instant {
    fn add_assign(&mut self, duration: Duration) {
        *self = *self + duration;
    }
}

impl SubAssign<Duration> for Instant {
    fn sub_assign(&mut self, duration: Duration) {
        *self = *self - duration;
    }
}
