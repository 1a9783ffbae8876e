//! A host's clocks as functions of true time (the simulator's own virtual time), with offset, drift
//! and steps.

use std::time::Duration;

pub(crate) use chinwag_core::time::nanos;
use chinwag_core::time::{Instant, Now, WallTime};

use crate::base::time::SimTime;

/// The true wall time at the start of every simulated run: 2023-11-14.
pub const WALL_START: WallTime = WallTime::from_nanos(1_700_000_000_000_000_000);

/// The monotonic clock and the wall clock of one simulated host, which may both be wrong. The
/// monotonic clock can drift but never steps. The wall clock drifts with it, and can also be offset
/// and stepped.
///
/// The monotonic clock uses exact integer arithmetic, so it can be inverted:
/// [`HostClock::true_time`] returns the first true (simulator) time at which it shows a given
/// instant or later.
#[derive(Clone, Copy, Debug, Default)]
pub struct HostClock {
    /// The true time at which the current drift rate began. `read_then` is the monotonic clock's
    /// reading at that time.
    since: SimTime,
    read_then: u64,
    /// The rate at which the clocks run fast, in parts per million. Negative means slow.
    drift_ppm: i64,
    /// The nanoseconds by which the wall clock is ahead of `WALL_START` plus the monotonic reading.
    wall_offset: i64,
    /// While the host is suspended: the true time at which the monotonic clock stopped and whether
    /// the wall clock stopped too.
    stopped: Option<(SimTime, bool)>,
}

const MILLION: u128 = 1_000_000;

impl HostClock {
    /// Creates a clock without drift or offset.
    pub const fn right() -> Self {
        Self { since: SimTime::ZERO, read_then: 0, drift_ppm: 0, wall_offset: 0, stopped: None }
    }

    /// Returns the readings of both clocks at the true (simulator) time `at`.
    pub fn read(&self, at: SimTime) -> Now {
        let mono = self.mono(at);
        let slept = match self.stopped {
            // The wall clock has kept running, so it also shows the time of the suspension.
            Some((stopped_at, wall_stops)) if !wall_stops => nanos(at.since(stopped_at)),
            _ => 0,
        };

        let wall = (WALL_START.as_nanos() + slept)
            .saturating_add(mono)
            .saturating_add_signed(self.wall_offset);
        Now { mono: Instant::from_nanos(mono), wall: WallTime::from_nanos(wall) }
    }

    /// Returns the first true (simulator) time at which the monotonic clock shows `local` or later.
    pub fn true_time(&self, local: Instant) -> SimTime {
        let Some(ahead) = local.as_nanos().checked_sub(self.read_then) else { return self.since };
        if self.stopped.is_some() {
            return if ahead == 0 { self.since } else { SimTime::NEVER };
        }
        if self.drift_ppm == 0 {
            return self.since + Duration::from_nanos(ahead);
        }

        let span = (u128::from(ahead) * MILLION).div_ceil(self.rate());
        self.since + Duration::from_nanos(u64::try_from(span).unwrap_or(u64::MAX))
    }

    /// Makes the clocks run `ppm` parts per million fast from the true time `at` on. The rate is
    /// clamped to ±100,000.
    pub fn drift(&mut self, at: SimTime, ppm: i64) {
        if self.stopped.is_none() {
            self.read_then = self.mono(at);
            self.since = at;
        }
        self.drift_ppm = ppm.clamp(-100_000, 100_000);
    }

    /// Steps the wall clock forward by `millis` milliseconds, or back if `millis` is negative.
    pub fn step(&mut self, millis: i64) {
        self.step_nanos(millis.saturating_mul(1_000_000));
    }

    pub(crate) fn step_nanos(&mut self, nanos: i64) {
        self.wall_offset = self.wall_offset.saturating_add(nanos);
    }

