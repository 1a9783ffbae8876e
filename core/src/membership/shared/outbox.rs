//! The machine's output: queued messages, events and counters. The parts of the machine fill it,
//! and the driver drains it.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::net::SocketAddr;

use bytes::Bytes;

use crate::clock::TooFarAhead;
use crate::id::{Epoch, Incarnation, NodeId};
use crate::membership::gossip::rumors::Broadcast;
use crate::membership::shared::streams::Streams;
use crate::membership::table::Table;
use crate::membership::table::ring::Slot;
use crate::membership::{Certified, EVENTS_MAX, Event, OUTBOX_MAX, Planes, Stats};
use crate::wire::datagram::{Run, Vote};

/// The transport of a message: a datagram or a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Plane {
    /// The message travels as one UDP datagram.
    Datagram,
    /// The message travels as one gossip frame on a connection.
    Stream,
}

/// The recipient of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Destination {
    /// The address of the recipient's datagram socket and listener.
    pub addr: SocketAddr,
    /// The id of the node expected at `addr`; `None` if it is unknown, as for a new seed. On the
    /// stream plane, an open connection to this node is used if there is one.
    pub id: Option<NodeId>,
    /// For a reply on the stream plane, the epoch of the run that sent the request. The reply uses
    /// the connection to that run if it is still open (`docs/protocol.md` §4.9.5).
    pub epoch: Option<Epoch>,
}

impl Destination {
    /// Creates a destination for the node at `addr`, with its `id` if that is known.
    pub const fn new(addr: SocketAddr, id: Option<NodeId>) -> Self {
        Self { addr, id, epoch: None }
    }

    /// Returns whether both destinations have the same address and id, ignoring the epoch.
    pub(crate) fn is_place_of(&self, other: &Self) -> bool {
        (self.addr, self.id) == (other.addr, other.id)
    }
}

/// The recipient and transport of a payload that `poll_transmit` has written into the caller's
/// buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Transmit {
    /// The recipient of the payload.
    pub to: Destination,
    /// The transport that carries the payload.
    pub plane: Plane,
    /// Whether the payload must go over a new connection, because the open one may be broken
    /// (`docs/protocol.md` §4.3.7).
    pub redials: bool,
}

impl Transmit {
    /// Creates a transmit that may use an open connection.
    pub const fn new(to: Destination, plane: Plane) -> Self {
        Self { to, plane, redials: false }
    }
}

/// A queued outgoing message. It is encoded only when polled, so that it carries the latest claims.
#[derive(Clone, Debug)]
pub(crate) struct Intent {
    pub(crate) to: Destination,
    pub(crate) plane: Plane,
    pub(crate) body: Body,
    /// The recipient's table slot. If its record says suspect, dead or left, that record is
    /// attached, so that the recipient can refute it (Lifeguard's buddy system).
    pub(crate) peer: Option<Slot>,
    /// Whether to attach the local node's own record.
    pub(crate) has_own_claim: bool,
    /// Whether to fill the remaining space with queued rumours. Set only for verified addresses of
    /// members.
    pub(crate) carries_rumors: bool,
}

impl Intent {
    /// Builds a message to the member in `slot` that also carries rumours, and the member's own
    /// record if that is not alive.
    pub(crate) fn to_member(table: &Table, slot: Slot, plane: Plane, body: Body) -> Self {
        Self {
            to: table.destination(slot),
            plane,
            body,
            peer: Some(slot),
            has_own_claim: false,
            carries_rumors: true,
        }
    }

