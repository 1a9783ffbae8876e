//! TCP for tokio code on simulated hosts, in place of `tokio::net`. It needs the feature `tokio`
//! and [`World::use_tokio`](crate::World::use_tokio).
//!
//! A socket belongs to the process whose code opens it, and suffers the faults of that host and its
//! links. Host 3 has the name `node3`, and [`World::name`](crate::World::name) adds others. The
//! story has no host, so it opens sockets in a node's task.
//!
#![cfg_attr(runs_tokio, doc = " ```")]
#![cfg_attr(not(runs_tokio), doc = " ```no_run")]
//! # use front_door as chinwag;
//! use chinwag::Node;
//! use chinwag::sim::check;
//! use chinwag::sim::net::{TcpListener, TcpStream};
//! use tokio::io::{AsyncReadExt, AsyncWriteExt};
//!
//! check(0..2, |world| async move {
//!     world.use_tokio().await;
//!     let boot = |_: Node| async {
//!         let listener = TcpListener::bind("0.0.0.0:80").await?;
//!         tokio::spawn(async move {
//!             loop {
//!                 let Ok((mut stream, _)) = listener.accept().await else { continue };
//!                 _ = stream.write_u32(42).await;
//!             }
//!         });
//!         std::io::Result::Ok(())
//!     };
//!     let (nodes, _) = world.cluster_of(2, boot).await;
//!     let ask = async { TcpStream::connect("node1:80").await?.read_u32().await };
//!     let answer = nodes[0].runtime().spawn(ask).await.expect("the node runs");
//!     assert_eq!(answer.expect("answered"), 42);
//! });
//! ```
//!
//! A stream has no timeout of its own. If it is half-open, or its peer has no power, it stays
//! silent. So give long-lived clients a keep-alive, such as tonic's `http2_keep_alive_interval`.
//!
//! `tests/ecosystem` in the repository serves tonic and axum on these sockets. They read the
//! system's clock, so they need [`simulate_system!`](crate::simulate_system).
//!
//! # How streams behave
//!
//! These rules also hold for the connections between simulated nodes.
//!
//! A stream's window begins at 128 KiB, and doubles in each round trip while the reader keeps up.
//! It grows to twice the bytes that the link carries in a round trip, but never beyond 4 MiB. Loss
//! does not shrink the window. Queued data moves at the link's current bandwidth.
//!
//! A lost segment is sent again after 200 ms. Each further loss doubles that wait, up to 1.6 s.
//! Under chaos, and under the faults that a story schedules, each transmission is as likely to
//! be lost as a datagram. In swarms, plans, tapes and on the command line, a lost segment instead
//! needs 1 to 4 retransmissions, with equal odds.
//!
//! Streams close as on Linux. The stream of a killed process ends cleanly. A socket sends a reset
//! if it is closed with unread input, or was never accepted. The reset arrives after the bytes that
//! were already sent, and unsent bytes are lost. Bytes count as unsent if they wait for bandwidth
//! or a retransmission, or exceed half of the window.
//!
//! A host has 16,384 ports for outgoing connections.

mod addr;
pub mod tcp;

use std::fmt;
use std::future::poll_fn;
use std::io::{self, ErrorKind, IoSlice};
use std::net::SocketAddr;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, Waker, ready};

pub use addr::ToSocketAddrs;
use chinwag::runtime::{Listener, Runtime, Stream};
use chinwag_core::__driver::excerpt;

use self::tcp::{OwnedReadHalf, OwnedWriteHalf, ReadHalf, WriteHalf};
use crate::node::bridge::Owner;
use crate::node::{Virtual, VirtualListener, VirtualStream};

/// A simulated TCP socket that accepts connections. It fails once its process has ended.
pub struct TcpListener {
    socket: Socket<VirtualListener>,
    /// The queue of the tasks in `accept`, because the socket wakes only one task.
    acceptors: tokio::sync::Mutex<()>,
}

impl TcpListener {
    /// Listens on `addr`, such as `"0.0.0.0:80"`. Port 0 picks a free port.
    ///
    /// # Errors
    /// If the port is taken, or the address is not one of this host.
    ///
    /// # Panics
    /// Outside of a simulated process that has tokio.
    pub async fn bind(addr: impl ToSocketAddrs) -> io::Result<Self> {
        let socket = Socket::open(addr.to_host_and_port(), Virtual::bind_tcp).await?;
        Ok(Self { socket, acceptors: tokio::sync::Mutex::default() })
    }

