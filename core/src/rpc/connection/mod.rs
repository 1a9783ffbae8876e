//! [`Connection`]: the state machine for RPC over one byte stream (`docs/protocol.md` §5).

/// Borrows a connection's [`Capacity`](crate::rpc::send::capacity::Capacity). Unlike a method, it
/// leaves the other fields free to be changed.
macro_rules! capacity {
    ($connection:expr) => {
        $crate::rpc::send::capacity::Capacity {
            config: &$connection.config,
            peer: $connection.phase.peer(),
            reports: &$connection.reports,
            scheduler: &$connection.scheduler,
            frame_buffer: &$connection.frame_buffer,
        }
    };
}

mod arrivals;
mod background;
mod close;
mod deadlines;
mod dispatch;
mod fast_path;
mod go_away;
pub(super) mod guest;
mod heartbeat;
mod moving;
mod numbered;
mod outbound;
mod pending_calls;
mod pings;
#[cfg(feature = "fuzzing")]
mod search;
mod stamps;
mod verbs;

use alloc::collections::VecDeque;
use alloc::format;
use alloc::sync::Arc;
use core::fmt;

use self::heartbeat::Heartbeat;
use crate::clock::SharedHlc;
use crate::rpc::flow::answers::Answers;
use crate::rpc::flow::budget::Charge;
use crate::rpc::flow::receive_budgets::ReceiveBudgets;
use crate::rpc::flow::reports::Reports;
use crate::rpc::recv::inbound::Inbound;
use crate::rpc::recv::receive::Receiver;
use crate::rpc::recv::refusals::{Refusals, RefusedCalls};
use crate::rpc::send::calls::Calls;
use crate::rpc::send::channels::OutboundChannels;
use crate::rpc::send::scheduler::SendScheduler;
use crate::rpc::send::unsent::Unsent;
use crate::rpc::send::write_size::WriteSize;
use crate::rpc::stream::Streams;
use crate::rpc::stream::event::{Event, Flush};
use crate::rpc::types::config::Config;
use crate::rpc::types::errors::CloseReason;
use crate::rpc::types::fingerprint::LayoutHashes;
use crate::rpc::types::ids::CallId;
use crate::rpc::types::priority::Priority;
use crate::rpc::types::stats::Stats;
use crate::rpc::types::status::Code;
use crate::rpc::wire::frame::{FrameHeader, Kind};
use crate::rpc::wire::frame_buffer::FrameBuffer;
use crate::rpc::wire::hello::{Hello, PeerHello};
use crate::rpc::wire::methods::{MethodName, Methods};
use crate::rpc::wire::transmit::Transmit;
use crate::time::{Instant, Now};
use deadlines::Deadlines;
use go_away::GoAway;
use numbered::OneWays;
use pending_calls::PendingCalls;
use pings::Pings;
use stamps::Stamps;

/// Bytes of each write that are left for frame headers when it is filled with large bodies.
const COMPOSE_RESERVE: usize = 1_024;

/// The queued bytes from which to write at once, because a larger batch gains nothing. It equals
/// the peer's default read size.
const FLUSH_LEN: usize = 128 * 1024;

/// The side of the connection: dialler or acceptor. The protocol is the same for both. The driver
/// uses the side to tell connections apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// This node opened the connection.
    Dialer,
    /// The peer opened the connection.
    Acceptor,
}