    /// Returns whether the message may use a connection when datagrams are blocked (§4.19). An ack
    /// must return over the transport of its ping, and a ping without `peer` tests one transport or
    /// address.
    fn may_change_plane(&self) -> bool {
        match self.body {
            Body::Ack { .. } => false,
            Body::Broadcasts(_) | Body::Leave { .. } => true,
            _ => self.peer.is_some(),
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) enum Body {
    Ping {
        seq: u32,
        target: Run,
    },
    /// A ping over a new connection, because the present one is silent (§4.3.7).
    Redial {
        seq: u32,
        target: Run,
    },
    PingReq {
        seq: u32,
        target: Run,
        budget_ms: u32,
    },
    Ack {
        seq: u32,
    },
    /// An ack about `subject` instead of the sender: a relayed ack, or the ack of a Leave.
    AckFor {
        seq: u32,
        subject: Run,
    },
    Nack {
        seq: u32,
        subject: Run,
    },
    Gossip,
    /// User broadcasts, forwarded to the next member in hash order or handed over by a leaving node
    /// (`docs/protocol.md` §4.10, §4.11.4).
    Broadcasts(Vec<Broadcast>),
    /// The member table's current record of the member with this id.
    Claim(NodeId),
    /// A claim that `run`, a later process with the receiver's id, has ended. It makes the receiver
    /// take an even later epoch (start time) (`docs/protocol.md` §4.9.2).
    Over {
        run: Run,
        incarnation: Incarnation,
    },
    Vote {
        subject: Run,
        vote: Vote,
    },
    Payload {
        target: Run,
        payload: Bytes,
    },
    SyncRequest {
        exchange: u32,
        is_joining: bool,
    },
    ShortSyncRequest {
        exchange: u32,
    },
    SyncBusy {
        exchange: u32,
    },
    Leave {
        seq: u32,
    },
    /// The ack of a Leave. It also carries the records of other members that have left recently.
    LeaveAck {
        seq: u32,
        subject: Run,
    },
    Conflict {
        rival: Run,
        addr: SocketAddr,
        /// Whether the other process with the receiver's id is silent, so that the receiver only
        /// has to wait until it is declared dead.
        is_awaited: bool,
    },
    Unreached {
        addr: SocketAddr,
    },
}

/// The capacity, in events, that the drained event queue may keep: as many as one datagram causes.
const EVENTS_KEPT: usize = 64;

#[derive(Debug)]
pub(crate) struct Outbox {
    intents: VecDeque<Intent>,
    events: VecDeque<Event>,
    lost: u64,
    /// The members that are reached over connections because datagrams fail.
    pub(crate) streams: Streams,
    /// Which members prove their identity with a certificate (§4.9.12).
    pub(crate) certified: Certified,
    /// The sequence number of the last ping.
    seq: u32,
    /// The membership statistics since the node started.
    pub(crate) stats: Stats,
    /// The sender of the latest timestamp that was refused, until the driver has taken it.
    pub(crate) refused_stamp: Option<(NodeId, TooFarAhead)>,
}

impl Outbox {
    /// Creates an empty outbox whose ping sequence numbers start after `seq`.
    pub(crate) fn new(planes: Planes, seq: u32) -> Self {
        Self {
            intents: VecDeque::new(),
            events: VecDeque::new(),
            lost: 0,
            streams: Streams::new(planes),
            certified: Certified::default(),
            seq,
            stats: Stats::default(),
            refused_stamp: None,
        }
    }

    /// Returns a new sequence number for a ping.
    pub(crate) fn next_seq(&mut self) -> u32 {
        self.seq = self.seq.wrapping_add(1);
        self.seq
    }

    /// Queues a message. Switches it to a stream if datagrams are off, or if they are blocked for
    /// its recipient and its kind may change transport. Drops and counts it if `OUTBOX_MAX`
    /// messages are queued.
    pub(crate) fn send(&mut self, mut intent: Intent) {
        let falls_back = |id| self.streams.is_used(id) && intent.may_change_plane();
        if self.streams.is_configured() || intent.to.id.is_some_and(falls_back) {
            intent.plane = Plane::Stream;
        }
        if self.intents.len() >= OUTBOX_MAX {
            self.stats.outbox_shed += 1;
            return;
        }
        self.intents.push_back(intent);
    }

    /// Queues any `body`, not only a reply, without attached records or rumours.
    pub(crate) fn answer(&mut self, to: Destination, plane: Plane, body: Body) {
        self.send(Intent {
            to,
            plane,
            body,
            peer: None,
            has_own_claim: false,
            carries_rumors: false,
        });
    }

    /// Queues a ping, with rumours attached, to the member in `slot`. It carries any accusation
    /// against that member, so that the member can refute it.
    pub(crate) fn ping(&mut self, table: &Table, slot: Slot, seq: u32, plane: Plane) {
        let body = Body::Ping { seq, target: table.run(slot) };
        self.send(Intent::to_member(table, slot, plane, body));
    }

    /// Queues a ping without gossip for the process `run` at `addr`. Over a stream it is routed by
    /// address only, because an open connection to that id may lead to another address.
    pub(crate) fn ping_at(&mut self, addr: SocketAddr, run: Run, seq: u32, plane: Plane) {
        let is_datagram = plane == Plane::Datagram && !self.streams.is_configured();
        let to = Destination::new(addr, is_datagram.then_some(run.id));
        self.answer(to, plane, Body::Ping { seq, target: run });
    }

    pub(crate) fn next(&mut self) -> Option<Intent> {
        self.intents.pop_front()
    }

    /// Returns the numbers of queued messages and of queued events.
    pub(crate) fn lens(&self) -> (usize, usize) {
        (self.intents.len(), self.events.len())
    }

    /// Returns the most recently queued message, if it goes to `addr`.
    pub(crate) fn last_to(&mut self, addr: SocketAddr) -> Option<&mut Intent> {
        self.intents.back_mut().filter(|intent| intent.to.addr == addr)
    }

    /// Queues an event for the user. A full queue is first discarded, and the loss reported as
    /// `Event::Lost`.
    #[inline]
    pub(crate) fn emit(&mut self, event: Event) {
        if self.events.len() >= EVENTS_MAX {
            // Events after a gap cannot be interpreted, so all queued events are dropped.
            let shed = self.events.len() as u64;
            self.lost += shed;
            self.stats.events_shed += shed;
            self.events.clear();
        }
        self.events.push_back(event);
    }

    #[inline(always)]
    pub(crate) fn next_event(&mut self) -> Option<Event> {
        if self.lost > 0 {
            return Some(Event::Lost(core::mem::take(&mut self.lost)));
        }
        let event = self.events.pop_front();
        // A burst, such as the table that a joiner gets, must not keep its memory for ever.
        if self.events.is_empty() && self.events.capacity() > EVENTS_KEPT {
            self.events = VecDeque::new();
        }
        event
    }
}
