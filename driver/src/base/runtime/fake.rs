//! [`FakeRuntime`]: a runtime for unit tests, whose time and traffic the test controls.

use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use std::io::{self, IoSlice};
use std::net::{IpAddr, SocketAddr};
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use chinwag_core::id::NodeId;
use chinwag_core::time::{Instant, Now, WallTime};

use super::{BoxFuture, Listener, Runtime, Stream, Timer, UdpSocket};
use crate::base::sync::lock;

/// A runtime for unit tests. The test advances the time, runs the tasks, holds the far ends of
/// in-memory streams, and passes datagrams to and from the one UDP socket.
#[derive(Default)]
pub(crate) struct FakeRuntime {
    now: Arc<Mutex<Duration>>,
    tasks: Mutex<Vec<BoxFuture<()>>>,
    /// The far ends of the streams that the node has dialled.
    pub(crate) dialed: Mutex<Vec<FakeStream>>,
    pub(crate) udp: Arc<Datagrams>,
    /// The errors for the next attempts to bind the UDP socket, popped from the end.
    pub(crate) refusals: Mutex<Vec<io::ErrorKind>>,
    /// The errors of the next accepts, popped from the end.
    pub(crate) accept_errors: Arc<Mutex<Vec<io::ErrorKind>>>,
    /// Addresses of other hosts, to which no socket can be bound.
    pub(crate) foreign: Mutex<Vec<IpAddr>>,
    /// The addresses of this host. Each has a route to the addresses with the same first byte.
    pub(crate) ips: Mutex<Vec<IpAddr>>,
    /// The results of name lookups. A lookup of any other name never completes.
    pub(crate) names: Mutex<BTreeMap<String, Vec<SocketAddr>>>,
    /// The names that were looked up.
    pub(crate) asked: Mutex<Vec<String>>,
    /// A counter of wake-ups and stream writes. While it rises, tasks may have more work.
    progress: Arc<Progress>,
}

#[derive(Default)]
struct Progress(AtomicUsize);

impl Wake for Progress {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

/// The incoming and outgoing datagram queues of the fake UDP socket.
#[derive(Default)]
pub(crate) struct Datagrams {
    /// Whether the next read returns `Pending` despite queued datagrams, as it can before a real
    /// runtime has polled the operating system.
    pub(crate) seems_empty: Mutex<bool>,
    /// Whether sends return `Pending`, as with a full socket buffer.
    pub(crate) is_full: Mutex<bool>,
    pub(crate) to_node: Mutex<VecDeque<(Vec<u8>, SocketAddr)>>,
    pub(crate) from_node: Mutex<Vec<(Vec<u8>, SocketAddr)>>,
}

/// The maximum number of polling rounds before a test panics. No passing test needs this many.
const ROUNDS_MAX: usize = 1_000;

impl FakeRuntime {
    pub(crate) fn advance(&self, by: Duration) {
        *lock(&self.now) += by;
    }

    /// Polls all tasks repeatedly until none makes progress.
    pub(crate) fn run(&self) {
        for _ in 0..ROUNDS_MAX {
            let before = self.progress.0.load(Ordering::SeqCst);
            let waker = Waker::from(self.progress.clone());
            let mut tasks = std::mem::take(&mut *lock(&self.tasks));
            tasks.retain_mut(|task| {
                task.as_mut().poll(&mut Context::from_waker(&waker)).is_pending()
            });
            let mut spawned = lock(&self.tasks);
            let is_quiet = spawned.is_empty() && self.progress.0.load(Ordering::SeqCst) == before;
            tasks.append(&mut spawned);
            *spawned = tasks;
            if is_quiet {
                return;
            }
        }
        panic!("the tasks do not come to rest");
    }

    /// Runs the tasks until `future` completes, and returns its output. Panics if it never does.
    pub(crate) fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        let mut future = pin!(future);
        for _ in 0..ROUNDS_MAX {
            if let Poll::Ready(value) = self.poll(future.as_mut()) {
                return value;
            }
            self.run();
        }
        panic!("the future does not end");
    }

    /// Polls `future` once.
    pub(crate) fn poll<F: Future + ?Sized>(&self, future: Pin<&mut F>) -> Poll<F::Output> {
        let waker = Waker::from(self.progress.clone());
        future.poll(&mut Context::from_waker(&waker))
    }

