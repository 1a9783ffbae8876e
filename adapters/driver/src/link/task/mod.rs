//! [`LinkTask`]: the one task that owns a connection's socket.
//!
//! Each loop iteration reads once, dispatches the state machine's events, runs short handlers
//! inline, and writes the pending output. Reading never waits for writing. The state machine
//! decides whether to write now or to yield to other tasks first. It is locked while it processes a
//! batch, but never during a socket read or write.
//!
//! The task sends a lone call at once, and sends concurrent calls in batches.

mod closing;
mod log;
mod receive_buffer;
mod silence;
mod trust;
mod writing;

use std::any::Any;
use std::collections::VecDeque;
use std::fmt::Display;
use std::future::Future;
use std::mem::take;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use chinwag_core::address::Address;
use chinwag_core::drain::Phase;
use chinwag_core::endpoint::Report;
use chinwag_core::rpc::{CloseReason, Event, PeerHello, Receiver, Transmit};
use chinwag_core::time::{Instant, Now};

use self::log::log_end;
use self::receive_buffer::ReceiveBuffer;
use self::trust::TrustCheck;

use super::handle::Link;
use super::serve::{Inbound, Serve};
use super::state::State;
use super::table::{Links, Origin};
use crate::base::limits::{CALL_ATTEMPTS_MAX, TURNS_MAX, WAKE_GROUP_MIN, WAKE_GROUPS};
use crate::base::runtime::{Alarm, BoxFuture, Stream};
use crate::life::inbox::{DialFailure, DialFailureKind};
use crate::life::lifecycle::Alive;
use crate::life::state::NodeState;

/// The capacity, in items, that the event and waker buffers keep between batches. One read brings
/// about this many.
const BATCH_KEPT_MAX: usize = 4_096;

/// The capacity to which each timer reduces those buffers, so that a quiet link holds little.
const BATCH_KEPT_MIN: usize = 64;

/// The time without a poll after which the task reads all input before it writes
/// (docs/protocol.md §5.8.4).
const STALE_AFTER: Duration = Duration::from_secs(1);

pub(crate) struct LinkTask {
    io: Io,
    link: Arc<Link>,
    node: Arc<NodeState>,
    links: Arc<Links>,
    receiver: Receiver,
    receive_buffer: ReceiveBuffer,
    trust: Option<TrustCheck>,
    /// The output taken from the state machine and not yet written to the socket.
    out: Transmit,
    turn: FlushTurn,
    send_half: SendHalf,
    /// Whether the state machine must be polled for events even if no bytes arrive.
    may_have_events: bool,
    /// The number of callers woken during the current poll.
    woken: usize,
    /// The node-wide sequence number of this link's last large batch of answers.
    batch: u64,
    alarm: Alarm,
    /// [`STALE_AFTER`] after the last poll.
    stale_at: Instant,
    test_dial: Option<BoxFuture<std::io::Result<Box<dyn Stream>>>>,
    events: VecDeque<Event>,
    wakers: Vec<Waker>,
    /// The dispatcher that runs handlers for the peer's calls.
    inbound: Box<dyn Inbound>,
    /// The peer's socket address.
    remote: Option<std::net::SocketAddr>,
    ended: Option<CloseReason>,
    /// The text of the first error that occurred before the peer's hello.
    dial_error: Option<String>,
    /// Whether TLS has failed, because one end does not accept the other.
    has_tls_failed: bool,
    /// How the socket ended, if it did so after the hello, while neither side was going away.
    broken: Option<Break>,
    activity: Activity,
    _alive: Alive,
}

enum Io {
    /// No socket: waits until this time, the end of the backoff, before dialling. The time is
    /// `FAR_FUTURE` after a disconnect.
    Waiting(Instant),
    Dialing(BoxFuture<std::io::Result<Box<dyn Stream>>>),
    Open(Box<dyn Stream>),
}

