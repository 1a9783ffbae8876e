//! One node without its I/O: membership, the sealing of datagrams, and the table of connections.
//!
//! ```text
//!   datagrams -> Seal -> Membership -> events       Table: which connection carries a peer's
//!                            |            |                calls, duplicate dials, backoff,
//!                          gossip -----> Table             room for strangers, lifelines
//! ```
//!
//! An [`Endpoint`] does not own the [`Connection`](crate::rpc::Connection)s. It knows each by a
//! [`ConnectionId`], so a driver may run each on a task of its own, and calls do not pass through
//! the endpoint. It does not retry calls, look up names, or encrypt streams.
//!
//! A driver that needs no such tasks should use a [`Stack`](crate::stack::Stack), which does all
//! [duties](Endpoint#the-duties-of-a-driver) of one. This driver does only those without which two
//! nodes in memory could not join and call.
//!
//! ```
//! use std::collections::BTreeMap;
//! use std::net::SocketAddr;
//! use std::sync::Arc;
//! use std::time::Duration;
//!
//! use chinwag_core::clock::SharedHlc;
//! use chinwag_core::endpoint::{Action, ConnectionId, Endpoint, Output, Report};
//! use chinwag_core::id::Epoch;
//! use chinwag_core::membership::{Config, Destination, Dialed, Event, Local, Metadata};
//! use chinwag_core::rpc::{self, Body, Connection, Receiver, Request, Side, Transmit};
//! use chinwag_core::time::{Instant, Now, WallTime};
//!
//! struct Stream {
//!     machine: Connection,
//!     receiver: Receiver,
//!     /// Where to dial and when, until that is done.
//!     dial: Option<(SocketAddr, Instant)>,
//!     /// The other end, in place of a socket.
//!     peer: Option<(usize, ConnectionId)>,
//! }
//!
//! let addr = |node: usize| SocketAddr::from(([10, 0, 0, 1], 7000 + node as u16));
//! let node_at = |addr: SocketAddr| usize::from(addr.port() - 7000);
//! let mut now = Now { mono: Instant::ZERO, wall: WallTime::from_nanos(1_700_000_000 << 30) };
//! let mut nodes: [Endpoint; 2] = [0, 1].map(|node| {
//!     let id = (node as u64).into();
//!     let epoch = Epoch::at(now.wall);
//!     let local = Local { id, epoch, addr: addr(node), metadata: Metadata::new() };
//!     let clock = Arc::new(SharedHlc::new(Duration::from_millis(500)));
//!     Endpoint::new(Config::lan(), local, None, clock, id.get(), now).unwrap()
//! });
//! let open = |node: &Endpoint, side, now| {
//!     let (machine, receiver) = node.membership().connection(side, Arc::default(), now);
//!     Stream { machine, receiver, dial: None, peer: None }
//! };
//! let mut streams = BTreeMap::<(usize, ConnectionId), Stream>::new();
//! let mut buf = Vec::new();
//! let mut to_call = None;
//! let mut answer = None;
//! nodes[1].membership_mut().join(now);
//!
//! // A real driver sleeps until there is input, or until the earliest `poll_timeout` or dial.
//! for node in [0, 1].into_iter().cycle().take(200) {
//!     now = Now { mono: now.mono + Duration::from_millis(5), ..now };
//!     let own = (node, ConnectionId(0))..(node + 1, ConnectionId(0));
//!
//!     // Input: time, the events of connections, and seeds.
//!     for (&(_, id), Stream { machine, .. }) in streams.range_mut(own.clone()) {
//!         machine.handle_timeout(now);
//!         while let Some(event) = machine.poll_event() {
//!             nodes[node].handle_connection(now, id, &event);
//!             match event {
//!                 rpc::Event::Request { id, body, .. } => {
//!                     _ = machine.respond(now, id, Ok(Body::Owned(body)));
//!                 }
//!                 rpc::Event::Response { result, held, .. } => {
//!                     answer = result.ok();
//!                     machine.release(now, held);
//!                 }
//!                 // Without this, the peer runs out of credit.
//!                 rpc::Event::Chunk { held, .. } => machine.release(now, held),
//!                 _ => {}
//!             }
//!         }
//!     }
//!     streams.retain(|&(owner, _), stream| owner != node || !stream.machine.is_closed());
//!     let last_received = |id| Some(streams.get(&(node, id))?.machine.last_received());
//!     nodes[node].handle_timeout(now, last_received);
//!     if nodes[node].poll_lookup() {
//!         nodes[node].handle_report(now, Report::Seeds(vec![addr(0)]));
//!     }
//!
//!     // Output: events first, because they change routes and close connections.
//!     while let Some(event) = nodes[node].poll_event() {
//!         if let (1, Event::Joined(member)) = (node, event) {
//!             let to = Destination::new(member.addr, Some(member.id));
//!             to_call = nodes[1].connect(now, to).ok();
//!         }
//!     }
//!     while let Some(output) = nodes[node].poll_output(now, &mut buf) {
//!         match output {
//!             Output::Datagram(to) => {
//!                 _ = nodes[node_at(to)].handle_datagram(now, addr(node), &mut buf);
//!             }
//!             Output::Gossip(id, to) => {
//!                 let stream = streams.get_mut(&(node, id));
//!                 if stream.is_none_or(|stream| stream.machine.gossip(now, &buf).is_err()) {
//!                     nodes[node].handle_report(now, Report::Undelivered(to));
//!                 }
//!             }
//!             Output::Action(Action::Dial { id, to, not_before, .. }) => {
//!                 let mut stream = open(&nodes[node], Side::Dialer, now);
//!                 stream.dial = Some((to.addr, not_before));
//!                 streams.insert((node, id), stream);
//!             }
//!             Output::Action(Action::Close(id, how)) => {
//!                 if let Some(stream) = streams.get_mut(&(node, id)) {
//!                     how.apply(now, &mut stream.machine);
//!                 }
//!             }
//!             Output::Probe(to) => {
//!                 nodes[node].handle_report(now, Report::Probed(to, Dialed::Connected));
//!             }
//!             // Routes are for a driver that caches them, and randomness is for a seal.
//!             Output::Action(Action::Route(..)) | Output::Random | Output::Unsealed => {}
//!         }
//!     }
//!     if let Some(stream) = to_call.take().and_then(|id| streams.get_mut(&(node, id))) {
//!         let body = Body::Borrowed(b"hello");
//!         let request = Request::new("echo", "echo", rpc::Fingerprint::new(1), body);
//!         stream.machine.request(now, request).unwrap();
//!     }
//!
//!     // The network: dials that are due, and the bytes of streams.
//!     for key in streams.range(own).map(|(key, _)| *key).collect::<Vec<_>>() {
//!         let mut stream = streams.remove(&key).unwrap();
//!         if let Some((to, _)) = stream.dial.take_if(|(_, at)| *at <= now.mono) {
//!             let far = node_at(to);
//!             if let Ok(id) = nodes[far].handle_accepted(now, addr(node), |_| None) {
//!                 let accepted = open(&nodes[far], Side::Acceptor, now);
//!                 streams.insert((far, id), Stream { peer: Some(key), ..accepted });
//!                 stream.peer = Some((far, id));
//!             }
//!         }
//!         if let Some(far) = stream.peer.and_then(|far| streams.get_mut(&far)) {
//!             let mut out = Transmit::new();
//!             stream.machine.poll_transmit(now, &mut out);
//!             for byte in out.slices().flatten() {
//!                 far.receiver.buffer()[0] = *byte;
//!                 far.machine.handle_received(now, &mut far.receiver, 1);
//!             }
//!         } else if stream.dial.is_none() {
//!             stream.machine.handle_closed(now);
//!         }
//!         // Bodies that were sent are freed here.
//!         drop(stream.machine.take_trash());
//!         streams.insert(key, stream);
//!     }
//! }
//! assert_eq!(answer.as_deref(), Some(&b"hello"[..]));
//! assert!(nodes.iter().all(|node| node.membership().live_count() == 1));
//! ```

mod action;
mod backoffs;
mod entry;
mod limits;
mod machine;
mod parts;
mod silence;
mod strangers;
mod table;

#[cfg(test)]
mod tests;

pub use action::{Action, Close, ConnectionId, NoConnection, WrongPeer};
pub(crate) use backoffs::Reach;
pub(crate) use limits::*;
pub use machine::{Endpoint, Output, Report};
pub use parts::{Access, NoCipher};
pub(crate) use silence::{Silence, SilenceStep};
pub use table::Table;

/// The items that only chinwag's own crates use, through [`crate::__driver`].
pub(crate) mod internal {
    pub use super::backoffs::Reach;
    pub use super::limits::{
        BACKOFF_MAX, BACKOFF_MIN, CONNECTIONS_MAX, EARLY_ENDS_FREE, HELD_MAX_DEFAULT,
        PROBE_TIMEOUT, STRANGER_IDLE_MIN, WORKED_AFTER,
    };
    pub use super::silence::{Silence, SilenceStep};
}
