//! [`Window`]: how many loads or saves of one name may run at once.
//!
//! The right number is about four for a thin link or a small pool of connections, and thousands for
//! a distant database. So the window grows while calls take hardly longer than the quickest one,
//! and shrinks when they queue somewhere or fail.

use std::time::Duration;

/// The least and the first limit.
const LIMIT_MIN: usize = 4;

/// The time for which a call may queue in the network or the database, and still count as quick.
const QUEUE_TIME: Duration = Duration::from_millis(250);

/// The number of slow calls in a row at the least limit that shows that the database itself has
/// become slower.
const STREAK_MAX: usize = 8;

/// The rate in kB/s at which the state of a call is expected to travel at least.
const RATE_MIN: u64 = 100;

/// The most time that the size of its state adds to the [patience](Window::patience) with a call.
const TRAVEL_TIME_MAX: Duration = Duration::from_secs(5);

pub(super) struct Window {
    limit: usize,
    /// The time of a call that does not queue, once one has ended.
    base: Option<Duration>,
    /// The times of the latest calls, while they are all slow at the least limit.
    streak: Vec<Duration>,
}

impl Default for Window {
    fn default() -> Self {
        Self { limit: LIMIT_MIN, base: None, streak: Vec::new() }
    }
}

impl Window {
    pub(super) fn limit(&self) -> usize {
        self.limit
    }

    /// Returns the time after which a call with a state of `len` bytes counts as hanging.
    pub(super) fn patience(&self, len: usize) -> Duration {
        let travel_time = Duration::from_millis(len as u64 / RATE_MIN).min(TRAVEL_TIME_MAX);
        QUEUE_TIME + self.base.unwrap_or_default() * 4 + travel_time
    }

    /// Records a call that has succeeded after `time`, as one of `running` calls.
    pub(super) fn handle_success(&mut self, time: Duration, running: usize) {
        let base = self.base.map_or(time, |base| base.min(time));
        self.base = Some(base);

        if time <= base + base / 4 + QUEUE_TIME {
            self.streak.clear();
            // A limit that is not used proves nothing. One step for each call doubles it per round.
            if running * 2 > self.limit {
                self.limit += 1;
            }
        } else if self.limit > LIMIT_MIN {
            self.limit -= 1;
        } else {
            self.streak.push(time);
            if self.streak.len() == STREAK_MAX {
                self.base = self.streak.drain(..).min();
            }
        }
    }

    /// Records a call that has failed, or hangs.
    pub(super) fn handle_setback(&mut self) {
        self.limit = LIMIT_MIN.max(self.limit - 1);
    }
}
