//! A membership machine whose peers are scripted, with bytes written by `docs/protocol.md` §2.

use std::hint::black_box;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use chinwag_core::__driver::wire::datagram::HEADER_LEN;
use chinwag_core::__driver::wire::{Reader, check, put};
use chinwag_core::clock::{DRIFT_MAX_DEFAULT, SharedHlc, Timestamp};
use chinwag_core::id::{Epoch, Fence, NodeId};
use chinwag_core::membership::{
    Config, Local, Membership, Metadata, Plane, StreamPeer, TimeoutReason,
};
use chinwag_core::rng::mix;
use chinwag_core::time::{Instant, Now, WallTime};

/// Updates in one datagram, as many as a full one holds beside a ping.
pub const UPDATES: u64 = 20;
/// The member through which the node joins, and the first of those that it knows.
pub const SEED: u64 = 2;
/// A day in 2026.
const TODAY: u64 = 1_790_000_000_000_000_000;
const CLUSTER: &str = "bench";
const EPOCH: u64 = 1_700_000_000_000;
const LOCAL: u64 = 1;

/// Message kinds and flags of `docs/protocol.md` §2.4 and §2.5.
mod wire {
    pub(super) const PING: u8 = 1;
    pub(super) const ACK: u8 = 3;
    pub(super) const UPDATE: u8 = 5;
    pub(super) const SYNC_REQUEST: u8 = 8;
    pub(super) const SYNC_CHUNK: u8 = 9;
    pub(super) const HAS_DETAILS: u8 = 1 << 2;
    pub(super) const IS_REPLY: u8 = 1;
    pub(super) const IS_LAST: u8 = 2;
    pub(super) const VERSIONS: u8 = 1 << 4 | 1;
}

/// One machine and its time.
pub struct Node {
    /// The membership state machine.
    pub machine: Membership,
    mono: u64,
    answer: Vec<u8>,
    buf: Vec<u8>,
}

impl Node {
    /// Creates a node that knows no other members.
    pub fn alone(preset: &Config) -> Self {
        let config = Config { cluster: CLUSTER.into(), ..preset.clone() };
        let local = Local {
            id: NodeId::new(LOCAL),
            epoch: Epoch::new(EPOCH),
            addr: addr(LOCAL),
            metadata: Metadata::new(),
        };
        let clock = Arc::new(SharedHlc::new(DRIFT_MAX_DEFAULT));
        let machine = Membership::new(config, local, clock, 7, at(0)).expect("a preset is valid");
        let buf = Vec::with_capacity(65_536);
        Self { machine, mono: 0, answer: Vec::new(), buf }
    }

    /// Returns the node's current time.
    pub fn now(&self) -> Now {
        at(self.mono)
    }

    /// Joins through the seed, which answers with a table of `size` members, itself included.
    #[must_use]
    pub fn join(mut self, size: u64) -> Self {
        self.machine.join(self.now());
        self.machine.handle_timeout(self.now());
        assert!(self.machine.poll_lookup());
        self.machine.handle_seeds(self.now(), &[addr(SEED)]);
        let transmit =
            self.machine.poll_transmit(self.now(), &mut self.buf).expect("the seed is asked");
        assert_eq!((transmit.plane, self.buf[HEADER_LEN]), (Plane::Stream, wire::SYNC_REQUEST));
        let exchange = number(&self.buf);
        let ids: Vec<u64> = (SEED..SEED + size).collect();
        let mut parts = ids.chunks(500).peekable();
        while let Some(part) = parts.next() {
            let mut chunk = header(SEED);
            let last = if parts.peek().is_none() { wire::IS_LAST } else { 0 };
            put_chunk(&mut chunk, exchange, wire::IS_REPLY | last, u64::MAX);
            for &id in part {
                put_update(&mut chunk, id, 0);
            }
            self.machine.handle_stream(self.now(), peer(SEED), &chunk);
            while self.machine.poll_event().is_some() {}
        }
        assert_eq!(self.machine.live_count() as u64, size, "all are known");
        self
    }

    /// Handles a datagram and drains the events.
    pub fn hear(&mut self, bytes: &[u8]) {
        self.machine.handle_datagram(self.now(), addr(SEED), black_box(bytes));
        while self.machine.poll_event().is_some() {}
    }

    /// Handles a datagram from the seed, and returns the number of bytes sent in reply.
    pub fn answer(&mut self, bytes: &[u8]) -> usize {
        self.machine.handle_datagram(self.now(), addr(SEED), black_box(bytes));
        let mut sent = 0;
        while self.machine.poll_transmit(at(self.mono), &mut self.buf).is_some() {
            sent += self.buf.len();
        }
        while self.machine.poll_event().is_some() {}
        sent
    }

    fn answer_all(&mut self) {
        while let Some(transmit) = self.machine.poll_transmit(at(self.mono), &mut self.buf) {
            let Some(id) = transmit.to.id.map(NodeId::get) else { continue };
            let kind = self.buf.get(HEADER_LEN).copied();
            if kind == Some(wire::PING) {
                restart(&mut self.answer, id);
                put_ack(&mut self.answer, number(&self.buf));
                self.mono += 300_000;
                self.machine.handle_datagram(at(self.mono), addr(id), &self.answer);
            } else if kind == Some(wire::SYNC_REQUEST) {
                restart(&mut self.answer, id);
                let exchange = number(&self.buf);
                put_chunk(&mut self.answer, exchange, wire::IS_REPLY | wire::IS_LAST, 0);
                self.machine.handle_stream(at(self.mono), peer(id), &self.answer);
            }
        }
    }
}

/// An endless source of new updates about each member in turn.
struct Fresh {
    size: u64,
    next: u64,
}

