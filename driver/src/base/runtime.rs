//! The interface between chinwag and an async runtime: [`Runtime`] and its sockets.
//!
//! ```text
//!   node task, connection tasks, callers     (this crate: no clock, thread, socket or randomness)
//!        |  now  seed  spawn  timer  bind_udp  listen  connect  lookup
//!   dyn Runtime      tokio | smol | async-std | the simulator
//! ```
//!
//! This crate reaches the outside world only through one `Arc<dyn Runtime>`: time, randomness (one
//! seed), tasks, timers, sockets and name lookups. So an adapter fits in one file, and a simulator
//! can be a runtime. The interface is crossed once per datagram or per batch of stream bytes, never
//! per call.
//!
//! # What every implementation keeps to
//!
//! * **Wakers.** A `poll_*` that returns [`Poll::Pending`] has arranged for the waker of the
//!   *latest* such call to be woken once progress is possible. Receiving and sending of one socket
//!   keep separate wakers (so do reading and writing of one stream): a pending write does not
//!   forget a pending read. Spurious wake-ups are allowed. A waker may be woken from any thread,
//!   but never from inside the `poll_*` call that was given it: chinwag calls them holding a lock.
//! * **Non-blocking.** No method blocks its thread. `bind_udp`, `listen`, `connect` and `lookup`
//!   may suspend.
//! * **Ending.** Dropping a socket closes it. Once the drop has returned, this runtime's `bind_udp`
//!   and `listen` get its port; they may wait for the system to release it. Dropping the future of
//!   `connect` or `lookup` abandons the attempt. Dropping a [`Timer`] disarms it.
//! * **Errors** are [`io::Error`]s. A socket that has returned an error may be polled again, and
//!   may fail again.
//! * **No delay.** Streams have `TCP_NODELAY` on, those accepted as well as those dialled. (One
//!   side without it meets delayed acknowledgements: 44 ms a call.) Pass each of them to
//!   [`limit_tcp_backoff`] too, or open streams recover slowly from a partition, and small calls
//!   wait behind large ones.
//! * **Tasks.** A spawned task runs until it returns. If it panics, it ends alone. Tasks may run in
//!   parallel. A runtime that ends drops its tasks, and those that are spawned later: that is how
//!   its nodes learn of it. Its timers do not panic then. They keep working, or they expire early
//!   and *yield before each expiry*: they wake their waker and return [`Poll::Pending`], as the one
//!   exception to the rule on wakers. Otherwise a task that sleeps in a loop could not be dropped.
//! * **Fairness.** A task that wakes itself lets the other ready tasks run.
//! * **No waker drops its task**, not even after the runtime has ended. The task's destructors may
//!   need a lock that the caller of the waker holds.
//!
//! # Which thread calls what
//!
//! A [`Node`](crate::Node) may be used on any thread, also on one that no runtime knows.
//!
//! | what | where |
//! |---|---|
//! | every method of [`Runtime`] | any thread |
//! | a [`Timer`]: reset, polled, dropped | any thread, and it may move between threads |
//! | the futures of `bind_udp` and `listen`; `local_addr` and the drop of their sockets | any thread |
//! | `poll_*` of sockets and streams, and the futures of `connect` and `lookup` | in spawned tasks |
//! | handlers, and the drop of services | in spawned tasks, or where [`Runtime::is_here`] is true |

mod bind;
#[cfg(test)]
pub(crate) mod fake;
mod host;

use std::fmt;
use std::future::{Future, poll_fn};
use std::io::{self, IoSlice};
use std::net::{IpAddr, SocketAddr};
use std::panic::Location;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};

use chinwag_core::id::NodeId;
use chinwag_core::time::{Instant, Now, WallTime};

pub use bind::{bind_std_listener, bind_std_udp};

pub use crate::tcp::{lift_tcp_unsent_limit, limit_tcp_backoff, raise_tcp_receive_buffer};

/// A future that owns what it needs and can be moved to another thread.
pub type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send + 'static>>;

