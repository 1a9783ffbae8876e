//! Whole remote calls for a counter of instructions: both sides and their sockets, on one thread.
//!
//! Under callgrind everything takes fifty times as long, so every handler would count as long and
//! run in a task. The nodes therefore get a clock that does not show how long their work takes.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};

use chinwag::protocol::time::{Instant, Now, WallTime};
use chinwag::runtime::{BoxFuture, Listener, Runtime, Stream, Timer, UdpSocket};
use chinwag_tokio::Tokio;

use super::contender::{Caller, Kind, Setup};
use super::floor::Floor;
use super::node::{NewClient, RawBytes, Typed, Waiting};

/// The calls before the count begins. After them, each member runs short handlers in the
/// connection's task, and sick members are ejected.
const WARM_UP: u64 = 2_000;

/// A function with the arguments of [`calls`].
type Calls = fn(usize, usize, u64);

/// The contenders whose instructions are counted.
pub(crate) const COUNTED: [(Kind, Calls); 5] = [
    (Kind::FLOOR, calls::<Floor>),
    (Kind::RAW, calls::<RawBytes>),
    (Kind::TYPED, calls::<Typed>),
    (Kind::WAITING, calls::<Waiting>),
    (Kind::NEW_CLIENT, calls::<NewClient>),
];

/// Runs `callers` callers on one connection. Each makes `count` calls of `size` bytes.
fn calls<S: Setup>(callers: usize, size: usize, count: u64) {
    let start = async |runtime| {
        let setup = S::start(runtime, 1).await;
        let caller = setup.caller(0, size);
        (setup, caller)
    };
    calls_of(start, callers, count);
}

/// Runs `callers` clones of the caller that `start` returns beside its servers. Each makes `count`
/// calls.
pub(super) fn calls_of<S, C: Caller>(
    start: impl AsyncFnOnce(Arc<dyn Runtime>) -> (S, C),
    callers: usize,
    count: u64,
) {
    let host = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let host = host.expect("a runtime");
    let clock = Arc::new(Stepped {
        tokio: Tokio::new(host.handle().clone()),
        since: Arc::default(),
        readings: AtomicU64::new(0),
    });
    let servers = host.block_on(async {
        let (servers, mut caller) = start(clock.clone()).await;
        caller.call().await;
        clock.since.get_or_init(|| clock.tokio.now());
        run(&caller, callers, WARM_UP / callers as u64).await;
        begin_counting();
        run(&caller, callers, count).await;
        servers
    });
    // The cost of ending a cluster varies, and the process exits next.
    std::mem::forget((servers, host));
}

async fn run<C: Caller>(caller: &C, callers: usize, count: u64) {
    let call = |mut caller: C| async move {
        for _ in 0..count {
            caller.call().await;
        }
    };
    let tasks: Vec<_> = (0..callers).map(|_| tokio::spawn(call(caller.clone()))).collect();
    for task in tasks {
        task.await.expect("every call is answered");
    }
}

/// Marks where callgrind resets its count, because the cost of forming a cluster varies.
#[inline(never)]
fn begin_counting() {
    std::hint::black_box("begin_counting");
}

/// A tokio runtime whose clock advances by one microsecond per reading once `since` is set.
struct Stepped {
    tokio: Tokio,
    since: Arc<OnceLock<Now>>,
    readings: AtomicU64,
}

impl Runtime for Stepped {
    fn now(&self) -> Now {
        // The real clock is read in any case, since that is part of the cost.
        let real = self.tokio.now();
        let Some(since) = self.since.get() else { return real };
        let passed = 1_000 * self.readings.fetch_add(1, Relaxed);
        let mono = Instant::from_nanos(since.mono.as_nanos() + passed);
        Now { mono, wall: WallTime::from_nanos(since.wall.as_nanos() + passed) }
    }

    fn seed(&self) -> u64 {
        self.tokio.seed()
    }

    fn spawn(&self, task: BoxFuture<()>) {
        self.tokio.spawn(task);
    }

    fn timer(&self) -> Box<dyn Timer> {
        Box::new(SteppedTimer { tokio: self.tokio.timer(), since: self.since.clone() })
    }

    fn bind_udp(&self, addr: SocketAddr) -> BoxFuture<io::Result<Box<dyn UdpSocket>>> {
        self.tokio.bind_udp(addr)
    }

    fn listen(&self, addr: SocketAddr) -> BoxFuture<io::Result<Box<dyn Listener>>> {
        self.tokio.listen(addr)
    }

    fn connect(&self, addr: SocketAddr) -> BoxFuture<io::Result<Box<dyn Stream>>> {
        self.tokio.connect(addr)
    }

    fn lookup(&self, name: &str) -> BoxFuture<io::Result<Vec<SocketAddr>>> {
        self.tokio.lookup(name)
    }
}

/// A timer that never expires once the clock is stepped: by that clock it would be early.
struct SteppedTimer {
    tokio: Box<dyn Timer>,
    since: Arc<OnceLock<Now>>,
}

impl Timer for SteppedTimer {
    fn reset(&mut self, deadline: Instant) {
        self.tokio.reset(deadline);
    }

    fn poll_expired(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let polled = self.tokio.poll_expired(cx);
        if self.since.get().is_some() { Poll::Pending } else { polled }
    }
}
