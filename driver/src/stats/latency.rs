//! [`Latency`]: a histogram of call durations.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use chinwag_core::time::nanos;

/// The base-2 logarithm of the buckets per octave (doubling of the duration). With 8 buckets, each
/// is at most an eighth as wide as its lower bound.
const STEPS_LOG2: u32 = 3;
const STEPS: usize = 1 << STEPS_LOG2;

/// The base-2 logarithm of the first bucket's upper bound in nanoseconds: 1.024 µs. That is about
/// the resolution of a clock between two tasks.
const SHORTEST_LOG2: u32 = 10;

/// The number of doublings above the first bucket: up to 2^42 ns, or 73 minutes. Longer durations
/// fall into the last bucket.
const OCTAVES: usize = 32;

const BUCKETS: usize = 1 + OCTAVES * STEPS;

/// The unit of the sum of durations, in nanoseconds. With a unit of 1 ns, the sum would overflow in
/// three weeks if 10,000 calls were always open.
const SUM_UNIT: u64 = 100;

/// A histogram of durations that any thread can add to without a lock.
///
/// It is a table of atomics. The crate hdrhistogram needs `&mut`, or per-thread recorders that are
/// merged periodically. At three digits it also takes 100 kB per method, where this takes 2 kB.
pub(crate) struct Histogram {
    buckets: [AtomicU64; BUCKETS],
    /// The sum of all recorded durations, in units of [`SUM_UNIT`].
    sum: AtomicU64,
}

impl Histogram {
    pub(crate) const fn new() -> Self {
        Self { buckets: [const { AtomicU64::new(0) }; BUCKETS], sum: AtomicU64::new(0) }
    }

    #[inline]
    pub(crate) fn record(&self, took: Duration) {
        self.record_many(1, took);
    }

    #[inline]
    pub(crate) fn record_many(&self, count: u64, took: Duration) {
        self.buckets[bucket(took)].fetch_add(count, Ordering::Relaxed);
        let all = nanos(took).saturating_mul(count).saturating_add(SUM_UNIT / 2);
        self.sum.fetch_add(all / SUM_UNIT, Ordering::Relaxed);
    }

    pub(crate) fn read(&self) -> Latency {
        let counts: Vec<u64> =
            self.buckets.iter().map(|bucket| bucket.load(Ordering::Relaxed)).collect();
        let used = counts.iter().rposition(|&count| count > 0).map_or(0, |last| last + 1);
        Latency { counts: counts[..used].into(), sum: self.sum.load(Ordering::Relaxed) }
    }
}

impl fmt::Debug for Histogram {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.read().fmt(f)
    }
}

/// A histogram of call durations, with 8 buckets per doubling from 1 µs to 73 minutes. In that
/// range, a reported duration is at most an eighth too long.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Latency {
    /// The number of calls in each bucket. Trailing empty buckets are omitted.
    counts: Box<[u64]>,
    /// The sum of all recorded durations, in units of [`SUM_UNIT`].
    sum: u64,
}

impl Latency {
    /// Returns the number of calls recorded.
    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// Returns the time that all calls took together. Each is rounded to 100 ns.
    pub fn sum(&self) -> Duration {
        const PER_SECOND: u64 = 1_000_000_000 / SUM_UNIT;
        Duration::from_secs(self.sum / PER_SECOND)
            + Duration::from_nanos(self.sum % PER_SECOND * SUM_UNIT)
    }

    /// Returns the duration that a fraction `q` of the calls did not exceed: 0.5 is the median, and
    /// 1.0 the longest. `q` is clamped to 0..=1. Returns zero if there are no calls.
    ///
    /// The result is the upper bound of a bucket. Within the histogram's range it is at most an
    /// eighth too long, and never too short.
    pub fn quantile(&self, q: f64) -> Duration {
        let count = self.count();
        if count == 0 {
            return Duration::ZERO;
        }

        // The quantile's rank among the calls, from 1. Counts are far below 2^52, so a float holds
        // them exactly.
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "within 1..=count"
        )]
        let rank = ((q.clamp(0.0, 1.0) * count as f64).ceil() as u64).clamp(1, count);

        let mut seen = 0;
        let is_reached = |&count: &u64| {
            seen += count;
            seen >= rank
        };
        let at = self.counts.iter().position(is_reached).unwrap_or(BUCKETS - 1);
        end_of(at)
    }

    /// Returns a histogram with the calls of both `self` and `other`.
    #[must_use]
    pub fn merged(&self, other: &Self) -> Self {
        let (longer, shorter) =
            if self.counts.len() >= other.counts.len() { (self, other) } else { (other, self) };
        let mut counts = longer.counts.clone();
        counts.iter_mut().zip(&shorter.counts).for_each(|(count, more)| *count += more);
        Self { counts, sum: self.sum.saturating_add(other.sum) }
    }

    /// Returns the upper bound and the number of calls of each non-empty bucket, in ascending
    /// order. It is meant for exporters.
    pub fn buckets(&self) -> impl Iterator<Item = (Duration, u64)> {
        let counts = self.counts.iter().enumerate();
        counts.filter(|(_, count)| **count > 0).map(|(at, &count)| (end_of(at), count))
    }
}

