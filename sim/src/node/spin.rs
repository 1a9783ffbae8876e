//! Recognises a task that *spins*: it is always ready, and never waits. Times are nanoseconds of
//! true time, of which each poll takes a microsecond while the world is busy.

/// The time for which a task must run without a wait.
pub(super) const SPINS_AFTER: u64 = 1_000_000_000;
/// The longest time between two polls that is no wait. It is below the shortest timer of tokio.
const GAP_MAX: u64 = 500_000;

/// The times at which a task was polled.
#[derive(Clone, Copy, Default)]
pub(super) struct Polls {
    pub(super) last_at: u64,
    /// The first poll after the task's last wait.
    resumed_at: u64,
}

impl Polls {
    pub(super) const fn record(&mut self, now: u64) {
        if now - self.last_at > GAP_MAX {
            self.resumed_at = now;
        }
        self.last_at = now;
    }

    pub(super) const fn spins(self, now: u64) -> bool {
        now - self.last_at <= GAP_MAX && now - self.resumed_at >= SPINS_AFTER
    }
}
