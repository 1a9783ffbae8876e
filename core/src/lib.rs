//! chinwag turns Rust programs into a cluster: the nodes in them find each other, know who is
//! alive, share one causal clock, and call each other's services. This crate is its protocol as
//! pure state machines: bytes and time go in, bytes and events come out.
//!
//! A program that wants a cluster adds `chinwag-tokio`, `chinwag-smol`, `chinwag-compio` or
//! `chinwag-async-std`, which drive this crate on sockets. Add this crate itself to write a driver
//! of your own.
//!
//! A [`Stack`](stack::Stack) is a whole node. Here two of them meet on a network in memory. Node 1
//! calls node 0, which answers and leaves:
//!
//! ```
//! use std::collections::BTreeMap;
//! use std::net::SocketAddr;
//!
//! use chinwag_core::membership::{Config, Dialed, Event::Joined};
//! use chinwag_core::rpc::{Fingerprint, Request};
//! use chinwag_core::stack::{Event, Output, Stack};
//! use chinwag_core::time::{Instant, Now, WallTime};
//!
//! let addrs: [SocketAddr; 2] = ["10.0.0.1:7000".parse()?, "10.0.0.2:7000".parse()?];
//! let now = Now { mono: Instant::ZERO, wall: WallTime::from_nanos(1_700_000_000_000_000_000) };
//! let start = |id: u64| Stack::new(id, addrs[id as usize], Config::lan(), id, now);
//! let mut nodes = [start(0)?, start(1)?];
//! let mut far_ends = BTreeMap::new();
//! let mut answer = None;
//! let mut has_left = false;
//!
//! // The nodes take turns. A real driver sleeps until there is input, or until `poll_timeout`.
//! for (at, far) in [(0, 1), (1, 0)].repeat(10) {
//!     let [node, peer] = nodes.get_disjoint_mut([at, far])?;
//!     node.handle_timeout(now);
//!     while let Some(output) = node.poll_output(now) {
//!         match output {
//!             Output::LookUp => node.handle_seeds(now, &addrs[..1]),
//!             Output::Datagram(_, mut buf) => _ = peer.handle_datagram(now, addrs[at], &mut buf),
//!             Output::Dial(socket, _) => {
//!                 let accepted = peer.handle_accepted(now, addrs[at])?;
//!                 far_ends.extend([((at, socket), accepted), ((far, accepted), socket)]);
//!                 node.handle_dialed(now, socket, Dialed::Connected);
//!             }
//!             Output::Write(socket) => {
//!                 let bytes = node.unsent(socket).unwrap().slices().next().unwrap();
//!                 peer.handle_received(now, far_ends[&(at, socket)], bytes);
//!                 node.handle_written(now, socket, bytes.len());
//!             }
//!             Output::Shutdown(socket) | Output::Close(socket) => {
//!                 peer.handle_end_of_stream(now, far_ends[&(at, socket)]);
//!             }
//!             Output::Event(Event::Membership(Joined(member))) if at == 1 => {
//!                 let echo = Request::new("demo", "echo", Fingerprint::new(1), b"hello".into());
//!                 node.call(now, member.id, echo)?;
//!             }
//!             Output::Event(Event::Request(call, request)) => {
//!                 node.respond(now, call, Ok(request.body.into()))?;
//!                 node.leave(now);
//!             }
//!             Output::Event(Event::Response { result, .. }) => answer = Some(result?),
//!             Output::Exit => has_left = true,
//!             Output::Event(_) | Output::Random | Output::Verify(..) => {}
//!         }
//!     }
//! }
//! assert!(answer.is_some_and(|answer| answer == "hello") && has_left);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! ```text
//!   stack::Stack             an endpoint with all its connections    one a node
//!   endpoint::Endpoint       membership, seal, and which connection  one a node
//!   membership::Membership   who is in the cluster, and alive        one a node
//!   rpc::Connection          calls and gossip over one byte stream   one a stream
//!   clock::SharedHlc         one causal clock for all of them        one a node
//!   seal::Seal               encrypts datagrams, refuses replays     one a node with a secret
//!   select                   which members to talk to                over an immutable Topology
//!   layout                   what a message type is made of          one a type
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
//! built][architecture]; `custom_driver`, [a driver on mio, with encryption][driver]. Features:
//! `std`, on by default, converts timestamps to and from `SystemTime`, and passes `std` on to
//! `bytes` and `thiserror`; `serde` reads and writes configurations, and writes members, events and
//! statistics; `fuzzing` is for chinwag's own fuzz targets.
//!
//! [protocol]: https://github.com/chinwag-rs/chinwag/blob/main/docs/protocol.md
//! [architecture]: https://github.com/chinwag-rs/chinwag/blob/main/docs/architecture.md
//! [driver]: https://github.com/chinwag-rs/chinwag/blob/main/examples/custom_driver.rs
#![no_std]
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

extern crate alloc;

#[doc(hidden)]
pub mod __driver;
pub mod address;
pub mod clock;
mod drain;
pub mod endpoint;
mod excerpt;
mod failure;
#[cfg(test)]
mod golden;
mod guest;
mod hash;
pub mod id;
pub mod layout;
pub mod membership;
mod queue;
pub mod rng;
pub mod rpc;
pub mod seal;
pub mod select;
#[cfg(feature = "serde")]
mod settings;
mod slots;
pub mod stack;
pub mod time;
mod wire;

use excerpt::excerpt;