/// Serializes the count, and the median, the 99th percentile and the maximum in seconds.
#[cfg(feature = "serde")]
impl serde::Serialize for Latency {
    fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        use serde::ser::SerializeStruct;
        let mut fields = to.serialize_struct("Latency", 4)?;
        fields.serialize_field("count", &self.count())?;
        for (name, share) in [("p50", 0.5), ("p99", 0.99), ("max", 1.0)] {
            fields.serialize_field(name, &self.quantile(share).as_secs_f64())?;
        }
        fields.end()
    }
}

impl fmt::Debug for Latency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Latency")
            .field("count", &self.count())
            .field("p50", &self.quantile(0.5))
            .field("p99", &self.quantile(0.99))
            .field("max", &self.quantile(1.0))
            .finish()
    }
}

/// Returns the index of the bucket for `took`. The scale is log-linear: the highest set bit selects
/// the octave, and the next bits select the step within it.
#[inline]
fn bucket(took: Duration) -> usize {
    let nanos = nanos(took);
    let octave = match nanos.checked_ilog2() {
        Some(log2) if log2 >= SHORTEST_LOG2 => log2 - SHORTEST_LOG2,
        _ => return 0,
    };
    let step = nanos >> (octave + SHORTEST_LOG2 - STEPS_LOG2) & (STEPS as u64 - 1);
    let bucket = 1 + u64::from(octave) * STEPS as u64 + step;
    usize::try_from(bucket).unwrap_or(usize::MAX).min(BUCKETS - 1)
}

/// Returns the exclusive upper bound of the bucket with this index.
fn end_of(bucket: usize) -> Duration {
    let octave = bucket / STEPS;
    let step = bucket % STEPS;
    let first = 1_u64 << (SHORTEST_LOG2 - STEPS_LOG2);
    Duration::from_nanos(((STEPS + step) as u64 * first) << octave)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The upper bound of a duration's bucket exceeds that duration by at most an eighth.
    #[test]
    fn a_bucket_is_at_most_an_eighth_too_long() {
        for octave in (SHORTEST_LOG2..).take(OCTAVES) {
            let begin = 1_u64 << octave;
            for nanos in [begin, begin + 1, begin + begin / 3, begin + begin / 2, 2 * begin - 1] {
                let end = u64::try_from(end_of(bucket(Duration::from_nanos(nanos))).as_nanos())
                    .expect("small");
                assert!(end > nanos && end - nanos <= nanos / 8 + 1, "{nanos} is said to be {end}");
            }
        }
    }

    #[test]
    fn the_ends_of_the_buckets_rise() {
        let ends: Vec<Duration> = (0..BUCKETS).map(end_of).collect();
        assert!(ends.is_sorted_by(|one, next| one < next));
        assert_eq!(ends[0], Duration::from_nanos(1 << SHORTEST_LOG2));
    }

    #[test]
    fn what_is_out_of_range_is_in_the_bucket_at_its_end() {
        assert_eq!(bucket(Duration::ZERO), 0);
        assert_eq!(bucket(Duration::from_nanos((1 << SHORTEST_LOG2) - 1)), 0);
        assert_eq!(bucket(Duration::from_nanos(1 << SHORTEST_LOG2)), 1);
        assert_eq!(bucket(Duration::MAX), BUCKETS - 1);
    }

    #[test]
    fn quantiles_are_of_the_calls_in_order() {
        let histogram = Histogram::new();
        assert_eq!(histogram.read().quantile(0.5), Duration::ZERO);
        (1..=100).for_each(|millis| histogram.record(Duration::from_millis(millis)));
        let latency = histogram.read();
        assert_eq!(latency.count(), 100);
        for (q, exact) in
            [(-1.0, 1), (0.0, 1), (0.01, 1), (0.5, 50), (0.99, 99), (1.0, 100), (7.0, 100)]
        {
            let exact = Duration::from_millis(exact);
            let reported = latency.quantile(q);
            assert!(
                reported >= exact && reported <= exact * 9 / 8,
                "{q}: {reported:?} for {exact:?}"
            );
        }
        assert_eq!(latency.merged(&Latency::default()), latency);
        let twice = latency.merged(&latency);
        assert_eq!((twice.count(), twice.quantile(0.5)), (200, latency.quantile(0.5)));
        assert_eq!(latency.buckets().map(|(_, count)| count).sum::<u64>(), 100);
    }
}
