//! The simulated `Runtime` on which the driver, services and user tasks of one process run.

use std::future::{Future, poll_fn};
use std::io::{self, ErrorKind, IoSlice};
use std::net::{IpAddr, SocketAddr};
use std::panic::Location;
use std::pin::Pin;
use std::sync::{Arc, MutexGuard};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use chinwag::__private::simulated::Stall;
use chinwag::protocol::time::{Instant, Now};
use chinwag::runtime::{BoxFuture, Listener, Runtime, Stream, Timer, UdpSocket};
use chinwag_core::rng::Rng;
use rustls::crypto::CryptoProvider;

use super::bridge::{Owner, is_in_tokio_task};
use super::engine::Inner;
use super::events::Port;
use super::stalls::Place;
use super::state::State;
use super::tasks::Origin;
use crate::base::host::HostId;
use crate::base::trace::Topic;
use crate::fault::Answers;

/// The duration of a successful name look-up. A failing one takes `LOOKUP_FAILS_AFTER`.
const LOOKUP_TAKES: Duration = Duration::from_millis(1);
const LOOKUP_FAILS_AFTER: Duration = Duration::from_secs(2);

/// The simulated runtime of one process on one host. After the process has ended, it still reports
/// the time, but runs no task and opens no socket.
pub(crate) struct Virtual {
    world: Arc<Inner>,
    host: HostId,
    process: u32,
}

impl Virtual {
    pub(crate) fn new(world: Arc<Inner>, host: HostId, process: u32) -> Arc<Self> {
        Arc::new(Self { world, host, process })
    }

    #[cfg(feature = "tokio")]
    pub(crate) fn is_alive(&self) -> bool {
        is_process_running(&self.world.state(), self.host, self.process)
    }

    /// Records that the process has tasks or sockets beside those of its node, so that they are not
    /// reported as leaks.
    pub(crate) fn share(&self) {
        self.world.state().host_state(self.host).is_shared = true;
    }

    pub(crate) fn bind_tcp(&self, addr: SocketAddr) -> BoxFuture<io::Result<VirtualListener>> {
        let world = self.world.clone();
        let process = self.process;
        self.in_process(move |state, host| {
            let bound = state.tcp.listen(&mut state.env, host, addr)?;
            Ok(VirtualListener { world, host, process, bound })
        })
    }

    pub(crate) fn dial(&self, addr: SocketAddr) -> BoxFuture<io::Result<VirtualStream>> {
        let world = self.world.clone();
        let dials = self.in_process(move |state, host| state.tcp.dial(&mut state.env, host, addr));

        Box::pin(async move {
            let stream = VirtualStream { id: dials.await?, world, end: 0 };
            poll_fn(|cx| stream.world.state().tcp.dialled(stream.id, cx.waker())).await?;
            Ok(stream)
        })
    }

    fn ip(&self) -> IpAddr {
        self.world.state().env.network.addresses.home(self.host, 0).ip()
    }

    fn begin(&self, task: BoxFuture<()>, origin: Origin) {
        let mut state = self.world.state();
        if is_process_running(&state, self.host, self.process) {
            state.scheduler.tasks.spawn(self.host, task, origin);
            drop(state);
            self.world.notify();
        } else {
            // Drop the task later: its destructors may take locks that the caller holds.
            state.scheduler.trash.push((self.host, task));
        }
    }

    /// Returns `task`, after a stall if it draws one.
    fn with_stall(&self, task: BoxFuture<()>, place: &'static Location<'static>) -> BoxFuture<()> {
        if !is_process_running(&self.world.state(), self.host, self.process) {
            return task;
        }
        let Some(stall) = stall(&self.world, self.host, Place::Start(place)) else { return task };

        Box::pin(async move {
            stall.await;
            task.await;
        })
    }