    /// Waits for the next connection, and returns it with the peer's address. It is cancel safe.
    ///
    /// # Errors
    /// If the process has ended, or has no file descriptors left. After an
    /// [`AcceptError`](crate::FaultKind::AcceptError), the next call works again.
    pub async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        let _first = self.acceptors.lock().await;
        poll_fn(|cx| self.poll_accept(cx)).await
    }

    /// Polls for the next connection. Only the waker of the latest call is woken.
    pub fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<io::Result<(TcpStream, SocketAddr)>> {
        let stream = ready!(self.socket.poll(cx, VirtualListener::accept))?;
        let peer = stream.peer_addr()?;
        let socket = Socket { inner: stream, process: self.socket.process.clone() };
        Poll::Ready(Ok((TcpStream::new(socket), peer)))
    }

    /// Returns the address on which the socket listens.
    ///
    /// # Errors
    /// If the process has ended.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.get()?.local_addr()
    }
}

impl fmt::Debug for TcpListener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TcpListener").field("addr", &self.local_addr()).finish()
    }
}

/// One end of a simulated TCP connection. It fails once its process has ended.
pub struct TcpStream {
    socket: Socket<VirtualStream>,
    /// The queues of the tasks that wait through `&self`, because each direction wakes only one
    /// task.
    readers: AssertUnwindSafe<tokio::sync::Mutex<()>>,
    writers: AssertUnwindSafe<tokio::sync::Mutex<()>>,
    has_reported_reset: AtomicBool,
}

impl TcpStream {
    /// Opens a connection to `addr`, such as `"node1:80"`.
    ///
    /// # Errors
    /// If the name is unknown, nothing listens there, or no answer comes within two minutes.
    ///
    /// # Panics
    /// Outside of a simulated process that has tokio.
    pub async fn connect(addr: impl ToSocketAddrs) -> io::Result<Self> {
        Socket::open(addr.to_host_and_port(), Virtual::dial).await.map(Self::new)
    }

    fn new(socket: Socket<VirtualStream>) -> Self {
        Self {
            socket,
            readers: AssertUnwindSafe::default(),
            writers: AssertUnwindSafe::default(),
            has_reported_reset: AtomicBool::new(false),
        }
    }

    /// Lets only the first read or write that fails report a reset, as Linux does. After it, reads
    /// find the end of the stream, and writes a broken pipe.
    fn report_reset_once(&self, result: io::Result<usize>) -> io::Result<usize> {
        let Err(error) = &result else { return result };
        if !self.socket.get().is_ok_and(VirtualStream::is_reset) {
            return result;
        }

        let was_reported = self.has_reported_reset.swap(true, Relaxed);
        if !was_reported {
            return Err(ErrorKind::ConnectionReset.into());
        }
        if error.kind() == ErrorKind::ConnectionReset { Ok(0) } else { result }
    }

    /// Returns two halves that can read and write at the same time.
    pub fn split(&mut self) -> (ReadHalf<'_>, WriteHalf<'_>) {
        (ReadHalf(self), WriteHalf(self))
    }

    /// Returns two halves that can move to different tasks.
    pub fn into_split(self) -> (OwnedReadHalf, OwnedWriteHalf) {
        let stream = Arc::new(self);
        (OwnedReadHalf(stream.clone()), OwnedWriteHalf(stream))
    }

    /// Waits for bytes, and copies them into `buf` without consuming them. Returns their number.
    ///
    /// # Errors
    /// If the connection was reset, or the process has ended.
    pub async fn peek(&self, buf: &mut [u8]) -> io::Result<usize> {
        self.report_reset_once(self.wait_for_input(buf).await)
    }

    async fn wait_for_input(&self, buf: &mut [u8]) -> io::Result<usize> {
        let _first = self.readers.lock().await;
        poll_fn(|cx| self.socket.poll(cx, |stream, waker| stream.peek(waker, buf))).await
    }

    /// Waits until [`try_read`](Self::try_read) would not block.
    ///
    /// # Errors
    /// If the process has ended.
    pub async fn readable(&self) -> io::Result<()> {
        _ = self.wait_for_input(&mut []).await;
        self.socket.get().map(drop)
    }