/// The state of the socket's sending half.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SendHalf {
    Flushed,
    /// Bytes were written since the last flush.
    Unflushed,
    /// A graceful close has sent everything, and waits for the peer to close too.
    Closed,
}

/// The state of the link's work. A leaving node waits for that work, and is woken by each change.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Activity {
    /// The link may have unfinished work. This is assumed until the node announces its leave.
    Busy,
    /// The link had no unfinished work at its last poll.
    Quiet,
    /// [`LinkTask::finish`] has run.
    Finished,
}

/// The way in which a socket has ended unexpectedly (`docs/protocol.md` §4.15.10).
#[derive(Clone, Copy)]
enum Break {
    /// The peer's host closed the stream in an orderly way.
    EndOfStream,
    /// A reset, or any other error.
    Error,
}

/// The progress of a write that is delayed by one yield to the scheduler, so that other callers can
/// add their requests to it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FlushTurn {
    Idle,
    /// The task has woken itself in order to yield.
    Asked,
    /// The task has been polled again after the yield, and now writes all queued output.
    Done,
}

impl LinkTask {
    pub(crate) fn spawn(
        links: &Arc<Links>,
        serve: Arc<dyn Serve>,
        link: Arc<Link>,
        receiver: Receiver,
        origin: Origin,
    ) {
        let node = &links.node;
        let remote = match &origin {
            Origin::Dial(_) => link.target.map(|target| target.addr),
            Origin::Accepted(stream) => stream.peer_addr().ok(),
        };
        let remote = remote.map(|addr| Address::from(addr).into());

        // The trust check must exist before the handshake is set up, or it could miss a change.
        let trust = node.security.clone().map(TrustCheck::new);
        let io = match origin {
            Origin::Dial(not_before) => Io::Waiting(not_before),
            Origin::Accepted(stream) => Io::Open(node.accepted(stream)),
        };

        let task = Self {
            io,
            remote,
            trust,
            inbound: serve.inbound(&link),
            link,
            node: node.clone(),
            links: links.clone(),
            receiver,
            receive_buffer: ReceiveBuffer::default(),
            out: Transmit::new(),
            turn: FlushTurn::Idle,
            send_half: SendHalf::Flushed,
            may_have_events: true,
            woken: 0,
            batch: u64::MAX,
            alarm: Alarm::new(&*node.runtime),
            stale_at: Instant::FAR_FUTURE,
            test_dial: None,
            events: VecDeque::new(),
            wakers: Vec::new(),
            ended: None,
            dial_error: None,
            has_tls_failed: false,
            broken: None,
            activity: Activity::Busy,
            _alive: Alive::new(&node.life),
        };
        node.tasks.spawn_driver(task);
    }

    /// Starts the dial once its backoff is over, or polls the dial in progress. Returns whether the
    /// dial has started or ended. The state machine's hello timeout limits both steps.
    fn establish(&mut self, cx: &mut Context<'_>, now: Now) -> bool {
        match &mut self.io {
            Io::Waiting(until) if *until <= now.mono => {
                let Some(target) = self.link.target else { return false };
                self.links.counters.dialed.add(1);
                self.io = Io::Dialing(self.node.connect(target.addr, target.id));
                true
            }
            Io::Waiting(_) | Io::Open(_) => false,
            Io::Dialing(connecting) => match connecting.as_mut().poll(cx) {
                Poll::Pending => false,
                // A peer that gets our hello may send calls, which this node can no longer answer.
                Poll::Ready(Ok(_)) if self.node.life.leave.has_reached(Phase::Left) => {
                    self.fail(now, &"this node has left");
                    true
                }
                Poll::Ready(Ok(stream)) => {
                    self.node.configure(&*stream);
                    self.io = Io::Open(stream);
                    self.link.state.lock().has_stream = true;
                    true
                }
                Poll::Ready(Err(error)) => {
                    // A refusal shows that no process listens at the address.
                    let is_refused = error.kind() == std::io::ErrorKind::ConnectionRefused;
                    self.link.state.lock().was_refused = is_refused;
                    self.fail_stream(now, &error);
                    true
                }
            },
        }
    }

