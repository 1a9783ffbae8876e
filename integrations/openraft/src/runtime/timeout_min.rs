//! Lets one of openraft's tasks lengthen its own timeouts.
//!
//! openraft has no setting for the timeout of a heartbeat, and uses the interval. But it sends the
//! heartbeats for each follower from a task that does nothing else.

use std::cell::Cell;
use std::time::Duration;

tokio::task_local! {
    static TIMEOUT_MIN: Cell<Duration>;
}

/// Gives `task` a minimum of its own, which begins at zero.
pub(super) fn scope<F: Future>(task: F) -> impl Future<Output = F::Output> {
    TIMEOUT_MIN.scope(Cell::default(), task)
}

/// Returns the minimum of the current task. It is zero if openraft has not spawned that task.
pub(super) fn get() -> Duration {
    TIMEOUT_MIN.try_with(Cell::get).unwrap_or_default()
}

/// Makes each timeout that the current task begins from now on last at least `time`.
pub(crate) fn set(time: Duration) {
    let _openraft_has_spawned_the_task = TIMEOUT_MIN.try_with(|min| min.set(time));
}
