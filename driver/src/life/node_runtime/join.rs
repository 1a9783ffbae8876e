//! [`JoinHandle`]: the result of a task.

use std::fmt;
use std::future::Future;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};

use crate::base::debug_as_display;
use crate::base::runtime::BoxFuture;
use crate::base::sync::{TaskWaker, lock};
use crate::life::lifecycle::Life;

/// A future for the result of a task from [`NodeRuntime::spawn`](super::NodeRuntime::spawn). It is
/// ready once the task has ended and has been dropped. Dropping the handle leaves the task running.
pub struct JoinHandle<T> {
    joined: Arc<Joined<T>>,
    life: Arc<Life>,
}

struct Joined<T> {
    result: Mutex<Option<Result<T, JoinError>>>,
    is_finished: AtomicBool,
    is_aborted: AtomicBool,
    task: TaskWaker,
    waiter: TaskWaker,
}

impl<T> JoinHandle<T> {
    /// Cancels the task: it is dropped at its current `.await`. Does nothing if the task has ended.
    pub fn abort(&self) {
        self.joined.is_aborted.store(true, Ordering::SeqCst);
        self.joined.task.wake();
    }

    /// Returns whether the task has ended.
    pub fn is_finished(&self) -> bool {
        self.joined.is_finished.load(Ordering::SeqCst)
    }
}

impl<T> Future for JoinHandle<T> {
    type Output = Result<T, JoinError>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.joined.waiter.begin(cx.waker());
        if !self.is_finished() {
            return Poll::Pending;
        }
        if self.life.is_closed() {
            // After the node has ended, every new task ends at once. Yield now and then, so that a
            // loop that spawns and awaits tasks does not block the thread.
            ready!(self.life.quick_results.poll_extend(cx));
        }
        let result = lock(&self.joined.result).take();
        Poll::Ready(result.expect("a `JoinHandle` is not polled after it was ready"))
    }
}

impl<T> fmt::Debug for JoinHandle<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JoinHandle").field("is_finished", &self.is_finished()).finish()
    }
}

/// The reason why a task has no result.
#[derive(Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum JoinError {
    /// [`JoinHandle::abort`] was called.
    #[error("the task was aborted")]
    Aborted,
    /// The task panicked.
    #[error("the task panicked")]
    Panicked,
    /// The node ended first.
    #[error("the node ended before the task did")]
    NodeEnded,
}

debug_as_display!(JoinError);

/// Returns the task that runs `future`, and the handle for its result.
pub(super) fn joinable<T>(future: BoxFuture<T>, life: Arc<Life>) -> (Task<T>, JoinHandle<T>) {
    let joined = Arc::new(Joined {
        result: Mutex::new(None),
        is_finished: AtomicBool::new(false),
        is_aborted: AtomicBool::new(false),
        task: TaskWaker::default(),
        waiter: TaskWaker::default(),
    });
    (Task { future, finish: Finish(joined.clone()) }, JoinHandle { joined, life })
}

/// A spawned future that passes its result to a `JoinHandle`. `future` is dropped before `finish`,
/// so its resources are free when the handle wakes.
pub(super) struct Task<T> {
    future: BoxFuture<T>,
    finish: Finish<T>,
}

impl<T> Future for Task<T> {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let Self { future, finish: Finish(joined) } = &mut *self;
        joined.task.begin(cx.waker());
        let result = if joined.is_aborted.load(Ordering::SeqCst) {
            Err(JoinError::Aborted)
        } else {
            match catch_unwind(AssertUnwindSafe(|| future.as_mut().poll(cx))) {
                Ok(output) => Ok(ready!(output)),
                Err(panic) => {
                    *lock(&joined.result) = Some(Err(JoinError::Panicked));
                    // Pass the panic on to the runtime, so that a simulation fails.
                    resume_unwind(panic);
                }
            }
        };
        *lock(&joined.result) = Some(result);
        Poll::Ready(())
    }
}

/// A guard that marks the task as finished on drop, and wakes its `JoinHandle`. The result becomes
/// `NodeEnded` if the task has stored none.
struct Finish<T>(Arc<Joined<T>>);

impl<T> Drop for Finish<T> {
    fn drop(&mut self) {
        lock(&self.0.result).get_or_insert(Err(JoinError::NodeEnded));
        self.0.is_finished.store(true, Ordering::SeqCst);
        self.0.waiter.wake();
    }
}
