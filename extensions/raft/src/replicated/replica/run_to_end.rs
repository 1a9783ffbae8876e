//! [`run_to_end`]: lets work outlive its handler, without a task of its own in the usual case.

use chinwag::NodeRuntime;
use futures_lite::future::Boxed;

/// Awaits `future`. If this wait is cancelled, the future goes on as a task.
pub(super) async fn run_to_end<T: Send + 'static>(runtime: NodeRuntime, future: Boxed<T>) -> T {
    struct SpawnOnDrop<T: Send + 'static> {
        runtime: NodeRuntime,
        unfinished: Option<Boxed<T>>,
    }

    impl<T: Send + 'static> Drop for SpawnOnDrop<T> {
        fn drop(&mut self) {
            if let Some(future) = self.unfinished.take()
                && !self.runtime.has_ended()
            {
                self.runtime.spawn(async { drop(future.await) });
            }
        }
    }

    let mut guard = SpawnOnDrop { runtime, unfinished: None };
    let output = guard.unfinished.insert(future).await;
    guard.unfinished = None;
    output
}
