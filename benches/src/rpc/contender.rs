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
#[cfg(feature = "peers")]
use super::peers;
use super::pingpong::on_smol::PingPong as PingPongSmol;
use super::pingpong::on_tokio::PingPong;
use super::{CONNECTIONS, in_flight};
use crate::table::Role;

/// Servers and connections to them.
pub(crate) trait Setup: Send + Sync + Sized + 'static {
    type Caller: Caller;

    /// Starts servers on `runtime`, and opens `connections` connections to them.
    fn start(runtime: Arc<dyn Runtime>, connections: usize) -> impl Future<Output = Self> + Send;

    /// A caller on one of the connections, whose payload has `size` bytes.
    fn caller(&self, connection: usize, size: usize) -> Self::Caller;
}

/// One of the callers on a connection. Its clones share the connection.
pub(crate) trait Caller: Clone + Send + 'static {
    /// Makes one call, and returns once the whole reply has arrived and been checked.
    fn call(&mut self) -> impl Future<Output = ()> + Send;
}

/// A kind of contender.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// One call at a time on one connection, without ids or tasks. It shows the cost of loopback.
    PingPong,
    /// [`Kind::PingPong`] on smol's single-threaded global executor. It shows the cost of async-io.
    PingPongSmol,
    /// [`Kind::PingPongSmol`] on an executor with two threads.
    PingPongSmol2,
    /// The baseline of the tables, with the messages of [`Kind::Typed`]: see `floor.rs`.
    Floor,
    /// The floor with raw bytes.
    FloorRaw,
    /// The floor with the messages of [`Kind::TypedVec`].
    FloorVec,
    /// [`Kind::Floor`] over TLS 1.3.
    FloorTls,
    /// Raw bytes on tokio.
    Raw,
    /// Typed messages on tokio, with a `Bytes` field.
    Typed,
    /// Typed messages on tokio, with a `Vec<u8>` field that the handler copies from the request
    /// into the reply.
    TypedVec,
    /// [`Kind::Typed`] with a handler that waits once, and so runs in a task of its own.
    Waiting,
    /// [`Kind::Typed`] with a new client for each call.
    NewClient,
    /// One-way messages like those of [`Kind::Typed`], sent as fast as their receiver begins them.
    OneWay,
    /// [`Kind::Typed`] in a cluster with a secret: every byte over TLS 1.3.
    Encrypted,
    /// [`Kind::Typed`] on smol's default global executor, which has one thread.
    Smol,
    /// [`Kind::Typed`] on an executor of smol's with two threads.
    Smol2,
    /// [`Kind::Typed`] on async-std.
    AsyncStd,
    /// [`Kind::Typed`] on one thread of compio, with io_uring where the system has it.
    #[cfg(feature = "compio")]
    Compio,
    /// datacake-rpc: rkyv over HTTP/2.
    #[cfg(feature = "peers")]
    Datacake,
    /// tonic: protobuf over HTTP/2, that is, gRPC.
    #[cfg(feature = "peers")]
    Tonic,
    /// tonic over TLS 1.3.
    #[cfg(feature = "peers")]
    TonicEncrypted,
    /// tarpc: bincode over length-prefixed frames.
    #[cfg(feature = "peers")]
    Tarpc,
}

impl Kind {
    /// All contenders enabled in this build, in the order of the tables.
    pub const EVERY: &[Self] = &[
        Self::PingPong,
        Self::PingPongSmol,
        Self::PingPongSmol2,
        Self::Floor,
        Self::FloorRaw,
        Self::FloorVec,
        Self::FloorTls,
        Self::Raw,
        Self::Typed,
        Self::TypedVec,
        Self::Waiting,
        Self::NewClient,
        Self::OneWay,
        Self::Encrypted,
        Self::Smol,
        Self::Smol2,
        Self::AsyncStd,
        #[cfg(feature = "compio")]
        Self::Compio,
        #[cfg(feature = "peers")]
        Self::Datacake,
        #[cfg(feature = "peers")]
        Self::Tonic,
        #[cfg(feature = "peers")]
        Self::TonicEncrypted,
        #[cfg(feature = "peers")]
        Self::Tarpc,
    ];

