//! [`Contender`], the interface for measuring calls, and the list of its implementations.

use std::any::Any;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use chinwag::Runtime;
use chinwag_tokio::Tokio;

use super::floor::{Floor, FloorRaw, FloorTls, FloorVec};
use super::measure::{self, Throughput};
use super::mesh::{self, Mixed};
use super::node::{Encrypted, NewClient, OneWay, RawBytes, Typed, TypedVec, Waiting};
use super::pingpong::on_smol::PingPong as PingPongSmol;
use super::pingpong::on_tokio::PingPong;
use super::{CONNECTIONS, in_flight};
use crate::table::Role;

/// Servers and connections to them.
pub trait Setup: Send + Sync + Sized + 'static {
    /// The type of its callers.
    type Caller: Caller;

    /// Starts servers on `runtime`, and opens `connections` connections to them.
    fn start(runtime: Arc<dyn Runtime>, connections: usize) -> impl Future<Output = Self> + Send;

    /// A caller on one of the connections, whose payload has `size` bytes.
    fn caller(&self, connection: usize, size: usize) -> Self::Caller;
}

/// One of the callers on a connection. Its clones share the connection.
pub trait Caller: Clone + Send + 'static {
    /// Makes one call, and returns once the whole reply has arrived and been checked.
    fn call(&mut self) -> impl Future<Output = ()> + Send;
}

/// A contender in the tables of the echo.
#[derive(Clone, Copy, Debug)]
pub struct Kind {
    /// Its name on the command line.
    pub(crate) name: &'static str,
    /// Its name in tables.
    pub(crate) label: &'static str,
    pub(crate) role: Role,
    /// Starts the contender, on two threads of its own unless its description says otherwise.
    pub(super) start: fn() -> Box<dyn Contender>,
    /// Whether it takes more than one call at a time.
    pub(super) is_multiplexed: bool,
    /// Whether its calls have replies. If not, only its throughput is meaningful.
    pub(super) has_answers: bool,
}

impl Kind {
    /// The baseline of the tables, with the messages of [`Kind::TYPED`]: see `floor.rs`.
    pub(super) const FLOOR: Self = Self::new("floor", "baseline", Role::Floor, on_tokio::<Floor>);

    /// Raw bytes on tokio.
    pub(super) const RAW: Self = Self::chinwag("raw", "chinwag, raw", on_tokio::<RawBytes>);

    /// Typed messages on tokio, with a `Bytes` field.
    pub(super) const TYPED: Self = Self::new("typed", "chinwag", Role::Main, on_tokio::<Typed>);

    /// [`Kind::TYPED`] with a handler that waits once, and so runs in a task of its own.
    pub(super) const WAITING: Self =
        Self::chinwag("waiting", "chinwag, handler waits", on_tokio::<Waiting>);

    /// [`Kind::TYPED`] with a new client for each call.
    pub(super) const NEW_CLIENT: Self =
        Self::chinwag("new-client", "chinwag, new client", on_tokio::<NewClient>);

    /// The contenders of this package, in the order of the tables.
    pub(super) const OWN: &[Self] = &[
        Self::pingpong("pingpong", "pingpong", on_tokio::<PingPong>),
        // smol's global executor has one thread. This row shows the cost of async-io.
        Self::pingpong("pingpong-smol", "pingpong, smol", on_smol::<PingPongSmol>),
        Self::pingpong(
            "pingpong-smol-2",
            "pingpong, smol, 2 threads",
            on_two_of_smol::<PingPongSmol>,
        ),
        Self::FLOOR,
        Self::new("floor-raw", "baseline, raw", Role::Floor, on_tokio::<FloorRaw>),
        Self::new("floor-vec", "baseline, Vec", Role::Floor, on_tokio::<FloorVec>),
        Self::new("floor-tls", "baseline, encrypted", Role::Floor, on_tokio::<FloorTls>),
        Self::RAW,
        Self::TYPED,
        // The handler copies a `Vec<u8>` field from the request into the reply.
        Self::chinwag("typed-vec", "chinwag, Vec", on_tokio::<TypedVec>),
        Self::WAITING,
        Self::NEW_CLIENT,
        // The messages are sent as fast as their receiver begins them.
        Self {
            has_answers: false,
            ..Self::chinwag("one-way", "chinwag, one-way messages", on_tokio::<OneWay>)
        },
        // The cluster has a secret, so every byte goes over TLS 1.3.
        Self::chinwag("encrypted", "chinwag, encrypted", on_tokio::<Encrypted>),
        Self::chinwag("smol", "chinwag on smol", on_smol::<Typed>),
        Self::chinwag("smol-2", "chinwag on smol, 2 threads", on_two_of_smol::<Typed>),
        Self::chinwag("async-std", "chinwag on async-std", || {
            typed_on(Arc::new(chinwag_async_std::AsyncStd::new()), Box::new(()))
        }),
    ];

    /// Returns a contender that answers many calls at a time. It is `name` on the command line, and
    /// `label` in tables.
    pub const fn new(
        name: &'static str,
        label: &'static str,
        role: Role,
        start: fn() -> Box<dyn Contender>,
    ) -> Self {
        Self { name, label, role, start, is_multiplexed: true, has_answers: true }
    }

    const fn chinwag(
        name: &'static str,
        label: &'static str,
        start: fn() -> Box<dyn Contender>,
    ) -> Self {
        Self::new(name, label, Role::Chinwag, start)
    }