    /// Reads without waiting, and returns the number of bytes.
    ///
    /// # Errors
    /// `WouldBlock` if no bytes have arrived, and otherwise as a read.
    pub fn try_read(&self, buf: &mut [u8]) -> io::Result<usize> {
        let read = self.socket.get()?.read(None, buf);
        or_would_block(read.map(|result| self.report_reset_once(result)))
    }

    /// Waits until [`try_write`](Self::try_write) would not block.
    ///
    /// # Errors
    /// If the process has ended.
    pub async fn writable(&self) -> io::Result<()> {
        let _first = self.writers.lock().await;
        poll_fn(|cx| self.socket.poll(cx, |stream, waker| stream.writable(waker).map(Ok))).await
    }

    /// Writes without waiting, and returns the number of bytes.
    ///
    /// # Errors
    /// `WouldBlock` if the buffers are full, and otherwise as a write.
    pub fn try_write(&self, buf: &[u8]) -> io::Result<usize> {
        let written = self.socket.get()?.write(None, &[IoSlice::new(buf)]);
        or_would_block(written.map(|result| self.report_reset_once(result)))
    }

    /// Returns the address of this end.
    ///
    /// # Errors
    /// If the process has ended.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.get()?.local_addr()
    }

    /// Does nothing, because a simulated stream sends each write at once.
    ///
    /// # Errors
    /// If the process has ended.
    pub fn set_nodelay(&self, _nodelay: bool) -> io::Result<()> {
        self.socket.get().map(drop)
    }

    /// Returns the address of the other end.
    ///
    /// # Errors
    /// If the connection was reset, or the process has ended.
    pub fn peer_addr(&self) -> io::Result<SocketAddr> {
        let stream = self.socket.get()?;
        if stream.is_reset() { Err(ErrorKind::NotConnected.into()) } else { stream.peer_addr() }
    }
}

impl fmt::Debug for TcpStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TcpStream").field("peer", &self.peer_addr()).finish()
    }
}

fn or_would_block(polled: Poll<io::Result<usize>>) -> io::Result<usize> {
    if let Poll::Ready(result) = polled { result } else { Err(ErrorKind::WouldBlock.into()) }
}

/// A socket of the simulated runtime, with the process that owns it.
struct Socket<S> {
    inner: S,
    process: Arc<Virtual>,
}

impl<S> Socket<S> {
    /// Calls `open` in the current process for each address of `name`, until it succeeds.
    async fn open<F>(name: String, open: impl Fn(&Virtual, SocketAddr) -> F) -> io::Result<Self>
    where
        F: Future<Output = io::Result<S>>,
    {
        let Some(Owner::Process(process)) = Owner::current() else {
            panic!(
                "a simulated socket needs a process: begin the story with \
                 `world.use_tokio().await`, and open the socket in `boot`, in a handler, or in \
                 `node.runtime().spawn(..)`"
            );
        };
        process.share();

        let name = match name.strip_prefix("localhost:") {
            Some(port) => format!("127.0.0.1:{port}"),
            None => name,
        };
        let addrs = process.lookup(&name).await.map_err(|error| {
            let name = excerpt(&name);
            let text = format!(
                "cannot resolve {name:?}, which should be like \"node0:80\", or have a name \
                 from `World::name`: {error}"
            );
            io::Error::new(error.kind(), text)
        })?;

        let mut last_error = ErrorKind::NotFound.into();
        for addr in addrs {
            match open(&process, addr).await {
                Ok(inner) => return Ok(Self { inner, process }),
                Err(error) => last_error = error,
            }
        }
        Err(last_error)
    }

    fn get(&self) -> io::Result<&S> {
        if !self.process.is_alive() {
            return Err(io::Error::new(ErrorKind::NotConnected, "the socket's process has ended"));
        }
        Ok(&self.inner)
    }

    /// Polls the socket within the task's budget, so that a loop over a socket that is always ready
    /// yields, as in tokio.
    fn poll<T>(
        &self,
        cx: &mut Context<'_>,
        poll: impl FnOnce(&S, &Waker) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        let budget = ready!(tokio::task::coop::poll_proceed(cx));
        let result = match self.get() {
            Ok(socket) => ready!(poll(socket, cx.waker())),
            Err(error) => Err(error),
        };
        budget.made_progress();
        Poll::Ready(result)
    }
}
