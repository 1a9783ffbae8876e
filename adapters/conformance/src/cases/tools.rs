//! Helpers for the cases: waiting for a condition, tasks with a result, and socket futures.

use std::future::{Future, poll_fn};
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use chinwag::Runtime;
use chinwag::protocol::time::Instant;
use chinwag::runtime::{Listener, Stream, Timer, UdpSocket};

use crate::Host;
use crate::probe::PATIENCE;

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A count that only rises, and that can be waited for. As a [`Waker`], it counts how often it was
/// woken.
#[derive(Debug, Default)]
pub struct Tally {
    state: Mutex<(usize, Vec<Waker>)>,
}

impl Tally {
    /// Adds one to the count.
    pub fn add(&self) {
        let woken = {
            let mut state = lock(&self.state);
            state.0 += 1;
            std::mem::take(&mut state.1)
        };
        woken.into_iter().for_each(Waker::wake);
    }

    /// Returns the count.
    pub fn count(&self) -> usize {
        lock(&self.state).0
    }

    /// Waits until the count is at least `wanted`.
    pub async fn reaches(&self, wanted: usize) {
        poll_fn(|cx| {
            let mut state = lock(&self.state);
            if state.0 >= wanted {
                return Poll::Ready(());
            }
            state.1.push(cx.waker().clone());
            Poll::Pending
        })
        .await;
    }
}

impl Wake for Tally {
    fn wake(self: Arc<Self>) {
        self.add();
    }
}

/// Spawns `future` and returns a future of its result. Dropping that leaves the task running.
pub fn spawn<T, F>(runtime: &dyn Runtime, future: F) -> impl Future<Output = T> + use<T, F>
where
    T: Send + 'static,
    F: Future<Output = T> + Send + 'static,
{
    let slot = Arc::new(Mutex::new(None));
    let ended = Arc::new(Tally::default());
    let filled = slot.clone();
    let signal = ended.clone();
    runtime.spawn(Box::pin(async move {
        let result = future.await;
        *lock(&filled) = Some(result);
        signal.add();
    }));
    async move {
        ended.reaches(1).await;
        lock(&slot).take().expect("filled before it was signalled")
    }
}

/// Waits until `deadline` on a timer of its own.
pub async fn sleep_until(runtime: &dyn Runtime, deadline: Instant) {
    let mut timer = runtime.timer();
    timer.reset(deadline);
    expired(&mut *timer).await;
}

/// Waits for the timer.
pub async fn expired(timer: &mut dyn Timer) {
    poll_fn(|cx| timer.poll_expired(cx)).await;
}

/// The maximum number of attempts in [`takes_a_port_again`].
const TRIES: usize = 10;

/// Runs a test that releases a port and binds it again. A concurrent test may get the port in
/// between, so `AddrInUse` causes a retry with a new port. Panics if all attempts fail.
pub(crate) async fn takes_a_port_again(story: impl AsyncFn() -> io::Result<()>) {
    for _ in 0..TRIES {
        match story().await {
            Ok(()) => return,
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
            Err(error) => panic!("a port is not taken again: {error}"),
        }
    }
    panic!("a port that was released is not free, in {TRIES} tries");
}

/// Polls `is_so` until it returns true. Use it for state that has no change notification.
///
/// # Panics
/// If the condition is still false after twice [`PATIENCE`].
pub async fn eventually(runtime: &dyn Runtime, mut is_so: impl FnMut() -> bool) {
    let limit = runtime.now().mono + 2 * PATIENCE;
    while !is_so() {
        assert!(runtime.now().mono < limit, "not so after {:?}", 2 * PATIENCE);
        tick(runtime).await;
    }
}

/// Sleeps for one polling interval of 5 ms.
pub async fn tick(runtime: &dyn Runtime) {
    sleep_until(runtime, runtime.now().mono + Duration::from_millis(5)).await;
}

