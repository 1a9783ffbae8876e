//! Tasks that the program cannot do without.

use std::error::Error;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, Location, catch_unwind};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

use chinwag_core::__driver::drain::Phase;
use chinwag_core::rpc::Status;

use crate::base::caught_panic::record_caught_panic;
use crate::base::runtime::BoxFuture;
use crate::life::lifecycle::Life;
use crate::life::node_runtime::NodeRuntime;
use crate::life::owned_task::{OwnedTask, panic_message};
use crate::life::task_guard::TaskGuard;
use crate::node::handle::Node;
use crate::node::readiness::NotReady;

type TaskResult = Result<(), Box<dyn Error + Send + Sync>>;

impl Node {
    /// Runs a task that the program cannot do without, such as a worker loop or an HTTP server.
    ///
    /// ```
    /// # async fn next_job() -> std::io::Result<()> { Ok(()) }
    /// # fn example(node: &chinwag::Node) {
    /// let own = node.clone();
    /// node.spawn_critical("worker", async move {
    ///     while !own.is_leaving() {
    ///         next_job().await?;
    ///     }
    ///     Ok(())
    /// });
    /// # }
    /// ```
    ///
    /// A leave waits for the task as for a [work guard](Node::work_guard), also if the task is
    /// spawned during the leave. So **the task must end** when [`Node::leaving`] returns, or when
    /// its lease is ending. A task that serves handlers, or flushes what they have written, awaits
    /// [`WorkGuard::drained`](crate::cluster::WorkGuard::drained) instead. An eviction and
    /// [`Node::shutdown`] do not wait for the task.
    ///
    /// If the task panics or returns an error, the condition `task NAME` fails. [`Node::run`] then
    /// leaves, and returns the error with that name. It also returns a failure during its own
    /// leave. After an eviction, or a leave that `run` has not begun, a failure is only logged,
    /// because a restart would undo an operator's decision. A task that returns `Ok` ends nothing.
    /// A panic is caught only if it unwinds: with `panic = "abort"` it ends the process at once.
    ///
    /// A task also fails if it is still running when the `drain_timeout` of `run`'s leave passes.
    /// A [`NotReady`] that the leave has caused is no failure, unless the task then held a work
    /// guard or had awaited `drained`. Such a task has not done its last work. Any other error
    /// during the leave is a failure, even a `Status` that was made from that `NotReady`.
    ///
    /// For a future with another type of error, write `async move { Ok(future.await?) }`. In the
    /// other direction, `anyhow::Error::from_boxed` converts the boxed error. Code without a `Node`
    /// calls `NodeRuntime::current().spawn_critical(..)`.
    #[track_caller]
    pub fn spawn_critical(
        &self,
        name: impl Into<String>,
        task: impl Future<Output = Result<(), Box<dyn Error + Send + Sync>>> + Send + 'static,
    ) {
        self.runtime().spawn_critical(name, task);
    }

    /// Fails the condition of the task `name`, unless an operator has ended this node's membership.
    fn handle_task_failure(&self, name: &str, reason: String) {
        let conditions = &self.shared().conditions;
        let is_leaving_by_order = self.is_leaving() && !conditions.is_run_leaving();
        if !is_leaving_by_order && !self.is_evicted() {
            conditions.fail_task(name, reason);
        }
    }
}

impl NodeRuntime {
    /// Runs a task that the program cannot do without, as [`Node::spawn_critical`]. A guest has no
    /// leave and no `run`, so it only logs a failure.
    #[track_caller]
    pub fn spawn_critical(
        &self,
        name: impl Into<String>,
        task: impl Future<Output = Result<(), Box<dyn Error + Send + Sync>>> + Send + 'static,
    ) {
        self.spawn_critical_boxed(name.into(), Box::pin(task));
    }

    #[track_caller]
    #[inline(never)]
    fn spawn_critical_boxed(&self, name: String, task: BoxFuture<TaskResult>) {
        let place = Location::caller();
        let scope = self.scope.clone();

        // The guard is taken before the task first runs, so that a leave which begins now waits for
        // it.
        let guard = TaskGuard::new(&scope.life, &name);
        let supervise = async move {
            if let Err(error) = outcome(task, &guard, || scope.count_panic()).await
                && !is_stopped_by_leave(&*error, &guard, &scope.life)
            {
                let reason = describe(error);
                tracing::error!(
                    target: "chinwag::node",
                    local = %scope.id, %place, reason, "the task {name:?} has failed"
                );
                if let Some(node) = Node::current() {
                    node.handle_task_failure(&name, reason);
                }
            }

            // The leave may end only now that the failure is recorded.
            drop(guard);
        };

        OwnedTask::spawn_on(&self.scope, Box::pin(supervise));
    }
}

/// Awaits `task`, and turns its panic into an error.
async fn outcome(
    task: BoxFuture<TaskResult>,
    guard: &Arc<TaskGuard>,
    on_panic: impl Fn(),
) -> TaskResult {
    // The wrapper drops the task in its last poll, so that `guard` sees its work guards go.
    #[expect(clippy::redundant_async_block, reason = "it decides when the task is dropped")]
    let mut task = pin!(async move { task.await });
    poll_fn(move |cx| {
        let poll = || guard.enter(|| task.as_mut().poll(cx));
        catch_unwind(AssertUnwindSafe(poll)).unwrap_or_else(|panic| {
            record_caught_panic();
            on_panic();
            Poll::Ready(Err(format!("it panicked: {}", panic_message(&*panic)).into()))
        })
    })
    .await
}

/// Returns whether `error` only says that the node's leave has ended a wait for readiness. If the
/// task had a work guard, such an error means that it has not done its last work.
fn is_stopped_by_leave(error: &(dyn Error + 'static), guard: &TaskGuard, life: &Life) -> bool {
    let is_leaving = life.leave.has_reached(Phase::Begun);
    let has_work_left = guard.has_drained() || guard.has_held_work_guard();
    is_leaving && !has_work_left && NotReady::is_due_to_leave(error)
}

/// Returns the text of `error` and of its sources.
fn describe(error: Box<dyn Error + Send + Sync>) -> String {
    match error.downcast::<Status>() {
        Ok(status) => status.to_string(),
        Err(error) => Status::from_error(error).message,
    }
}
