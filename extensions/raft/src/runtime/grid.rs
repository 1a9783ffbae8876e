//! Rounds the periodic timers of all groups up to common times, so that a process with many groups
//! wakes once for many timers.

use std::time::Duration;

use chinwag::NodeRuntime;
use chinwag::node_runtime::Sleep;
use chinwag::protocol::time::{Instant, nanos};

/// The most nanoseconds by which a timer is delayed, about 17 ms.
const STEP_MAX: u64 = 1 << 24;

/// Sleeps for `duration`, and then until the next time on the grid.
#[cfg(feature = "redb")]
pub(crate) fn sleep(runtime: &NodeRuntime, duration: Duration) -> Sleep {
    sleep_until(runtime, runtime.now().mono + duration)
}

/// Sleeps until `deadline`, and then until the next time on the grid.
pub(crate) fn sleep_until(runtime: &NodeRuntime, deadline: Instant) -> Sleep {
    runtime.sleep_until(round_up(runtime.now().mono, deadline))
}

/// Returns the first time on the grid from `deadline` on.
///
/// The step is at most half of the wait. So it shrinks with the election timeout, and openraft's
/// pause of a microsecond after each write stays short. It is a power of two, so that coarse grids
/// lie on the finer ones.
pub(super) fn round_up(now: Instant, deadline: Instant) -> Instant {
    let half_wait = nanos(deadline.since(now)) / 2;
    let step: u64 = 1 << half_wait.clamp(1, STEP_MAX).ilog2();

    // The step divides 2^64, so this is the distance to the next multiple of the step.
    let delay = deadline.as_nanos().wrapping_neg() % step;
    deadline + Duration::from_nanos(delay)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn timers_share_wakeups_and_are_only_a_little_late() {
        for micros in [0, 1, 1_000, 60_000, 3_600_000_000] {
            let wait = Duration::from_micros(micros);
            let delay_max = Duration::from_nanos(STEP_MAX).min(wait / 2);
            let mut wakeups = BTreeSet::new();
            for group in 0..256 {
                let now = Instant::ZERO + delay_max * group / 256;
                let wakeup = round_up(now, now + wait);
                assert!((wait..=wait + delay_max).contains(&wakeup.since(now)), "{wait:?}");
                wakeups.insert(wakeup);
            }
            assert!(wakeups.len() <= 3, "{wait:?}: {wakeups:?}");
        }
    }
}
