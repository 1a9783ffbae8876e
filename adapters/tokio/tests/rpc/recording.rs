//! [`Recording`]: tokio, with sockets that record what a node does with them.

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use chinwag_conformance::tools::Tally;
use chinwag_tokio::Tokio;
use chinwag_tokio::protocol::time::Now;
use chinwag_tokio::runtime::{BoxFuture, Listener, Runtime, Stream, Timer, UdpSocket};

use crate::common::lock;

/// The use of all sockets of some nodes. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Record {
    sent: Arc<Mutex<Vec<u8>>>,
    /// The calls of `Stream::raise_receive_buffer`.
    pub(crate) raises: Arc<Tally>,
    fails_to_raise: bool,
}

impl Record {
    /// Returns a record whose streams fail in `Stream::raise_receive_buffer`.
    pub(crate) fn failing_to_raise() -> Self {
        Self { fails_to_raise: true, ..Self::default() }
    }

    /// Returns all bytes that have left the nodes, over whichever socket.
    pub(crate) fn sent(&self) -> Vec<u8> {
        lock(&self.sent).clone()
    }
}

/// The tokio runtime, with sockets that keep a [`Record`].
pub(crate) struct Recording(pub(crate) Tokio, pub(crate) Record);

impl Runtime for Recording {
    fn now(&self) -> Now {
        self.0.now()
    }

    fn seed(&self) -> u64 {
        self.0.seed()
    }

    fn spawn(&self, task: BoxFuture<()>) {
        self.0.spawn(task);
    }

    fn timer(&self) -> Box<dyn Timer> {
        self.0.timer()
    }

    fn bind_udp(&self, addr: SocketAddr) -> BoxFuture<io::Result<Box<dyn UdpSocket>>> {
        let (bound, record) = (self.0.bind_udp(addr), self.1.clone());
        Box::pin(async move { Ok(Box::new(Tapped(bound.await?, record)) as _) })
    }

    fn listen(&self, addr: SocketAddr) -> BoxFuture<io::Result<Box<dyn Listener>>> {
        let (bound, record) = (self.0.listen(addr), self.1.clone());
        Box::pin(async move { Ok(Box::new(Tapped(bound.await?, record)) as _) })
    }

    fn connect(&self, addr: SocketAddr) -> BoxFuture<io::Result<Box<dyn Stream>>> {
        let (connected, record) = (self.0.connect(addr), self.1.clone());
        Box::pin(async move { Ok(Box::new(Tapped(connected.await?, record)) as _) })
    }

    fn lookup(&self, name: &str) -> BoxFuture<io::Result<Vec<SocketAddr>>> {
        self.0.lookup(name)
    }
}

struct Tapped<T: ?Sized>(Box<T>, Record);

impl<T: ?Sized> Tapped<T> {
    fn keep(&self, bytes: &[u8]) {
        lock(&self.1.sent).extend_from_slice(bytes);
    }
}

impl UdpSocket for Tapped<dyn UdpSocket> {
    fn poll_recv_from(
        &mut self,
        cx: &mut Context<'_>,
        buf: &mut [u8],
    ) -> Poll<io::Result<(usize, SocketAddr)>> {
        self.0.poll_recv_from(cx, buf)
    }

    fn poll_send_to(
        &mut self,
        cx: &mut Context<'_>,
        datagram: &[u8],
        to: SocketAddr,
    ) -> Poll<io::Result<()>> {
        self.keep(datagram);
        self.0.poll_send_to(cx, datagram, to)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}

impl Listener for Tapped<dyn Listener> {
    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Box<dyn Stream>>> {
        let accepted = self.0.poll_accept(cx);
        accepted.map_ok(|stream| Box::new(Tapped(stream, self.1.clone())) as _)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}

impl Stream for Tapped<dyn Stream> {
    fn poll_read(&mut self, cx: &mut Context<'_>, buf: &mut [u8]) -> Poll<io::Result<usize>> {
        self.0.poll_read(cx, buf)
    }

    fn poll_write_vectored(
        &mut self,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        bufs.iter().for_each(|buf| self.keep(buf));
        self.0.poll_write_vectored(cx, bufs)
    }

    fn poll_close(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.poll_close(cx)
    }

    fn raise_receive_buffer(&self) -> io::Result<()> {
        self.1.raises.add();
        if self.1.fails_to_raise {
            return Err(io::Error::other("the low-water mark stays"));
        }
        self.0.raise_receive_buffer()
    }

    fn peer_addr(&self) -> io::Result<SocketAddr> {
        self.0.peer_addr()
    }
}
