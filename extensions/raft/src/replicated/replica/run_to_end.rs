//! [`run_to_end`]: lets work outlive its handler, without a task of its own in the usual case.

use std::mem::DropGuard;

use chinwag::NodeRuntime;
use futures_lite::future::Boxed;

/// Awaits `future`. If this wait is cancelled, the future goes on as a task.
pub(super) async fn run_to_end<T: Send + 'static>(runtime: NodeRuntime, future: Boxed<T>) -> T {
    let mut unfinished = DropGuard::new(future, |future| {
        if !runtime.has_ended() {
            runtime.spawn(async { drop(future.await) });
        }
    });

    let output = unfinished.as_mut().await;
    drop(DropGuard::dismiss(unfinished));
    output
}
