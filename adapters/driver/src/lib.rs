//! chinwag turns Rust programs into a cluster: the nodes in them find each other, know who is
//! alive, share one causal clock, and call each other's services. There is no server to run and no
//! coordinator.
//!
//! A program adds one adapter, which re-exports this crate: `chinwag-tokio`, `chinwag-smol`,
//! `chinwag-compio` or `chinwag-async-std`. A library of services or extensions depends on this
//! crate alone, and then runs on every runtime, and in the simulator.
//!
//! ```rust
//! use std::time::Duration;
//!
//! use chinwag_tokio::{Consistency, Node, Status, View, message, service};
//!
//! #[message(name = "hello", reply = String)]
//! struct Hello { name: String }
//!
//! struct Greeter;
//!
//! #[service(name = "greeter")]
//! impl Greeter {
//!     async fn hello(&self, hello: View<Hello>) -> Result<String, Status> {
//!         Ok(format!("Hello, {}!", hello.name)) // read in place, not copied
//!     }
//! }
//!
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     // Two nodes in one program. Usually each is in a program, and on a host, of its own.
//!     let one = Node::builder(1, "127.0.0.1:0".parse()?).cluster("demo").start().await?;
//!     one.add_service(Greeter)?;
//!     let two = Node::builder(2, "127.0.0.1:0".parse()?)
//!         .cluster("demo")
//!         .seeds([one.local_addr().to_string()])
//!         .start() // binds a port; joins in the background
//!         .await?;
//!
//!     two.wait_for(|view| view.live() >= 2, Duration::from_secs(10)).await?;
//!     let peer = two.select(Consistency::One)?[0];
//!     let reply = GreeterClient(two.client(peer)).hello(&Hello { name: "Ada".into() }).await?;
//!     assert_eq!(*reply, *"Hello, Ada!");
//!     println!("node {peer} says: {}", *reply);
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
//! | the start of a node, and its settings | [`Node::builder`], [`Builder`], [`Config`], [`StartError`] |
//! | who is in the cluster | [`Node::view`], [`Node::watch`], [`Node::wait_for`], [`Event`] |
//! | seeds | [`Builder::seeds`], [`SeedProvider`], [`Node::add_seed`], [`Node::remove_seed`] |
//! | services | [`Service`], [`Handler`], [`StreamHandler`], [`Message`], [`Context`], [`View`] |
//! | messages that change, and other formats | [`Layouts`], [`check_layouts`], [`codec`], [the guide][messages] |
//! | calls | [`Node::client`], [`Node::balanced`], [`Node::fan_out`], [`Status`], [`Code`] |
//! | the choice of members | [`Node::select`], [`Consistency`], [`Node::group`], [`NodeSelector`] |
//! | who owns a key | [`Node::owners`], [the guide][sharding] |
//! | calls without being a member | [`Guest`], [`GuestBuilder`], [`Caller::is_guest`] |
//! | timestamps | [`Node::clock`], [`Clock`], [`Stamp`] |
//! | extensions | [`ClusterExtension`], [`Node::add_extension`], [`WeakNode`], [`Node::counter`], [`body`] |
//! | counters, and metrics for Prometheus | [`Node::stats`], [`Stats`], [`Metric`], [`Node::connections`] |
//! | encryption | [`Builder::secret`], [`Secret`], [`Node::security`], [the guide][security] |
//! | time, tasks and randomness for libraries | [`NodeRuntime`], [`Node::current`] |
//! | a runtime of your own | [`Runtime`], [`runtime`] |
//! | a driver of your own | [`protocol`], [`secure`] |
//!
//! Guides, in the repository's `docs/`: [membership], [services and calls][rpc],
//! [running nodes][operations], [what error messages mean][troubleshooting], [extensions],
//! [testing under faults][simulation], [from datacake][from-datacake].
//!
//! [security]: https://github.com/chinwag-rs/chinwag/blob/main/docs/security.md
//! [membership]: https://github.com/chinwag-rs/chinwag/blob/main/docs/membership.md
//! [messages]: https://github.com/chinwag-rs/chinwag/blob/main/docs/messages.md
//! [rpc]: https://github.com/chinwag-rs/chinwag/blob/main/docs/rpc.md
//! [operations]: https://github.com/chinwag-rs/chinwag/blob/main/docs/operations.md
//! [troubleshooting]: https://github.com/chinwag-rs/chinwag/blob/main/docs/troubleshooting.md
//! [sharding]: https://github.com/chinwag-rs/chinwag/blob/main/docs/sharding.md
//! [extensions]: https://github.com/chinwag-rs/chinwag/blob/main/docs/extensions.md
//! [simulation]: https://github.com/chinwag-rs/chinwag/blob/main/docs/simulation.md
//! [from-datacake]: https://github.com/chinwag-rs/chinwag/blob/main/docs/from-datacake.md
//!
//! The feature `secure` brings encryption, [`Builder::secret`], and `macros` brings `#[message]`
//! and `#[service]`; the adapters have both on by default. `json`, `cbor` and `prost` bring
//! [bodies in those formats](codec), and `tower` makes a client a `tower::Service`.
//! `uuid` lets a message hold a `Uuid`; [`with`] has wrappers for other foreign types.
//! `serde` reads and writes [`Config`] and [`protocol::rpc::Config`], and writes [`Stats`],
//! [`Member`], [`Event`] and [`Snapshot`]; `metrics` hands statistics to the crate of that name;
//! `fuzzing` is for chinwag's own fuzz targets and benches. It needs Rust 1.88 or newer.
//!
//! What it is not: it has no server of its own and no coordinator, it gives no consensus, and it
//! stores nothing. During a partition both sides keep running.
//!
//! # How it is built
//!
//! ```text
//!            your services, clients, extensions
//!                        |
//!                      Node                        cheap to clone; its last drop is its end
//!                        |
//!    NodeTask ----- Shared: registry, board, links ----- LinkTask, one for each connection
//!        |                                                   |
//!   Membership                                          rpc::Connection       (chinwag-core)
//!        |                                                   |
//!        +------------------- dyn Runtime -------------------+
//! ```
//!
//! This crate is the part of chinwag that is asynchronous and the same on every runtime. The
//! protocol is in [`protocol`]; a runtime is behind [`runtime::Runtime`].