    /// Stops the monotonic clock at the true time `at`, as when the host is suspended. With
    /// `wall_stops`, the wall clock stops too.
    pub fn stop(&mut self, at: SimTime, wall_stops: bool) {
        self.read_then = self.mono(at);
        self.since = at;
        self.stopped = Some((at, wall_stops));
    }

    /// Resumes the stopped clocks at the true time `at`. Does nothing if they run.
    pub fn resume(&mut self, at: SimTime) {
        let Some((stopped_at, wall_stops)) = self.stopped.take() else { return };
        self.since = at;
        if !wall_stops {
            let slept = i64::try_from(nanos(at.since(stopped_at))).unwrap_or(i64::MAX);
            self.wall_offset = self.wall_offset.saturating_add(slept);
        }
    }

    /// Returns the rate at which the clocks currently run fast, in parts per million.
    pub const fn drift_ppm(&self) -> i64 {
        self.drift_ppm
    }

    fn rate(&self) -> u128 {
        u128::try_from(1_000_000 + self.drift_ppm).expect("drift is clamped to a tenth")
    }

    fn mono(&self, at: SimTime) -> u64 {
        if self.stopped.is_some() {
            return self.read_then;
        }

        // Most clocks do not drift, and a 128-bit division would be a large part of an event's
        // cost.
        if self.drift_ppm == 0 {
            return self.read_then.saturating_add(nanos(at.since(self.since)));
        }

        let span = at.since(self.since).as_nanos() * self.rate() / MILLION;
        self.read_then.saturating_add(u64::try_from(span).unwrap_or(u64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn drift_is_turned_round_to_the_nanosecond() {
        for ppm in [-100_000, -333, -1, 0, 1, 333, 100_000] {
            let mut clock = HostClock::right();
            clock.drift(SimTime::from_nanos(5_000), ppm);
            for local in (5_000..20_000).step_by(7) {
                let at = clock.true_time(Instant::from_nanos(local));
                assert!(clock.read(at).mono.as_nanos() >= local, "{ppm} {local}");
                assert!(
                    at == SimTime::from_nanos(5_000)
                        || clock.read(at - Duration::from_nanos(1)).mono.as_nanos() < local,
                    "{ppm} {local}: the first"
                );
            }
        }
    }

    #[test]
    fn a_suspended_host_has_a_monotonic_clock_that_stands_still() {
        let second = 1_000_000_000;
        let at = |seconds| SimTime::after(Duration::from_secs(seconds));
        for (wall_stops, wall_shows) in [(false, 5), (true, 0)] {
            let mut clock = HostClock::right();
            clock.stop(at(10), wall_stops);
            assert_eq!(clock.true_time(Instant::from_nanos(11 * second)), SimTime::NEVER);
            let asleep = clock.read(at(15));
            assert_eq!(asleep.mono.as_nanos(), 10 * second);
            let wall = Duration::from_nanos(asleep.wall.as_nanos() - WALL_START.as_nanos());
            assert_eq!(wall.as_secs(), 10 + wall_shows);
            clock.resume(at(15));
            assert_eq!(clock.read(at(15)), asleep, "nothing jumps as it goes on");
            assert_eq!(clock.read(at(17)).mono.as_nanos(), 12 * second);
            let due = clock.true_time(Instant::from_nanos(11 * second));
            assert_eq!(due, at(16), "a timer comes after what was left of it");
        }
    }

    #[test]
    fn a_change_of_rate_and_a_step_leave_the_monotonic_side_whole() {
        let mut clock = HostClock::right();
        let before = clock.read(SimTime::from_nanos(1_000_000));
        clock.drift(SimTime::from_nanos(1_000_000), 200);
        clock.step(-5_000);
        let after = clock.read(SimTime::from_nanos(1_000_000));
        assert_eq!(after.mono, before.mono);
        assert_eq!(after.wall + Duration::from_secs(5), before.wall);
        assert_eq!(
            clock.read(SimTime::from_nanos(1_001_000_000)).mono.as_nanos() - after.mono.as_nanos(),
            1_000_200_000
        );
    }
}
