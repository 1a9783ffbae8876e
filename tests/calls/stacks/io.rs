//! The program of a host with a `Stack`: the loop of `docs/embedding.md`, on simulated sockets.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io::{self, ErrorKind, IoSlice};
use std::mem::{replace, take};
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll};

use chinwag::protocol::membership::{self, Config, Dialed};
use chinwag::protocol::stack::{Event, Output, SocketId, Stack};
use chinwag::protocol::time::{Instant, Now};
use chinwag::runtime::{BoxFuture, Listener, Runtime, Stream, Timer, UdpSocket};
use chinwag_sim::Process;
use futures_util::FutureExt as _;

use super::ledger::{Run, id_of};
use super::user::User;
use super::{CLUSTER, Outcome, PORT, SEEDS};

struct Driver {
    stack: Stack,
    user: User,
    process: Process<()>,
    runtime: Arc<dyn Runtime>,
    timer: Box<dyn Timer>,
    udp: Box<dyn UdpSocket>,
    listener: Box<dyn Listener>,
    sockets: BTreeMap<SocketId, Socket>,
    lookup: Option<BoxFuture<io::Result<Vec<SocketAddr>>>>,
    seeds: Vec<SocketAddr>,
    buf: Vec<u8>,
    /// The membership events that the oracles have not seen, and the last version that they have.
    news: Vec<membership::Event>,
    reported_version: Option<u64>,
}

enum Socket {
    Dialing(BoxFuture<io::Result<Box<dyn Stream>>>),
    Open(Box<dyn Stream>),
    /// The stream has ended or failed, and is kept until `Close`.
    Ended {
        _stream: Option<Box<dyn Stream>>,
    },
}

pub(super) async fn main(runtime: Arc<dyn Runtime>, process: Process<()>, run: Run) -> Outcome {
    let addr = SocketAddr::new(runtime.host_ips()?[0], PORT);
    let udp = runtime.bind_udp(addr).await?;
    let listener = runtime.listen(addr).await?;
    let config = Config { cluster: CLUSTER.into(), ..Config::lan() };
    let stack = Stack::new(id_of(process.host()), addr, config, runtime.seed(), runtime.now())?;
    process.ready(());

    let mut terminated = process.terminated().fuse();
    let mut driver = Driver {
        stack,
        user: User::new(run.clone(), runtime.seed()),
        process,
        timer: runtime.timer(),
        runtime,
        udp,
        listener,
        sockets: BTreeMap::new(),
        lookup: None,
        seeds: Vec::new(),
        buf: vec![0; 65_536],
        news: Vec::new(),
        reported_version: None,
    };
    poll_fn(|cx| {
        if terminated.poll_unpin(cx).is_ready() {
            run.leaves();
            driver.stack.leave(driver.runtime.now());
        }
        driver.turn(cx)
    })
    .await;

    assert!(driver.sockets.is_empty(), "every socket is closed before the exit");
    run.exits();
    Ok(())
}

impl Driver {
    /// Runs the loop once. Returns `Ready` at the exit.
    fn turn(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let now = self.runtime.now();
        self.read(cx, now);
        self.stack.handle_timeout(now);
        self.user.act(&mut self.stack, now);

        let mut exit = Poll::Pending;
        while let Some(output) = self.stack.poll_output(now) {
            exit = self.follow(cx, now, output);
        }

        let version = Some(self.stack.membership().version());
        if replace(&mut self.reported_version, version) != version || !self.news.is_empty() {
            self.process.report_stack(self.stack.membership(), take(&mut self.news));
        }

        let deadline = self.stack.poll_timeout().unwrap_or(Instant::FAR_FUTURE);
        self.timer.reset(deadline.min(self.user.next_at()));
        if self.timer.poll_expired(cx).is_ready() {
            cx.waker().wake_by_ref();
        }
        exit
    }