    /// Returns a contender that makes one call at a time on one connection, without ids or tasks.
    /// It shows the cost of loopback.
    const fn pingpong(
        name: &'static str,
        label: &'static str,
        start: fn() -> Box<dyn Contender>,
    ) -> Self {
        Self { is_multiplexed: false, ..Self::new(name, label, Role::Floor, start) }
    }
}

/// A framework, and the way in which it calls, in a table other than those of the echo.
pub struct Row<T = Box<dyn Contender>> {
    pub(super) label: &'static str,
    pub(super) role: Role,
    pub(super) start: fn() -> T,
}

impl<T> Row<T> {
    /// Returns the row `label`, whose servers `start` starts.
    pub const fn new(label: &'static str, role: Role, start: fn() -> T) -> Self {
        Self { label, role, start }
    }
}

/// A running set of servers and connections.
pub trait Contender {
    /// Makes sequential calls on one connection, and returns their latencies in nanoseconds.
    fn sequential(&self, size: usize, time: Duration) -> Vec<u64>;

    /// Measures the throughput of [`in_flight`] callers on each of the first `connections`.
    fn throughput(&self, size: usize, connections: usize, time: Duration) -> Throughput;

    /// Makes small calls while four callers send large ones on the same connection. Returns the
    /// small calls' latencies in nanoseconds, and the large calls per second.
    fn behind(&self, small: usize, large: usize, time: Duration) -> (Vec<u64>, f64);

    /// Makes `count` sequential calls on one connection.
    fn calls(&self, size: usize, count: usize);

    /// Runs a [`mesh`]. Returns its throughput, and sampled latencies in nanoseconds.
    fn mixed(&self, time: Duration) -> (Throughput, Vec<u64>);
}

struct Running<S> {
    setup: S,
    runtime: Arc<dyn Runtime>,
    /// The owner of the runtime's threads. It must be dropped last.
    _host: Box<dyn Any>,
}

impl<S: Setup> Contender for Running<S> {
    fn sequential(&self, size: usize, time: Duration) -> Vec<u64> {
        measure::sequential(&*self.runtime, self.setup.caller(0, size), time)
    }

    fn throughput(&self, size: usize, connections: usize, time: Duration) -> Throughput {
        let callers = (0..connections).flat_map(|connection| {
            let caller = self.setup.caller(connection, size);
            std::iter::repeat_n(caller, in_flight(size, connections))
        });
        measure::throughput(&*self.runtime, callers, time)
    }

    fn behind(&self, small: usize, large: usize, time: Duration) -> (Vec<u64>, f64) {
        let large = std::iter::repeat_n(self.setup.caller(0, large), 4);
        measure::behind(&*self.runtime, self.setup.caller(0, small), large, time)
    }

    fn calls(&self, size: usize, count: usize) {
        measure::calls(&*self.runtime, self.setup.caller(0, size), count);
    }

    fn mixed(&self, time: Duration) -> (Throughput, Vec<u64>) {
        let callers = (0..mesh::PAIRS).flat_map(|pair| {
            let by_size = mesh::MIX.map(|size| self.setup.caller(pair, size));
            std::iter::repeat_n(by_size, mesh::CALLERS)
        });
        let callers = callers.enumerate().map(|(count, by_size)| Mixed { by_size, count });
        measure::sampled(&*self.runtime, callers, time)
    }
}

fn on<S: Setup>(runtime: Arc<dyn Runtime>, host: Box<dyn Any>) -> Box<dyn Contender> {
    on_with::<S>(runtime, host, CONNECTIONS)
}

fn on_with<S: Setup>(
    runtime: Arc<dyn Runtime>,
    host: Box<dyn Any>,
    connections: usize,
) -> Box<dyn Contender> {
    let setup = measure::spawn(&*runtime, S::start(runtime.clone(), connections));
    let setup = futures_lite::future::block_on(setup);
    Box::new(Running { setup, runtime, _host: host })
}

/// Starts chinwag's typed calls on `runtime`. `host` owns the runtime's threads.
pub fn typed_on(runtime: Arc<dyn Runtime>, host: Box<dyn Any>) -> Box<dyn Contender> {
    on::<Typed>(runtime, host)
}

/// Starts the setup `S` on two threads of tokio.
pub fn on_tokio<S: Setup>() -> Box<dyn Contender> {
    on_tokio_with::<S>(CONNECTIONS)
}

pub(super) fn on_tokio_with<S: Setup>(connections: usize) -> Box<dyn Contender> {
    let host = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let host = host.expect("threads for a runtime");
    on_with::<S>(Arc::new(Tokio::new(host.handle().clone())), Box::new(host), connections)
}

fn on_smol<S: Setup>() -> Box<dyn Contender> {
    on::<S>(Arc::new(chinwag_smol::Smol::new()), Box::new(()))
}

#[expect(
    clippy::disallowed_methods,
    reason = "an executor of smol has the threads that it is given"
)]
fn on_two_of_smol<S: Setup>() -> Box<dyn Contender> {
    let executor = Arc::new(smol::Executor::new());
    for _ in 0..2 {
        let executor = executor.clone();
        std::thread::spawn(move || smol::block_on(executor.run(std::future::pending::<()>())));
    }
    on::<S>(Arc::new(chinwag_smol::Smol::on(executor)), Box::new(()))
}