    pub(crate) fn tasks_count(&self) -> usize {
        lock(&self.tasks).len()
    }
}

impl Runtime for FakeRuntime {
    fn now(&self) -> Now {
        let since = *lock(&self.now);
        let wall = WallTime::from_nanos(1 << 60) + since;
        Now { mono: Instant::ZERO + Duration::from_secs(1) + since, wall }
    }

    fn seed(&self) -> u64 {
        7
    }

    fn spawn(&self, task: BoxFuture<()>) {
        lock(&self.tasks).push(task);
    }

    fn timer(&self) -> Box<dyn Timer> {
        Box::new(FakeTimer { now: self.now.clone(), deadline: Instant::FAR_FUTURE })
    }

    fn bind_udp(&self, addr: SocketAddr) -> BoxFuture<io::Result<Box<dyn UdpSocket>>> {
        let foreign =
            lock(&self.foreign).contains(&addr.ip()).then_some(io::ErrorKind::AddrNotAvailable);
        if let Some(kind) = lock(&self.refusals).pop().or(foreign) {
            return Box::pin(async move { Err(kind.into()) });
        }
        let socket = FakeUdp { datagrams: self.udp.clone(), addr };
        Box::pin(async { Ok(Box::new(socket) as Box<dyn UdpSocket>) })
    }

    fn listen(&self, mut addr: SocketAddr) -> BoxFuture<io::Result<Box<dyn Listener>>> {
        if addr.port() == 0 {
            addr.set_port(9);
        }
        let listener = FakeListener { addr, errors: self.accept_errors.clone() };
        Box::pin(async move { Ok(Box::new(listener) as Box<dyn Listener>) })
    }

    fn connect(&self, addr: SocketAddr) -> BoxFuture<io::Result<Box<dyn Stream>>> {
        let (near, far) = FakeStream::pair(self.progress.clone(), addr);
        lock(&self.dialed).push(far);
        Box::pin(async { Ok(Box::new(near) as Box<dyn Stream>) })
    }

    fn lookup(&self, name: &str) -> BoxFuture<io::Result<Vec<SocketAddr>>> {
        lock(&self.asked).push(name.to_owned());
        let found = lock(&self.names).get(name).cloned();
        Box::pin(async move {
            match found {
                Some(addrs) => Ok(addrs),
                None => std::future::pending().await,
            }
        })
    }

    fn source_ip(&self, to: SocketAddr) -> io::Result<IpAddr> {
        let network = |ip: IpAddr| match ip {
            IpAddr::V4(ip) => ip.octets()[0],
            IpAddr::V6(ip) => ip.octets()[0],
        };
        let source = lock(&self.ips).iter().copied().find(|ip| network(*ip) == network(to.ip()));
        source.ok_or_else(|| io::ErrorKind::NetworkUnreachable.into())
    }

    fn host_ips(&self) -> io::Result<Vec<IpAddr>> {
        Ok(lock(&self.ips).clone())
    }
}

struct FakeTimer {
    now: Arc<Mutex<Duration>>,
    deadline: Instant,
}

impl Timer for FakeTimer {
    fn reset(&mut self, deadline: Instant) {
        self.deadline = deadline;
    }

    fn poll_expired(&mut self, _: &mut Context<'_>) -> Poll<()> {
        let now = Instant::ZERO + Duration::from_secs(1) + *lock(&self.now);
        if self.deadline <= now { Poll::Ready(()) } else { Poll::Pending }
    }
}

struct FakeUdp {
    datagrams: Arc<Datagrams>,
    addr: SocketAddr,
}

impl UdpSocket for FakeUdp {
    fn poll_recv_from(
        &mut self,
        _: &mut Context<'_>,
        buf: &mut [u8],
    ) -> Poll<io::Result<(usize, SocketAddr)>> {
        if std::mem::take(&mut *lock(&self.datagrams.seems_empty)) {
            return Poll::Pending;
        }
        let Some((bytes, from)) = lock(&self.datagrams.to_node).pop_front() else {
            return Poll::Pending;
        };
        let len = bytes.len().min(buf.len());
        buf[..len].copy_from_slice(&bytes[..len]);
        Poll::Ready(Ok((len, from)))
    }