    /// Returns a future that runs `act` on the state. It fails with `NotConnected` if the process
    /// has ended.
    fn in_process<T: Send + 'static>(
        &self,
        act: impl FnOnce(&mut State, HostId) -> io::Result<T> + Send + 'static,
    ) -> BoxFuture<io::Result<T>> {
        let world = self.world.clone();
        let host = self.host;
        let process = self.process;
        Box::pin(async move {
            let mut state = world.state();
            if !is_process_running(&state, host, process) {
                return Err(ErrorKind::NotConnected.into());
            }
            act(&mut state, host)
        })
    }
}

fn is_process_running(state: &State, host: HostId, process: u32) -> bool {
    state.env.host(host).runs_process(process)
}

/// Returns the stall of a task of `host` at `place`, if it draws one.
pub(super) fn stall(world: &Arc<Inner>, host: HostId, place: Place) -> Option<Stall> {
    let time = {
        let state = &mut *world.state();
        state.stalls.draw(&mut state.env, host, place)?
    };
    let timer = VirtualTimer::new(world, None);

    let state = &mut *world.state();
    let deadline = state.stalls.begin(state.env.now, host, place, time, timer.id);
    state.timers.reset(&mut state.env, timer.id, deadline);
    state.log_activity(Some(host), Topic::Stall, format_args!("stalls for {time:?} at {place}"));
    Some(Box::pin(timer))
}

impl Runtime for Virtual {
    fn now(&self) -> Now {
        self.world.state().env.now_of(Some(self.host))
    }

    fn seed(&self) -> u64 {
        self.world.state().env.seed_of(self.host)
    }

    fn random(&self, buf: &mut [u8]) -> io::Result<()> {
        super::crypto::fill(&mut Rng::new(self.seed()), buf);
        Ok(())
    }

    fn crypto_provider(&self) -> Arc<CryptoProvider> {
        super::crypto::provider(self.seed())
    }

    #[track_caller]
    fn spawn(&self, task: BoxFuture<()>) {
        self.begin(task, Origin::Driver(Location::caller()));
    }

    // The driver calls this for the tasks of users (`Node::spawn`).
    fn spawn_from(&self, task: BoxFuture<()>, place: &'static Location<'static>) {
        self.begin(self.with_stall(task, place), Origin::User(place));
    }

    // A paused process must not run a handler inline, even if the test calls it directly.
    fn is_here(&self) -> bool {
        let state = self.world.state();
        let is_alive = is_process_running(&state, self.host, self.process);

        if state.scheduler.uses_tokio {
            // Allow inline work only in this process's own tokio runtime. Otherwise a
            // `tokio::spawn` in a handler or a `Drop` would spawn on the runtime of another process
            // or of the test.
            return match Owner::current() {
                // Never run a handler inline in a task that tokio has spawned. If the handler
                // panicked, that would count as a panic of the calling task.
                Some(_) if is_in_tokio_task() => false,
                Some(Owner::Process(current)) => is_alive && current.host == self.host,
                Some(Owner::Story) => false,
                None => !is_alive,
            };
        }

        !is_alive || !state.env.host(self.host).conditions.is_paused()
    }

    fn timer(&self) -> Box<dyn Timer> {
        Box::new(VirtualTimer::new(&self.world, Some(self.host)))
    }

    fn bind_udp(&self, addr: SocketAddr) -> BoxFuture<io::Result<Box<dyn UdpSocket>>> {
        let world = self.world.clone();
        let process = self.process;
        self.in_process(move |state, host| {
            let bound = state.udp.bind(&mut state.env, host, addr)?;
            Ok(Box::new(VirtualUdp { world, host, process, bound }) as _)
        })
    }

    fn listen(&self, addr: SocketAddr) -> BoxFuture<io::Result<Box<dyn Listener>>> {
        let listener = self.bind_tcp(addr);
        Box::pin(async { Ok(Box::new(listener.await?) as _) })
    }

    fn connect(&self, addr: SocketAddr) -> BoxFuture<io::Result<Box<dyn Stream>>> {
        let stream = self.dial(addr);
        Box::pin(async { Ok(Box::new(stream.await?) as _) })
    }

    fn lookup(&self, name: &str) -> BoxFuture<io::Result<Vec<SocketAddr>>> {
        Box::pin(look_up(self.world.clone(), self.host, name.to_owned()))
    }

