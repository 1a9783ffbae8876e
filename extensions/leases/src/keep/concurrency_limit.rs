//! [`ConcurrencyLimit`]: how many loads or saves of one name may run at once.
//!
//! The right number is about four for a thin link or a small pool of connections, and thousands for
//! a distant database. So the limit grows while calls take hardly longer than they do without a
//! queue, and shrinks when they queue somewhere or fail. Single calls of a healthy database differ
//! widely, so only their average can show a queue.
//!
//! A node cannot tell the queue of other nodes from a database that has become slower. So it grows
//! its limit only while it adds hardly any time. Otherwise the nodes would outbid each other.

use std::time::Duration;

/// The least and the first limit.
const LIMIT_MIN: usize = 4;

/// The time up to which a call counts as quick, even if it has queued.
const QUEUE_TIME: Duration = Duration::from_millis(250);

/// The number of calls with a slow average at the least limit that shows that the database itself
/// has become slower.
const STREAK_MAX: u32 = 8;

/// The rate in kB/s at which the state of a call is expected to travel at least.
const RATE_MIN: u64 = 100;

/// The most time that the size of its state adds to the [timeout](ConcurrencyLimit::hang_timeout)
/// of a call.
const TRAVEL_TIME_MAX: Duration = Duration::from_secs(5);

pub(super) struct ConcurrencyLimit {
    limit: usize,
    /// The moving average of the calls' times, once one has ended.
    average: Option<Duration>,
    /// The average of calls that do not queue: the least one so far.
    base: Duration,
    /// The times of the latest calls, while their average is slow at the least limit.
    streak: Vec<Duration>,
}

impl Default for ConcurrencyLimit {
    fn default() -> Self {
        Self { limit: LIMIT_MIN, average: None, base: Duration::ZERO, streak: Vec::new() }
    }
}

impl ConcurrencyLimit {
    pub(super) fn limit(&self) -> usize {
        self.limit
    }

    /// Returns the time after which a call with a state of `len` bytes counts as hanging.
    pub(super) fn hang_timeout(&self, len: usize) -> Duration {
        let travel_time = Duration::from_millis(len as u64 / RATE_MIN).min(TRAVEL_TIME_MAX);
        QUEUE_TIME + self.average.unwrap_or_default() * 4 + travel_time
    }

    /// Records a call that has succeeded after `time`, as one of `running` calls.
    pub(super) fn handle_success(&mut self, time: Duration, running: usize) {
        let average = self.average.map_or(time, |average| (average * 7 + time) / 8);
        self.base = if self.average.is_some() { self.base.min(average) } else { average };
        self.average = Some(average);

        let quick_max = QUEUE_TIME.max(self.base + self.base / 16);
        if self.limit == LIMIT_MIN && average > quick_max {
            return self.extend_streak(time);
        }
        self.streak.clear();

        if average > self.base * 2 + QUEUE_TIME {
            self.limit -= 1;
        } else if time <= quick_max && running * 2 > self.limit {
            // A limit that is not used proves nothing. One step for each call doubles it per round.
            self.limit += 1;
        }
    }

    /// Records a call at the least limit, while calls are slow. So few calls cause no queue.
    fn extend_streak(&mut self, time: Duration) {
        self.streak.push(time);
        if self.streak.len() == STREAK_MAX as usize {
            self.base = self.streak.drain(..).sum::<Duration>() / STREAK_MAX;
            self.average = Some(self.base);
        }
    }

    /// Records a call that has failed, or hangs.
    pub(super) fn handle_setback(&mut self) {
        self.limit = LIMIT_MIN.max(self.limit - 1);
    }
}
