//! [`OnNode`]: openraft's runtime, on the node whose handler or task is running.

pub mod channels;
pub mod watch;

use std::future::Future;
use std::ops::{Add, AddAssign, Sub, SubAssign};
use std::time::Duration;

use chinwag::NodeRuntime;
use chinwag::node_runtime::{Elapsed, JoinError, JoinHandle, Sleep, Timeout};
use chinwag::protocol::time::{self, nanos};
use openraft::AsyncRuntime;
use rand::SeedableRng;
use rand::rngs::Xoshiro256PlusPlus;

/// The `AsyncRuntime` for `declare_raft_types!`. With it, openraft runs on whatever the node runs
/// on, also in the simulator, and its tasks end with the node.
///
/// # Panics
/// openraft asks for time and tasks without a handle, so each of its calls must be made in a
/// handler or a task of the node, or within `node.runtime().scope(..)`. Elsewhere it may panic, as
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
        NodeRuntime::current().spawn(future)
    }

    fn sleep(duration: Duration) -> Sleep {
        NodeRuntime::current().sleep(duration)
    }

    fn sleep_until(deadline: Instant) -> Sleep {
        NodeRuntime::current().sleep_until(deadline.on_node())
    }

    fn timeout<R, F: Future<Output = R> + Send>(duration: Duration, future: F) -> Timeout<F> {
        NodeRuntime::current().timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + Send>(deadline: Instant, future: F) -> Timeout<F> {
        NodeRuntime::current().timeout_at(deadline.on_node(), future)
    }

    fn is_panic(error: &JoinError) -> bool {
        *error == JoinError::Panicked
    }

    fn thread_rng() -> Xoshiro256PlusPlus {
        Xoshiro256PlusPlus::seed_from_u64(NodeRuntime::current().seed())
    }

    /// The node has its threads already.
    fn new(_threads: usize) -> Self {
        Self
    }

    /// Blocks the calling thread, which must not be one that runs the node. Call it within
    /// [`NodeRuntime::enter`].
    fn block_on<F: Future<Output = T>, T>(&mut self, future: F) -> T {
        futures_lite::future::block_on(future)
    }
}

/// A time on the node's monotonic clock, in nanoseconds. It is signed because that clock may begin
/// at zero, and openraft computes times before the present.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Instant(i128);

impl Instant {
    fn on_node(self) -> time::Instant {
        time::Instant::ZERO + (self - Self(0))
    }
}

impl openraft::Instant for Instant {
    fn now() -> Self {
        Self(NodeRuntime::current().now().mono.as_nanos().into())
    }
}

impl Add<Duration> for Instant {
    type Output = Self;

    fn add(self, duration: Duration) -> Self {
        Self(self.0 + i128::from(nanos(duration)))
    }
}

impl Sub<Duration> for Instant {
    type Output = Self;

    fn sub(self, duration: Duration) -> Self {
        Self(self.0 - i128::from(nanos(duration)))
    }
}

/// Zero if `earlier` is later, as for the standard library's instants.
impl Sub for Instant {
    type Output = Duration;

    fn sub(self, earlier: Self) -> Duration {
        Duration::from_nanos(u64::try_from((self.0 - earlier.0).max(0)).unwrap_or(u64::MAX))
    }
}

impl AddAssign<Duration> for Instant {
    fn add_assign(&mut self, duration: Duration) {
        *self = *self + duration;
    }
}

impl SubAssign<Duration> for Instant {
    fn sub_assign(&mut self, duration: Duration) {
        *self = *self - duration;
    }
}
