//! Sockets: the system's own, without blocking, and compio says when they are ready.
//!
//! chinwag lends its buffers for one poll, and an operation of io_uring has to own its buffer. So
//! compio waits for readiness, and the bytes then go straight to and from chinwag's buffers.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io::{self, ErrorKind, IoSlice, Read as _, Write as _};
use std::net::{self, Shutdown, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use chinwag::runtime::{
    Listener, Stream, Timer as _, UdpSocket, bind_std_listener, bind_std_udp,
    lift_tcp_unsent_limit, limit_tcp_backoff, raise_tcp_receive_buffer,
};
use compio::driver::AsFd;
use compio::runtime::fd::PollFd;
use send_wrapper::SendWrapper;

use crate::home::Home;

/// A bind waits so long at most for a socket that was dropped, and tries again so often.
const CLOSES_WITHIN: Duration = Duration::from_secs(5);
const BIND_AGAIN: Duration = Duration::from_millis(1);
/// Entries of [`CLOSING`] at most.
const CLOSING_MAX: usize = 256;

/// The ports of sockets that were dropped after compio had waited on them. Such a socket stays open
/// until its runtime has cancelled the wait. The system's ports are the whole process's, and so is
/// this list.
static CLOSING: Mutex<VecDeque<Port>> = Mutex::new(VecDeque::new());

#[derive(Clone, Copy, PartialEq, Eq)]
enum Port {
    Udp(u16),
    Tcp(u16),
}

impl Port {
    fn begin_closing(self) {
        let mut closing = CLOSING.lock().unwrap_or_else(PoisonError::into_inner);
        if closing.len() == CLOSING_MAX {
            closing.pop_front();
        }
        closing.push_back(self);
    }

    /// Takes the port off the list, and returns whether it was there.
    fn take_closing(self) -> bool {
        let mut closing = CLOSING.lock().unwrap_or_else(PoisonError::into_inner);
        let before = closing.len();
        closing.retain(|port| *port != self);
        closing.len() < before
    }
}

pub(crate) async fn bind_udp(home: Home, addr: SocketAddr) -> io::Result<Box<dyn UdpSocket>> {
    let udp = bind(&home, Port::Udp(addr.port()), || bind_std_udp(addr)).await?;
    let port = Port::Udp(udp.local_addr()?.port());
    Ok(Box::new(Socket::new(home, udp, Some(port))))
}

pub(crate) async fn listen(home: Home, addr: SocketAddr) -> io::Result<Box<dyn Listener>> {
    let listener = bind(&home, Port::Tcp(addr.port()), || bind_std_listener(addr)).await?;
    let port = Port::Tcp(listener.local_addr()?.port());
    Ok(Box::new(Socket::new(home, listener, Some(port))))
}

/// Waits for the port if a socket of this process is about to release it.
async fn bind<T>(home: &Home, port: Port, bind: impl Fn() -> io::Result<T>) -> io::Result<T> {
    let until = port.take_closing().then(|| home.now() + CLOSES_WITHIN);
    let mut timer = home.timer();
    loop {
        match bind() {
            Err(error)
                if error.kind() == ErrorKind::AddrInUse
                    && until.is_some_and(|until| home.now() < until) => {}
            bound => return bound,
        }
        timer.reset(home.now() + BIND_AGAIN);
        poll_fn(|cx| timer.poll_expired(cx)).await;
    }
}

pub(crate) async fn connect(home: Home, addr: SocketAddr) -> io::Result<Box<dyn Stream>> {
    let connected = compio::net::TcpStream::connect(addr).await?.into_poll_fd()?;
    stream(home, connected.try_clone()?.into())
}

fn stream(home: Home, tcp: net::TcpStream) -> io::Result<Box<dyn Stream>> {
    tcp.set_nonblocking(true)?;
    // macOS refuses this for a stream that was reset. The first read reports the reset.
    _ = tcp.set_nodelay(true);
    limit_tcp_backoff(&tcp);
    Ok(Box::new(Socket::new(home, tcp, None)))
}

/// What a socket waits for.
#[derive(Clone, Copy)]
enum Interest {
    Accept,
    Read,
    Write,
}

/// A socket that may be made and dropped on any thread, and is polled on the runtime's.
struct Socket<T: AsFd + Send + Sync + 'static> {
    io: Arc<T>,
    /// Made by the first wait.
    readiness: Option<SendWrapper<PollFd<Arc<T>>>>,
    /// By [`Interest`]: whether a try would block until compio says otherwise.
    waits: [bool; 3],
    port: Option<Port>,
    home: Home,
}

