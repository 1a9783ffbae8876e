//! chinwag turns Rust programs into a cluster: the nodes in them find each other, know who is
//! alive, share one causal clock, and call each other's services. This crate is its protocol as
//! pure state machines: bytes and time go in, bytes and events come out.
//!
//! A program that wants a cluster adds `chinwag-tokio`, `chinwag-smol`, `chinwag-compio` or
//! `chinwag-async-std`, which drive this crate on sockets. Add this crate itself to write a driver
//! of your own.
//!
//! Two nodes that meet, with nothing but this crate:
//!
//! ```
//! use std::sync::Arc;
//! use std::time::Duration;
//! use chinwag_core::clock::SharedHlc;
//! use chinwag_core::id::{Epoch, NodeId};
//! use chinwag_core::membership::{Config, Local, Member, Membership, Metadata, StreamPeer};
//! use chinwag_core::time::{Instant, Now, WallTime};
//!
//! let now = Now { mono: Instant::ZERO, wall: WallTime::from_nanos(1_700_000_000_000_000_000) };
//! let node = |id, addr: &str| {
//!     let id = NodeId::new(id);
//!     let epoch = Epoch::at(now.wall);
//!     let local = Local { id, epoch, addr: addr.parse().unwrap(), metadata: Metadata::new() };
//!     let clock = Arc::new(SharedHlc::new(Duration::from_millis(500)));
//!     Membership::new(Config::lan(), local, clock, id.get(), now).unwrap()
//! };
//! let mut a = node(1, "10.0.0.1:7000");
//! let mut b = node(2, "10.0.0.2:7000");
//!
//! a.join(now);
//! a.handle_timeout(now);
//! assert!(a.poll_lookup());
//! a.handle_seeds(now, &[b.local().addr]);
//!
//! // Act as the driver: deliver payloads until neither node has any to send.
//! let peer = |of: Member| StreamPeer { id: of.id, epoch: of.epoch, addr: of.addr };
//! let mut buf = Vec::new();
//! loop {
//!     while a.poll_transmit(now, &mut buf).is_some() {
//!         b.handle_stream(now, peer(a.local()), &buf);
//!     }
//!     let mut has_replied = false;
//!     while b.poll_transmit(now, &mut buf).is_some() {
//!         a.handle_stream(now, peer(b.local()), &buf);
//!         has_replied = true;
//!     }
//!     if !has_replied { break }
//! }
//! assert_eq!(a.snapshot().members()[0].id, NodeId::new(2));
//! assert_eq!(b.snapshot().members()[0].id, NodeId::new(1));
//! ```
//!
//! ```text
//!   endpoint::Endpoint       membership, seal, and which connection  one a node
//!   membership::Membership   who is in the cluster, and alive        one a node
//!   rpc::Connection          calls and gossip over one byte stream   one a stream
//!   clock::SharedHlc         one causal clock for all of them        one a node
//!   drain::Drain             the phases of a graceful leave          one a node
//!   guest::View              who the members are, sent by one        one a guest
//!   seal::Seal               encrypts datagrams, refuses replays     one a node with a secret
//!   select                   which members to talk to                over an immutable Topology
//!   layout                   what a message type is made of          one a type
//!   wire                     what it all looks like as bytes
//! ```
//!
//! This crate has no socket, clock, thread, task, global or OS randomness: `now` and `seed` are
//! arguments ([`time::Now`]), and a driver moves the bytes. Every state machine has exactly four
//! families of methods: `handle_*` takes input, `poll_*` returns output, verbs are the user's
//! commands, and the rest are getters. No input from a peer makes a machine fail, hang, or grow
//! past its limits.
//!
//! The crate has no cryptography of its own (the driver implements [`seal::Cryptography`]), keeps
//! nothing on disk, and decides nothing by majority.
//!
//! Guides: [the protocol][protocol], rule by rule, which code and tests cite; [how it is
//! built][architecture]; `custom_driver`, [a driver on std's sockets][driver]. Features: `std`, on
//! by default, converts timestamps to and from `SystemTime`, and passes `std` on to `bytes` and
//! `thiserror`; `serde` reads and writes configurations, and writes members, events and statistics;
//! `fuzzing` is for chinwag's own fuzz targets.
//!
//! [protocol]: https://github.com/chinwag-rs/chinwag/blob/main/docs/protocol.md
//! [architecture]: https://github.com/chinwag-rs/chinwag/blob/main/docs/architecture.md
//! [driver]: https://github.com/chinwag-rs/chinwag/blob/main/examples/custom_driver.rs
#![no_std]
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

extern crate alloc;

pub mod address;
pub mod clock;
pub mod drain;
pub mod endpoint;
mod failure;
#[cfg(test)]
mod golden;
pub mod guest;
mod hash;
pub mod id;
pub mod layout;
pub mod membership;
#[doc(hidden)]
pub mod queue;
pub mod rng;
pub mod rpc;
pub mod seal;
pub mod select;
#[cfg(feature = "serde")]
mod settings;
mod slots;
pub mod time;
pub mod wire;
