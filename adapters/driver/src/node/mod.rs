//! The node's public handle, builder, background task, clock and extensions.

pub(crate) mod builder;
pub(crate) mod clock;
pub(crate) mod connections;
mod dial;
mod drain;
pub(crate) mod extension;
mod failure;
mod find;
pub(crate) mod follower;
pub(crate) mod guest;
pub(crate) mod handle;
mod health;
pub(crate) mod identity;
pub(crate) mod leave;
mod leaver_view;
mod member_file;
pub(crate) mod membership;
pub(crate) mod node_or_guest;
pub mod on;
mod own_address;
pub(crate) mod readiness;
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
