#![doc = include_str!("../README.md")]
//!
//! # Where to look
//!
//! [`Node`] is where everything begins, and [`Builder`] has its settings. [`#[service]`](service)
//! defines a service and its client, and [`#[message]`](message) a message. [`Client`],
//! [`Balanced`] and [`client::FanOut`] make calls, which fail with a [`Status`]; [`Consistency`]
//! chooses members; [`Clock`] gives timestamps; [`Watch`] has the events.
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

mod adapter;
#[cfg(feature = "signal")]
mod signal;

// This dependency only turns on a feature of the simulator.
#[cfg(feature = "sim")]
use chinwag_sim as _;

pub use adapter::Tokio;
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
pub use chinwag_macros::{
    TokioLayout as Layout, tokio_message as message, tokio_service as service,
};
#[cfg(feature = "signal")]
pub use signal::{stop_signal, stop_signal_or_exit};

/// A handle to a cluster node that runs on tokio. It is cheap to clone.
///
/// It dereferences to [`chinwag::Node`], **whose page lists all the methods**. Dropping the last
/// clone ends the node at once, so leave first.
///
/// ```
/// # use front_door as chinwag;
/// use chinwag::service;
/// use chinwag::tokio::Node;
///
/// struct Shop;
///
/// #[service(name = "shop")] // also generates `ShopClient`
/// impl Shop {
///     #[method(name = "price")]
///     async fn price(&self, count: u32) -> u32 { 7 * count }
/// }
///
/// #[tokio::main]
/// async fn main() -> Result<(), Box<dyn std::error::Error>> {
///     let node = Node::builder(1, "127.0.0.1:0".parse()?).cluster("shop").start().await?;
///     node.add_service(Shop)?;
///
///     let shop = ShopClient(node.client(node.id())); // or the id of another member
///     assert_eq!(*shop.price(3).await?, 21);
///
///     node.leave().await?;
///     Ok(())
/// }
/// ```
///
/// # Which method to use
///
/// | to | usually | for other cases |
/// |---|---|---|
/// | start a node | [`builder`](Builder), then [`start`](Builder::start) | a [`Guest`] makes calls without being a member |
/// | run a service until SIGTERM | [`run`](chinwag::Node::run), with `stop_signal_or_exit` | [`http_response`](chinwag::Node::http_response) answers health checks |
/// | list the members | [`members`](chinwag::Node::members) | [`watch`](chinwag::Node::watch) reports each change, and [`wait_for`](chinwag::Node::wait_for) waits for a condition |
/// | serve calls | [`#[service]`](chinwag::service), then [`add_service`](chinwag::Node::add_service) | [`add_interceptor`](chinwag::Node::add_interceptor) runs code around every call |
/// | call any member | [`balanced`](chinwag::Node::balanced) | [`group`](chinwag::Node::group) defines a subset to call, such as the members with a role |
/// | call one member | [`client`](chinwag::Node::client) | [`client_at`](chinwag::Node::client_at), if you know only its address |
/// | call several members | [`fan_out`](chinwag::Node::fan_out) | [`select`](chinwag::Node::select) picks enough members for a consistency level |
/// | call the owner of a key | [`balanced`](chinwag::Node::balanced), then [`by_key`](Balanced::by_key) | [`owners`](chinwag::Node::owners) and [`owners_across_data_centers`](chinwag::Node::owners_across_data_centers) place several copies |
/// | announce a role | [`set_metadata_entry`](chinwag::Node::set_metadata_entry) | [`set_metadata`](chinwag::Node::set_metadata) replaces all entries but the data centre and pinned ones |
/// | add a store or leases | [`add_extension`](chinwag::Node::add_extension), then [`ready`](chinwag::Node::ready) | [`condition`](chinwag::Node::condition) makes readiness wait for your own work |
/// | run a background task | [`spawn_critical`](chinwag::Node::spawn_critical) | [`spawn`](chinwag::Node::spawn), if the task may fail, and a leave need not wait for it |
/// | monitor the node | [`readiness`](chinwag::Node::readiness), [`stats`](chinwag::Node::stats) | [`counter`](chinwag::Node::counter) and [`gauge`](chinwag::Node::gauge) add your own metrics |
/// | stop the node | [`leave`](chinwag::Node::leave) | [`shutdown`](chinwag::Node::shutdown) ends it without a leave, and [`abort`](chinwag::Node::abort) imitates a crash |
pub type Node = on::Node<Tokio>;

/// [`chinwag::Guest`], on tokio: it has all its methods, and a
/// [`builder`](on::Guest::builder) that takes the runtime from the caller.
pub type Guest = on::Guest<Tokio>;