/// The state machine for one byte stream, which carries calls and gossip in both directions.
///
/// One-way messages outlive their connection, so they need a [`Stack`](crate::stack::Stack). A bare
/// connection refuses them as `UnknownService`, and their sender reports the loss.
///
/// # The duties of a driver
///
/// A [`Stack`](crate::stack::Stack) does all of these, and those towards the
/// [`Endpoint`](crate::endpoint::Endpoint#the-duties-of-a-driver).
///
/// - **Input.** Pass in [`handle_received`](Self::handle_received) and
///   [`handle_closed`](Self::handle_closed) before [`handle_timeout`](Self::handle_timeout). Wake
///   at [`poll_timeout`](Self::poll_timeout).
/// - **Output.** Take [`poll_event`](Self::poll_event) after each read, verb and transmit, up to
///   `Closed`. Write every byte of [`poll_transmit`](Self::poll_transmit), and answer every
///   request.
/// - **Memory.** [`release`](Self::release) each response and chunk, and drop
///   [`take_trash`](Self::take_trash). [`draw_on`](Self::draw_on) limits all connections together.
/// - **Idleness.** [`give_way`](Self::give_way) at [`idle_at`](Self::idle_at). Otherwise a node
///   ends up connected to every member.
/// - **The leave.** [`go_away`](Self::go_away), and drive the connection until it has closed.
/// - **The close.** Keep the socket for as long as [`poll_closing`](Self::poll_closing) says.
///   Otherwise a reset can destroy the last answers.
///
/// # The loop
///
/// The methods form four families. `handle_*` take input, and `poll_*` return output. The verbs
/// ([`request`](Self::request), [`respond`](Self::respond), [`cancel`](Self::cancel), …) are the
/// user's commands. The rest are getters.
///
/// The example shows one iteration of a driver's loop. A driver runs one after each verb, when the
/// stream is readable or writable, and at the instant that the last iteration returned:
///
/// ```
/// # use std::{collections::VecDeque, sync::Arc, time::Duration};
/// # use bytes::Bytes;
/// # use chinwag_core::clock::SharedHlc;
/// # use chinwag_core::rpc::{Config, Fingerprint, Hello, Request, Side};
/// # use chinwag_core::time::{Instant, Now, WallTime};
/// use std::io::{ErrorKind, IoSlice, Read, Write};
///
/// use chinwag_core::rpc::{Body, Connection, Event, Receiver, Shape, StreamRef, Transmit};
///
/// /// `unsent` lives as long as the connection. `stream` does not block.
/// fn turn(
///     now: Now,
///     (connection, receiver, unsent): &mut (Connection, Receiver, Transmit),
///     stream: &mut (impl Read + Write),
///     delivered: &mut Vec<Bytes>,
/// ) -> Option<Instant> {
///     match stream.read(receiver.buffer()) {
///         Ok(len @ 1..) => connection.handle_received(now, receiver, len),
///         Err(error) if error.kind() == ErrorKind::WouldBlock => {}
///         _ => connection.handle_closed(now),
///     }
///     connection.handle_timeout(now);
///     loop {
///         while let Some(event) = connection.poll_event() {
///             match event {
///                 // This service echoes calls and takes uploads. A response fails only if the
///                 // caller has given up.
///                 Event::Request { id, body, shape: Shape::UNARY, .. } => {
///                     _ = connection.respond(now, id, Ok(Body::Owned(body)));
///                 }
///                 Event::Finished(StreamRef::Inbound(id)) => {
///                     _ = connection.respond(now, id, Ok(Body::EMPTY));
///                 }
///                 // Without `release`, the peer runs out of credit and stops sending.
///                 Event::Response { result, held, .. } => {
///                     delivered.extend(result);
///                     connection.release(now, held);
///                 }
///                 Event::Chunk { body, held, .. } => {
///                     delivered.push(body);
///                     connection.release(now, held);
///                 }
///                 // `Connected`, `Gossip`, `GoAway` and `Closed` are for the node.
///                 _ => {}
///             }
///         }
///         if unsent.is_empty() {
///             connection.poll_transmit(now, unsent);
///         }
///         let slices: Vec<_> = unsent.slices().map(IoSlice::new).collect();
///         match stream.write_vectored(&slices) {
///             Ok(len @ 1..) => unsent.advance(len),
///             // Transmitting makes room, and so events. The next read finds a broken stream.
///             _ if connection.has_events() => {}
///             _ => break,
///         }
///     }
///     // Without this, the connection keeps the bodies that it has sent.
///     drop(connection.take_trash());
///     connection.poll_timeout()
/// }
/// # struct Pipe<'a>(&'a mut VecDeque<u8>, &'a mut VecDeque<u8>);
/// # impl Read for Pipe<'_> {
/// #     fn read(&mut self, buf: &mut [u8]) -> std::io::Result<usize> {
/// #         if self.0.is_empty() { Err(ErrorKind::WouldBlock.into()) } else { self.0.read(buf) }
/// #     }
/// # }
/// # impl Write for Pipe<'_> {
/// #     fn write(&mut self, buf: &[u8]) -> std::io::Result<usize> { self.1.write(buf) }
/// #     fn flush(&mut self) -> std::io::Result<()> { Ok(()) }
/// # }
/// # let now = Now { mono: Instant::ZERO, wall: WallTime::from_nanos(1_800_000_000_000_000_000) };
/// # let [mut a, mut b] = [(1, Side::Dialer), (2, Side::Acceptor)].map(|(id, side)| {
/// #     let id = chinwag_core::id::NodeId::new(id);
/// #     let addr = ([10, 0, 0, 1], 7_000).into();
/// #     let epoch = chinwag_core::id::Epoch::at(now.wall);
/// #     let hello = Hello { cluster: "demo".into(), id, epoch, addr, is_guest: false };
/// #     let clock = Arc::new(SharedHlc::new(Duration::from_millis(500)));
/// #     let (machine, receiver) = Connection::new(side, Arc::default(), hello, clock, now);
/// #     (machine, receiver, Transmit::new())
/// # });
/// # let mut there = VecDeque::new();
/// # let mut back = VecDeque::new();
/// # let mut answers = Vec::new();
/// # let mut chunks = Vec::new();
/// # let mut run = |a: &mut _| for _ in 0..8 {
/// #     turn(now, a, &mut Pipe(&mut back, &mut there), &mut answers);
/// #     turn(now, &mut b, &mut Pipe(&mut there, &mut back), &mut chunks);
/// # };
/// # let request = |body, shape| {
/// #     Request { shape, ..Request::new("demo", "demo", Fingerprint::new(1), body) }
/// # };
/// # let body = Bytes::from(b"hello".to_vec());
/// # a.0.request(now, request(Body::Owned(body.clone()), Shape::UNARY)).unwrap();
/// # run(&mut a);
/// # assert!(body.is_unique(), "the connection has dropped the body");
/// # let upload = a.0.request(now, request(Body::EMPTY, Shape::CLIENT_STREAMING)).unwrap();
/// # let count = 4 * Config::default().stream_window as usize / 32_768;
/// # for _ in 0..count {
/// #     run(&mut a);
/// #     let chunk = Body::Borrowed(&[7; 32_768]);
/// #     a.0.send(now, StreamRef::Call(upload), chunk, &[]).expect("credit has come back");
/// # }
/// # a.0.finish(now, StreamRef::Call(upload)).unwrap();
/// # run(&mut a);
/// # assert_eq!((answers, chunks.len()), (vec![body, Bytes::new()], count));
/// ```
///
/// A driver that was paused must read before it calls `handle_timeout`, so that its own pause is
/// not mistaken for the peer's silence. It must keep reading while a write is blocked. The worst
/// that a peer can do is to end this connection: the memory held for it is always bounded by the
/// [`Config`].
pub struct Connection {
    pub(crate) side: Side,
    /// The configuration, with every value clamped to its valid range.
    pub(crate) config: Arc<Config>,
    pub(crate) phase: Phase,
    pub(crate) stamps: Stamps,
    pub(crate) events: VecDeque<Event>,
    pub(crate) frame_buffer: FrameBuffer,
    /// The queues of chunks and large bodies, which must not delay the small messages in
    /// `frame_buffer`.
    pub(crate) scheduler: SendScheduler,
    write_size: WriteSize,
    /// The open outbound calls. Those that wait for capacity are also queued in `pending`.
    pub(crate) calls: Calls,
    pub(crate) pending: PendingCalls,
    unsent: Unsent,
    /// The receipts and the blocked sends of the channels that use this connection.
    pub(crate) channels: OutboundChannels,
    one_ways: OneWays,
    pub(crate) reports: Reports,
    /// The peer's open calls.
    pub(crate) inbound: Inbound,
    pub(crate) deadlines: Deadlines,
    pub(crate) methods: Methods,
    pub(crate) streams: Streams,
    pub(crate) answers: Answers,
    /// The memory budgets for large messages received from the peer.
    pub(crate) budgets: ReceiveBudgets,
    pub(crate) pings: Pings,
    heartbeat: Heartbeat,
    pub(crate) away: GoAway,
    pub(crate) refusals: Refusals,
    /// The charge for the queued output, if the peer has shown a guest's certificate.
    guest_unread: Option<Charge>,
    pub(crate) stats: Stats,
}

