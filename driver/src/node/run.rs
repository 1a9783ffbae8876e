//! [`Node::run`]: a node's life, from the program's set-up to the leave.

use std::error::Error;
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;

use crate::base::debug_as_display;
use crate::base::runtime::Boxed;
use crate::health::condition::ConditionStatus;
use crate::node::cut_work::CutWork;
use crate::node::handle::Node;

/// # Running a service
impl Node {
    /// Awaits `set_up`, and serves until `stop` completes or the process needs a restart. Then the
    /// node [leaves](Node::leave) and shuts down.
    ///
    /// ```
    /// # async fn fill_cache() -> std::io::Result<()> { Ok(()) }
    /// # use chinwag::error::RunError;
    /// # use chinwag::Node;
    /// # async fn example(node: Node, stop: impl Future) -> Result<(), RunError> {
    /// let set_up = async {
    ///     fill_cache().await?; // also open files, and add extensions and services
    ///     Ok(())
    /// };
    /// node.run(set_up, stop).await
    /// # }
    /// ```
    ///
    /// Call it right after the node's start. Until `set_up` has returned, the condition `set-up`
    /// waits, so [`Node::readiness`] is not met. [`Node::ready`] ignores that condition, so
    /// `set_up` can await it. The value that `set_up` returns is kept until the node has left. If
    /// the run ends earlier, `set_up` is dropped. For a function with another type of error, such
    /// as `anyhow::Result`, pass `async { Ok(set_up(&node).await?) }`.
    ///
    /// [`NodeRuntime::current`](crate::NodeRuntime::current) works inside `set_up`.
    ///
    /// Do not return a [work guard](Node::work_guard) from `set_up`, because the leave would wait
    /// for it. Blocking work in `set_up` delays the exit until that work ends.
    ///
    /// The process needs a restart when a [critical task](Node::spawn_critical) fails, when a
    /// started Raft replica ends with `Failed`, or when the store's file has a disk error other
    /// than a lack of space. A failed condition alone does not end the run. Nor does an eviction or
    /// an operator's leave, which a restart would undo.
    ///
    /// # Errors
    /// See [`RunError`]. Exit with a failure then, so that the process is restarted. The run also
    /// fails after `stop`, if a critical task fails during the leave, or if
    /// [`drain_timeout`](Node::drain_timeout) cuts off a critical task, the holder of a
    /// [work guard](Node::work_guard), or the handling of a one-way message. So it does if the
    /// leave loses the state of a kept slot (`docs/leases.md`).
    pub fn run<T>(
        &self,
        set_up: impl Future<Output = Result<T, Box<dyn Error + Send + Sync>>>,
        stop: impl Future,
    ) -> impl Future<Output = Result<(), RunError>> {
        // The condition is added before the first poll, so that the node is not ready in between.
        let condition = self.shared().conditions.add_set_up();
        self.shared().parts.begin_set_up();
        let mut set_up = Box::pin(self.runtime().scope(set_up));

        async move {
            let mut stop = pin!(stop);
            let mut failure = self.failure();
            // The set-up's value lives until the node has left.
            let mut set_up_value = None;

            // A fatal failure is polled first, so that it is reported even if `stop` is ready too.
            let outcome = poll_fn(|cx| {
                if let Poll::Ready(error) = failure.as_mut().poll(cx) {
                    return Poll::Ready(Err(error));
                }
                if set_up_value.is_none()
                    && let Poll::Ready(result) = set_up.as_mut().poll(cx)
                {
                    set_up_value = Some(result.map_err(RunError::SetUp)?);
                    self.shared().parts.end_set_up();
                    condition.end_set_up();
                }
                stop.as_mut().poll(cx).map(|_| Ok(()))
            })
            .await;

            // An unfinished set-up may hold guards, for which the leave would wait.
            drop(set_up);
            self.end_run(outcome).await
        }
    }

    /// Waits until a part needs a restart, or the node has ended.
    #[inline(never)]
    fn failure(&self) -> Boxed<'_, RunError> {
        let shared = self.shared();
        let mut at_change = shared.conditions.waiters.registration();
        let mut at_end = shared.node.life.owned.registration();
        Box::pin(poll_fn(move |cx| {
            at_change.register(cx.waker());
            at_end.register(cx.waker());
            match shared.conditions.fatal_failure() {
                Some(condition) => Poll::Ready(RunError::Failed(condition)),
                None if shared.node.life.is_closed() => Poll::Ready(RunError::Ended),
                None => Poll::Pending,
            }
        }))
    }

    /// Leaves and shuts down. An error in `outcome` takes precedence over one of the leave.
    #[inline(never)]
    fn end_run(&self, outcome: Result<(), RunError>) -> Boxed<'_, Result<(), RunError>> {
        Box::pin(async move {
            let conditions = &self.shared().conditions;
            if !self.is_leaving() {
                conditions.begin_leave_of_run();
            }
            let left = self.leave().await;
            let cut_work = CutWork::before_shutdown(self);
            self.shutdown().await;

            outcome?;
            let failure = conditions.task_failure().or_else(|| cut_work?.into_failure(self));
            if let Some(condition) = failure {
                return Err(RunError::Failed(condition));
            }
            left.map(drop).map_err(|_| RunError::Ended)
        })
    }
}

/// The error of [`Node::run`]. The node has shut down.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum RunError {
    /// The set-up has returned this error.
    #[error(transparent)]
    SetUp(Box<dyn Error + Send + Sync>),
    /// The part or task with this condition has failed, and works again only after a restart.
    /// Or `drain_timeout` has cut off the work that the condition names.
    #[error("{0}")]
    Failed(ConditionStatus),
    /// Other code has shut the node down, its task has panicked, or its runtime has ended.
    #[error("the node has ended unexpectedly: it was shut down, or its task has panicked")]
    Ended,
}

debug_as_display!(RunError);
