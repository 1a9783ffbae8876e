//! What comes out of the machine: messages, events, and counts. Its parts fill it, and the driver
//! empties it.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::net::SocketAddr;

use bytes::Bytes;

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
    /// As one gossip frame on a connection.
    Stream,
}

/// The recipient of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Destination {
    /// The address of its datagram socket and listener.
    pub addr: SocketAddr,
    /// Who is expected there; `None` for a seed that has not been met. On the stream plane, an
    /// open connection to this node is used if there is one.
    pub id: Option<NodeId>,
    /// Of an answer on the stream plane, the run that has asked: the answer goes over the
    /// connection with that run if it is still open (`docs/protocol.md` §4.9.5).
    pub epoch: Option<Epoch>,
}

impl Destination {
    /// Whoever is at `addr`; `id`, if it is known who that is.
    pub const fn new(addr: SocketAddr, id: Option<NodeId>) -> Self {
        Self { addr, id, epoch: None }
    }

    /// Whether both are one node at one address, whichever run of it is meant.
    pub(crate) fn is_place_of(&self, other: &Self) -> bool {
        (self.addr, self.id) == (other.addr, other.id)
    }
}

/// A message that `poll_transmit` has written into the caller's buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Transmit {
    /// The recipient of the payload.
    pub to: Destination,
    /// The transport that carries the payload.
    pub plane: Plane,
}

/// A message that is to be encoded when it is polled, so that it carries the freshest claims.
#[derive(Clone, Debug)]
pub(crate) struct Intent {
    pub(crate) to: Destination,
    pub(crate) plane: Plane,
    pub(crate) body: Body,
    /// The member it goes to, when what we think of it is to be said if it is not good (Buddy).
    pub(crate) peer: Option<Slot>,
    /// Whether the local node's own record goes along.
    pub(crate) has_own_claim: bool,
    /// Whether waiting rumours may fill it up: only towards addresses that are known to be the
    /// member's.
    pub(crate) carries_rumors: bool,
}

impl Intent {
    /// A message to the member in `slot`, with rumours beside it; a suspect hears that it is one.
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

    /// Whether it may go over a connection instead of a datagram (§4.19). An answer goes back the
    /// way its question came, and a bare ping is sent to test a plane or an address.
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
    /// A ping that says what is thought of its target whether or not Buddy is on: it is sent for
    /// that.
    Warning {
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
    /// An ack about another run: one that is passed on, or to a Leave.
    AckFor {
        seq: u32,
        subject: Run,
    },
    Nack {
        seq: u32,
        subject: Run,
    },
    Gossip,
    /// Broadcasts for the successor, or of a leaving node (`docs/protocol.md` §4.10, §4.11.4).
    Broadcasts(Vec<Broadcast>),
    /// What is known of this member.
    Claim(NodeId),
    /// That a later run of the receiver's id is over (`docs/protocol.md` §4.9.2).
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
    /// The ack of a Leave, with the recent departures of others.
    LeaveAck {
        seq: u32,
        subject: Run,
    },
    Conflict {
        rival: Run,
        addr: SocketAddr,
        /// The rival is silent, and its end is waited for.
        is_awaited: bool,
    },
    Unreached {
        addr: SocketAddr,
    },
}

/// Events whose memory is kept when all have been taken: what one datagram makes.
const EVENTS_KEPT: usize = 64;

#[derive(Debug)]
pub(crate) struct Outbox {
    intents: VecDeque<Intent>,
    events: VecDeque<Event>,
    lost: u64,
    /// The members that get no datagrams.
    pub(crate) streams: Streams,
    /// Which members prove over connections who they are (§4.9.12).
    pub(crate) certified: Certified,
    /// The number of the last ping.
    seq: u32,
    /// What has been counted since the start.
    pub(crate) stats: Stats,
}

impl Outbox {
    /// An empty one, whose pings are numbered from `seq` on.
    pub(crate) fn new(planes: Planes, seq: u32) -> Self {
        Self {
            intents: VecDeque::new(),
            events: VecDeque::new(),
            lost: 0,
            streams: Streams::new(planes),
            certified: Certified::default(),
            seq,
            stats: Stats::default(),
        }
    }

    /// A number for the next ping.
    pub(crate) fn next_seq(&mut self) -> u32 {
        self.seq = self.seq.wrapping_add(1);
        self.seq
    }

    /// Queues a message, on the plane that is in use.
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

    /// Queues a message with nothing beside it.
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

    /// Pings the member in `slot`.
    pub(crate) fn ping(&mut self, table: &Table, slot: Slot, seq: u32, plane: Plane) {
        let body = Body::Ping { seq, target: table.run(slot) };
        self.send(Intent::to_member(table, slot, plane, body));
    }

    /// Pings `run` at `addr`. By its address: an open connection to its id may lead elsewhere.
    pub(crate) fn ping_at(&mut self, addr: SocketAddr, run: Run, seq: u32, plane: Plane) {
        let is_datagram = plane == Plane::Datagram && !self.streams.is_configured();
        let to = Destination::new(addr, Some(run.id).filter(|_| is_datagram));
        self.answer(to, plane, Body::Ping { seq, target: run });
    }

    /// Tells the member in `slot` what is said of it, so that it can refute.
    pub(crate) fn warn(&mut self, table: &Table, slot: Slot, seq: u32, plane: Plane) {
        let body = Body::Warning { seq, target: table.run(slot) };
        self.send(Intent::to_member(table, slot, plane, body));
    }

    pub(crate) fn next(&mut self) -> Option<Intent> {
        self.intents.pop_front()
    }

    /// Messages and events that wait.
    pub(crate) fn lens(&self) -> (usize, usize) {
        (self.intents.len(), self.events.len())
    }

    /// The last message queued, if it goes to `addr`.
    pub(crate) fn last_to(&mut self, addr: SocketAddr) -> Option<&mut Intent> {
        self.intents.back_mut().filter(|intent| intent.to.addr == addr)
    }

    /// Queues an event for the user.
    #[inline]
    pub(crate) fn emit(&mut self, event: Event) {
        if self.events.len() >= EVENTS_MAX {
            // A gap in the middle would make what follows unreadable, so everything waiting is
            // given up.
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
