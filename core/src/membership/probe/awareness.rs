//! The local node's health score (Lifeguard's local health multiplier), and its estimate of the
//! round-trip time.

use core::time::Duration;

use crate::membership::{Config, REFUSAL_WAIT_MIN};
use crate::time::nanos;

/// The local node's health score, saturating in `0..=max`; 0 is healthy. The probe interval and
/// timeouts are multiplied by `score + 1` (`docs/protocol.md` §4.4).
#[derive(Clone, Copy, Debug)]
pub(crate) struct Awareness {
    score: u8,
    max: u8,
}

impl Awareness {
    pub(crate) const fn new(max: u8) -> Self {
        Self { score: 0, max }
    }

    pub(crate) const fn score(self) -> u8 {
        self.score
    }

    pub(crate) fn better(&mut self) {
        self.score = self.score.saturating_sub(1);
    }

    pub(crate) fn worse(&mut self) {
        self.score = self.score.saturating_add(1).min(self.max);
    }

    pub(crate) fn scale(self, duration: Duration) -> Duration {
        duration.saturating_mul(u32::from(self.score) + 1)
    }
}

/// The smoothed round-trip time and its deviation in nanoseconds, computed as in TCP (RFC 6298 §2:
/// gains 1/8 and 1/4, four deviations).
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RoundTrip {
    smoothed: u64,
    deviation: u64,
    is_known: bool,
}

impl RoundTrip {
    pub(crate) fn observe(&mut self, sample: Duration) {
        let sample = nanos(sample);
        if !self.is_known {
            *self = Self { smoothed: sample, deviation: sample / 2, is_known: true };
            return;
        }
        let error = self.smoothed.abs_diff(sample);
        self.deviation = self.deviation - self.deviation / 4 + error / 4;
        self.smoothed = self.smoothed - self.smoothed / 8 + sample / 8;
    }

    /// Returns the smoothed round-trip time; zero until there is a sample.
    pub(crate) const fn smoothed(&self) -> Duration {
        Duration::from_nanos(self.smoothed)
    }

    /// Returns how long to wait for an ack after a refused connection, before concluding that the
    /// process is gone: four round trips, from `REFUSAL_WAIT_MIN` to `probe_timeout_max`.
    ///
    /// After an overload, the smoothed round trip can stay at seconds for long, because a node with
    /// a bad health score probes rarely. Without the upper limit, its crash checks would expire
    /// before their last ping.
    pub(crate) fn refusal_wait(&self, config: &Config) -> Duration {
        self.smoothed().saturating_mul(4).min(config.probe_timeout_max).max(REFUSAL_WAIT_MIN)
    }

    /// Returns the timeout for an ack: the round-trip time plus four deviations, clamped to
    /// `min..=max`. Returns `max` until there is a sample.
    pub(crate) fn timeout(&self, min: Duration, max: Duration) -> Duration {
        if !self.is_known {
            return max;
        }
        let wait = self.smoothed.saturating_add(self.deviation.saturating_mul(4));
        Duration::from_nanos(wait).clamp(min, max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// The score reaches `max`, so timeouts stretch by `max + 1`.
    #[test]
    fn d3_the_score_saturates_at_its_maximum() {
        let mut awareness = Awareness::new(8);
        awareness.better();
        assert_eq!(awareness.score(), 0);
        (0..20).for_each(|_| awareness.worse());
        assert_eq!(awareness.score(), 8);
        assert_eq!(awareness.scale(MS), 9 * MS);
        let mut off = Awareness::new(0);
        off.worse();
        assert_eq!(off.scale(MS), MS);
    }

    #[test]
    fn the_timeout_follows_round_trips_within_its_bounds() {
        let mut trip = RoundTrip::default();
        assert_eq!(trip.timeout(MS, 500 * MS), 500 * MS);
        (0..100).for_each(|_| trip.observe(10 * MS));
        assert!(trip.timeout(MS, 500 * MS) < 12 * MS);
        assert_eq!(trip.timeout(50 * MS, 500 * MS), 50 * MS);
        (0..100).for_each(|_| trip.observe(Duration::from_secs(9)));
        assert_eq!(trip.timeout(MS, 500 * MS), 500 * MS);
    }
}
