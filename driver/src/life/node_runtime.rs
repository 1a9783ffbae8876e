//! [`NodeRuntime`]: a node's time, tasks and randomness, for libraries that run on it.

mod join;
mod sleep;

use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use chinwag_core::id::NodeId;
use chinwag_core::rng::Rng;
use chinwag_core::time::{Instant, Now};

pub use self::join::{JoinError, JoinHandle};
pub use self::sleep::{Elapsed, Sleep, Timeout};
use crate::life::owned_task::OwnedTask;
use crate::life::scope::{Scope, Scoped};

/// The time, tasks and randomness of one node. Code that takes them from here runs unchanged on
/// every runtime, and repeats exactly in the simulator.
///
/// It is cheap to clone, works on any thread, and does not keep the node alive.
/// [`Node::runtime`](crate::Node::runtime) returns it. Handlers and tasks of the node need no
/// handle: they call [`NodeRuntime::current`].
///
/// ```
/// use std::time::Duration;
///
/// use chinwag::NodeRuntime;
///
/// /// A part of a library that knows nothing of nodes.
/// async fn back_off() {
///     let runtime = NodeRuntime::current();
///     let jitter = Duration::from_micros(runtime.rng().below_u64(1_000));
///     runtime.sleep(jitter).await;
/// }
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let node = chinwag::tokio::Node::builder(1, "127.0.0.1:0".parse()?).start().await?;
/// node.runtime().spawn(back_off()).await?;
/// node.runtime().scope(back_off()).await;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct NodeRuntime {
    pub(crate) scope: Arc<Scope>,
}

impl NodeRuntime {
    pub(crate) fn new(scope: &Arc<Scope>) -> Self {
        Self { scope: scope.clone() }
    }

    /// Returns the runtime of the node whose handler or task calls this.
    ///
    /// # Panics
    /// Where [`NodeRuntime::try_current`] returns `None`.
    #[track_caller]
    pub fn current() -> Self {
        Self::try_current().expect(
            "this code runs in no handler or task of a node: start it with `Node::spawn`, or wrap \
             it in `node.runtime().scope(..)`",
        )
    }

    /// Returns the runtime of the node whose code calls this: a handler, a task that was spawned
    /// on the node, the `init` of an extension, the set-up of [`Node::run`](crate::Node::run), or
    /// code inside of [`scope`](Self::scope) or [`enter`](Self::enter). Returns `None` elsewhere,
    /// as in a task of `tokio::spawn`.
    pub fn try_current() -> Option<Self> {
        Scope::current().map(|scope| Self { scope })
    }

    /// Wraps `future` so that this runtime is the [current](Self::current) one whenever the future
    /// is polled or dropped.
    pub fn scope<F: Future>(&self, future: F) -> impl Future<Output = F::Output> + use<F> {
        Scoped::new(self.scope.clone(), Box::pin(future))
    }

    /// Runs `work` with this runtime as the [current](Self::current) one.
    pub fn enter<T>(&self, work: impl FnOnce() -> T) -> T {
        self.scope.enter(work)
    }

    /// Returns the id of the node.
    pub fn id(&self) -> NodeId {
        self.scope.id
    }

    /// Returns whether the node has ended. An ended node runs no tasks.
    pub fn has_ended(&self) -> bool {
        self.scope.life.is_closed()
    }

    /// Returns the time on the node's clocks.
    pub fn now(&self) -> Now {
        self.scope.runtime.now()
    }

    /// Waits for `time`. The wait ends early only if the async runtime has ended and has no timers
    /// any more.
    pub fn sleep(&self, time: Duration) -> Sleep {
        self.sleep_until(self.now().mono + time)
    }

    /// Waits as [`NodeRuntime::sleep`] does, until `deadline` on the monotonic clock.
    pub fn sleep_until(&self, deadline: Instant) -> Sleep {
        Sleep::new(&self.scope, deadline)
    }

    /// Waits for `future`, or fails with [`Elapsed`] after `time`.
    pub fn timeout<F: Future>(&self, time: Duration, future: F) -> Timeout<F> {
        Timeout::new(self.sleep(time), future)
    }

    /// Waits for `future` as [`NodeRuntime::timeout`] does, until `deadline` on the monotonic
    /// clock.
    pub fn timeout_at<F: Future>(&self, deadline: Instant, future: F) -> Timeout<F> {
        Timeout::new(self.sleep_until(deadline), future)
    }

    /// Counts an operation that has ended without a wait, and yields to the async runtime once in
    /// [`STREAK_MAX`](crate::limits::STREAK_MAX) of them.
    ///
    /// An extension awaits it before an `async` method fails because the node has ended. A task
    /// that repeats the method would otherwise never yield, and its process could not exit.
    pub async fn cooperate(&self) {
        self.scope.life.quick_results.extend().await;
    }

    /// [`NodeRuntime::cooperate`] for hand-written futures and streams.
    pub fn poll_cooperate(&self, cx: &Context<'_>) -> Poll<()> {
        self.scope.life.quick_results.poll_extend(cx)
    }

    /// Runs a task until it is done or the node ends, as [`Node::spawn`](crate::Node::spawn), and
    /// returns a handle for its result. Dropping the handle leaves the task running.
    #[track_caller]
    pub fn spawn<F>(&self, task: F) -> JoinHandle<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        let (task, handle) = join::joinable(Box::pin(task), self.scope.life.clone());
        OwnedTask::spawn_on(&self.scope, Box::pin(task));
        handle
    }

    /// Returns a new random seed for a generator. In the simulator it is derived from the
    /// simulation's seed. Do not use it for secrets.
    pub fn seed(&self) -> u64 {
        self.scope.runtime.seed()
    }

    /// Returns a generator with a new [`seed`](Self::seed).
    pub fn rng(&self) -> Rng {
        Rng::new(self.seed())
    }
}

impl fmt::Debug for NodeRuntime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeRuntime").field("id", &self.id()).finish_non_exhaustive()
    }
}
