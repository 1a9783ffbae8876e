//! Tracks the members of the cluster, and detects which of them are alive.
//!
//! ```text
//!   datagrams, gossip frames, time            verbs: join, leave, set_metadata, broadcast, send
//!             |                                              |
//!         handle_*                                           v
//!             v      +------------------------------- Membership -------------------------------+
//!             +----->| Claims { Table, Rumors, Suspicions }   AddressChecks   Addresses         |
//!                    | Prober   CrashDetector { Refusals, Outage }   AntiEntropy   Join         |
//!                    | Leave   Fitness { LinkCheck }   Contact   Ticks   Foreigners   Pings     |
//!                    | RollCall   Silence   Fallback   Broadcasts   Reconnect                   |
//!                    +----------------------------------v---------------------------------------+
//!                                                    Outbox
//!                               v                        v                         v
//!                      poll_transmit(&mut buf)      poll_event()            poll_timeout()
//! ```
//!
//! Each part owns its state and rules, and can be read and tested alone. It gets the time and the
//! member table with each input, and writes into the outbox. [`Membership`] routes each input to
//! its part, and carries out that part's effects on the others. Open pings share one table, which
//! maps each ack to the part that sent the ping.
//!
//! `Membership` iterates over all members in only three cases: to take a snapshot, to exchange
//! member lists, and to search for seed nodes or observers (`docs/protocol.md` §4.15).
//!
//! [`Membership`] implements SWIM with all of Lifeguard: probes on a wall-clock schedule with
//! indirect pings and pings over streams, suspicions that shrink with independent confirmations,
//! refutation, rumours on every datagram, and anti-entropy by digest. `docs/protocol.md` §4 is the
//! specification, and the code cites the rules that it implements.
//!
//! The machine is a function of its inputs: it has no socket, clock or thread, and all randomness
//! comes from its seed. The example shows one iteration of a driver's loop. The driver runs it
//! after each command, after each input, and at the instant that the last iteration returned:
//!
//! ```
//! # use std::{collections::VecDeque, net::SocketAddr, sync::Arc, time::Duration};
//! # use chinwag_core::clock::SharedHlc;
//! # use chinwag_core::id::{Epoch, NodeId};
//! # use chinwag_core::membership::*;
//! # use chinwag_core::time::{Instant, Now, WallTime};
//! enum Input {
//!     Datagram(SocketAddr, Vec<u8>),
//!     Gossip(StreamPeer, Vec<u8>),
//!     GossipFailed(Destination),
//!     ConnectionRefused(SocketAddr),
//!     ConnectionEnded(StreamPeer, StreamEnd),
//!     ForeignHello(SocketAddr, String),
//!     Dialed(SocketAddr, Dialed),
//!     Seeds(Vec<SocketAddr>),
//! }
//!
//! /// The driver's sockets and connections. No method blocks: outcomes come back as input.
//! trait Io {
//!     fn receive(&mut self) -> Option<Input>;
//!     fn has_heard(&self, id: NodeId, epoch: Epoch, since: Instant) -> bool;
//!     fn look_up_seeds(&mut self);
//!     fn dial_and_drop(&mut self, addr: SocketAddr);
//!     fn stay_connected(&mut self, to: &[Destination]);
//!     fn send(&mut self, transmit: Transmit, payload: &[u8]);
//!     fn publish(&mut self, event: Event);
//! }
//!
//! fn turn(now: Now, machine: &mut Membership, io: &mut impl Io) -> Option<Instant> {
//!     // Input comes before time, or a pause of this node looks like the silence of others.
//!     while let Some(input) = io.receive() {
//!         match input {
//!             Input::Datagram(from, bytes) => machine.handle_datagram(now, from, &bytes),
//!             Input::Gossip(peer, bytes) => machine.handle_stream(now, peer, &bytes),
//!             Input::GossipFailed(to) => machine.handle_stream_failed(now, to),
//!             Input::ConnectionRefused(addr) => machine.handle_refused(now, addr),
//!             Input::ConnectionEnded(peer, end) => machine.handle_closed(now, peer, end),
//!             Input::ForeignHello(from, name) => machine.handle_foreign_hello(now, from, &name),
//!             Input::Dialed(addr, outcome) => machine.handle_dialed(now, addr, outcome),
//!             Input::Seeds(addrs) => machine.handle_seeds(now, &addrs),
//!         }
//!     }
//!     if let Some((id, epoch, since)) = machine.on_trial()
//!         && io.has_heard(id, epoch, since)
//!     {
//!         machine.handle_heard(id, epoch);
//!     }
//!     machine.handle_timeout(now);
//!     if machine.poll_lookup() {
//!         io.look_up_seeds();
//!     }
//!     while let Some(addr) = machine.poll_dial() {
//!         io.dial_and_drop(addr);
//!     }
//!     io.stay_connected(machine.lifelines());
//!     let mut payload = Vec::new();
//!     while let Some(transmit) = machine.poll_transmit(now, &mut payload) {
//!         io.send(transmit, &payload);
//!     }
//!     while let Some(event) = machine.poll_event() {
//!         io.publish(event);
//!     }
//!     machine.poll_timeout()
//! }
//! # /// One of two hosts. Its peer is killed when `is_alone` is set.
//! # struct Host {
//! #     local: StreamPeer, peer: SocketAddr, is_alone: bool, events: Vec<&'static str>,
//! #     inbox: VecDeque<Input>, sent: Vec<Input>, kept: usize,
//! # }
//! # impl Io for Host {
//! #     fn receive(&mut self) -> Option<Input> { self.inbox.pop_front() }
//! #     fn has_heard(&self, _: NodeId, _: Epoch, _: Instant) -> bool { false }
//! #     fn look_up_seeds(&mut self) { self.inbox.push_back(Input::Seeds(vec![self.peer])) }
//! #     fn dial_and_drop(&mut self, addr: SocketAddr) {
//! #         let outcome = if self.is_alone { Dialed::Refused } else { Dialed::Connected };
//! #         self.inbox.push_back(Input::Dialed(addr, outcome));
//! #     }
//! #     fn stay_connected(&mut self, to: &[Destination]) { self.kept = to.len() }
//! #     fn send(&mut self, transmit: Transmit, payload: &[u8]) {
//! #         self.sent.push(match transmit.plane {
//! #             Plane::Datagram => Input::Datagram(self.local.addr, payload.into()),
//! #             Plane::Stream => Input::Gossip(self.local, payload.into()),
//! #         });
//! #     }
//! #     fn publish(&mut self, event: Event) {
//! #         self.events.extend(event.member().map(|_| event.name()));
//! #     }
//! # }
//! # let at = |millis| {
//! #     let wall = WallTime::from_nanos(1_800_000_000_000_000_000);
//! #     let passed = Duration::from_millis(millis);
//! #     Now { mono: Instant::ZERO + passed, wall: wall + passed }
//! # };
//! # let [(mut a, mut near), (mut b, mut far)] = [(1, 2), (2, 1)].map(|(own, other): (u8, u8)| {
//! #     let [addr, peer] = [own, other].map(|host| ([10, 0, 0, host], 7_000).into());
//! #     let id = NodeId::new(own.into());
//! #     let epoch = Epoch::at(at(0).wall);
//! #     let local = Local { id, epoch, addr, metadata: Metadata::new() };
//! #     let clock = Arc::new(SharedHlc::new(Duration::from_millis(500)));
//! #     let machine = Membership::new(Config::lan(), local, clock, id.get(), at(0)).unwrap();
//! #     let local = StreamPeer { id, epoch, addr };
//! #     let inbox = VecDeque::new();
//! #     let events = Vec::new();
//! #     let sent = Vec::new();
//! #     (machine, Host { local, peer, is_alone: false, events, inbox, sent, kept: 0 })
//! # });
//! # a.join(at(0));
//! # for now in (0..30_000).step_by(10).map(at) {
//! #     turn(now, &mut a, &mut near);
//! #     far.inbox.extend(near.sent.drain(..));
//! #     turn(now, &mut b, &mut far);
//! #     near.inbox.extend(far.sent.drain(..));
//! # }
//! # assert_eq!((&near.events[..], &far.events[..]), (&["joined"][..], &["joined"][..]));
//! # assert_eq!(near.kept, 1);
//! # near.is_alone = true;
//! # near.inbox.push_back(Input::ConnectionEnded(far.local, StreamEnd::Broken));
//! # (30_000..31_000).step_by(10).for_each(|millis| _ = turn(at(millis), &mut a, &mut near));
//! # assert_eq!(near.events.last(), Some(&"died"), "refusal is faster than silence");
//! ```
//!
//! An [`Endpoint`](crate::endpoint::Endpoint) runs this loop for you. It also encrypts datagrams,
//! and decides which connections to dial and to use.
//!
//! This is not a consensus protocol. Views of different members can differ briefly, and both sides
//! of a partition keep running. Use a consensus protocol to decide exclusive ownership.

