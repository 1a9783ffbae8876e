//! Points: named places in a program, which the simulator counts and aims its faults at.

use crate::base::observer;

/// Names a place in async code for the simulator. In a real program it does nothing, and costs a
/// load and a branch.
///
/// The simulator counts the seeds that reach the point, and shows it in the report of a failure.
/// Its chaos may stall the task here, or take the point as a cue to crash or cut off a host.
///
/// Put a point into each branch for a rare event, and between two steps that must both happen:
///
/// ```
/// # async fn debit() {}
/// # async fn credit() {}
/// async fn transfer() {
///     debit().await;
///     chinwag::point("debited, but not credited").await;
///     credit().await;
/// }
/// ```
///
/// Places with the same name count as one point. [The guide] shows how a test demands one.
///
/// [The guide]: https://github.com/chinwag-rs/chinwag/blob/main/docs/simulation.md#points
pub async fn point(name: &'static str) {
    let stall = observer::installed().and_then(|observer| observer.reach_point(name));
    if let Some(stall) = stall {
        stall.await;
    }
}

/// Names a place like [`point`], in code that cannot await. No task is stalled here.
///
/// If the simulator crashes the process at this point, the code still runs on to its next `await`.
/// But it can no longer send anything, and its disk fails. It can still change memory that it
/// shares with the story. So the story may see a disk error from a crashed process, and must not
/// treat that error as a bug.
#[inline]
pub fn plain_point(name: &'static str) {
    if let Some(observer) = observer::installed() {
        observer.reach_plain_point(name);
    }
}
