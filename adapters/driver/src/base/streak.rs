//! [`Streak`]: makes a task yield that would otherwise never wait.

use std::future::poll_fn;
use std::mem::replace;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::{Context, Poll};

use crate::base::limits::STREAK_MAX;

/// Counts operations that did not have to wait. A task that never waits cannot be dropped, at its
/// deadline or at the end of its node, so a long streak is broken by a yield.
#[derive(Default)]
pub(crate) struct Streak(AtomicU32);

impl Streak {
    /// Counts an operation, or makes the task yield if there have been too many.
    pub(crate) fn poll_extend(&self, cx: &Context<'_>) -> Poll<()> {
        if self.0.fetch_add(1, Ordering::Relaxed) < STREAK_MAX {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        self.wait()
    }

    /// The same as a future. It yields at most once.
    pub(crate) async fn extend(&self) {
        let mut has_yielded = false;
        poll_fn(|cx| {
            if replace(&mut has_yielded, true) { Poll::Ready(()) } else { self.poll_extend(cx) }
        })
        .await;
    }

    /// Counts an operation. Returns `true`, and ends the streak, if the task has to yield first.
    #[inline]
    pub(crate) fn is_due(&self) -> bool {
        let is_due = self.0.fetch_add(1, Ordering::Relaxed) >= STREAK_MAX;
        if is_due {
            self.0.store(0, Ordering::Relaxed);
        }
        is_due
    }

    /// Ends the streak, because the task waits.
    pub(crate) fn wait<T>(&self) -> Poll<T> {
        self.0.store(0, Ordering::Relaxed);
        Poll::Pending
    }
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