/// The lifecycle state of a connection (see the table in §5).
#[derive(Debug)]
pub(crate) enum Phase {
    /// The peer's hello has not arrived. `hello` is this side's, and `since` is the time at which
    /// the connection was created.
    Greeting {
        hello: Hello,
        since: Instant,
    },
    Open(PeerHello),
    Closed,
}

impl Phase {
    /// Returns the peer's hello, if the connection is open.
    #[inline]
    fn peer(&self) -> Option<&PeerHello> {
        match self {
            Self::Open(peer) => Some(peer),
            _ => None,
        }
    }
}

impl Connection {
    /// Returns a connection for a newly opened stream, and the `Receiver` that buffers its input.
    /// This side's hello is already queued.
    pub fn new(
        side: Side,
        config: Arc<Config>,
        hello: Hello,
        clock: Arc<SharedHlc>,
        now: Now,
    ) -> (Self, Receiver) {
        // Connections share the caller's configuration, unless a value had to be adjusted.
        let effective = config.clamped();
        let config = if effective == *config { config } else { Arc::new(effective) };

        // Each side sends its hello at once, without waiting for the peer's (§5.1.1). The nonce
        // matters only to a sender of one-way messages, whose `carry_channels` replaces it.
        let mut frame_buffer = FrameBuffer::default();
        frame_buffer.raw(&hello.encode(&config, 0));

        let receiver = Receiver::new(&config);
        let connection = Self {
            side,
            phase: Phase::Greeting { hello, since: now.mono },
            stamps: Stamps::new(clock),
            events: VecDeque::new(),
            frame_buffer,
            scheduler: SendScheduler::new(&config),
            write_size: WriteSize::new(),
            calls: Calls::default(),
            pending: PendingCalls::new(&config, None),
            unsent: Unsent::default(),
            channels: OutboundChannels::default(),
            one_ways: OneWays::Refused,
            reports: Reports::default(),
            inbound: Inbound::new(config.in_flight_max),
            deadlines: Deadlines::default(),
            methods: Methods::default(),
            streams: Streams::new(&config, None),
            answers: Answers::new(&config, None),
            budgets: ReceiveBudgets::new(&config, None),
            pings: Pings::new(now.mono),
            heartbeat: Heartbeat::after_sending(now.mono, 0),
            away: GoAway::default(),
            refusals: Refusals::default(),
            guest_unread: None,
            stats: Stats::default(),
            config,
        };
        (connection, receiver)
    }