    fn read(&mut self, cx: &mut Context<'_>, now: Now) {
        while let Poll::Ready(Ok((len, from))) = self.udp.poll_recv_from(cx, &mut self.buf) {
            _ = self.stack.handle_datagram(now, from, &mut self.buf[..len]);
        }

        // After an error, the next turn tries again.
        while let Poll::Ready(Ok(stream)) = self.listener.poll_accept(cx) {
            let Ok(from) = stream.peer_addr() else { continue };
            let Ok(id) = self.stack.handle_accepted(now, from) else { continue };
            self.sockets.insert(id, Socket::Open(stream));
        }

        if let Some(Poll::Ready(found)) = self.lookup.as_mut().map(|lookup| lookup.poll_unpin(cx)) {
            self.lookup = None;
            self.seeds = found.unwrap_or_else(|_| take(&mut self.seeds));
            self.stack.handle_seeds(now, &self.seeds);
        }

        for id in Vec::from_iter(self.sockets.keys().copied()) {
            self.finish_dial(cx, now, id);
            self.read_stream(cx, now, id);
            self.write(cx, now, id);
        }
    }

    fn finish_dial(&mut self, cx: &mut Context<'_>, now: Now, id: SocketId) {
        let Some(Socket::Dialing(dial)) = self.sockets.get_mut(&id) else { return };
        let Poll::Ready(result) = dial.poll_unpin(cx) else { return };

        let dialed = match &result {
            Ok(_) => Dialed::Connected,
            Err(error) if error.kind() == ErrorKind::ConnectionRefused => Dialed::Refused,
            Err(_) => Dialed::Failed,
        };
        self.sockets.insert(id, result.map_or(Socket::Ended { _stream: None }, Socket::Open));
        self.stack.handle_dialed(now, id, dialed);
    }

    fn read_stream(&mut self, cx: &mut Context<'_>, now: Now, id: SocketId) {
        let Some(Socket::Open(stream)) = self.sockets.get_mut(&id) else { return };
        loop {
            match stream.poll_read(cx, &mut self.buf) {
                Poll::Pending => return,
                Poll::Ready(Ok(0)) => break self.stack.handle_end_of_stream(now, id),
                Poll::Ready(Ok(len)) => self.stack.handle_received(now, id, &self.buf[..len]),
                Poll::Ready(Err(_)) => break self.stack.handle_error(now, id),
            }
        }

        if let Some(Socket::Open(stream)) = self.sockets.remove(&id) {
            self.sockets.insert(id, Socket::Ended { _stream: Some(stream) });
        }
    }

    fn write(&mut self, cx: &mut Context<'_>, now: Now, id: SocketId) {
        let Some(Socket::Open(stream)) = self.sockets.get_mut(&id) else { return };
        let Some(unsent) = self.stack.unsent(id) else { return };
        match stream.poll_write_vectored(cx, &Vec::from_iter(unsent.slices().map(IoSlice::new))) {
            Poll::Pending => {}
            Poll::Ready(Ok(len)) => self.stack.handle_written(now, id, len),
            Poll::Ready(Err(_)) => self.stack.handle_error(now, id),
        }
    }

    /// Follows one output, and returns `Ready` if it is the exit.
    fn follow(&mut self, cx: &mut Context<'_>, now: Now, output: Output) -> Poll<()> {
        match output {
            Output::Datagram(to, datagram) => _ = self.udp.poll_send_to(cx, &datagram, to),
            Output::Dial(id, to) => {
                self.sockets.insert(id, Socket::Dialing(self.runtime.connect(to)));
                cx.waker().wake_by_ref();
            }
            Output::Write(id) => self.write(cx, now, id),
            Output::Shutdown(id) => {
                if let Some(Socket::Open(stream)) = self.sockets.get_mut(&id) {
                    _ = stream.poll_close(cx);
                }
            }
            Output::Close(id) => _ = self.sockets.remove(&id).expect("a socket is closed once"),
            Output::LookUp => {
                self.lookup.get_or_insert_with(|| self.runtime.lookup(SEEDS));
                cx.waker().wake_by_ref();
            }
            Output::Event(event) => {
                if let Event::Membership(event) = &event {
                    self.news.push(event.clone());
                }
                self.user.handle_event(&mut self.stack, now, event);
            }
            Output::Exit => return Poll::Ready(()),
            Output::Random | Output::Verify(..) => panic!("nothing is encrypted"),
        }
        Poll::Pending
    }
}
