//! The threads that execute simulated runs. A simulated world stays on the thread that created it.

use std::ops::ControlFlow;
use std::panic::resume_unwind;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use tracing::subscriber::NoSubscriber;

/// Calls `work` on each of `items`, in order, on `jobs` new threads. Once `work` returns `Break`,
/// no further item starts, and the items in progress finish.
pub fn for_each<I: Iterator + Send>(
    items: I,
    jobs: usize,
    work: impl Fn(I::Item) -> ControlFlow<()> + Sync,
) {
    let left = Mutex::new(Some(items));
    // The lock is released before `work` runs, so that the threads work at the same time.
    let next_item = || lock(&left).as_mut()?.next();
    let worker = || {
        while let Some(item) = next_item() {
            if work(item).is_break() {
                *lock(&left) = None;
                return;
            }
        }
    };

    std::thread::scope(|scope| {
        for _ in 0..jobs.max(1) {
            drop(scope.spawn(with_subscriber(worker)));
        }
    });
}

/// Runs `work` on a new thread, outside any async runtime, and returns its result.
pub(crate) fn isolated<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    let joined = std::thread::scope(|scope| scope.spawn(with_subscriber(work)).join());
    joined.unwrap_or_else(|panic| resume_unwind(panic))
}

/// Wraps `work` so that it uses this thread's `tracing` subscriber when another thread runs it.
fn with_subscriber<T>(work: impl FnOnce() -> T) -> impl FnOnce() -> T {
    let subscriber = tracing::dispatcher::get_default(tracing::Dispatch::clone);

    // If this thread has no subscriber, set none, so that a test can still install a global one.
    let is_set = !subscriber.is::<NoSubscriber>();
    if is_set {
        // While a process has only one subscriber, `tracing` lets the first thread that reaches a
        // log statement decide whether it is enabled. A test without a subscriber would disable it
        // for all threads, so register a second subscriber.
        static SECOND: OnceLock<tracing::Dispatch> = OnceLock::new();
        SECOND.get_or_init(|| tracing::Dispatch::new(NoSubscriber::default()));
    }

    move || {
        let _guard =
            if is_set { Some(tracing::dispatcher::set_default(&subscriber)) } else { None };
        work()
    }
}

/// Locks `mutex`, and ignores poisoning. A run that has panicked is over, and its state is only
/// locked to be dropped.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_item_up_to_a_break_is_worked_on_once() {
        for (jobs, end) in [(0, 100), (1, u64::MAX), (4, 100), (4, u64::MAX)] {
            let done = Mutex::new(Vec::new());
            for_each(0..end, jobs, |item| {
                lock(&done).push(item);
                if item >= 200 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            });
            let mut done = done.into_inner().expect("nothing has panicked");
            done.sort_unstable();
            assert!(done.iter().copied().eq(0..done.len() as u64), "{done:?}");
            let expected = if end == 100 { 100..=100 } else { 201..=200 + jobs };
            assert!(expected.contains(&done.len()), "{} on {jobs} threads", done.len());
        }
    }
}
