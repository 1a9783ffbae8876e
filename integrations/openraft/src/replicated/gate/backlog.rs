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
        if start.load.count == 1 || self.commit_time < self.commit_time_min {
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
        // A backlog that suits still hastier callers would leave the group idle between commits.
        demand.patience.take_if(|it| *it < self.steps_time() / 2);
        let recent = self.recent(now);
        // The writes of a lone voter count no bytes, so its measured rate and this limit are zero.
        if load.len as f64 > len_max(recent, demand) {
            return false;
        }
        self.must_skip_steps(demand)
            || self.apply_keeps_up(load, recent, demand, now) && self.may_grow(load, recent, demand)
    }

    /// Returns whether a write has no time for steps. Only a guess at the cost of its command would
    /// hold it, unless `apply` has work or an older write shows a lasting queue.
    fn must_skip_steps(&self, demand: Demand) -> bool {
        let is_idle = self.applying_since.is_none();
        is_idle && demand.timeout_min.max(demand.waited_max) < self.steps_time()
    }

    fn apply_keeps_up(&self, load: Load, recent: Period, demand: Demand, now: Instant) -> bool {
        // The mean covers a mix of commands, in a backlog of a length that has gone well. The
        // latest commands cover a sudden change.
        let mean = recent.apply_time / recent.applied.max(1);
        let running = now.since(self.applying_since.unwrap_or(now));
        let latest = mean.max(self.apply_time).max(running);
        let goes_well = self.apply_lag.max(running) < APPLY_LAG_MAX;
        let usual = if goes_well { recent.count_max.min(load.count) } else { 0 };
        let work = mean * usual + latest * (load.count - usual);
        // `apply` must not run out of work while the next writes are being committed. But the
        // work ahead of a write must leave it time to finish.
        let work_max = APPLY_LAG_MAX + 2 * self.commit_time;
        let work_max = demand.patience.map_or(work_max, |it| work_max.min(it / 2));
        work < work_max
    }

    /// The commands of a burst may be far slower than the measured ones, so a burst enters in
    /// steps. If commits are slow, the steps would cost it too much time.
    fn may_grow(&self, load: Load, recent: Period, demand: Demand) -> bool {
        let count_max = BURST_START + BURST_GROWTH * recent.count_max;
        let time_max = match self.applying_since {
            Some(_) => STEP_TIME_MAX,
            None => step_time_max(demand.timeout_min),
        };
        load.count < count_max || self.commit_time.max(demand.waited_max) >= time_max
    }

    fn steps_time(&self) -> Duration {
        STEPS_MIN * self.commit_time_min
    }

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

/// Returns the bytes that the disks and links carry in time.
fn len_max(recent: Period, demand: Demand) -> f64 {
    // The rate is the best case, so it gets only a third of the time.
    let len_within = |time: Duration| recent.rate_max * time.as_secs_f64() / 3.0;
    let len_max = len_within(demand.timeout).max(LEN_MIN as f64);
    demand.patience.map_or(len_max, |it| len_max.min(len_within(it)))
}

/// Returns the longest wait for the steps of a burst that a write with this `timeout` can afford.
pub(super) fn step_time_max(timeout: Duration) -> Duration {
    STEP_TIME_MAX.min(timeout / STEPS_MIN)
}