    // ---- input ----

    /// Handles `len` bytes that were read into [`Receiver::buffer`]. A larger `len` counts as the
    /// whole buffer. `receiver` must be the one that was created with this connection.
    pub fn handle_received(&mut self, now: Now, receiver: &mut Receiver, len: usize) {
        if self.is_closed() {
            return receiver.close();
        }
        if len == 0 {
            return;
        }

        self.stats.bytes_in += receiver.filled(len) as u64;
        self.pings.received(now.mono);
        if let Err(reason) = self.read(now, receiver) {
            self.close(reason);
        }

        if self.is_closed() {
            receiver.close();
        } else if self.pings.is_resting {
            // An idle connection frees its buffers.
            receiver.rest();
        } else if self.owes_heartbeat(now) {
            self.frame_buffer.plain(FrameHeader::new(Kind::Pong, 0), &[]);
        }
        self.close_if_drained();
    }

    /// Returns whether to send an unsolicited pong, because this side has only received for a while
    /// and has nothing else queued that would show that it is alive (§5.8.1).
    #[inline]
    fn owes_heartbeat(&self, now: Now) -> bool {
        let is_due = self.heartbeat.is_due(now.mono, self.stats.bytes_in, &self.config);
        is_due && self.frame_buffer.len() == 0
    }

