//! The node's public handle, builder, background task, clock and extensions.

// rustdoc lists the methods of `Node` in the order of these modules. The blank lines keep rustfmt
// from sorting them.
pub(crate) mod builder;

mod members;

pub(crate) mod handle;
pub(crate) mod leave;
pub(crate) mod membership;
pub(crate) mod readiness;
pub(crate) mod run;

mod health;
pub(crate) mod routes;

#[cfg(feature = "http")]
mod http_server;

mod find;

pub(crate) mod clock;
pub(crate) mod connections;
mod critical_task;
mod cut_work;
mod data_centers;
mod datagram_queue;
mod dial;
mod drain;
pub(crate) mod extension;
mod failure;
pub(crate) mod follower;
pub(crate) mod guest;
pub(crate) mod identity;
mod leaver_view;
mod member_file;
pub(crate) mod node_or_guest;
pub mod on;
mod own_address;
pub(crate) mod permit;
#[cfg(feature = "metrics")]
mod record;
mod report;
#[cfg(feature = "secure")]
pub(crate) mod security;
mod seed_search;
mod seeds;
pub mod simulated;
mod sources;
mod stall;
mod start;
pub(crate) mod start_error;
pub(crate) mod task;
mod typos;
pub(crate) mod weak_node;
