//! [`OnNode`]: openraft's runtime, on the node whose handler or task is running.

pub mod channels;
pub(crate) mod grid;
mod home;
mod instant;
pub mod watch;

use std::future::Future;
use std::time::Duration;

#[cfg(doc)]
use chinwag::NodeRuntime;
use chinwag::node_runtime::{Elapsed, JoinError, JoinHandle, Sleep, Timeout};
use openraft::AsyncRuntime;
use rand::SeedableRng;
use rand::rngs::Xoshiro256PlusPlus;

pub use self::instant::Instant;

/// The `AsyncRuntime` for `declare_raft_types!`. With it, openraft runs on whatever the node runs
/// on, also in the simulator, and its tasks end with the node.
///
/// Metrics can be printed, serialised and waited for in any task.
///
/// `sleep_until` and `timeout_at` can be late by half of their wait, up to 17 ms, so that many
/// groups wake together.
///
/// # Panics
/// openraft asks for timers and tasks without a handle. So make its other calls in a handler or a
/// task of the node, or within `node.runtime().scope(..)`. Elsewhere they may panic, as
/// [`NodeRuntime::current`] does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OnNode;

impl AsyncRuntime for OnNode {
    type JoinError = JoinError;
    type JoinHandle<T: Send + 'static> = JoinHandle<T>;
    type Sleep = Sleep;
    type Instant = Instant;
    type TimeoutError = Elapsed;
    type Timeout<R, T: Future<Output = R> + Send> = Timeout<T>;
    type ThreadLocalRng = Xoshiro256PlusPlus;
    type Mpsc = channels::Channels;
    type Oneshot = channels::Channels;
    type Mutex<T: Send + 'static> = channels::Mutex<T>;
    type Watch = watch::Watch;

    fn spawn<T>(future: T) -> JoinHandle<T::Output>
    where
        T: Future + Send + 'static,
        T::Output: Send + 'static,
    {
        home::runtime().spawn(future)
    }

    fn sleep(duration: Duration) -> Sleep {
        home::runtime().sleep(duration)
    }

    fn sleep_until(deadline: Instant) -> Sleep {
        let runtime = home::runtime();
        grid::sleep_until(&runtime, deadline.on(&runtime))
    }

    fn timeout<R, F: Future<Output = R> + Send>(duration: Duration, future: F) -> Timeout<F> {
        home::runtime().timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + Send>(deadline: Instant, future: F) -> Timeout<F> {
        let runtime = home::runtime();
        let deadline = grid::round_up(runtime.now().mono, deadline.on(&runtime));
        runtime.timeout_at(deadline, future)
    }

    fn is_panic(error: &JoinError) -> bool {
        *error == JoinError::Panicked
    }

    fn thread_rng() -> Xoshiro256PlusPlus {
        Xoshiro256PlusPlus::seed_from_u64(home::runtime().seed())
    }

    /// Ignores the number of threads, because the node's runtime has its threads already.
    fn new(_threads: usize) -> Self {
        Self
    }

    /// Blocks the calling thread, which must not be one that runs the node. Call it within
    /// [`NodeRuntime::enter`].
    fn block_on<F: Future<Output = T>, T>(&mut self, future: F) -> T {
        futures_lite::future::block_on(future)
    }
}
