//! [`Connection`]: the machine over one byte stream (`docs/protocol.md` §5).

mod arrivals;
mod close;
mod deadlines;
mod dispatch;
mod fast_path;
mod go_away;
mod heartbeat;
mod moving;
mod numbered;
mod one_way;
mod outbound;
mod pings;
mod room;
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
use crate::rpc::flow::charges::Charges;
use crate::rpc::flow::reports::Reports;
use crate::rpc::recv::inbound::Inbound;
use crate::rpc::recv::receive::Receiver;
use crate::rpc::send::calls::Calls;
use crate::rpc::send::flows::Flows;
use crate::rpc::send::mailbox::Mailbox;
use crate::rpc::send::unsent::Unsent;
use crate::rpc::stream::Streams;
use crate::rpc::stream::event::{Event, Flush};
use crate::rpc::types::config::Config;
use crate::rpc::types::errors::CloseReason;
use crate::rpc::types::fingerprint::LayoutHashes;
use crate::rpc::types::ids::CallId;
use crate::rpc::types::stats::Stats;
use crate::rpc::types::status::Code;
use crate::rpc::wire::frame::{FrameHeader, Kind};
use crate::rpc::wire::hello::{Hello, PeerHello};
use crate::rpc::wire::methods::{MethodName, Methods};
use crate::rpc::wire::outbox::Outbox;
use crate::rpc::wire::transmit::Transmit;
use crate::time::{Instant, Now};
use deadlines::Deadlines;
use go_away::GoAway;
use pings::Pings;
use room::Room;
use stamps::Stamps;

/// Bytes of a write that are left for the headers of what is composed into it.
const COMPOSE_RESERVE: usize = 1_024;

/// Bytes queued from which on waiting for a larger batch gains nothing: what the peer reads at once
/// by default.
const FLUSH_LEN: usize = 128 * 1024;

/// Which end of the stream this is. The protocol is the same for both; the driver tells connections
/// apart by it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// This node connected.
    Dialer,
    /// The peer connected.
    Acceptor,
}

/// The machine over one byte stream: calls, one-way messages and gossip, both ways.
///
/// Its methods are of four families: `handle_*` take the world in, `poll_*` give out what it wants,
/// the verbs ([`request`](Self::request), [`respond`](Self::respond), [`cancel`](Self::cancel), …)
/// are the user's, the rest are getters. This is a whole turn of a driver. It takes one after
/// each verb, when the stream is readable or writable, and at the instant that the last turn
/// returned:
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
/// #     let (id, addr) = (chinwag_core::id::NodeId::new(id), ([10, 0, 0, 1], 7_000).into());
/// #     let epoch = chinwag_core::id::Epoch::at(now.wall);
/// #     let hello = Hello { cluster: "demo".into(), id, epoch, addr, is_guest: false };
/// #     let clock = Arc::new(SharedHlc::new(Duration::from_millis(500)));
/// #     let (machine, receiver) = Connection::new(side, Arc::default(), hello, clock, now);
/// #     (machine, receiver, Transmit::new())
/// # });
/// # let (mut there, mut back) = (VecDeque::new(), VecDeque::new());
/// # let (mut answers, mut chunks) = (Vec::new(), Vec::new());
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
/// A driver that was held up reads before it calls `handle_timeout`, so that its own pause is not
/// taken for the peer's silence. It reads on while a write is blocked. A peer can make the machine
/// end this connection and nothing worse; what it holds is bounded by its [`Config`] whatever the
/// peer does.
pub struct Connection {
    pub(crate) side: Side,
    /// Within its ranges.
    pub(crate) config: Arc<Config>,
    pub(crate) phase: Phase,
    pub(crate) stamps: Stamps,
    pub(crate) events: VecDeque<Event>,
    pub(crate) outbox: Outbox,
    /// What must not hold up what is in the outbox.
    pub(crate) flows: Flows,
    /// The calls made here; those that wait are in `room`, too.
    pub(crate) calls: Calls,
    pub(crate) room: Room,
    unsent: Unsent,
    /// The one-way messages sent from here.
    pub(crate) mailbox: Mailbox,
    pub(crate) reports: Reports,
    /// The calls of the peer.
    pub(crate) inbound: Inbound,
    pub(crate) deadlines: Deadlines,
    pub(crate) methods: Methods,
    pub(crate) streams: Streams,
    pub(crate) answers: Answers,
    /// What the large messages of the peer hold.
    pub(crate) charges: Charges,
    pub(crate) pings: Pings,
    heartbeat: Heartbeat,
    pub(crate) away: GoAway,
    pub(crate) stats: Stats,
}

