//! [`LinkTask`]: the one task that owns a connection's socket.
//!
//! Each loop iteration reads once, dispatches the state machine's events, runs short handlers
//! inline, and writes the pending output. Reading never waits for writing. The state machine
//! decides whether to write now or to yield to other tasks first. It is locked while it processes a
//! batch, but never during a socket read or write.
//!
//! The task sends a lone call at once, and sends concurrent calls in batches.

mod closing;
mod ending;
mod events;
mod gathering;
mod log;
mod proof;
mod receive_buffer;
mod silence;
mod socket;
mod timers;
mod trust;
mod writing;

use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use chinwag_core::__driver::drain::Phase;
use chinwag_core::address::Address;
use chinwag_core::rpc::{CloseReason, Event, Receiver, Transmit};
use chinwag_core::time::Instant;

use self::gathering::Gathering;
use self::receive_buffer::ReceiveBuffer;
use self::trust::TrustCheck;

use super::handle::Link;
use super::serve::{Inbound, Serve};
use super::table::{Links, Origin};
use crate::base::limits::TURNS_MAX;
use crate::base::runtime::{Alarm, BoxFuture, Stream};
use crate::life::lifecycle::Alive;
use crate::life::state::NodeState;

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
    gathering: Gathering,
    /// Whether writes may take further turns. The latest batch of answers or handlers decides that.
    may_gather: bool,
    send_half: SendHalf,
    /// Whether the state machine must be polled for events even if no bytes arrive.
    may_have_events: bool,
    /// The number of callers woken, and of handlers given to tasks, during the current poll.
    woken: usize,
    /// The node-wide sequence number of this link's last batch of several answers.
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

/// The progress of a write that is delayed by a yield to the scheduler, so that other tasks can add
/// their messages to it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FlushTurn {
    Idle,
    /// The task has woken itself in order to yield.
    Asked,
    /// The task has been polled again after the yield. It writes all queued output, unless its
    /// [`Gathering`] takes another turn.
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
            gathering: Gathering::default(),
            may_gather: false,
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
            if received > 0 && this.link.proof.get().is_none() {
                this.take_proof(now);
            }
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
                this.come_round(cx, now);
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