    /// Records `error` as the cause, drops the socket, and tells the state machine that it is
    /// closed.
    fn fail(&mut self, now: Now, error: &dyn Display) {
        self.note_failure(error);
        self.disconnect(now);
    }

    /// Does the same as [`fail`](Self::fail), for an error of the stream. Only TLS, and no socket,
    /// reports `InvalidData`.
    fn fail_stream(&mut self, now: Now, error: &std::io::Error) {
        self.has_tls_failed = error.kind() == std::io::ErrorKind::InvalidData;
        self.fail(now, error);
    }

    /// Does the same as [`fail`](Self::fail), for a stream that has ended in an orderly way.
    fn end_stream(&mut self, now: Now, cause: &dyn Display) {
        self.fail(now, cause);
        if let Some(broken) = &mut self.broken {
            *broken = Break::EndOfStream;
        }
    }

    fn note_failure(&mut self, error: &dyn Display) {
        let is_unexpected = self.link.peer().is_some() && !self.link.is_leaving();
        self.broken = is_unexpected.then_some(Break::Error);
        // Formatting and logging the error can run user code, so both happen with no lock held.
        let error = error.to_string();
        let why = self.link.state.lock().note_trouble(&error).to_owned();
        if self.link.peer().is_none() && self.dial_error.is_none() {
            self.dial_error = Some(error);
        }
        tracing::debug!(target: "chinwag::link", link = self.link.key, why, "the stream failed");
    }

    fn reject_peer(&mut self, now: Now) {
        self.link.state.lock().machine.handle_wrong_peer(now);
        self.disconnect(now);
    }

    fn disconnect(&mut self, now: Now) {
        self.may_have_events = true;
        self.io = Io::Waiting(Instant::FAR_FUTURE);
        self.link.state.lock().machine.handle_closed(now);
    }

    /// Reads from the socket once, and returns the number of bytes read. Returns 0 if none are
    /// available. An error or the end of the stream also disconnects.
    fn read(&mut self, cx: &mut Context<'_>, now: Now) -> usize {
        let Io::Open(stream) = &mut self.io else { return 0 };
        if self.ended.is_some() {
            return 0;
        }

        match stream.poll_read(cx, self.receiver.buffer()) {
            Poll::Pending => 0,
            Poll::Ready(Ok(len)) if len > 0 => {
                match self.receive_buffer.handle_read(&**stream, len) {
                    Ok(()) => len,
                    Err(error) => {
                        self.fail(now, &error);
                        0
                    }
                }
            }
            Poll::Ready(Ok(_)) => {
                self.end_stream(now, &"the peer closed it");
                0
            }
            // A killed process closes its stream, but not the TLS session in it.
            Poll::Ready(Err(error)) if error.kind() == std::io::ErrorKind::UnexpectedEof => {
                self.end_stream(now, &error);
                0
            }
            Poll::Ready(Err(error)) => {
                self.fail_stream(now, &error);
                0
            }
        }
    }

