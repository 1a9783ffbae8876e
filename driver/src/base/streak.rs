//! [`Streak`]: makes a task yield that would otherwise never wait.

use std::future::poll_fn;
use std::mem::replace;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::{Context, Poll};

use crate::base::limits::STREAK_MAX;

/// A count of consecutive operations that completed without waiting, which forces a yield after
/// `STREAK_MAX`. A task that never yields cannot be dropped at its deadline or its node's end.
#[derive(Default)]
pub(crate) struct Streak(AtomicU32);

impl Streak {
    /// Counts an operation and returns `Ready`. After `STREAK_MAX` in a row, wakes the task and
    /// returns `Pending` instead, so that the task yields.
    pub(crate) fn poll_extend(&self, cx: &Context<'_>) -> Poll<()> {
        if self.0.fetch_add(1, Ordering::Relaxed) < STREAK_MAX {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        self.wait()
    }

    /// Counts an operation, and yields once if there have been `STREAK_MAX` in a row.
    pub(crate) async fn extend(&self) {
        let mut has_yielded = false;
        poll_fn(|cx| {
            if replace(&mut has_yielded, true) { Poll::Ready(()) } else { self.poll_extend(cx) }
        })
        .await;
    }

    /// Counts an operation. Returns `true` and resets the count if the task must yield first.
    #[inline]
    pub(crate) fn is_due(&self) -> bool {
        let is_due = self.0.fetch_add(1, Ordering::Relaxed) >= STREAK_MAX;
        if is_due {
            self.0.store(0, Ordering::Relaxed);
        }
        is_due
    }

    /// Resets the count and returns `Pending`, for an operation that has to wait.
    pub(crate) fn wait<T>(&self) -> Poll<T> {
        self.0.store(0, Ordering::Relaxed);
        Poll::Pending
    }
}

/// Awaits `attempt`, and yields once if it fails, so that a retry loop does not block the thread.
/// This is for the start of a node, which has no [`Streak`] yet.
pub(crate) async fn yield_on_error<T, E>(
    attempt: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    let result = attempt.await;
    if result.is_err() {
        yield_now().await;
    }
    result
}

/// Lets the runtime poll other tasks once.
pub(crate) async fn yield_now() {
    let mut has_yielded = false;
    poll_fn(|cx| {
        if replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}