    /// Closes the connection because its stream ended or was reset. Every call ends (§5.9.4).
    pub fn handle_closed(&mut self, _now: Now) {
        self.close(CloseReason::Lost);
    }

    /// Closes the connection because membership has declared the peer dead or restarted. Every call
    /// ends as `PeerGone`.
    pub fn handle_peer_gone(&mut self, _now: Now) {
        self.close(CloseReason::PeerGone);
    }

    /// Runs the timers that are due: call deadlines, waits for capacity, keepalive, hello and
    /// drain. Early calls are no-ops.
    pub fn handle_timeout(&mut self, now: Now) {
        if self.is_closed() {
            return;
        }

        self.expire_calls(now);
        self.pending.requeue(now.mono, &self.calls);

        // The peer reports freed request budget only with its next write. A side that waits for
        // that budget sends a ping to cause one (§5.12.11).
        if self.reports.ask_at.take_if(|at| *at <= now.mono).is_some() {
            self.ping();
        }

        self.begin_waiting(now);
        self.fail_stalled_calls(now);

        self.expire_timers(now.mono);
        self.close_if_drained();
    }

    /// Fails the calls that have waited `room_wait_max` for capacity that may never be freed. They
    /// could otherwise wait for each other for ever (§5.12.2).
    fn fail_stalled_calls(&mut self, now: Now) {
        while let Some((call, blocked_by)) = self.pending.pop_stalled(now.mono, &self.calls) {
            let why = format!(
                "{}, and no room came within `room_wait_max`: it is held by streams without a \
                 deadline, by requests that handlers keep, or by calls that may wait for this one",
                blocked_by.text()
            );
            self.end_call(call, Code::Overloaded, &why);
            // The calls behind the failed one may need less capacity, and fit now.
            self.begin_waiting(now);
        }
    }

    /// Asks the peer for a sign of life. Does nothing while other frames are queued, so that pings
    /// do not pile up if the peer does not read.
    pub fn ping(&mut self) {
        if self.peer().is_some() && self.frame_buffer.len() == 0 {
            self.frame_buffer.plain(FrameHeader::new(Kind::Ping, 0), &[]);
        }
    }

    // ---- output ----

    /// Adds at most [`Config::transmit_len_max`] bytes to `out`, to be written in order, and
    /// returns how many; 0 if there is nothing to write. Later messages cannot overtake bytes in
    /// `out`, so call this again only after all of them are written.
    ///
    /// After [`Event::Closed`] it adds nothing, except the rest of the hello, which the peer may
    /// need to report a mismatch. Bytes returned earlier must still be written: see
    /// [`poll_closing`](Self::poll_closing).
    pub fn poll_transmit(&mut self, now: Now, out: &mut Transmit) -> usize {
        // Capacity that a cancel or a release has freed is given out only now, because the user
        // might have been about to cancel the waiting calls too (§5.12.2).
        if self.pending.is_freed {
            self.pending.is_freed = false;
            self.begin_waiting(now);
        }

        // Control frames go ahead of the chunks and large bodies of this write (§5.10.5).
        if self.is_grant_due() {
            // A grant is a frame that lets the peer send more. Each write carries at most one each
            // for requests, for responses (`answers`) and per stream (§5.12.8, §5.12.11).
            self.reports.send(&self.budgets.requests, &mut self.frame_buffer);
            self.answers.send_grant(&mut self.frame_buffer);
            // The size of a stream's window depends on the round trip, so a ping measures that
            // while streams get credit.
            if self.streams.send_grants(&mut self.frame_buffer)
                && let Some(number) = self.pings.next_probe(now.mono)
            {
                self.frame_buffer.plain(FrameHeader::new(Kind::Ping, number), &[]);
            }
        }
        if self.scheduler.is_ready() {
            self.fill_write_from_flows(now);
        }

        let moved = self.frame_buffer.transmit(out, self.config.transmit_len_max);
        if moved > 0 {
            // A heartbeat is due only after more bytes arrive while this side is silent (§5.8.1).
            self.heartbeat = Heartbeat::after_sending(now.mono, self.stats.bytes_in);

            // The queues are shorter now. That frees memory reserved for queued responses, and may
            // unblock calls and streams.
            self.answers.shrink(self.scheduler.answers_len());
            self.begin_waiting(now);
            self.streams.notify_all(&self.scheduler, &self.frame_buffer, &mut self.events);
        }
        self.charge_unread();
        self.close_if_drained();
        moved
    }