    /// Passes the `received` bytes to the state machine and takes its events, under one lock. Then,
    /// with no lock held, wakes callers and dispatches the peer's calls. Returns whether there were
    /// any bytes, events or wakers.
    fn handle(&mut self, now: Now, received: usize) -> bool {
        if !take(&mut self.may_have_events) && received == 0 {
            return false;
        }

        let mut state = self.link.state.lock();
        if received > 0 {
            state.machine.handle_received(now, &mut self.receiver, received);
            state.silence.handle_received();
            self.link.set_silent(false);
            state.has_partial_message = self.receiver.has_partial_message();
        }

        let has_events = state.take_events(now, &mut self.events, &mut self.wakers);
        // A leave must not end between taking a request and starting its handler.
        let is_dispatching = has_events && self.node.life.leave.has_reached(Phase::Announced);
        state.is_dispatching = is_dispatching;
        let is_used = has_events || !self.wakers.is_empty();
        if is_used {
            state.used_at = now.mono;
        }

        self.link.gates.update_both(&state.machine);
        // The calls of a failed dial move later, in `finish`, when the backoff is known.
        let is_moving = state.machine.has_unsent() && state.machine.was_established();
        let has_channel_news = state.poll_channel_news(now, self.link.is_usable());
        let refused: Vec<_> = std::iter::from_fn(|| state.machine.take_refused()).collect();
        drop(state);

        // The remaining steps need the lock released, because they run wakers and handlers.
        self.link.gates.admit(&self.link.task_waker);
        self.wake_group();
        let mut events = take(&mut self.events);
        // Borrow the events: they are large, and few of their fields are needed here.
        for event in &mut events {
            self.handle_event(now, event);
        }

        if is_moving {
            self.move_unsent(now);
            self.fail_unsent(now);
        }
        if has_channel_news {
            self.link.channel_tasks.wake_all();
        }
        if !self.link.is_usable() {
            self.trust.iter().for_each(|trust| trust.hear_go_away(now, &self.link));
            self.link.listeners.wake_all();
        }

        self.inbound.handle(now, &mut events);
        for calls in refused {
            self.inbound.count_refused(calls);
        }
        if is_dispatching {
            self.link.state.lock().is_dispatching = false;
            self.node.life.leave.notice_work();
        }

        // Keep the buffers for the next batch, but not the capacity that a burst has left.
        events.clear();
        events.shrink_to(BATCH_KEPT_MAX);
        self.wakers.shrink_to(BATCH_KEPT_MAX);
        self.events = events;
        is_used || received > 0
    }

    /// Stops new calls on this link, and moves its unsent calls to the next link to the same peer,
    /// if there is one (docs/protocol.md §5.9.8).
    fn move_unsent(&mut self, now: Now) {
        self.link.stop_calls();

        for _ in 0..CALL_ATTEMPTS_MAX {
            let may_dial = {
                let state = self.link.state.lock();
                if !state.machine.has_unsent() {
                    return;
                }
                state.machine.wants_dial(now)
            };
            let Some(next) = self.links.successor(now, &self.link, may_dial) else { return };

            let place: Arc<dyn Any + Send + Sync> = next.clone();
            let moved = self.link.state.with_next(&next.state, |own, next| {
                own.move_unsent(now, next, &place, &mut self.wakers)
            });
            if moved.is_ok() {
                return next.task_waker.wake();
            }

            // That link takes no calls either. Once it is retired, the table offers another.
            next.retire();
        }
    }

    /// Fails the unsent calls that could not move to another link, and wakes all collected wakers.
    fn fail_unsent(&mut self, now: Now) {
        self.link.state.lock().fail_unsent(now, self.ended.as_ref(), &mut self.wakers);
        self.wakers.drain(..).for_each(Waker::wake);
    }

    fn handle_event(&mut self, now: Now, event: &mut Event) {
        match event {
            Event::Connected(hello) => self.connected(now, hello.clone()),
            Event::Gossip(frame) => {
                // A guest is not a member, so its gossip is ignored (docs/protocol.md §5.15.2).
                if let Some(peer) = self.link.peer().filter(|peer| !peer.is_guest)
                    && !self.node.inbox.report(Report::Gossip(peer.into(), take(frame)))
                {
                    self.links.counters.gossip_shed.add(1);
                }
            }
            // The state machine sends its own `GoAway` in reply.
            Event::GoAway => self.link.retire(),
            Event::Closed(reason) => self.ended = Some(reason.clone()),
            // `State::take_events` or `self.inbound` handles the other events.
            _ => {}
        }
    }

