//! `Since`: a point in time that may lie before the origin of the node's clock.

use core::time::Duration;

use crate::rng::Rng;
use crate::time::{Instant, nanos};

/// The offset added to an [`Instant`] so that a [`Since`] can lie before the clock's origin, in
/// nanoseconds: 146 years, more than the 136 years of the longest age on the wire.
const BIAS: u64 = 1 << 62;

/// The time at which a member entered its state. Unlike an [`Instant`], it can lie before the
/// origin of this node's clock. Otherwise the age of a death would restart at every node that
/// started after it (§4.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Since(u64);

impl Since {
    /// Returns the same point in time as `now`.
    pub(crate) const fn at(now: Instant) -> Self {
        Self(now.as_nanos().saturating_add(BIAS))
    }

    /// Returns the time that lies `age` before `now`.
    pub(crate) fn ago(now: Instant, age: Duration) -> Self {
        Self(Self::at(now).0.saturating_sub(nanos(age)))
    }

    /// Returns the time elapsed from `self` to `now`, or zero if `self` is later.
    pub(crate) fn age(self, now: Instant) -> Duration {
        Duration::from_nanos(Self::at(now).0.saturating_sub(self.0))
    }

    /// Returns the instant `lifetime` after `self`, or the clock's origin if that is later.
    pub(crate) fn plus(self, lifetime: Duration) -> Instant {
        Instant::from_nanos(self.0.saturating_add(nanos(lifetime)).saturating_sub(BIAS))
    }
}

/// Returns a uniformly random duration from zero to `most`.
pub(crate) fn jitter(rng: &mut Rng, most: Duration) -> Duration {
    Duration::from_nanos(rng.below_u64(nanos(most)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_age_is_kept_by_the_youngest_clock() {
        let now = Instant::from_nanos(5);
        let age = Duration::from_secs(u64::from(u32::MAX));
        let since = Since::ago(now, age);
        assert_eq!(since.age(now), age);
        assert_eq!(since.plus(age), now);
        assert_eq!(since.plus(Duration::from_secs(1)), Instant::ZERO);
        assert!(since < Since::at(Instant::ZERO));
    }
}
