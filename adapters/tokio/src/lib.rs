#![doc = include_str!("../README.md")]
//!
//! # Where to look
//!
//! [`Node`] is where everything begins, and [`Builder`] has its settings. [`Service`], [`Handler`]
//! and [`Message`] are for services; [`Client`], [`Balanced`] and [`FanOut`] make calls, which fail
//! with a [`Status`]; [`Consistency`] chooses members; [`Clock`] gives timestamps; [`Watch`] has
//! the events. [`guide`] shows how services are written, called and tested, and
//! [`chinwag`] has the whole map.
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

/// The main README's example, compiled and run.
#[cfg(doctest)]
#[doc = include_str!("../../../README.md")]
struct Readme;

/// The examples of the guide to membership, compiled and run.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/membership.md")]
struct MembershipGuide;

/// The program of the guide to data centres.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/data-centres.md")]
struct DataCentres;

/// The program of the guide to porting, compiled.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/porting.md")]
struct Porting;

/// The program that joins the quickstart, compiled.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/examples.md")]
struct Examples;

/// The examples of the guide to encryption, compiled.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/security.md")]
struct SecurityGuide;

/// The example of the guide to extensions, compiled.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/extensions.md")]
struct ExtensionsGuide;

/// The program of the guide to running a service, compiled.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/service.md")]
struct ServiceGuide;

/// How services are written, called and tested.
///
/// [messages.md]: https://github.com/chinwag-rs/chinwag/blob/main/docs/messages.md
/// [protocol.md]: https://github.com/chinwag-rs/chinwag/blob/main/docs/protocol.md
/// [service.md]: https://github.com/chinwag-rs/chinwag/blob/main/docs/service.md
/// [simulation.md]: https://github.com/chinwag-rs/chinwag/blob/main/docs/simulation.md
#[doc = include_str!("../docs/rpc.md")]
pub mod guide {}

mod adapter;

pub use adapter::Tokio;
pub use chinwag;
// rustdoc would show every name of a glob, so the names to show follow it.
#[cfg(feature = "secure")]
pub use chinwag::Secret;
#[doc(hidden)]
pub use chinwag::*;
pub use chinwag::{
    Balanced, Builder, Bytes, Client, Clock, ClusterExtension, Code, Config, Consistency, Context,
    Event, Incoming, Member, Members, NodeId, Outgoing, Raw, Runtime, Status, Timestamp, View,
    Watch, body, client, cluster, codec, error, limits, messages, monitoring, on, protocol, rkyv,
    runtime, security, select, server, with,
};
#[cfg(feature = "macros")]
pub use chinwag_macros::{
    TokioLayout as Layout, tokio_message as message, tokio_service as service,
};

/// [`chinwag::Node`], started on tokio: it has all its methods, and a
/// [`builder`](on::Node::builder) that takes the runtime from the caller.
pub type Node = on::Node<Tokio>;

/// [`chinwag::Guest`], on tokio: it has all its methods, and a
/// [`builder`](on::Guest::builder) that takes the runtime from the caller.
pub type Guest = on::Guest<Tokio>;