impl Fresh {
    /// Returns a source of datagrams for a cluster of `size` members.
    fn new(size: u64) -> Self {
        Self { size, next: size }
    }

    /// Returns the next datagram.
    fn datagram(&mut self) -> Vec<u8> {
        let incarnation =
            u32::try_from(self.next / self.size).expect("a bench does not run for so long");
        let bytes = updates(SEED + self.next % self.size, self.size, incarnation);
        self.next += UPDATES;
        bytes
    }
}

/// A node that always has more to gossip than fits.
pub struct Builder {
    /// The node.
    pub node: Node,
    fresh: Fresh,
    queued: usize,
}

impl Builder {
    /// Creates a node that knows `size` members.
    pub fn new(size: u64) -> Self {
        let hour = Duration::from_hours(1);
        // With these intervals, gossip is almost the only timer that fires.
        let quiet = Config {
            probe_interval: hour,
            sync_interval: hour,
            sync_interval_min: hour,
            ..Config::lan()
        };
        let mut builder =
            Self { node: Node::alone(&quiet).join(size), fresh: Fresh::new(size), queued: 0 };
        for _ in 0..size / UPDATES {
            let bytes = builder.fresh.datagram();
            builder.node.hear(&bytes);
        }
        builder
    }

    /// Advances the node until its next poll returns one full datagram.
    pub fn prepare(&mut self) -> Now {
        if self.queued == 0 {
            for _ in 0..5 {
                let bytes = self.fresh.datagram();
                self.node.hear(&bytes);
            }
            loop {
                self.node.answer_all();
                let reason = self.node.machine.timeout_reason();
                let due = self.node.machine.poll_timeout().expect("gossip is due");
                self.node.mono = self.node.mono.max(due.as_nanos());
                self.node.machine.handle_timeout(self.node.now());
                if reason == Some(TimeoutReason::Gossip) {
                    break;
                }
            }
            self.queued = self.node.machine.config().gossip_fanout;
        }
        self.queued -= 1;
        self.node.now()
    }
}

/// Returns the time `nanos` nanoseconds after the start.
pub fn at(nanos: u64) -> Now {
    Now { mono: Instant::from_nanos(nanos), wall: WallTime::from_nanos(TODAY + nanos) }
}

/// Returns the address of member `id`.
#[inline]
pub fn addr(id: u64) -> SocketAddr {
    let [.., a, b, c] = id.to_be_bytes();
    SocketAddr::from((Ipv4Addr::new(10, a, b, c), 7_000))
}

fn peer(id: u64) -> StreamPeer {
    StreamPeer { id: NodeId::new(id), epoch: Epoch::new(EPOCH), addr: addr(id) }
}

fn header(sender: u64) -> Vec<u8> {
    let mut out = Vec::with_capacity(1_400);
    restart(&mut out, sender);
    out
}

/// Clears `out` and writes the header for `sender` (§2.3).
fn restart(out: &mut Vec<u8>, sender: u64) {
    out.clear();
    out.push(1);
    put::u64(out, Fence::of(CLUSTER).get());
    put::u64(out, sender);
    put::u48(out, EPOCH);
    put::u64(out, Timestamp::at(WallTime::from_nanos(TODAY)).get());
    debug_assert_eq!(out.len(), HEADER_LEN, "the header is as §2.3 says");
}

/// A datagram from a member that pings the node.
pub fn ping(from: u64) -> Vec<u8> {
    let mut out = header(from);
    put_ping(&mut out);
    out
}

/// Appends a ping that is addressed to the local node.
fn put_ping(out: &mut Vec<u8>) {
    out.extend([wire::PING, 10]);
    put::u32(out, 9);
    out.extend_from_slice(&mix(LOCAL).to_le_bytes()[..4]);
    out.extend_from_slice(&EPOCH.to_le_bytes()[..2]);
}

/// Appends the ack for the ping `seq`.
fn put_ack(out: &mut Vec<u8>, seq: u32) {
    out.extend([wire::ACK, 5]);
    put::u32(out, seq);
    put::varint(out, 0);
}

fn put_chunk(out: &mut Vec<u8>, exchange: u32, flags: u8, mask: u64) {
    out.extend([wire::SYNC_CHUNK, 13]);
    put::u32(out, exchange);
    out.push(flags);
    put::u64(out, mask);
}

/// Appends an update that says `id` is alive at its address (§2.5).
fn put_update(out: &mut Vec<u8>, id: u64, incarnation: u32) {
    out.extend([wire::UPDATE, 0]);
    let begin = out.len();
    out.push(wire::HAS_DETAILS);
    put::u64(out, id);
    put::u48(out, EPOCH);
    put::varint(out, incarnation);
    out.push(wire::VERSIONS);
    put::addr(out, addr(id));
    put::slice(out, &[]);
    let check = check(&out[begin..]);
    put::u32(out, check);
    let len = u8::try_from(out.len() - begin).expect("an update is short");
    assert!(len < 128, "its length is one byte");
    out[begin - 1] = len;
}

/// Returns a datagram from the seed that reports [`UPDATES`] members as alive. They start at
/// `first`, and wrap around in a cluster of `size` members.
pub fn updates(first: u64, size: u64, incarnation: u32) -> Vec<u8> {
    let mut out = header(SEED);
    for id in first..first + UPDATES {
        put_update(&mut out, SEED + (id - SEED) % size, incarnation);
    }
    out
}

/// The number that the first message of a payload begins with.
fn number(payload: &[u8]) -> u32 {
    let mut message = Reader::new(&payload[HEADER_LEN + 1..]);
    let number = message.slice().and_then(|body| Reader::new(body).u32());
    number.expect("the message begins with a number")
}