/// Where the connection is (§5, the table).
#[derive(Debug)]
pub(crate) enum Phase {
    /// The peer's hello has not come; this is ours, and when the connection was made.
    Greeting {
        hello: Hello,
        since: Instant,
    },
    Open(PeerHello),
    Closed,
}

impl Connection {
    /// A connection over a stream that has just opened, and the half of it that reads the stream.
    /// Its hello is ready to be transmitted.
    pub fn new(
        side: Side,
        config: Arc<Config>,
        hello: Hello,
        clock: Arc<SharedHlc>,
        now: Now,
    ) -> (Self, Receiver) {
        let effective = config.modernized().clamped();
        let config = if effective == *config { config } else { Arc::new(effective) };
        let mut outbox = Outbox::default();
        outbox.raw(&hello.encode(&config));
        let receiver = Receiver::new(&config);
        let connection = Self {
            side,
            phase: Phase::Greeting { hello, since: now.mono },
            stamps: Stamps::new(clock),
            events: VecDeque::new(),
            outbox,
            flows: Flows::new(&config),
            calls: Calls::default(),
            room: Room::new(&config, None),
            unsent: Unsent::default(),
            mailbox: Mailbox::default(),
            reports: Reports::default(),
            inbound: Inbound::new(config.in_flight_max),
            deadlines: Deadlines::default(),
            methods: Methods::default(),
            streams: Streams::new(&config, None),
            answers: Answers::new(&config, None),
            charges: Charges::new(&config, None),
            pings: Pings::new(now.mono),
            heartbeat: Heartbeat::after_sending(now.mono, 0),
            away: GoAway::default(),
            stats: Stats::default(),
            config,
        };
        (connection, receiver)
    }

    // ---- the world in ----