/// A boxed future that may borrow. An `#[inline(never)]` function that returns one is compiled only
/// in this crate, whereas each crate that awaits an `async fn` compiles its body again.
///
/// A user's binary and each of its test programs would repeat that work after every edit, at the
/// user's optimisation level. `nm -C -S` lists the functions that were compiled into an `rlib`.
/// Tests check that boxing preserves a future's `Send` and `Sync`.
pub(crate) type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The services that chinwag needs from an async runtime. The documentation of the module
/// `chinwag::runtime` states the contract.
///
/// # Writing an adapter
///
/// [The guide] says which adapter to copy, and how to test yours with `chinwag-conformance`.
///
/// [The guide]: https://github.com/chinwag-rs/chinwag/blob/main/docs/embedding.md#writing-an-adapter
pub trait Runtime: Send + Sync + 'static {
    /// Returns the current time. `mono` never decreases, is the clock of [`Runtime::timer`], and
    /// may have any origin. `wall` may step in either direction.
    fn now(&self) -> Now;

    /// Returns a seed for one node's random number generator. Each call returns an unrelated seed,
    /// unless a simulator chooses otherwise. The seed need not be secret.
    fn seed(&self) -> u64;

    /// Fills `buf` with cryptographically secure random bytes, from which keys are derived. The
    /// default uses the operating system's generator; a simulator supplies its own.
    ///
    /// # Errors
    /// The operating system supplied no random bytes.
    #[cfg(feature = "secure")]
    fn random(&self, buf: &mut [u8]) -> io::Result<()> {
        use ring::rand::{SecureRandom as _, SystemRandom};
        let filled = SystemRandom::new().fill(buf);
        filled.map_err(|_| io::Error::other("the operating system gave no random bytes"))
    }

    /// Returns the algorithms for encrypted streams. The default is TLS 1.3 with AES-128-GCM or
    /// ChaCha20-Poly1305, and X25519, from the crate `ring`. A simulator returns deterministic
    /// ones.
    #[cfg(feature = "secure")]
    fn crypto_provider(&self) -> Arc<rustls::crypto::CryptoProvider> {
        Arc::new(provider())
    }

    /// Runs `task` to completion, concurrently with the caller. The task must never be polled from
    /// inside this call.
    fn spawn(&self, task: BoxFuture<()>);

    /// Spawns `task` as [`Runtime::spawn`] does. `place` is the source location that started the
    /// task. A simulator shows it in reports, and other runtimes may ignore it.
    fn spawn_from(&self, task: BoxFuture<()>, place: &'static Location<'static>) {
        let _ = place;
        self.spawn(task);
    }

    /// Returns whether handlers may be polled, and services dropped, on the calling thread now. If
    /// not, the node does both in a spawned task. The default is `true`. A thread-per-core runtime
    /// returns `true` only on its own thread. A runtime that wraps another must forward this call.
    fn is_here(&self) -> bool {
        true
    }

    /// Returns a new timer that is not armed.
    fn timer(&self) -> Box<dyn Timer>;

    /// Binds a UDP socket to `addr`. With port 0, the runtime chooses a free port.
    ///
    /// Fails with [`io::ErrorKind::AddrInUse`] when the port is taken.
    fn bind_udp(&self, addr: SocketAddr) -> BoxFuture<io::Result<Box<dyn UdpSocket>>>;

    /// Binds a TCP listener to `addr`, with the rules of [`Runtime::bind_udp`]. A port that another
    /// listener has just freed can be bound at once, even while old connections linger
    /// (`SO_REUSEADDR` on Unix).
    fn listen(&self, addr: SocketAddr) -> BoxFuture<io::Result<Box<dyn Listener>>>;

    /// Opens a TCP connection to `addr`. It needs no timeout, because chinwag applies its own.
    fn connect(&self, addr: SocketAddr) -> BoxFuture<io::Result<Box<dyn Stream>>>;

    /// Resolves `name`, a `host:port` whose host is a name or an IP address. An implementation must
    /// not cache, because chinwag asks again for every attempt. An error and an empty list both
    /// mean that there are no addresses.
    fn lookup(&self, name: &str) -> BoxFuture<io::Result<Vec<SocketAddr>>>;

    /// Returns the address from which this host sends to `to`, without sending anything. A node on
    /// `0.0.0.0` or `[::]` advertises it. The default asks the operating system, so a simulator, or
    /// a runtime that wraps one, must give its own answer.
    ///
    /// # Errors
    /// There is no route.
    fn source_ip(&self, to: SocketAddr) -> io::Result<IpAddr> {
        host::source_ip(to)
    }

    /// Returns the addresses of this host, for a node that has no route to any seed. The default
    /// asks the operating system, like [`Runtime::source_ip`].
    ///
    /// # Errors
    /// The addresses cannot be listed.
    fn host_ips(&self) -> io::Result<Vec<IpAddr>> {
        host::ips()
    }
}