    /// Handles the peer's hello. Disconnects if the peer's certificate or the connection table
    /// shows that it is the wrong node.
    fn connected(&mut self, now: Now, mut hello: PeerHello) {
        // A guest does not listen, so its hello has no address.
        if hello.is_guest
            && let Some(remote) = self.remote
        {
            hello.addr = remote;
        }
        tracing::debug!(
            target: "chinwag::link",
            link = self.link.key, peer = %hello.id, epoch = %hello.epoch, addr = %hello.addr,
            "connected"
        );

        // The id in the hello must be one that the certificate allows (docs/protocol.md §5.14.3).
        if matches!(&self.io, Io::Open(stream) if !stream.may_be(hello.id)) {
            let why =
                format!("its certificate is not that of node {}, which it says it is", hello.id);
            self.note_failure(&why);
            return self.reject_peer(now);
        }

        if self.link.peer.set(hello.clone()).is_err() {
            return;
        }
        if !self.links.connected(&self.link, &hello, now) {
            self.reject_peer(now);
        }
        if self.node.is_guest {
            // A guest's task waits to learn which node has answered at the address.
            self.node.inbox.task_waker.wake();
        }
    }

    /// Wakes the callers whose answers have arrived: all of them, or only a first group if the
    /// batch is large and no other link has had a large batch since this link's last one.
    ///
    /// Callers that are woken together call again in one write. The two nodes would then work in
    /// alternation, and wake idle threads each time. With groups, the peer handles the first calls
    /// while the next callers are woken. If other links are active, they fill those gaps.
    fn wake_group(&mut self) {
        let mut group = self.wakers.len();
        if group > WAKE_GROUP_MIN {
            let batch = self.links.count_batch();
            let own_last_batch = std::mem::replace(&mut self.batch, batch);
            let is_only_busy_link = own_last_batch.wrapping_add(1) == batch;
            if is_only_busy_link {
                group = group.div_ceil(WAKE_GROUPS).max(WAKE_GROUP_MIN);
            }
        }

        self.woken += group;
        self.wakers.drain(..group).for_each(Waker::wake);
    }

    /// Schedules this task again if it has woken several callers, or has more to wake. It then runs
    /// after those callers, and writes their next calls together. Otherwise the first caller would
    /// wake it to write a single call, because runtimes poll the most recently woken task next.
    fn come_round(&mut self, cx: &Context<'_>) {
        let is_due = take(&mut self.woken) > 1 && self.turn == FlushTurn::Idle;
        if is_due || !self.wakers.is_empty() {
            self.turn = FlushTurn::Asked;
            self.link.task_waker.mute();
            cx.waker().wake_by_ref();
        }
    }

    /// Wakes the node's leave, which waits for this link's work, if this poll has made progress
    /// (`has_changed`), or the link has become busy or quiet. A flush can make it quiet without
    /// counting as progress.
    #[cold]
    fn notify_leave(&mut self, has_changed: bool) {
        // The receiver sees nothing of a message until its first record is complete.
        if matches!(&self.io, Io::Open(stream) if stream.has_partial_record()) {
            self.link.state.lock().has_partial_message = true;
        }

        let activity = if self.link.is_busy() { Activity::Busy } else { Activity::Quiet };
        if std::mem::replace(&mut self.activity, activity) != activity || has_changed {
            self.node.life.leave.notice_work();
        }
    }

    /// Polls the one timer that serves the state machine's deadlines, the dial backoff and the idle
    /// timeout. If the timer has fired, handles what is due and returns `true`.
    fn tick(&mut self, cx: &mut Context<'_>, now: Now) -> bool {
        if self.test_dial.is_some() {
            self.poll_test_dial(cx, now);
        }

        let deadline = {
            let state = self.link.state.lock();
            self.deadline(&state)
        };
        if self.alarm.poll_at(cx, now.mono, Some(deadline)).is_pending() {
            return false;
        }

        self.may_have_events = true;
        self.check_silence(now);
        let is_idle = self.run_timers(now);
        if is_idle {
            tracing::debug!(
                target: "chinwag::link",
                link = self.link.key, "closing, because it is idle"
            );
            self.link.retire();
        }

        // Take the events before the next read, because requests are refused while many are queued.
        // That swaps this task's buffer with the state machine's, and both are to shrink.
        self.shrink_buffers();
        self.handle(now, 0);
        self.shrink_buffers();
        true
    }