#[forbid(unsafe_code)]
mod base;
#[forbid(unsafe_code)]
mod call;
#[forbid(unsafe_code)]
mod link;
mod message;
#[forbid(unsafe_code)]
mod node;
#[forbid(unsafe_code)]
mod serve;
#[forbid(unsafe_code)]
mod stats;

/// What the code of the macros names. It is no part of the API.
#[doc(hidden)]
pub mod __private {
    pub use std::string::String;

    #[cfg(feature = "macros")]
    pub use chinwag_macros::{Archives, discard};

    pub use crate::message::archive::explain_payload;
    pub use crate::message::cause::in_wrapped_field;
    pub use crate::message::field::{Checked, is_field, is_field_with, tags};
    pub use crate::message::width::plan::Of;
    pub use crate::message::width::{Check, TooWide, Widths, check_field, check_named};
    pub use crate::serve::signature::{
        Answers, Borrowed, IntoReply, Is, Otherwise, Output, Parameter, is_output, is_request,
        is_value,
    };
}

#[cfg(feature = "fuzzing")]
pub use base::secure::fuzzing;
#[cfg(feature = "secure")]
pub use base::secure::public as secure;
pub use base::{limits, runtime, text};
pub use bytes::Bytes;
pub use chinwag_core as protocol;
pub use chinwag_core::clock::{ParseTimestampError, Stamp, Timestamp};
pub use chinwag_core::id::{Epoch, Incarnation, NodeId};
pub use chinwag_core::layout::{Layout, TypeLayout};
pub use chinwag_core::membership::{
    AdvertiseError, BroadcastError, Cause, Config, Death, Event, EvictError, GoneMember, Member,
    Metadata, MetadataError, Planes, SendError, Snapshot, State,
};
pub use chinwag_core::rpc::{AppError, Code, Fingerprint, Headers, HeadersError, Status};
pub use chinwag_core::select::{
    Candidate, Consistency, LocalFirst, Nearest, NodeSelector, Picks, PowerOfTwo, Rendezvous,
    SelectError, Spread, Topology,
};
/// The archive format of messages, in the version that chinwag uses. With it a program needs no
/// dependency of its own on rkyv: a derive names it by `#[rkyv(crate = chinwag::rkyv)]`.
pub use rkyv;
/// TLS, in the version that chinwag uses: for [`Builder::crypto_provider`].
#[cfg(feature = "secure")]
pub use rustls;