    /// Returns its name on the command line.
    pub fn name(self) -> &'static str {
        self.describe().0
    }

    /// Returns its name in tables.
    pub fn label(self) -> &'static str {
        self.describe().1
    }

    /// Returns its role in the comparison.
    pub fn role(self) -> Role {
        self.describe().2
    }

    fn describe(self) -> (&'static str, &'static str, Role) {
        match self {
            Self::PingPong => ("pingpong", "pingpong", Role::Floor),
            Self::PingPongSmol => ("pingpong-smol", "pingpong, smol", Role::Floor),
            Self::PingPongSmol2 => ("pingpong-smol-2", "pingpong, smol, 2 threads", Role::Floor),
            Self::Floor => ("floor", "baseline", Role::Floor),
            Self::FloorRaw => ("floor-raw", "baseline, raw", Role::Floor),
            Self::FloorVec => ("floor-vec", "baseline, Vec", Role::Floor),
            Self::FloorTls => ("floor-tls", "baseline, encrypted", Role::Floor),
            Self::Raw => ("raw", "chinwag, raw", Role::Chinwag),
            Self::Typed => ("typed", "chinwag", Role::Main),
            Self::TypedVec => ("typed-vec", "chinwag, Vec", Role::Chinwag),
            Self::Waiting => ("waiting", "chinwag, handler waits", Role::Chinwag),
            Self::NewClient => ("new-client", "chinwag, new client", Role::Chinwag),
            Self::OneWay => ("one-way", "chinwag, one-way messages", Role::Chinwag),
            Self::Encrypted => ("encrypted", "chinwag, encrypted", Role::Chinwag),
            Self::Smol => ("smol", "chinwag on smol", Role::Chinwag),
            Self::Smol2 => ("smol-2", "chinwag on smol, 2 threads", Role::Chinwag),
            Self::AsyncStd => ("async-std", "chinwag on async-std", Role::Chinwag),
            #[cfg(feature = "compio")]
            Self::Compio => ("compio", "chinwag on compio", Role::Chinwag),
            #[cfg(feature = "peers")]
            Self::Datacake => ("datacake", "datacake-rpc", Role::Peer),
            #[cfg(feature = "peers")]
            Self::Tonic => ("tonic", "tonic", Role::Peer),
            #[cfg(feature = "peers")]
            Self::TonicEncrypted => ("tonic-encrypted", "tonic, encrypted", Role::Peer),
            #[cfg(feature = "peers")]
            Self::Tarpc => ("tarpc", "tarpc", Role::Peer),
        }
    }

    /// Returns the contender with this command-line name.
    pub fn of_name(name: &str) -> Option<Self> {
        Self::EVERY.iter().copied().find(|kind| kind.name() == name)
    }

    /// Whether it takes more than one call at a time.
    pub fn is_multiplexed(self) -> bool {
        !matches!(self, Self::PingPong | Self::PingPongSmol | Self::PingPongSmol2)
    }

    /// Returns whether its calls have replies. If not, only its throughput is meaningful.
    pub fn has_answers(self) -> bool {
        self != Self::OneWay
    }

    /// Starts the contender, on two threads of its own unless its variant says otherwise.
    pub fn start(self) -> Box<dyn Contender> {
        match self {
            Self::PingPong => on_tokio::<PingPong>(),
            Self::PingPongSmol => on_smol::<PingPongSmol>(),
            Self::PingPongSmol2 => on_two_of_smol::<PingPongSmol>(),
            Self::Floor => on_tokio::<Floor>(),
            Self::FloorRaw => on_tokio::<FloorRaw>(),
            Self::FloorVec => on_tokio::<FloorVec>(),
            Self::FloorTls => on_tokio::<FloorTls>(),
            Self::Raw => on_tokio::<RawBytes>(),
            Self::Typed => on_tokio::<Typed>(),
            Self::TypedVec => on_tokio::<TypedVec>(),
            Self::Waiting => on_tokio::<Waiting>(),
            Self::NewClient => on_tokio::<NewClient>(),
            Self::OneWay => on_tokio::<OneWay>(),
            Self::Encrypted => on_tokio::<Encrypted>(),
            Self::Smol => on_smol::<Typed>(),
            Self::Smol2 => on_two_of_smol::<Typed>(),
            Self::AsyncStd => {
                on::<Typed>(Arc::new(chinwag_async_std::AsyncStd::new()), Box::new(()))
            }
            #[cfg(feature = "compio")]
            Self::Compio => on_compio::<Typed>(),
            #[cfg(feature = "peers")]
            Self::Datacake => on_tokio::<peers::Datacake>(),
            #[cfg(feature = "peers")]
            Self::Tonic => on_tokio::<peers::Tonic>(),
            #[cfg(feature = "peers")]
            Self::TonicEncrypted => on_tokio::<peers::Tonic<true>>(),
            #[cfg(feature = "peers")]
            Self::Tarpc => on_tokio::<peers::Tarpc>(),
        }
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

    /// Runs a [`Mesh`](mesh::Mesh). Returns its throughput, and sampled latencies in nanoseconds.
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

pub(super) fn on_tokio<S: Setup>() -> Box<dyn Contender> {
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

#[cfg(feature = "compio")]
#[expect(clippy::disallowed_methods, reason = "a runtime of compio has the thread that runs it")]
fn on_compio<S: Setup>() -> Box<dyn Contender> {
    let (sends, started) = std::sync::mpsc::channel();
    let (host, ends) = tokio::sync::oneshot::channel::<()>();
    std::thread::spawn(move || {
        compio::runtime::Runtime::new().expect("a runtime").block_on(async {
            sends.send(chinwag_compio::Compio::new().expect("on compio")).expect("it waits");
            let _dropped = ends.await;
        });
    });
    on::<S>(Arc::new(started.recv().expect("the thread runs")), Box::new(host))
}
