//! Recognises a task that *spins*: it is always ready, and never waits. Each poll takes a
//! microsecond of true time while the world is busy.

use std::time::Duration;

use crate::base::time::SimTime;

/// The time for which a task must run without a wait.
pub(super) const SPINS_AFTER: Duration = Duration::from_secs(1);
/// The longest time between two polls that is no wait. It is below the shortest timer of tokio.
const GAP_MAX: Duration = Duration::from_micros(500);

/// The times at which a task was polled.
#[derive(Clone, Copy, Default)]
pub(super) struct Polls {
    pub(super) last_at: SimTime,
    /// The first poll after the task's last wait.
    resumed_at: SimTime,
}

impl Polls {
    pub(super) fn record(&mut self, now: SimTime) {
        if now.since(self.last_at) > GAP_MAX {
            self.resumed_at = now;
        }
        self.last_at = now;
    }

    pub(super) fn spins(self, now: SimTime) -> bool {
        now.since(self.last_at) <= GAP_MAX && now.since(self.resumed_at) >= SPINS_AFTER
    }
}