    /// `len` bytes of the stream were put at the front of [`Receiver::buffer`]; more than it holds
    /// counts as all of it. The receiver is the one that was made with this connection.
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
            receiver.rest();
        } else if self.heartbeat.is_due(now.mono, self.stats.bytes_in, &self.config)
            && self.outbox.len() == 0
            // An older peer may have dropped its socket already, and any byte would reset it.
            && self.has_channels()
        {
            self.outbox.plain(FrameHeader::new(Kind::Pong, 0), &[]);
        }
        self.close_if_drained();
    }

    /// The stream ended or was reset. Every call ends (§5.9.4).
    pub fn handle_closed(&mut self, _now: Now) {
        self.close(CloseReason::Lost);
    }

    /// Membership declared the peer dead or restarted: every call ends as `PeerGone`, and so does
    /// the connection.
    pub fn handle_peer_gone(&mut self, _now: Now) {
        self.close(CloseReason::PeerGone);
    }

    /// Time passed. Early calls are no-ops.
    pub fn handle_timeout(&mut self, now: Now) {
        self.expire_calls(now);
        while let Some((call, lack)) = self.room.pop_refused(now.mono, &self.calls) {
            let why = format!(
                "{}, and calls that waited for room have missed their deadlines: until none \
                 waits, a call waits for only a tenth of its timeout",
                lack.text()
            );
            self.end_call(call, Code::Overloaded, &why);
        }
        // Pings must not pile up before a peer that does not read.
        if self.reports.ask_at.take_if(|at| *at <= now.mono).is_some() && self.outbox.len() == 0 {
            self.outbox.plain(FrameHeader::new(Kind::Ping, 0), &[]);
        }
        self.begin_waiting(now);
        while let Some((call, lack)) = self.room.pop_stalled(now.mono, &self.calls) {
            let why = format!(
                "{}, and no room came within `room_wait_max`: it is held by streams without a \
                 deadline, by requests that handlers keep, or by calls that may wait for this one",
                lack.text()
            );
            self.end_call(call, Code::Overloaded, &why);
            // Those behind it may need less.
            self.begin_waiting(now);
        }
        self.expire_timers(now.mono);
        self.close_if_drained();
    }

    // ---- what the machine wants ----

    /// Adds at most [`Config::transmit_len_max`] bytes to `out`, to be written in order, and
    /// returns how many; 0 when there is nothing to write. What is in `out` cannot be overtaken
    /// any more, so a driver asks again when it has written all of it.
    ///
    /// After [`Event::Closed`] there is nothing more, except for a hello that the peer may need to
    /// name a mismatch. Bytes given out earlier are still to be written: see
    /// [`poll_closing`](Self::poll_closing).
    pub fn poll_transmit(&mut self, now: Now, out: &mut Transmit) -> usize {
        if self.room.is_freed {
            self.room.is_freed = false;
            self.begin_waiting(now);
        }
        if self.is_grant_due() {
            // One grant a window at most (§5.12.8, §5.12.11).
            self.reports.send(&self.charges.budget, &mut self.outbox);
            self.answers.send_grant(&mut self.outbox);
            if self.streams.send_grants(&mut self.outbox)
                && let Some(number) = self.pings.next_probe(now.mono)
            {
                self.outbox.plain(FrameHeader::new(Kind::Ping, number), &[]);
            }
        }
        if self.flows.is_ready() {
            let len_max = self.config.transmit_len_max;
            while let Some(left) = len_max.checked_sub(self.outbox.len() + COMPOSE_RESERVE)
                && self.turn(now, left)
            {}
        }
        let moved = self.outbox.transmit(out, self.config.transmit_len_max);
        if moved > 0 {
            self.heartbeat = Heartbeat::after_sending(now.mono, self.stats.bytes_in);
            self.answers.shrink(self.flows.answers_len());
            self.begin_waiting(now);
            self.streams.notify_all(&self.flows, &self.outbox, &mut self.events);
        }
        self.close_if_drained();
        moved
    }

    /// Whether a report or a grant is to be sent. Not once the connection is closed: half a frame
    /// may have been given out, whose other half a grant would be taken for.
    pub(crate) fn is_grant_due(&self) -> bool {
        !self.is_closed()
            && (self.streams.is_grant_due()
                || self.answers.is_grant_due
                || self.reports.is_due(&self.charges.budget))
    }

    /// All events, oldest first, into `events` if that is empty; if not, it changes nothing. What
    /// it held is kept for further events.
    pub fn take_events(&mut self, events: &mut VecDeque<Event>) {
        if events.is_empty() {
            core::mem::swap(&mut self.events, events);
        }
    }

    /// Whether an event waits to be taken: what was written may have made one.
    pub fn has_events(&self) -> bool {
        !self.events.is_empty()
    }

    /// The next event, oldest first.
    pub fn poll_event(&mut self) -> Option<Event> {
        self.events.pop_front()
    }

    /// When [`Connection::handle_timeout`] has something to do; `None` once closed.
    pub fn poll_timeout(&self) -> Option<Instant> {
        let (own, room) = match &self.phase {
            Phase::Closed => return None,
            Phase::Greeting { since, .. } => (*since + self.config.hello_timeout, None),
            Phase::Open(_) => {
                (self.pings.silent_at(&self.config, self.open()), self.room.next_at())
            }
        };
        let drain = self.away.ends_at(&self.config);
        let others = [room, drain, self.deadlines.next(), self.reports.ask_at];
        others.into_iter().flatten().chain([own]).min()
    }

    /// When what is queued should be written.
    pub fn flush(&self) -> Flush {
        let open = self.calls.begun_count() + self.inbound.open_count();
        let (ready, len) = (self.flows.ready_count(), self.outbox.len());
        if self.is_grant_due() || self.room.is_freed {
            Flush::Now
        } else if len == 0 && !self.flows.is_ready() {
            Flush::Nothing
        } else if len + self.flows.len() >= FLUSH_LEN || self.outbox.batch() + ready >= open {
            Flush::Now
        } else {
            Flush::AfterTurn
        }
    }

    // ---- getters ----

    /// Returns the connection's counters.
    pub fn stats(&self) -> Stats {
        Stats {
            bytes_out: self.outbox.bytes_left(),
            frames_out: self.outbox.frames(),
            stamps_refused: self.stamps.refused,
            one_way_dropped: self.stats.one_way_dropped + self.mailbox.never_sent,
            ..self.stats
        }
    }

    /// Returns whether this side dialled or accepted the connection.
    pub fn side(&self) -> Side {
        self.side
    }

    /// What the peer's hello said; `None` before it was accepted and once the connection has ended.
    pub fn peer(&self) -> Option<&PeerHello> {
        match &self.phase {
            Phase::Open(peer) => Some(peer),
            _ => None,
        }
    }

    /// When bytes last came from the peer; before any have, when the connection was made.
    pub const fn last_received(&self) -> Instant {
        self.pings.last_received
    }

    /// The method that the peer calls by this number.
    pub fn method(&self, method_id: u16) -> Option<MethodName<'_>> {
        self.methods.name_of(method_id)
    }

    /// The deep layouts that the peer sent with that method. Refuse the call if any is
    /// [differing](LayoutHashes::differing).
    pub fn method_layouts(&self, method_id: u16) -> LayoutHashes {
        self.methods.layouts_of(method_id)
    }

    /// Calls made here that are open, those that wait for room too.
    pub fn calls_open(&self) -> u32 {
        self.calls.open_count()
    }

    /// The number of an open call on the wire, once it has begun.
    pub fn number_of(&self, call: CallId) -> Option<u32> {
        self.calls.get(call)?.number()
    }

    /// Calls of the peer that wait for an answer.
    pub fn inbound_open(&self) -> u32 {
        self.inbound.open_count()
    }

    /// Bytes that wait to be written.
    pub fn queued_len(&self) -> usize {
        self.outbox.len() + self.flows.len() + self.room.len() + self.mailbox.len()
    }

    /// Calls of both sides that are open. One-way messages that are not settled count as one.
    pub(crate) fn open(&self) -> u32 {
        self.calls_open() + self.inbound_open() + u32::from(self.has_one_ways())
    }

    /// Whether more than [`Config::answers_out_max`] bytes of answers wait to be written. A driver
    /// then lets handlers wait that have large answers, so that they do not use up the overflow of
    /// the node (`docs/protocol.md` §5.12.7).
    pub fn are_answers_behind(&self) -> bool {
        self.flows.answers_len() > self.config.answers_out_max
    }

    /// Whether both sides [report their room](Self::report_room). `false` before the peer's hello.
    pub fn has_reports(&self) -> bool {
        self.reports.agreed.is_some()
    }

    /// Whether any call made here waits for room, or for the peer's hello.
    pub fn has_waiting_calls(&self) -> bool {
        self.room.has_calls()
    }

    /// Whether either side is going away, so that new calls belong elsewhere.
    pub fn is_going_away(&self) -> bool {
        self.away.since.is_some() || self.away.has_peer
    }

    /// Whether this side has said that it goes away, and the peer has not: requests may be on their
    /// way here (`docs/protocol.md` §5.9.2).
    pub fn awaits_go_away(&self) -> bool {
        self.away.since.is_some() && !self.away.has_peer && !self.is_closed()
    }

    /// Whether the connection has ended. [`Event::Closed`] is or was in the queue.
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
