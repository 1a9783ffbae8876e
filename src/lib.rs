//! chinwag turns Rust programs into a cluster. The nodes in these programs find each other, know
//! which members are alive, share one causal clock, and call each other's services. There is no
//! server to run and no coordinator.
//!
//! ```
//! use std::time::Duration;
//!
//! use chinwag::tokio::Node;
//! use chinwag::{Consistency, Status, View, message, service};
//!
//! #[message(name = "hello", reply = String)]
//! struct Hello {
//!     name: String,
//! }
//!
//! struct Greeter;
//!
//! #[service(name = "greeter")] // also generates `GreeterClient`
//! impl Greeter {
//!     async fn hello(&self, hello: View<Hello>) -> Result<String, Status> {
//!         Ok(format!("Hello, {}!", hello.name)) // read in place, not copied
//!     }
//! }
//!
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     // Two nodes in one program. Usually each has its own process and host.
//!     let one = Node::builder(1, "127.0.0.1:0".parse()?).cluster("demo").start().await?;
//!     one.add_service(Greeter)?;
//!     let two = Node::builder(2, "127.0.0.1:0".parse()?)
//!         .cluster("demo")
//!         .seeds([one.local_addr().to_string()])
//!         .start() // binds a port; joins in the background
//!         .await?;
//!
//!     two.wait_for(|members| members.live() >= 2, Duration::from_secs(10)).await?;
//!     let peer = two.select(Consistency::One)?[0];
//!     let reply = GreeterClient(two.client(peer)).hello(&Hello { name: "Ada".into() }).await?;
//!     assert_eq!(*reply, *"Hello, Ada!");
//!
//!     two.leave().await?;
//!     one.leave().await?;
//!     Ok(())
//! }
//! ```
//!
//! # Where to look
//!
//! | for | see |
//! |---|---|
//! | starting a node | [`tokio::Node`], [`Builder`], [`Config`] |
//! | the members, readiness and the leave | [`Node`], [`Event`], [`cluster`] |
//! | services and their messages | [`#[service]`](service), [`#[message]`](macro@message), [`View`], [`Context`] |
//! | calls | [`Client`], [`Balanced`], [`client::FanOut`], [`Status`]; [`Guest`] calls without being a member |
//! | choosing members | [`Node::select`], [`Consistency`], [`Node::owners`] |
//! | timestamps | [`Clock`] |
//! | encryption | [`Builder::secret`], [`security`] |
//! | metrics and health checks | [`monitoring`] |
//! | shared state | [`store`], [`leases`], [`raft`], [`share`] |
//! | tests under faults | [`sim`] |
//! | an extension, a runtime or a driver of your own | [`ClusterExtension`], [`Runtime`], [`protocol`] |
//!
//! [The manual](https://github.com/chinwag-rs/chinwag/blob/main/docs/SUMMARY.md) has a tutorial,
//! and a guide for each of these.
//!
//! # Features
//!
//! The defaults are `tokio`, `macros` and `secure`. A library turns them off, and then works on
//! every runtime. Each feature turns on all that it needs.
//!
//! | feature | adds |
//! |---|---|
//! | `tokio`, `smol`, `async-std` | the module of that name, whose `Node` starts on that runtime |
//! | `signal` | [`tokio::stop_signal`] and [`tokio::stop_signal_or_exit`] |
//! | `macros` | [`#[service]`](service), [`#[message]`](macro@message) and [`#[derive(Layout)]`](derive@Layout) |
//! | `secure` | encryption: [`Secret`], [`secure`] and most of [`security`]. It needs a C compiler |
//! | `store`, `leases`, `raft`, `share`, `admin` | the module of that name. With `store`, `leases` can keep its checkpoints in the store |
//! | `sim` | [`sim`], and simulated disks for `store` and `raft`. Name it in `[dev-dependencies]` |
//! | `conformance` | [`conformance`] and [`store::suite`], which test a runtime or a storage of your own |
//! | `json`, `cbor`, `prost` | [messages in those formats](codec) |
//! | `uuid` | a `Uuid` as a field of a message |
//! | `tower` | [`client::TowerClient`], a client as a `tower::Service` |
//! | `serde` | [`Config`] from a file; members, events and statistics as JSON |
//! | `metrics` | [`Node::record_metrics`] |
//! | `http` | [`Node::serve_http`], a server for health checks and metrics |
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

// The manual needs most features. `cargo test --workspace` turns them all on.
#[cfg(all(doctest, feature = "conformance", feature = "raft", feature = "sim"))]
mod manual;

#[doc(inline)]
pub use chinwag_driver::*;

/// Lets the command-line tool `chinwag` inspect and command a node. Needs the feature `admin`.
///
#[cfg(feature = "admin")]
#[doc(inline)]
pub use chinwag_admin as admin;
/// The tests that every [`Runtime`] must pass. Needs the feature `conformance`.
///
#[cfg(feature = "conformance")]
#[doc(inline)]
pub use chinwag_conformance as conformance;
/// One leader, or many slots with one holder each. Needs the feature `leases`.
///
#[cfg(feature = "leases")]
#[doc(inline)]
pub use chinwag_leases as leases;
/// A linearizable, replicated state machine with a durable log. Needs the feature `raft`.
///
#[cfg(feature = "raft")]
#[doc(inline)]
pub use chinwag_openraft as raft;
/// A registry of the members' entries, and topics. Needs the feature `share`.
///
#[cfg(feature = "share")]
#[doc(inline)]
pub use chinwag_share as share;
/// The deterministic simulator. Needs the feature `sim`.
///
#[cfg(feature = "sim")]
#[doc(inline)]
pub use chinwag_sim as sim;
/// An eventually consistent, replicated key/value store. Needs the feature `store`.
///
#[cfg(feature = "store")]
#[doc(inline)]
pub use chinwag_store as store;

/// Nodes on tokio. Needs the feature `tokio`, which is on by default.
///
/// A node runs on the runtime that it is started in, on one thread or on several. That runtime
/// needs its I/O and time drivers (`enable_all`). To use another runtime, pass `Tokio::new(handle)`
/// to `start_on`.
#[cfg(feature = "tokio")]
pub mod tokio {
    #[doc(inline)]
    pub use chinwag_tokio::{Guest, Node, Tokio};
    #[cfg(feature = "signal")]
    #[doc(inline)]
    pub use chinwag_tokio::{stop_signal, stop_signal_or_exit};
}

/// Nodes on smol. Needs the feature `smol`.
#[cfg(feature = "smol")]
pub mod smol {
    #[doc(inline)]
    pub use chinwag_smol::{Guest, Node, Smol};
}

/// Nodes on async-std, which is discontinued. Needs the feature `async-std`.
#[cfg(feature = "async-std")]
pub mod async_std {
    #[doc(inline)]
    pub use chinwag_async_std::{AsyncStd, Guest, Node};
}
