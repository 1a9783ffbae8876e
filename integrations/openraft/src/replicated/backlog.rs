//! [`Backlog`]: limits the writes that a leader has put into its log, and not yet applied.
//!
//! Every replica must apply a write that is in the log, even if its caller has given up. So further
//! writes wait before the log, in a [`Gate`](super::gate::Gate). A fixed limit would be too high
//! for a slow `apply`, or would break up the batches of a slow disk. So the limits follow
//! measurements.

use std::sync::Mutex;
use std::time::Duration;

use chinwag::protocol::time::Instant;

use super::gate::{Capacity, Load, SHORT_WAIT, Start, Wait};
use super::lock;

/// The time for which committed writes may wait for `apply`. Reads wait that long too.
const APPLY_LAG_MAX: Duration = Duration::from_millis(500);
/// The bytes that the backlog may always have: a full batch for a follower, and the next one.
const LEN_MIN: usize = 2 << 20;
/// The number of writes with which a burst begins, and the factor by which each commit raises it.
const BURST_START: u32 = 64;
const BURST_GROWTH: u32 = 4;
/// The length of a period of measurements. The current and the previous one count.
const PERIOD: Duration = Duration::from_secs(2);

/// The recent speed of one replica.
#[derive(Default)]
pub(super) struct Backlog(Mutex<Measurements>);

#[derive(Default)]
struct Measurements {
    /// The time that `apply` has taken for the latest command.
    apply_time: Duration,
    /// The time at which `apply` has begun, while it runs.
    applying_since: Option<Instant>,
    /// The time that a majority has taken to save the latest write.
    commit_time: Duration,
    /// The time at which the latest write has left the backlog, and the [`Period::lag_max`] then.
    advanced_at: Instant,
    lag: Duration,
    period_began: Instant,
    current: Period,
    previous: Period,
}

#[derive(Clone, Copy, Default)]
struct Period {
    /// The number of applied commands, and the time that they have taken together.
    applied: u32,
    apply_time: Duration,
    /// The longest backlog that was worked off, in writes.
    count_max: u32,
    /// The highest rate at which a backlog was worked off, in bytes a second.
    rate_max: f64,
    /// The longest time that a write has spent in the backlog.
    lag_max: Duration,
}

impl Backlog {
    pub(super) fn begin_apply(&self, now: Instant) {
        lock(&self.0).applying_since = Some(now);
    }

    /// Records that `apply` has taken `time` for one command.
    pub(super) fn record_apply(&self, time: Duration, now: Instant) {
        let mut measured = lock(&self.0);
        measured.applying_since = None;
        measured.apply_time = time;
        let period = measured.period_at(now);
        period.applied += 1;
        period.apply_time += time;
    }

    /// Records that a write has left the backlog.
    pub(super) fn record_write(&self, start: Start, committed_at: Instant, now: Instant) {
        let mut measured = lock(&self.0);
        measured.commit_time = committed_at.since(start.at);
        let lag = now.since(start.at);
        let period = measured.period_at(now);
        period.count_max = period.count_max.max(start.load.count);
        period.rate_max = period.rate_max.max(start.load.len as f64 / lag.as_secs_f64());
        period.lag_max = period.lag_max.max(lag);
        measured.lag = measured.recent(now).lag_max;
        measured.advanced_at = now;
    }

    /// Returns the longest time that a recent write has spent in the backlog. It is zero if no
    /// write has finished for `stall_max`.
    pub(super) fn lag(&self, now: Instant, stall_max: Duration) -> Duration {
        let measured = lock(&self.0);
        if now.since(measured.advanced_at) < stall_max { measured.lag } else { Duration::ZERO }
    }
}

impl Capacity for Backlog {
    fn has_room(&self, load: Load, wait: Wait, now: Instant) -> bool {
        let mut measured = lock(&self.0);
        let recent = measured.recent(now);

        // The mean covers rare slow commands, and the latest ones cover a sudden change.
        let mean = recent.apply_time / recent.applied.max(1);
        let running = now.since(measured.applying_since.unwrap_or(now));
        let apply_time = mean.max(measured.apply_time).max(running);
        // `apply` must not run out of work while the next writes are being committed. But the
        // work ahead of a write must leave it time to finish.
        let work_max = (APPLY_LAG_MAX + 2 * measured.commit_time).min(wait.timeout / 2);
        let apply_keeps_up = apply_time * load.count < work_max;

        // The rate is the best case, so it gets only a third of the time.
        let len_max = recent.rate_max * wait.timeout.as_secs_f64() / 3.0;
        let disks_and_links_keep_up = load.len < LEN_MIN || (load.len as f64) < len_max;

        // The commands of a burst may be far slower than the measured ones, so a burst enters in
        // steps. If commits are slow, the steps would cost it too much time.
        let count_max = BURST_START + BURST_GROWTH * recent.count_max;
        let step_time = measured.commit_time.max(now.since(wait.since));
        let may_grow = load.count < count_max || step_time >= SHORT_WAIT;

        apply_keeps_up && disks_and_links_keep_up && may_grow
    }
}

impl Measurements {
    /// Returns the period that contains `now`, and begins it if necessary.
    fn period_at(&mut self, now: Instant) -> &mut Period {
        let age = now.since(self.period_began);
        if age >= PERIOD {
            let ended = std::mem::take(&mut self.current);
            self.previous = if age < 2 * PERIOD { ended } else { Period::default() };
            self.period_began = now;
        }
        &mut self.current
    }

    /// Returns the current and the previous period as one.
    fn recent(&mut self, now: Instant) -> Period {
        let current = *self.period_at(now);
        Period {
            applied: current.applied + self.previous.applied,
            apply_time: current.apply_time + self.previous.apply_time,
            count_max: current.count_max.max(self.previous.count_max),
            rate_max: current.rate_max.max(self.previous.rate_max),
            lag_max: current.lag_max.max(self.previous.lag_max),
        }
    }
}
