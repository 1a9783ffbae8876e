//! [`Backlog`]: limits the writes that a leader has put into its log, and not yet applied.
//!
//! Every replica must apply a write that is in the log, even if its caller has given up. So further
//! writes wait before the log. A fixed limit would be too high for a slow `apply`, or would break
//! up the batches of a slow disk. So the limits follow measurements.
//!
//! A wait costs nothing while `apply`, the disks or the links have work. Otherwise the writes enter
//! in *steps* of one commit each, which only callers with enough time can afford.

use std::time::Duration;

use chinwag::protocol::time::Instant;

/// The time for which committed writes may wait for `apply`. Reads wait that long too.
const APPLY_LAG_MAX: Duration = Duration::from_millis(500);
/// The bytes that keep the links busy: a full batch for a follower, and the next one.
const LEN_MIN: usize = 2 << 20;
/// The number of writes with which a burst begins, and the factor by which each step raises it.
const BURST_START: u32 = 64;
const BURST_GROWTH: u32 = 4;
/// The longest wait of a burst for its steps.
const STEP_TIME_MAX: Duration = Duration::from_millis(200);
/// The number of commits that a caller must have time for, so that it can afford steps.
const STEPS_MIN: u32 = 8;
/// The length of a period of measurements. The current and the previous one count.
const PERIOD: Duration = Duration::from_secs(2);

/// The requests that have begun and not ended.
#[derive(Clone, Copy, Default)]
pub(crate) struct Load {
    pub(crate) count: u32,
    /// Their size in bytes.
    pub(crate) len: usize,
}

/// The moment at which a request has begun.
#[derive(Clone, Copy, Default)]
pub(crate) struct Start {
    pub(crate) at: Instant,
    /// The load at that time, including the request.
    pub(crate) load: Load,
    /// The commit time of the write that had finished last.
    commit_time_before: Duration,
}

/// The times of the writes that want to begin.
#[derive(Clone, Copy)]
pub(super) struct Demand {
    /// The timeout of the next write, and the shortest of all.
    pub(super) timeout: Duration,
    pub(super) timeout_min: Duration,
    /// The wait of the oldest write so far.
    pub(super) waited_max: Duration,
    /// The time after which callers give up, if they do.
    pub(super) patience: Option<Duration>,
}

/// The recent speed of one replica.
#[derive(Default)]
pub(crate) struct Backlog {
    /// The time that `apply` has taken for the latest command.
    apply_time: Duration,
    /// The time at which `apply` has begun, while it runs.
    applying_since: Option<Instant>,
    /// The time that a majority has taken to save the latest write.
    commit_time: Duration,
    /// The shortest such time since a write has last begun alone.
    commit_time_min: Duration,
    /// The time from the commit of the latest write to its end.
    apply_lag: Duration,
    /// The time at which the latest write has left the backlog, and the [`Period::lag_max`] then.
    advanced_at: Instant,
    lag: Duration,
    period_began: Instant,
    current: Period,
    previous: Period,
}

/// The measurements of one [`PERIOD`].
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

impl Period {
    /// Returns the bytes that the disks and links can be expected to carry within `time`.
    fn len_within(&self, time: Duration) -> f64 {
        // The rate is the best case, so it gets only a third of the time.
        self.rate_max * time.as_secs_f64() / 3.0
    }
}

impl Backlog {
    /// Returns the start of a request that begins now, and is a part of `load`.
    pub(super) const fn start(&self, load: Load, now: Instant) -> Start {
        Start { at: now, load, commit_time_before: self.commit_time }
    }

    pub(crate) const fn handle_apply_start(&mut self, now: Instant) {
        self.applying_since = Some(now);
    }

    pub(crate) fn handle_apply_end(&mut self, now: Instant) {
        let time = now.since(self.applying_since.take().unwrap_or(now));
        self.apply_time = time;

        let period = self.period_at(now);
        period.applied += 1;
        period.apply_time += time;
    }

    /// Records that a write has left the backlog.
    pub(crate) fn handle_write(&mut self, start: Start, committed_at: Instant, now: Instant) {
        self.commit_time = committed_at.since(start.at);
        // A lone write has waited for no other, so it shows the present time of a bare commit.
        let began_alone = start.load.count == 1;
        if began_alone || self.commit_time < self.commit_time_min {
            self.commit_time_min = self.commit_time;
        }
        self.apply_lag = now.since(committed_at);

        let lag = now.since(start.at);
        let period = self.period_at(now);
        period.count_max = period.count_max.max(start.load.count);
        // The writes of a batch end one by one. A write that begins among them is fast, because
        // the links have already carried the load ahead of it.
        let load_time = lag.max(start.commit_time_before);
        period.rate_max = period.rate_max.max(start.load.len as f64 / load_time.as_secs_f64());
        period.lag_max = period.lag_max.max(lag);

        self.lag = self.recent(now).lag_max;
        self.advanced_at = now;
    }

