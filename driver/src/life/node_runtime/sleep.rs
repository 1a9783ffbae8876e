//! [`Sleep`] and [`Timeout`]: waits on a node's clock.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};

use chinwag_core::time::Instant;

use crate::base::debug_as_display;
use crate::base::runtime::Alarm;
use crate::life::lifecycle::Life;
use crate::life::scope::Scope;

/// The future of [`NodeRuntime::sleep`](super::NodeRuntime::sleep).
#[must_use = "a future does nothing unless it is awaited"]
pub struct Sleep {
    /// The timer. Its mutex is never locked, and only makes the future `Sync`, as libraries
    /// require.
    alarm: Mutex<Alarm>,
    deadline: Instant,
    /// Whether the last poll was pending.
    has_waited: bool,
    life: Arc<Life>,
}

impl Sleep {
    pub(super) fn new(scope: &Scope, deadline: Instant) -> Self {
        let alarm = Mutex::new(Alarm::new(&*scope.runtime));
        Self { alarm, deadline, has_waited: false, life: scope.life.clone() }
    }

    /// Returns the point on the monotonic clock at which the wait ends.
    pub fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Changes the deadline, even after it has passed. The change takes effect at the next poll.
    pub fn reset(&mut self, deadline: Instant) {
        self.deadline = deadline;
    }
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let Self { alarm, deadline, has_waited, life } = &mut *self;
        let alarm = alarm.get_mut().unwrap_or_else(PoisonError::into_inner);
        let polled = match alarm.poll(cx, Some(*deadline)) {
            // The deadline had already passed. Yield now and then, so that a loop of such sleeps
            // does not block the thread.
            Poll::Ready(()) if !*has_waited => life.quick_results.poll_extend(cx),
            polled => polled,
        };
        *has_waited = polled.is_pending();
        polled
    }
}

impl fmt::Debug for Sleep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sleep").field("deadline", &self.deadline).finish_non_exhaustive()
    }
}

/// The future of [`NodeRuntime::timeout`](super::NodeRuntime::timeout). A result that is ready at
/// the deadline is returned.
#[must_use = "a future does nothing unless it is awaited"]
pub struct Timeout<F> {
    sleep: Sleep,
    future: Pin<Box<F>>,
}

impl<F> Timeout<F> {
    pub(super) fn new(sleep: Sleep, future: F) -> Self {
        Self { sleep, future: Box::pin(future) }
    }
}

impl<F: Future> Future for Timeout<F> {
    type Output = Result<F::Output, Elapsed>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        match self.future.as_mut().poll(cx) {
            Poll::Ready(output) => Poll::Ready(Ok(output)),
            Poll::Pending => Pin::new(&mut self.sleep).poll(cx).map(|()| Err(Elapsed)),
        }
    }
}

impl<F> fmt::Debug for Timeout<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Timeout").field("deadline", &self.sleep.deadline).finish_non_exhaustive()
    }
}

/// The error for a [`Timeout`] whose deadline has passed.
#[derive(Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[error("the time ran out")]
pub struct Elapsed;

debug_as_display!(Elapsed);