    fn source_ip(&self, to: SocketAddr) -> io::Result<IpAddr> {
        Ok(if to.ip().is_loopback() { to.ip() } else { self.ip() })
    }

    fn host_ips(&self) -> io::Result<Vec<IpAddr>> {
        Ok(vec![self.ip()])
    }
}

/// Resolves `name` on `host`, after the time that the look-up takes.
async fn look_up(world: Arc<Inner>, host: HostId, name: String) -> io::Result<Vec<SocketAddr>> {
    if let Ok(addr) = name.parse() {
        return Ok(vec![addr]);
    }

    let (fails, answers) = {
        let state = &mut *world.state();
        state.names.begin_lookup(&mut state.env, host, &name)
    };
    let takes = match answers {
        _ if fails => LOOKUP_FAILS_AFTER,
        Some(Answers::Never) => return std::future::pending().await,
        Some(Answers::Slow(after)) => after,
        _ => LOOKUP_TAKES,
    };

    let begun = world.state().env.now_of(Some(host)).mono;
    let mut timer = VirtualTimer::new(&world, Some(host));
    timer.reset(begun + takes);
    poll_fn(|cx| timer.poll_expired(cx)).await;
    if fails {
        return Err(ErrorKind::TimedOut.into());
    }

    let state = world.state();
    let found = state.names.resolve(&state.env, host, &name, answers);
    found.ok_or_else(|| ErrorKind::NotFound.into())
}

/// A timer on a host's clock, or on the simulator's true time if it has no host.
pub(crate) struct VirtualTimer {
    world: Arc<Inner>,
    id: u64,
}

impl VirtualTimer {
    pub(crate) fn new(world: &Arc<Inner>, host: Option<HostId>) -> Self {
        let State { env, timers, .. } = &mut *world.state();
        Self { world: world.clone(), id: timers.add(env, host) }
    }

    pub(crate) const fn id(&self) -> u64 {
        self.id
    }

    /// Marks this timer as one on which the story sleeps for so long that it could seem stuck.
    pub(crate) fn mark_as_long_sleep(&self) {
        self.world.state().timers.mark_as_long_sleep(self.id);
    }
}

impl Timer for VirtualTimer {
    fn reset(&mut self, deadline: Instant) {
        let State { env, timers, .. } = &mut *self.world.state();
        timers.reset(env, self.id, deadline);
    }

    fn poll_expired(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let State { env, timers, .. } = &mut *self.world.state();
        if timers.has_expired(env, self.id, cx.waker()) { Poll::Ready(()) } else { Poll::Pending }
    }
}

impl Future for VirtualTimer {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        self.poll_expired(cx)
    }
}

impl Drop for VirtualTimer {
    fn drop(&mut self) {
        self.world.state().timers.remove(self.id);
    }
}

struct VirtualUdp {
    world: Arc<Inner>,
    host: HostId,
    process: u32,
    bound: SocketAddr,
}

impl VirtualUdp {
    const fn port(&self) -> Port {
        (self.host, self.bound.port())
    }

    /// Locks the state. Fails if the socket has outlived its process, because the port may then
    /// belong to the next one.
    fn state(&self) -> io::Result<MutexGuard<'_, State>> {
        let state = self.world.state();
        if !is_process_running(&state, self.host, self.process) {
            return Err(ErrorKind::NotConnected.into());
        }
        Ok(state)
    }
}

impl UdpSocket for VirtualUdp {
    fn poll_recv_from(
        &mut self,
        cx: &mut Context<'_>,
        buf: &mut [u8],
    ) -> Poll<io::Result<(usize, SocketAddr)>> {
        let State { env, udp, .. } = &mut *self.state()?;
        udp.receive(env, self.port(), cx.waker(), buf)
    }

    fn poll_send_to(
        &mut self,
        cx: &mut Context<'_>,
        datagram: &[u8],
        to: SocketAddr,
    ) -> Poll<io::Result<()>> {
        let State { env, udp, .. } = &mut *self.state()?;
        udp.send(env, self.port(), cx.waker(), datagram, to)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.bound)
    }
}