#[cfg(feature = "secure")]
/// Returns the default algorithms for encrypted streams: TLS 1.3 with AES-128-GCM or
/// ChaCha20-Poly1305, and X25519.
#[allow(deprecated, reason = "rustls 0.23.49 says so of ring: it has no ML-KEM")]
pub(crate) fn provider() -> rustls::crypto::CryptoProvider {
    use rustls::crypto::CryptoProvider;
    use rustls::crypto::ring::{cipher_suite, default_provider, kx_group};
    CryptoProvider {
        cipher_suites: vec![
            cipher_suite::TLS13_AES_128_GCM_SHA256,
            cipher_suite::TLS13_CHACHA20_POLY1305_SHA256,
        ],
        kx_groups: vec![kx_group::X25519],
        ..default_provider()
    }
}

impl fmt::Debug for dyn Runtime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Runtime")
    }
}

/// A runtime that can be found from the calling context, for
/// [`Builder::start`](crate::Builder::start). Each adapter implements it for its own type, so that
/// `Node::builder(..).start()` need not name a runtime.
pub trait Ambient: Runtime {
    /// Returns the runtime that the caller runs on, or an error if there is none.
    fn current() -> io::Result<Arc<dyn Runtime>>;
}

/// A timer with one deadline that can be changed.
pub trait Timer: Send {
    /// Arms the timer for `deadline`, which may be earlier or later than before, or in the past.
    /// [`Instant::FAR_FUTURE`] disarms it. The timer may forget the waker of an earlier
    /// [`Timer::poll_expired`], so poll again afterwards.
    fn reset(&mut self, deadline: Instant);

    /// Returns `Ready` once [`Runtime::now`] has reached the deadline, and on every further call
    /// until the next reset. While its runtime runs, a timer may fire late, but never early by the
    /// clock of `now`.
    ///
    /// After `Pending`, the waker must be woken at the deadline. An earlier wake, as when a runtime
    /// makes the task yield, does not replace that: the timer may not be polled again meanwhile.
    ///
    /// Once its runtime has ended, a timer may stay `Pending`, or fire before its deadline. But it
    /// must not panic, and must return `Pending` before each early `Ready`, even across a reset.
    /// Otherwise a task that sleeps in a loop never yields, and the runtime cannot drop it.
    fn poll_expired(&mut self, cx: &mut Context<'_>) -> Poll<()>;
}

/// A bound UDP socket.
pub trait UdpSocket: Send {
    /// Receives one datagram into `buf`, and returns its length and sender. Bytes that do not fit
    /// in `buf` are lost. The call may also drop such a datagram and fail, as it does on Windows.
    ///
    /// Any other error concerns an earlier datagram, such as one to an unreachable port. The socket
    /// stays usable.
    fn poll_recv_from(
        &mut self,
        cx: &mut Context<'_>,
        buf: &mut [u8],
    ) -> Poll<io::Result<(usize, SocketAddr)>>;