    fn shrink_buffers(&mut self) {
        self.events.shrink_to(BATCH_KEPT_MIN);
        self.wakers.shrink_to(BATCH_KEPT_MIN);
    }

    /// Runs the state machine's timers and the idle timeout. Returns whether the link begins to
    /// close because it is idle.
    fn run_timers(&self, now: Now) -> bool {
        let is_needed = self.links.is_lifeline(&self.link) || self.inbound.awaits_notice();
        let mut state = self.link.state.lock();
        let State { machine, silence, .. } = &mut *state;
        silence.run_timers(now, machine);

        let is_idle = self.link.idle_at(&state).is_some_and(|at| at <= now.mono);
        if !is_idle {
            return false;
        }
        // Restart the idle timeout, or it would fire again at once.
        state.used_at = now.mono;

        // The node keeps this connection open in order to detect the peer's crash, or for a notice.
        if is_needed {
            return false;
        }
        // A call of the peer may be on its way here. Unlike `go_away`, `give_way` sets it no time
        // limit (docs/protocol.md §5.9.3).
        self.link.stop_calls();
        state.machine.give_way(now);
        true
    }

    /// Returns the earliest time at which [`Self::tick`] has something to do.
    fn deadline(&self, state: &State) -> Instant {
        let dial_at = if let Io::Waiting(until) = self.io { until } else { Instant::FAR_FUTURE };
        let others =
            [state.machine.poll_timeout(), self.link.idle_at(state), state.silence.poll_timeout()];
        others.iter().fold(dial_at, |first, other| other.map_or(first, |at| first.min(at)))
    }

    /// Cleans up once, however the task ends: removes the link from the table, ends its calls and
    /// handlers, and reports failures to the node. With `may_move`, unsent calls move to another
    /// link. It is `false` when the runtime drops the task, since no task can be spawned then.
    fn finish(&mut self, may_move: bool) {
        if self.activity == Activity::Finished {
            return;
        }
        self.activity = Activity::Finished;

        let now = self.node.runtime.now();
        self.link.stop_calls();
        let is_gossip_lost = {
            let mut state = self.link.state.lock();
            state.machine.handle_closed(now);
            self.events.clear();
            state.take_events(now, &mut self.events, &mut self.wakers);
            // `Closed` is the last event, unless an earlier poll has taken it.
            if let Some(Event::Closed(reason)) = self.events.pop_back() {
                self.ended = Some(reason);
            }
            state.has_unwritten = false;
            state.is_gossip_unflushed
        };

        self.links.remove(&self.link, now);
        self.link.channel_tasks.wake_all();
        self.link.listeners.wake_all();
        if self.node.life.is_closed() {
            // During shutdown, the node task waits for the last link to end.
            self.node.inbox.task_waker.wake();
        }

        self.report_failed_dial();
        self.report_break();

        // The table now knows the dial backoff, on which the move of unsent calls depends.
        if may_move {
            self.move_unsent(now);
        }
        self.fail_unsent(now);
        self.inbound.finish();

        if is_gossip_lost && let Some(to) = self.link.destination() {
            self.node.inbox.report(Report::Undelivered(to));
        }
        if let Some(CloseReason::ForeignCluster { theirs, .. }) = &self.ended
            && let Some(from) = self.remote
        {
            self.node.inbox.report(Report::Foreign(from, theirs.to_string()));
        }

        self.node.life.leave.notice_work();
        log_end(&self.link, self.remote, self.ended.as_ref(), &self.links.warned);
    }

