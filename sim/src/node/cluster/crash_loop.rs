//! [`Failures`]: the errors with which the processes of one host have exited unasked.

use std::time::Duration;

use crate::base::time::SimTime;

/// The time after `calm` in which a process may fail because of the faults before it.
pub(super) const EXCUSED_FOR: Duration = Duration::from_secs(10);
/// The time after `calm` from which [`LATE_COUNT_MIN`] failures are a loop, however irregular.
const LATE_AFTER: Duration = Duration::from_mins(1);
const LATE_COUNT_MIN: usize = 3;

/// The failures of one host, oldest first.
#[derive(Default)]
pub(super) struct Failures(pub(super) Vec<Failure>);

pub(super) struct Failure {
    pub(super) started_at: SimTime,
    pub(super) exited_at: SimTime,
    pub(super) restart_at: SimTime,
    pub(super) error: String,
}

impl Failures {
    /// Returns whether the host has failed, and its next process has not yet had twice as long.
    pub(super) fn may_recur(&self, now: SimTime) -> bool {
        self.0.last().is_some_and(|failure| {
            now.since(failure.exited_at) / 2 < failure.restart_at.since(failure.started_at)
        })
    }

    /// Returns the last error if the host is in a crash loop. A process from before `calm_at` does
    /// not count, because it may notice a fault at any later time.
    pub(super) fn find_loop(&self, calm_at: SimTime, now: SimTime) -> Option<&str> {
        let since_calm = &self.0[self.0.partition_point(|failure| failure.started_at < calm_at)..];
        let [.., _, last] = since_calm else { return None };
        let continues = last.exited_at >= calm_at + EXCUSED_FOR && self.may_recur(now);
        let late = since_calm.iter().filter(|failure| failure.exited_at >= calm_at + LATE_AFTER);
        (continues || late.count() >= LATE_COUNT_MIN).then_some(&last.error)
    }
}