    /// Lets the flows take turns until the next write has the size that suits the link (§5.10.5).
    fn fill_write_from_flows(&mut self, now: Now) {
        let flows_len = self.write_size.next(now.mono, self.frame_buffer.position());
        let wanted_len = (self.frame_buffer.len() + COMPOSE_RESERVE).saturating_add(flows_len);
        let len_max = wanted_len.min(self.config.transmit_len_max);

        while let Some(left) = len_max.checked_sub(self.frame_buffer.len() + COMPOSE_RESERVE)
            && self.turn(now, left)
        {}
    }

    /// Returns whether a flow-control frame has to be sent: a report of freed capacity, or a grant
    /// of credit. Always `false` once closed: the driver may hold half a frame, and the peer would
    /// read the grant as its other half.
    pub(crate) fn is_grant_due(&self) -> bool {
        !self.is_closed()
            && (self.streams.is_grant_due()
                || self.answers.is_grant_due
                || self.reports.is_due(&self.budgets.requests))
    }

    /// Moves all pending events into `events`, oldest first. Does nothing unless `events` is empty.
    /// The two queues are swapped, so the allocation of `events` is reused.
    pub(crate) fn take_events(&mut self, events: &mut VecDeque<Event>) {
        // A driver comes here after every read and answer, also while it cannot write.
        self.charge_unread();
        if events.is_empty() {
            core::mem::swap(&mut self.events, events);
        }
    }

    /// Returns whether any event is pending. Check it after `poll_transmit` too, which can emit
    /// events.
    pub fn has_events(&self) -> bool {
        !self.events.is_empty()
    }

    /// Removes and returns the oldest pending event.
    pub fn poll_event(&mut self) -> Option<Event> {
        self.events.pop_front()
    }

    /// Returns the time at which to call [`Connection::handle_timeout`] next; `None` once closed.
    pub fn poll_timeout(&self) -> Option<Instant> {
        let (own, pending) = match &self.phase {
            Phase::Closed => return None,
            Phase::Greeting { since, .. } => (*since + self.config.hello_timeout, None),
            Phase::Open(_) => {
                (self.pings.silent_at(&self.config, self.open()), self.pending.next_at())
            }
        };
        let drain = self.away.ends_at(&self.config);
        let others = [pending, drain, self.deadlines.next(), self.reports.ask_at];
        Some(others.iter().fold(own, |first, other| other.map_or(first, |at| first.min(at))))
    }

    /// Returns whether to write the queued bytes now, or to yield first for a larger batch.
    pub(crate) fn flush(&self) -> Flush {
        let open = self.calls.begun_count() + self.inbound.open_count();
        let ready = self.scheduler.ready_count();
        let len = self.frame_buffer.len();
        let is_empty = len == 0 && !self.scheduler.is_ready();

        // Each large request that ends makes a report due, so a report shares the write of the
        // answers. A stream's sender may be idle until it gets its grant.
        let must_grant = (is_empty || self.streams.is_grant_due()) && self.is_grant_due();
        if must_grant || self.pending.is_freed {
            // `poll_transmit` has to run even if nothing is queued: it adds the grants, and starts
            // the calls for which capacity was freed.
            Flush::Now
        } else if is_empty {
            Flush::Nothing
        } else if len + self.scheduler.len() >= FLUSH_LEN
            || self.frame_buffer.batch() + ready >= open
        {
            // The batch is large enough, or has a message for each open call, so that waiting is
            // unlikely to add any.
            Flush::Now
        } else {
            Flush::AfterTurn
        }
    }

    // ---- getters ----