    /// Sends one datagram. `Ok` means that it was passed to the network, not that it arrived. After
    /// [`Poll::Pending`] the next call has the same datagram and address, so an implementation may
    /// start sending in one call and return the result in a later one.
    fn poll_send_to(
        &mut self,
        cx: &mut Context<'_>,
        datagram: &[u8],
        to: SocketAddr,
    ) -> Poll<io::Result<()>>;

    /// Returns the bound address, with the actual port if port 0 was requested.
    fn local_addr(&self) -> io::Result<SocketAddr>;
}

/// A listening TCP socket.
pub trait Listener: Send {
    /// Accepts one connection. An error concerns that connection, or means that the process is out
    /// of file descriptors. The caller pauses briefly before it tries again, unless the error is
    /// `ConnectionAborted` or `ConnectionReset`.
    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Box<dyn Stream>>>;

    /// Returns the bound address, with the actual port if port 0 was requested.
    fn local_addr(&self) -> io::Result<SocketAddr>;
}

/// A connected byte stream: ordered, reliable, full duplex. One task owns it and polls both
/// directions.
pub trait Stream: Send {
    /// Reads bytes into the front of `buf`, which is never empty, and returns their number. Zero
    /// means the end of the stream.
    fn poll_read(&mut self, cx: &mut Context<'_>, buf: &mut [u8]) -> Poll<io::Result<usize>>;

    /// Writes bytes from the front of `bufs`, in order, and returns their number: at least one,
    /// unless all of `bufs` are empty. The bytes may stay buffered until [`Stream::poll_flush`].
    fn poll_write_vectored(
        &mut self,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>>;

    /// Sends any buffered bytes, such as those of an encrypting stream. The default returns `Ready`
    /// at once.
    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let _ = cx;
        Poll::Ready(Ok(()))
    }

    /// Closes the sending direction after all written bytes. Returns `Ready` once the close has
    /// been passed to the network.
    fn poll_close(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>>;

    /// Makes the next reads ask the operating system, even if the runtime has seen no input. It may
    /// not have run for a while. The default does nothing, which suits a stream that always asks.
    fn forget_readiness(&mut self) {}

    /// Removes the kernel's limit on unsent bytes, with [`lift_tcp_unsent_limit`]. A node calls
    /// this if [`limit_unsent_bytes`](crate::Builder::limit_unsent_bytes) is off. The default does
    /// nothing.
    ///
    /// Without this method, `limit_unsent_bytes(false)` has no effect. A stream that wraps another
    /// `Stream` should forward the call.
    fn lift_unsent_limit(&self) {}

    /// Raises the kernel's receive buffer, with [`raise_tcp_receive_buffer`]. A node calls this
    /// once, when the stream has brought 256 KiB. The default does nothing.
    ///
    /// Without this method, transfers between distant hosts can stall on recent Linux kernels. A
    /// stream that wraps another `Stream` should forward the call.
    ///
    /// # Errors
    /// If the stream can no longer be used. The node then closes it.
    fn raise_receive_buffer(&self) -> io::Result<()> {
        Ok(())
    }

    /// Returns whether bytes have arrived that cannot be read yet, such as the start of an
    /// encrypted record. The default is `false`.
    fn has_partial_record(&self) -> bool {
        false
    }

    /// Returns the address of the other end.
    fn peer_addr(&self) -> io::Result<SocketAddr>;

    /// Returns whether the other end may be node `peer`, as its hello claims. Returns `false` only
    /// if it has authenticated as another node.
    fn may_be(&self, peer: NodeId) -> bool {
        let _ = peer;
        true
    }

    /// Returns the certificate chain or the raw public key with which the other end has
    /// authenticated, in DER. It is empty for a stream that is not encrypted, which is the default.
    fn peer_credentials(&self) -> Vec<&[u8]> {
        Vec::new()
    }
}

/// A cache that derives wall-clock time from a monotonic clock, for [`Runtime::now`]. It reads the
/// system's wall clock at most once a millisecond, because reading both clocks is a large part of a
/// small call's cost. A step of the wall clock shows up to a millisecond late.
#[derive(Debug, Default)]
pub struct WallClock {
    /// The wall-clock time minus the monotonic time, in nanoseconds, with wrapping arithmetic.
    offset: AtomicU64,
    /// The monotonic time, in nanoseconds, from which the wall clock is read again. Initially 0.
    again_at: AtomicU64,
}

impl WallClock {
    /// Returns the wall-clock time at `mono`. Calls `ask` to read the wall clock if the last
    /// reading is a millisecond old, and otherwise extrapolates from that reading.
    pub fn at(&self, mono: Instant, ask: impl FnOnce() -> WallTime) -> WallTime {
        let now = mono.as_nanos();
        // If two threads read the clock at once, either may win. Their results differ by no more
        // than the time between them.
        if now >= self.again_at.load(Ordering::Relaxed) {
            self.offset.store(ask().as_nanos().wrapping_sub(now), Ordering::Relaxed);
            self.again_at.store(now.saturating_add(WALL_CLOCK_AGE_MAX), Ordering::Relaxed);
        }
        WallTime::from_nanos(now.wrapping_add(self.offset.load(Ordering::Relaxed)))
    }
}

/// The maximum age of a cached wall-clock reading, in nanoseconds (one millisecond).
const WALL_CLOCK_AGE_MAX: u64 = 1_000_000;

/// A wrapper that avoids most resets of a [`Timer`], by moving an armed timer only to an earlier
/// deadline. Most deadlines move later, so the timer sometimes fires early and is then armed again.
pub(crate) struct Alarm {
    timer: Box<dyn Timer>,
    /// The time that the timer is set to. It is never later than the last polled deadline.
    armed: Instant,
    /// The waker that `poll_at` last registered with the timer.
    waker: Option<Waker>,
}

impl Alarm {
    pub(crate) fn new(runtime: &dyn Runtime) -> Self {
        Self { timer: runtime.timer(), armed: Instant::FAR_FUTURE, waker: None }
    }

    /// Polls as [`Alarm::poll`] does, for a caller that has just read the time `now`. Skips polling
    /// the timer if it is not due and already has this task's waker.
    pub(crate) fn poll_at(
        &mut self,
        cx: &mut Context<'_>,
        now: Instant,
        deadline: Option<Instant>,
    ) -> Poll<()> {
        let deadline = deadline.unwrap_or(Instant::FAR_FUTURE);
        let is_set = self.armed <= deadline && now < self.armed;
        if is_set && self.waker.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
            return Poll::Pending;
        }
        let polled = self.poll(cx, Some(deadline));
        self.waker = polled.is_pending().then(|| cx.waker().clone());
        polled
    }

    /// Waits for `future` and returns its output, or `None` if `deadline` passes first.
    pub(crate) async fn race<F: Future>(
        &mut self,
        deadline: Instant,
        future: F,
    ) -> Option<F::Output> {
        let mut future = pin!(future);
        poll_fn(|cx| match future.as_mut().poll(cx) {
            Poll::Ready(output) => Poll::Ready(Some(output)),
            Poll::Pending => self.poll(cx, Some(deadline)).map(|()| None),
        })
        .await
    }

    pub(crate) async fn sleep(&mut self, deadline: Instant) {
        poll_fn(|cx| self.poll(cx, Some(deadline))).await;
    }

    /// Returns `Ready` once `deadline` is reached. With `None` it never does.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>, deadline: Option<Instant>) -> Poll<()> {
        let deadline = deadline.unwrap_or(Instant::FAR_FUTURE);
        loop {
            if deadline < self.armed {
                self.armed = deadline;
                self.timer.reset(deadline);
            }
            if self.armed == Instant::FAR_FUTURE || self.timer.poll_expired(cx).is_pending() {
                return Poll::Pending;
            }
            if self.armed == deadline {
                return Poll::Ready(());
            }
            // The timer fired for an earlier deadline, so arm it again.
            self.armed = Instant::FAR_FUTURE;
        }
    }
}
