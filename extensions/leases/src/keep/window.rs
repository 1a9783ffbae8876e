//! [`Window`]: how many loads or saves of one name may run at once.
//!
//! The right number is about four for a thin link or a small pool of connections, and thousands for
//! a distant database. So the window grows while calls take hardly longer than they do without a
//! queue, and shrinks when they queue somewhere or fail. Single calls of a healthy database differ
//! widely, so only their average can show a queue.

use std::time::Duration;

/// The least and the first limit.
const LIMIT_MIN: usize = 4;

/// The time for which a call may queue in the network or the database, and still count as quick.
const QUEUE_TIME: Duration = Duration::from_millis(250);

/// The number of calls with a slow average at the least limit that shows that the database itself
/// has become slower.
const STREAK_MAX: usize = 8;

/// The rate in kB/s at which the state of a call is expected to travel at least.
const RATE_MIN: u64 = 100;

/// The most time that the size of its state adds to the [patience](Window::patience) with a call.
const TRAVEL_TIME_MAX: Duration = Duration::from_secs(5);

pub(super) struct Window {
    limit: usize,
    /// The moving average of the calls' times, once one has ended.
    average: Option<Duration>,
    /// The average of calls that do not queue: the least one so far.
    base: Duration,
    /// The number of calls in a row with a slow average at the least limit.
    streak: usize,
}

impl Default for Window {
    fn default() -> Self {
        Self { limit: LIMIT_MIN, average: None, base: Duration::ZERO, streak: 0 }
    }
}

impl Window {
    pub(super) fn limit(&self) -> usize {
        self.limit
    }

    /// Returns the time after which a call with a state of `len` bytes counts as hanging.
    pub(super) fn patience(&self, len: usize) -> Duration {
        let travel_time = Duration::from_millis(len as u64 / RATE_MIN).min(TRAVEL_TIME_MAX);
        QUEUE_TIME + self.base * 4 + travel_time
    }

    /// Records a call that has succeeded after `time`, as one of `running` calls.
    pub(super) fn handle_success(&mut self, time: Duration, running: usize) {
        let average = self.average.map_or(time, |average| (average * 7 + time) / 8);
        self.base = if self.average.is_some() { self.base.min(average) } else { average };
        self.average = Some(average);

        if average > self.base * 2 + QUEUE_TIME {
            return self.handle_queue(average);
        }

        // A limit that is not used proves nothing. One step for each call doubles it per round.
        self.streak = 0;
        let is_quick = time <= self.base + self.base / 4 + QUEUE_TIME;
        if is_quick && running * 2 > self.limit {
            self.limit += 1;
        }
    }

    /// Records that calls take the time `average`, which is much longer than without a queue.
    fn handle_queue(&mut self, average: Duration) {
        if self.limit > LIMIT_MIN {
            self.limit -= 1;
            return;
        }

        // So few calls cause no queue.
        self.streak += 1;
        if self.streak == STREAK_MAX {
            self.streak = 0;
            self.base = average;
        }
    }

    /// Records a call that has failed, or hangs.
    pub(super) fn handle_setback(&mut self) {
        self.limit = LIMIT_MIN.max(self.limit - 1);
    }
}