impl<T: AsFd + Send + Sync + 'static> Socket<T> {
    fn new(home: Home, io: T, port: Option<Port>) -> Self {
        Self { io: Arc::new(io), readiness: None, waits: [false; 3], port, home }
    }

    fn poll<R>(
        &mut self,
        cx: &mut Context<'_>,
        interest: Interest,
        mut attempt: impl FnMut(&T) -> io::Result<R>,
    ) -> Poll<io::Result<R>> {
        loop {
            if self.waits[interest as usize] {
                ready!(self.poll_ready(cx, interest))?;
                self.waits[interest as usize] = false;
            }
            match attempt(&self.io) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    self.waits[interest as usize] = true;
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                done => return Poll::Ready(done),
            }
        }
    }

    fn poll_ready(&mut self, cx: &mut Context<'_>, interest: Interest) -> Poll<io::Result<()>> {
        let readiness = match &mut self.readiness {
            Some(readiness) => readiness,
            none => none.insert(SendWrapper::new(PollFd::new(self.io.clone())?)),
        };
        match interest {
            Interest::Accept => readiness.poll_accept_ready(cx),
            Interest::Read => readiness.poll_read_ready(cx),
            Interest::Write => readiness.poll_write_ready(cx),
        }
    }
}

impl<T: AsFd + Send + Sync + 'static> Drop for Socket<T> {
    fn drop(&mut self) {
        let Some(readiness) = self.readiness.take() else { return };
        self.port.into_iter().for_each(Port::begin_closing);
        if !readiness.valid() {
            // Only the runtime's thread may drop it. If the runtime has ended, nobody may.
            let sent = self.home.try_spawn(Box::pin(async move { drop(readiness) }));
            std::mem::forget(sent);
        }
    }
}

impl UdpSocket for Socket<net::UdpSocket> {
    fn poll_recv_from(
        &mut self,
        cx: &mut Context<'_>,
        buf: &mut [u8],
    ) -> Poll<io::Result<(usize, SocketAddr)>> {
        self.poll(cx, Interest::Read, |udp| udp.recv_from(buf))
    }

    fn poll_send_to(
        &mut self,
        cx: &mut Context<'_>,
        datagram: &[u8],
        to: SocketAddr,
    ) -> Poll<io::Result<()>> {
        self.poll(cx, Interest::Write, |udp| udp.send_to(datagram, to)).map_ok(|_sent| ())
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.io.local_addr()
    }
}

impl Listener for Socket<net::TcpListener> {
    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Box<dyn Stream>>> {
        let (tcp, _from) = ready!(self.poll(cx, Interest::Accept, net::TcpListener::accept))?;
        Poll::Ready(stream(self.home.clone(), tcp))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.io.local_addr()
    }
}

impl Stream for Socket<net::TcpStream> {
    fn poll_read(&mut self, cx: &mut Context<'_>, buf: &mut [u8]) -> Poll<io::Result<usize>> {
        let len = ready!(self.poll(cx, Interest::Read, |mut tcp| tcp.read(buf)))?;
        // It took all there was, so the next try can be spared.
        self.waits[Interest::Read as usize] = len < buf.len();
        Poll::Ready(Ok(len))
    }

    fn forget_readiness(&mut self) {
        self.waits[Interest::Read as usize] = false;
    }

    fn poll_write_vectored(
        &mut self,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.poll(cx, Interest::Write, |mut tcp| tcp.write_vectored(bufs))
    }

    fn poll_close(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.io.shutdown(Shutdown::Write))
    }

    fn lift_unsent_limit(&self) {
        lift_tcp_unsent_limit(&*self.io);
    }

    fn raise_receive_buffer(&self) -> io::Result<()> {
        raise_tcp_receive_buffer(&*self.io)
    }

    fn peer_addr(&self) -> io::Result<SocketAddr> {
        self.io.peer_addr()
    }
}