mod admission;
mod claims;
mod crash;
mod gossip;
mod join;
mod leave;
mod machine;
mod probe;
mod quarantine;
mod shared;
mod sync;
mod table;
mod types;

#[cfg(test)]
mod tests;

pub use admission::certified::Certified;
pub use crash::refusals::Dialed;
pub use gossip::broadcasts::{BroadcastError, SendError};
pub use leave::EvictError;
pub use machine::Membership;
#[cfg(feature = "fuzzing")]
pub use probe::silence::SilenceStep;
pub use shared::outbox::{Destination, Plane, Transmit};
pub(crate) use types::config::*;
pub use types::config::{
    BROADCAST_LEN_MAX, BROADCASTS_MAX, CLUSTER_DEFAULT, Config, ConfigError, MEMBERS_MAX,
    MESSAGE_LEN_MAX, Planes, SEEDS_MAX,
};
pub use types::death::{Cause, Death};
pub use types::due::TimeoutReason;
pub use types::event::{Event, GoneMember, Snapshot};
pub use types::local::{AdvertiseError, Local, StreamEnd, StreamPeer};
pub use types::member::Member;
pub use types::metadata::{DATA_CENTER_KEY, Metadata, MetadataError, NAME_KEY};
pub use types::stats::{Sizes, Stats};

pub(crate) use crate::wire::update::ACCUSERS_MAX;
pub use crate::wire::update::{METADATA_LEN_MAX, State};

/// The items that only chinwag's own crates use, through [`crate::__driver`].
pub(crate) mod internal {
    pub use super::types::config::{
        ADDRESSES_ASKED_MAX, CHECK_TRIES, CHECKS_MAX, EVENTS_MAX, EXCHANGES_MAX, FOREIGN_MAX,
        OUTBOX_MAX, RELAYED_BROADCASTS_MAX, RELAYS_MAX, STREAM_LEN_MAX, TRANSFERS_MAX,
    };
}