    fn poll_send_to(
        &mut self,
        _: &mut Context<'_>,
        datagram: &[u8],
        to: SocketAddr,
    ) -> Poll<io::Result<()>> {
        if *lock(&self.datagrams.is_full) {
            return Poll::Pending;
        }
        lock(&self.datagrams.from_node).push((datagram.to_vec(), to));
        Poll::Ready(Ok(()))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.addr)
    }
}

/// A listener that never accepts a connection. Tests pass streams to the node directly.
struct FakeListener {
    addr: SocketAddr,
    errors: Arc<Mutex<Vec<io::ErrorKind>>>,
}

impl Listener for FakeListener {
    fn poll_accept(&mut self, _: &mut Context<'_>) -> Poll<io::Result<Box<dyn Stream>>> {
        lock(&self.errors).pop().map_or(Poll::Pending, |kind| Poll::Ready(Err(kind.into())))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.addr)
    }
}

/// One end of an in-memory stream. When it is dropped, the other end reads the end of the stream.
pub(crate) struct FakeStream {
    incoming: Arc<Mutex<Direction>>,
    outgoing: Arc<Mutex<Direction>>,
    progress: Arc<Progress>,
    pub(crate) peer: SocketAddr,
    /// The node id that the other end has authenticated as, if any.
    pub(crate) proven: Option<NodeId>,
    /// Whether `poll_flush` fails, as it can on a buffered stream.
    pub(crate) fails_flush: bool,
}

#[derive(Default)]
struct Direction {
    bytes: VecDeque<u8>,
    has_ended: bool,
    /// Whether writes in this direction return `Pending`, as with a full socket buffer.
    is_full: bool,
}

/// A handle with which a test blocks one direction of a fake stream.
pub(crate) struct WriteBlocker(Arc<Mutex<Direction>>);

impl WriteBlocker {
    /// Makes all further writes in this direction return `Pending`.
    pub(crate) fn block(&self) {
        lock(&self.0).is_full = true;
    }
}

impl FakeStream {
    fn pair(progress: Arc<Progress>, peer: SocketAddr) -> (Self, Self) {
        let there = Arc::<Mutex<Direction>>::default();
        let back = Arc::default();

        let near = Self {
            incoming: Arc::clone(&back),
            outgoing: there.clone(),
            progress: progress.clone(),
            peer,
            proven: None,
            fails_flush: false,
        };
        let far = Self {
            incoming: there,
            outgoing: back,
            progress,
            peer,
            proven: None,
            fails_flush: false,
        };
        (near, far)
    }

    /// Returns a handle that can block the other end's writes to this end.
    pub(crate) fn write_blocker(&self) -> WriteBlocker {
        WriteBlocker(self.incoming.clone())
    }

    fn end(&self) {
        lock(&self.outgoing).has_ended = true;
        self.progress.clone().wake();
    }
}

impl Stream for FakeStream {
    fn poll_read(&mut self, _: &mut Context<'_>, buf: &mut [u8]) -> Poll<io::Result<usize>> {
        let mut incoming = lock(&self.incoming);
        if incoming.bytes.is_empty() && !incoming.has_ended {
            return Poll::Pending;
        }
        let len = incoming.bytes.len().min(buf.len());
        for (place, byte) in buf.iter_mut().zip(incoming.bytes.drain(..len)) {
            *place = byte;
        }
        Poll::Ready(Ok(len))
    }

    fn poll_write_vectored(
        &mut self,
        _: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut outgoing = lock(&self.outgoing);
        if outgoing.is_full {
            return Poll::Pending;
        }
        bufs.iter().for_each(|buf| outgoing.bytes.extend(&**buf));
        drop(outgoing);
        self.progress.clone().wake();
        Poll::Ready(Ok(bufs.iter().map(|buf| buf.len()).sum()))
    }

    fn poll_flush(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(if self.fails_flush { Err(io::ErrorKind::BrokenPipe.into()) } else { Ok(()) })
    }

    fn poll_close(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.end();
        Poll::Ready(Ok(()))
    }

    fn peer_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.peer)
    }

    fn may_be(&self, peer: NodeId) -> bool {
        self.proven.is_none_or(|proven| proven == peer)
    }
}

impl Drop for FakeStream {
    fn drop(&mut self) {
        self.end();
    }
}