pub use base::leave_hook::{LeaveGuard, LeaveGuardError, Leaving};
pub use base::life::LeaveReport;
pub use base::node_runtime::{self, NodeRuntime};
pub use base::runtime::{Ambient, Runtime};
#[cfg(feature = "secure")]
pub use base::secure::{CertificateFault, Certificates, RefusalReason, Secret, SecretError};
pub use base::seeds::{AddSeedError, SeedError, SeedProvider};
pub use base::watch::{Members, WaitError, Watch};
pub use call::balanced::Balanced;
pub use call::client::{Client, Reply, Request};
pub use call::fan_out::{Answer, Calls, FanOut, FanOutError};
pub use call::group::Group;
pub use call::options::CallOptions;
pub use call::stream_call::{CallReader, StreamCall};
#[cfg(feature = "tower")]
pub use call::tower::TowerClient;
#[cfg(feature = "secure")]
pub use chinwag_core::seal::Mode as SecurityMode;
pub use chinwag_core::seal::{KeyError, KeyId};
#[cfg(feature = "macros")]
pub use chinwag_macros::{Layout, message, service};
pub use link::replaced::Replaced;
pub use link::stream_halves::{Chunk, Incoming, Outgoing};
pub use message::body;
#[cfg(feature = "cbor")]
pub use message::codec::Cbor;
#[cfg(feature = "json")]
pub use message::codec::Json;
#[cfg(feature = "prost")]
pub use message::codec::Proto;
pub use message::codec::{self, Codec, Encoded};
pub use message::layouts::Layouts;
pub use message::malformed::Malformed;
pub use message::method::{
    Body, Described, Message, Method, Never, Payload, Raw, Received, Streaming,
};
pub use message::view::View;
pub use message::with;
pub use node::builder::{Builder, OnRuntime};
pub use node::clock::Clock;
pub use node::connections::ConnectionStats;
pub use node::extension::ClusterExtension;
pub use node::follower::ConnectError;
pub use node::guest::{Guest, GuestBuilder};
pub use node::handle::Node;
pub use node::identity::Identity;
pub use node::leave::LeaveError;
pub use node::on;
#[doc(hidden)]
#[expect(deprecated, reason = "programs name it here")]
pub use node::on::NodeOn;
#[cfg(feature = "secure")]
pub use node::security::{RemoveKeyError, RequireCertificatesError, RequireError, Security};
pub use node::start_error::StartError;
pub use node::weak_node::WeakNode;
pub use serve::context::{Caller, Context};
pub use serve::layout_file::{LayoutsError, check_layouts, layouts_text};
pub use serve::service::{AddServiceError, Handler, Methods, Service, StreamHandler};
pub use stats::counters::{MethodStats, Role, Stats};
pub use stats::extension::{Counter, ExtensionMetric, Gauge, MetricError};
pub use stats::health::Health;
pub use stats::interceptor::{CallInfo, Interceptor};
pub use stats::latency::Latency;
pub use stats::metric::{Metric, MetricKind, MetricUnit};
pub use stats::openmetrics::{OPENMETRICS_END, OPENMETRICS_TYPE};
pub use stats::trace::{TRACEPARENT, TraceContext};
pub use stats::view::ViewStats;
