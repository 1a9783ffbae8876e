//! Calls: clients, balanced clients, fan-outs and streaming calls.
//!
//! A call takes no global lock, and never waits for the node's membership state machine. The
//! statistics of calls are sharded by thread. When a new link to a peer replaces an old link, the
//! unsent calls move to the new link.

mod admission;
pub(crate) mod balanced;
pub(crate) mod by_view;
pub(crate) mod client;
pub(crate) mod fan_out;
pub(crate) mod following;
pub(crate) mod group;
mod intercepted;
mod local;
pub(crate) mod nested;
mod observed;
pub(crate) mod one_way;
pub(crate) mod options;
pub(crate) mod outbound;
mod presumed_dead;
mod refusal;
mod remote;
pub(crate) mod reply;
pub(crate) mod request;
mod request_body;
pub(crate) mod route;
mod sending;
mod source;
pub(crate) mod stream_call;
mod subscription;
pub(crate) mod target;
#[cfg(feature = "tower")]
pub(crate) mod tower;

#[cfg(test)]
mod tests;
