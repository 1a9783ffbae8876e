//! [`OwnedTask`]: a task that ends with its node.

use std::any::Any;
use std::future::Future;
use std::panic::{AssertUnwindSafe, Location, catch_unwind, resume_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use crate::base::runtime::BoxFuture;
use crate::life::lifecycle::{Alive, Life};
use crate::life::scope::{Scope, Scoped};
use crate::life::state::NodeState;

/// A task that is cancelled when its node ends. [`Node::shutdown`] waits until the task's future is
/// dropped, so its resources are free when `shutdown` returns.
///
/// [`Node::shutdown`]: crate::Node::shutdown
pub(crate) struct OwnedTask {
    /// The wrapped future, or `None` once it has finished or been cancelled.
    future: Option<BoxFuture<()>>,
    /// The task's key in `Life::owned`, the list that the node's end wakes, and the waker
    /// registered there. The node ends only once, so only a changed waker needs registering again.
    key: Option<(u64, Waker)>,
    life: Arc<Life>,
    /// The code that has spawned the task.
    place: &'static Location<'static>,
    _alive: Alive,
}

impl OwnedTask {
    /// Runs `future` on the node's runtime until it is done or the node has ended.
    #[track_caller]
    pub(crate) fn spawn(node: &Arc<NodeState>, future: BoxFuture<()>) {
        Self::spawn_on(&node.tasks, future);
    }

    /// Runs `future` on the runtime of `scope` until it is done or the scope's node has ended.
    #[track_caller]
    pub(crate) fn spawn_on(scope: &Arc<Scope>, future: BoxFuture<()>) {
        let life = scope.life.clone();
        let place = Location::caller();
        let task = Self { future: Some(future), key: None, _alive: Alive::new(&life), life, place };
        let task = Scoped::new(scope.clone(), task);
        scope.runtime.spawn_from(Box::pin(task), place);
    }

    /// Registers `waker` to be woken when the node ends, unless it is already registered.
    fn register(&mut self, waker: &Waker) {
        if self.key.as_ref().is_some_and(|(_, known)| known.will_wake(waker)) {
            return;
        }
        let key = self.key.take().map(|(key, _)| key);
        let key = self.life.owned.insert(key, waker);
        self.key = Some((key, waker.clone()));
    }
}

impl Future for OwnedTask {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        // Register before checking the node, so that its end is not missed.
        self.register(cx.waker());
        if self.life.is_closed() {
            self.future = None;
            return Poll::Ready(());
        }
        let Some(future) = &mut self.future else { return Poll::Ready(()) };
        match catch_unwind(AssertUnwindSafe(|| future.as_mut().poll(cx))) {
            Ok(polled) => std::task::ready!(polled),
            Err(panic) => {
                report_panic(self.place, &*panic);
                // Pass the panic on to the runtime, so that a simulation fails.
                resume_unwind(panic);
            }
        }
        self.future = None;
        Poll::Ready(())
    }
}

/// Logs and counts the panic of the current task, which was spawned at `place`.
#[cold]
fn report_panic(place: &Location<'_>, panic: &(dyn Any + Send)) {
    let Some(scope) = Scope::current() else { return };
    scope.count_panic();
    tracing::error!(
        target: "chinwag::node",
        local = %scope.id,
        panic = panic_message(panic),
        "the task that was spawned at {place} has panicked"
    );
}

pub(crate) fn panic_message(panic: &(dyn Any + Send)) -> &str {
    let formatted = panic.downcast_ref::<String>().map(String::as_str);
    formatted.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("it has no message")
}

impl Drop for OwnedTask {
    fn drop(&mut self) {
        if let Some((key, _)) = self.key.take() {
            self.life.owned.remove(key);
        }
    }
}