/// Calls `poll` once with `waker`.
pub fn poll_with<T>(waker: &Waker, poll: impl FnOnce(&mut Context<'_>) -> Poll<T>) -> Poll<T> {
    poll(&mut Context::from_waker(waker))
}

/// Polls `future` once and drops it.
pub fn poll_and_drop<T>(future: impl Future<Output = T>) -> Poll<T> {
    pin!(future).poll(&mut Context::from_waker(Waker::noop()))
}

/// Runs `work` on a thread outside any runtime, and waits for it.
pub fn on_another_thread<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    let done = std::thread::scope(|scope| scope.spawn(work).join());
    done.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Awaits `future` with each of its polls on a new thread outside any runtime. The calling thread
/// waits meanwhile, so this also works where time is simulated.
pub async fn elsewhere<T: Send>(future: impl Future<Output = T> + Send) -> T {
    let mut future = pin!(future);
    poll_fn(|cx| {
        let future = future.as_mut();
        let waker = cx.waker();
        on_another_thread(|| poll_with(waker, |cx| future.poll(cx)))
    })
    .await
}

/// Receives a datagram into `buf`. Ignores errors, because they concern earlier datagrams.
pub async fn receive(socket: &mut dyn UdpSocket, buf: &mut [u8]) -> (usize, SocketAddr) {
    loop {
        if let Ok(received) = poll_fn(|cx| socket.poll_recv_from(cx, buf)).await {
            return received;
        }
    }
}

/// Sends one datagram.
pub async fn send(socket: &mut dyn UdpSocket, datagram: &[u8], to: SocketAddr) -> io::Result<()> {
    poll_fn(|cx| socket.poll_send_to(cx, datagram, to)).await
}

/// A UDP socket on the host's address.
pub async fn udp(host: &dyn Host) -> (Box<dyn UdpSocket>, SocketAddr) {
    let socket = host.runtime().bind_udp(host.addr()).await.expect("a free port");
    let addr = socket.local_addr().expect("bound");
    (socket, addr)
}

/// A listener on the host's address.
pub async fn listen(host: &dyn Host) -> (Box<dyn Listener>, SocketAddr) {
    let listener = host.runtime().listen(host.addr()).await.expect("a free port");
    let addr = listener.local_addr().expect("bound");
    (listener, addr)
}

/// A stream's two ends: the one that dialled, and the one that was accepted.
pub async fn streams(host: &dyn Host) -> (Box<dyn Stream>, Box<dyn Stream>) {
    let (mut listener, addr) = listen(host).await;
    let runtime = host.runtime();
    let accept = poll_fn(|cx| listener.poll_accept(cx));
    let (dialled, accepted) = futures_lite::future::zip(runtime.connect(addr), accept).await;
    (dialled.expect("connected"), accepted.expect("accepted"))
}

/// Reads into `buf`. Returns the number of bytes, which is 0 at the end of the stream.
pub async fn read(stream: &mut dyn Stream, buf: &mut [u8]) -> io::Result<usize> {
    poll_fn(|cx| stream.poll_read(cx, buf)).await
}

/// Reads `len` bytes, or fewer if the stream ends first.
pub async fn read_up_to(stream: &mut dyn Stream, len: usize) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; len];
    let mut at = 0;
    while at < len {
        match read(stream, &mut bytes[at..]).await? {
            0 => break,
            more => at += more,
        }
    }
    bytes.truncate(at);
    Ok(bytes)
}

/// Writes all of `bytes` to `stream`.
pub async fn write(stream: &mut dyn Stream, mut bytes: &[u8]) -> io::Result<()> {
    while !bytes.is_empty() {
        let taken = poll_fn(|cx| stream.poll_write_vectored(cx, &[IoSlice::new(bytes)])).await?;
        assert!(taken > 0, "at least one byte is taken");
        bytes = &bytes[taken..];
    }
    Ok(())
}

/// Ends the sending direction.
pub async fn close(stream: &mut dyn Stream) {
    poll_fn(|cx| stream.poll_close(cx)).await.expect("closed");
}