    /// Returns the connection's counters.
    pub fn stats(&self) -> Stats {
        Stats {
            bytes_out: self.frame_buffer.bytes_left(),
            frames_out: self.frame_buffer.frames(),
            stamps_refused: self.stamps.refused,
            ..self.stats
        }
    }

    /// Returns whether this side dialled or accepted the connection.
    pub(crate) fn side(&self) -> Side {
        self.side
    }

    /// Returns the peer's hello; `None` before it was accepted, and once the connection has ended.
    pub fn peer(&self) -> Option<&PeerHello> {
        self.phase.peer()
    }

    /// Returns the time at which bytes last arrived, or at which the connection was created if none
    /// have.
    pub const fn last_received(&self) -> Instant {
        self.pings.last_received
    }

    /// Takes one count of the requests that were refused without an event. This is optional.
    #[inline]
    pub(crate) fn take_refused(&mut self) -> Option<RefusedCalls> {
        self.refusals.pop()
    }

    /// Returns the method that the peer has defined with this id.
    pub fn method(&self, method_id: u16) -> Option<MethodName<'_>> {
        self.methods.name_of(method_id)
    }

    /// Returns the hashes of the deep layouts that the peer sent for the method `method_id`. Refuse
    /// the call if any is [differing](LayoutHashes::differing).
    pub fn method_layouts(&self, method_id: u16) -> LayoutHashes {
        self.methods.layouts_of(method_id)
    }

    /// Returns the number of open outbound calls, including those that wait for capacity.
    pub(crate) fn calls_open(&self) -> u32 {
        self.calls.open_count()
    }

    /// Returns the call's id on the wire; `None` if it still waits for a slot, or has ended.
    pub(crate) fn number_of(&self, call: CallId) -> Option<u32> {
        self.calls.get(call)?.number()
    }

    /// Returns the number of the peer's calls that are not answered yet.
    pub(crate) fn inbound_open(&self) -> u32 {
        self.inbound.open_count()
    }

    /// Returns the bytes queued for sending, including calls that wait for capacity.
    pub(crate) fn queued_len(&self) -> usize {
        self.frame_buffer.len() + self.scheduler.len() + self.pending.len()
    }

    /// Returns the number of open calls in both directions, plus one if any one-way message is
    /// unacknowledged.
    pub(crate) fn open(&self) -> u32 {
        self.calls_open() + self.inbound_open() + u32::from(self.has_one_ways())
    }

    /// Returns whether more than [`Config::answers_out_max`] bytes of responses with this
    /// `priority` are queued. A driver then delays the handlers of that
    /// [priority](crate::rpc::InboundId::priority) whose methods have large responses, so that they
    /// do not use up the node's overflow budget (`docs/protocol.md` §5.12.7).
    #[inline]
    pub(crate) fn are_answers_behind(&self, priority: Priority) -> bool {
        self.scheduler.answers_len_of(priority) > self.config.answers_out_max
    }

    /// Returns whether any outbound call waits for capacity, or for the peer's hello.
    pub(crate) fn has_waiting_calls(&self) -> bool {
        self.pending.has_calls()
    }

    /// Returns whether either side has begun a graceful close, so that new calls need another
    /// connection.
    pub fn is_going_away(&self) -> bool {
        self.away.since.is_some() || self.away.has_peer
    }

    /// Returns whether this side has begun a graceful close, and the peer's `GoAway` has not
    /// arrived. Requests from the peer may still be in flight (`docs/protocol.md` §5.9.2).
    pub(crate) fn awaits_go_away(&self) -> bool {
        self.away.since.is_some() && !self.away.has_peer && !self.is_closed()
    }

    /// Returns whether the connection has ended. [`Event::Closed`] has then been emitted.
    pub fn is_closed(&self) -> bool {
        matches!(self.phase, Phase::Closed)
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection")
            .field("side", &self.side)
            .field("phase", &self.phase)
            .field("calls_open", &self.calls.open_count())
            .field("inbound_open", &self.inbound.open_count())
            .field("queued_len", &self.queued_len())
            .finish_non_exhaustive()
    }
}