impl Drop for VirtualUdp {
    fn drop(&mut self) {
        if let Ok(mut state) = self.state() {
            state.udp.close(self.port());
        }
    }
}

pub(crate) struct VirtualListener {
    world: Arc<Inner>,
    host: HostId,
    process: u32,
    bound: SocketAddr,
}

impl VirtualListener {
    pub(crate) fn accept(&self, waker: &Waker) -> Poll<io::Result<VirtualStream>> {
        let State { env, tcp, .. } = &mut *self.world.state();
        let accepted = tcp.accept(env, (self.host, self.bound.port()), waker);
        accepted.map_ok(|id| VirtualStream { world: self.world.clone(), id, end: 1 })
    }
}

impl Listener for VirtualListener {
    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Box<dyn Stream>>> {
        self.accept(cx.waker()).map_ok(|stream| Box::new(stream) as _)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.bound)
    }
}

impl Drop for VirtualListener {
    fn drop(&mut self) {
        let state = &mut *self.world.state();
        // A listener that has outlived its process must not close the port of the next one.
        if is_process_running(state, self.host, self.process) {
            state.tcp.drop_listener(&mut state.env, (self.host, self.bound.port()));
        }
    }
}

/// One end of a simulated TCP connection, which may still be connecting.
pub(crate) struct VirtualStream {
    world: Arc<Inner>,
    id: u64,
    end: usize,
}

impl VirtualStream {
    pub(crate) fn read(&self, waker: Option<&Waker>, buf: &mut [u8]) -> Poll<io::Result<usize>> {
        let State { env, tcp, .. } = &mut *self.world.state();
        tcp.read(env, self.id, self.end, waker, buf)
    }

    pub(crate) fn write(
        &self,
        waker: Option<&Waker>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let State { env, tcp, disks, .. } = &mut *self.world.state();
        tcp.write(env, disks, self.id, self.end, waker, bufs)
    }

    pub(crate) fn close(&self) -> io::Result<()> {
        let State { env, tcp, .. } = &mut *self.world.state();
        tcp.close_end(env, self.id, self.end)
    }
}

#[cfg(feature = "tokio")]
impl VirtualStream {
    pub(crate) fn peek(&self, waker: &Waker, buf: &mut [u8]) -> Poll<io::Result<usize>> {
        let State { env, tcp, .. } = &mut *self.world.state();
        tcp.readable(env, self.id, self.end, Some(waker)).map_ok(|unread| {
            buf.iter_mut().zip(unread).for_each(|(to, from)| *to = *from);
            buf.len().min(unread.len())
        })
    }

    pub(crate) fn is_reset(&self) -> bool {
        self.world.state().tcp.is_reset(self.id, self.end)
    }

    pub(crate) fn writable(&self, waker: &Waker) -> Poll<()> {
        let State { env, tcp, disks, .. } = &mut *self.world.state();
        tcp.writable(env, disks, self.id, self.end, Some(waker), 1).map(drop)
    }

    pub(crate) fn local_addr(&self) -> io::Result<SocketAddr> {
        self.world.state().tcp.addr_of(self.id, self.end)
    }
}

impl Stream for VirtualStream {
    fn poll_read(&mut self, cx: &mut Context<'_>, buf: &mut [u8]) -> Poll<io::Result<usize>> {
        self.read(Some(cx.waker()), buf)
    }

    fn poll_write_vectored(
        &mut self,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.write(Some(cx.waker()), bufs)
    }

    fn poll_close(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.close())
    }

    fn peer_addr(&self) -> io::Result<SocketAddr> {
        let State { env, tcp, .. } = &mut *self.world.state();
        tcp.peer_of(env, self.id, self.end)
    }
}

impl Drop for VirtualStream {
    fn drop(&mut self) {
        let State { env, tcp, .. } = &mut *self.world.state();
        tcp.drop_end(env, self.id, self.end);
    }
}