    /// Returns the longest time that a recent write has spent in the backlog. It is zero if no
    /// write has finished for `stall_max`.
    pub(crate) fn lag(&self, now: Instant, stall_max: Duration) -> Duration {
        if now.since(self.advanced_at) < stall_max { self.lag } else { Duration::ZERO }
    }

    /// Returns whether the next write may begin beside `load`.
    pub(super) fn has_room(&mut self, load: Load, mut demand: Demand, now: Instant) -> bool {
        if self.are_callers_too_hasty(demand) {
            demand.patience = None;
        }
        let recent = self.recent(now);

        // The writes of a lone voter count no bytes, so its measured rate and this limit are zero.
        if load.len as f64 > len_max(recent, demand) {
            return false;
        }
        if self.must_skip_steps(demand) {
            return true;
        }
        self.apply_keeps_up(load, recent, demand, now) && self.may_grow(load, recent, demand)
    }

    /// Returns whether callers give up too soon for the backlog to follow them. So short a
    /// backlog would leave the group idle between commits.
    fn are_callers_too_hasty(&self, demand: Demand) -> bool {
        demand.patience.is_some_and(|patience| patience < self.steps_time() / 2)
    }

    /// Returns whether a write has no time for steps. Only a guess at the cost of its command would
    /// hold it, unless `apply` has work or an older write shows a lasting queue.
    fn must_skip_steps(&self, demand: Demand) -> bool {
        let is_idle = self.applying_since.is_none();
        let is_time_short = demand.timeout_min < self.steps_time();
        let is_queue_new = demand.waited_max < self.steps_time();
        is_idle && is_time_short && is_queue_new
    }

    /// Returns whether `apply` would finish the writes of `load` in time for one more.
    fn apply_keeps_up(&self, load: Load, recent: Period, demand: Demand, now: Instant) -> bool {
        self.expected_work(load, recent, now) < self.work_max(demand)
    }

    /// Returns the time that `apply` is expected to take for the writes of `load`.
    fn expected_work(&self, load: Load, recent: Period, now: Instant) -> Duration {
        let running_for = now.since(self.applying_since.unwrap_or(now));
        let mean_time = recent.apply_time / recent.applied.max(1);
        let latest_time = mean_time.max(self.apply_time).max(running_for);

        // The mean covers a mix of commands, in a backlog of a length that has gone well. The
        // latest commands cover a sudden change.
        let goes_well = self.apply_lag.max(running_for) < APPLY_LAG_MAX;
        let usual_count = if goes_well { recent.count_max.min(load.count) } else { 0 };
        mean_time * usual_count + latest_time * (load.count - usual_count)
    }

    /// Returns the most work for `apply` that the backlog may hold.
    fn work_max(&self, demand: Demand) -> Duration {
        // `apply` must not run out of work while the next writes are being committed.
        let work_max = APPLY_LAG_MAX + 2 * self.commit_time;

        match demand.patience {
            // The work ahead of a write must leave it time to finish.
            Some(patience) => work_max.min(patience / 2),
            None => work_max,
        }
    }

    /// Returns whether one more write may enter before the current step of a burst is committed.
    fn may_grow(&self, load: Load, recent: Period, demand: Demand) -> bool {
        // The commands of a burst may be far slower than the measured ones, so it enters in steps.
        let count_max = BURST_START + BURST_GROWTH * recent.count_max;
        if load.count < count_max {
            return true;
        }

        // If commits are slow or the burst has waited long, further steps would cost too much time.
        let time_max = match self.applying_since {
            // A wait costs nothing while `apply` has work, so short timeouts do not shorten it.
            Some(_) => STEP_TIME_MAX,
            None => step_time_max(demand.timeout_min),
        };
        self.commit_time.max(demand.waited_max) >= time_max
    }

    /// Returns the time that a caller needs to afford steps.
    fn steps_time(&self) -> Duration {
        STEPS_MIN * self.commit_time_min
    }

    /// Returns the period that contains `now`, and begins it if necessary.
    fn period_at(&mut self, now: Instant) -> &mut Period {
        let age = now.since(self.period_began);
        if age >= PERIOD {
            // After a whole period without a call, the measurements are too old to count.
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

/// Returns the bytes that the disks and links carry in time.
fn len_max(recent: Period, demand: Demand) -> f64 {
    let len_max = recent.len_within(demand.timeout).max(LEN_MIN as f64);

    match demand.patience {
        // Busy links are of no use if the callers are gone before their writes end.
        Some(patience) => len_max.min(recent.len_within(patience)),
        None => len_max,
    }
}

/// Returns the longest wait for the steps of a burst that a write with this `timeout` can afford.
pub(super) fn step_time_max(timeout: Duration) -> Duration {
    STEP_TIME_MAX.min(timeout / STEPS_MIN)
}