    /// Reports a failed dial to the node, if this side dialled and the peer's hello never came.
    fn report_failed_dial(&mut self) {
        let Some(target) = self.link.target else { return };
        if self.link.peer().is_some() {
            return;
        }

        // The first error of the socket says more than the reason of the close that followed it.
        let reason = self.ended.as_ref().map(ToString::to_string).unwrap_or_default();
        let why = self.dial_error.take().unwrap_or(reason);
        let kind = self.dial_failure_kind();
        self.node.inbox.post_dial_failure(DialFailure { addr: target.addr, why, kind });
    }

    fn dial_failure_kind(&self) -> DialFailureKind {
        use CloseReason::{ForeignCluster, Format, NotChinwag, TooOld, Version};
        let is_hello_unfit = matches!(
            self.ended,
            Some(ForeignCluster { .. } | Format { .. } | NotChinwag | TooOld | Version { .. })
        );

        if self.link.state.lock().was_refused {
            DialFailureKind::NoListener
        } else if self.has_tls_failed || is_hello_unfit {
            DialFailureKind::Mismatch
        } else {
            DialFailureKind::Unknown
        }
    }

    /// Reports to membership if the socket to a member has ended unexpectedly, because that member
    /// may have crashed (`docs/protocol.md` §4.15.10).
    fn report_break(&self) {
        if let Some(broken) = self.broken
            && let Some(peer) = self.link.peer().filter(|peer| !peer.is_guest)
        {
            self.node.inbox.report(match broken {
                Break::EndOfStream => Report::Closed(peer.into()),
                Break::Error => Report::Lost(peer.into()),
            });
        }
    }
}

impl Future for LinkTask {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let this = &mut *self;
        let mut has_changed = this.link.task_waker.begin(cx.waker());
        if this.turn == FlushTurn::Asked {
            this.turn = FlushTurn::Done;
        }
        this.woken = 0;
        this.may_have_events = true;

        // If the process has slept, the peer may have closed the connection, and the runtime may
        // not have noticed yet (docs/protocol.md §5.8.4).
        let mut now = this.node.runtime.now();
        let stale_at = std::mem::replace(&mut this.stale_at, now.mono + STALE_AFTER);
        let is_stale = stale_at <= now.mono;
        if is_stale && let Io::Open(stream) = &mut this.io {
            stream.forget_readiness();
        }

        for _ in 0..TURNS_MAX {
            if this.node.life.is_closed() {
                this.farewell(cx, now);
                this.finish(true);
                return Poll::Ready(());
            }

            let mut has_progressed = this.establish(cx, now);
            let received = this.read(cx, now);
            // The peer must still be trusted before its bytes are handled.
            if let Some(trust) = &mut this.trust
                && let Io::Open(stream) = &this.io
            {
                trust.run(now, &this.link, &**stream, received);
            }
            has_progressed |= this.handle(now, received);
            let has_handled = has_progressed;

            if this.ended.is_some() {
                ready!(this.close_in_order(cx, now));
                this.farewell(cx, now);
                this.finish(true);
                return Poll::Ready(());
            }

            // Read all input before writing, so that calls stay unsent if a close is among it.
            if is_stale && received > 0 {
                has_changed = true;
                continue;
            }
            has_progressed |= this.write(cx, now);

            // The poll ends when there is no more work, or when a group of callers is still to be
            // woken, so that the previous group runs first. A timer that fires brings new work.
            let is_over = !has_progressed || !this.wakers.is_empty();
            if is_over && !this.tick(cx, now) {
                this.come_round(cx);
                if this.node.life.leave.has_reached(Phase::Announced) {
                    this.notify_leave(has_changed || has_progressed);
                }
                return Poll::Pending;
            }

            has_changed = true;
            // Read the clock again only after handlers, which can be slow. A write is fast.
            if has_handled {
                now = this.node.runtime.now();
            }
        }

        // Check the timer even when the loop never runs out of work.
        this.tick(cx, now);
        cx.waker().wake_by_ref();
        Poll::Pending
    }
}

impl Drop for LinkTask {
    fn drop(&mut self) {
        self.finish(false);
    }
}
