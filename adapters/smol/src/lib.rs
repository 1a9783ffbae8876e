#![doc = include_str!("../README.md")]
//!
//! # Where to look
//!
//! [`Node`] is where everything begins, and [`Builder`] has its settings. [`#[service]`](service)
//! defines a service and its client, and [`#[message]`](message) a message. [`Client`],
//! [`Balanced`] and [`client::FanOut`] make calls, which fail with a [`Status`]; [`Consistency`]
//! chooses members; [`Clock`] gives timestamps; [`Watch`] has the events. [`chinwag`] has the whole
//! map.
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

mod adapter;

pub use adapter::Smol;
pub use chinwag;
#[doc(hidden)]
pub use chinwag::__private;
#[cfg(feature = "secure")]
pub use chinwag::Secret;
// Only the trait. The derive macro of that name is this crate's own.
pub use chinwag::protocol::layout::Layout;
pub use chinwag::{
    Balanced, Builder, ByView, Bytes, Client, Clock, ClusterExtension, Code, Config, Consistency,
    Context, Event, Identity, Incoming, Member, Members, NodeId, NodeRuntime, Outgoing, Raw,
    Runtime, Service, Status, Timestamp, View, Watch, body, client, cluster, codec, error,
    extension, limits, messages, monitoring, node_runtime, on, plain_point, point, protocol, rkyv,
    runtime, security, select, server, with,
};
#[cfg(feature = "macros")]
pub use chinwag_macros::{SmolLayout as Layout, smol_message as message, smol_service as service};

/// [`chinwag::Node`], started on smol: it has all its methods, and a
/// [`builder`](on::Node::builder) that takes the runtime from the caller.
///
/// The [table of tasks](chinwag::Node#which-method-to-use) says which method to use.
pub type Node = on::Node<Smol>;

/// [`chinwag::Guest`], on smol: it has all its methods, and a
/// [`builder`](on::Guest::builder) that takes the runtime from the caller.
pub type Guest = on::Guest<Smol>;
