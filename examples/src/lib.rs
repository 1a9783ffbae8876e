//! What the examples are made of, beyond the agent and the quickstart of [`chinwag_agent`].
//!
//! ```text
//!   hedged.rs -------- hedged: calls that do not wait for the slowest replica
//!   leader_hint.rs --- leader_hint: an extension of one's own, explained in docs/extensions.md
//!   kv.rs ------------ kv: an agent with a replicated store
//!                      kv::story: three of them, through kill -9 of one and of all
//!   shards.rs -------- shards: a cache spread over its nodes; web: its metrics over HTTP
//!   soak.rs ---------- soak: nodes that come and go under load in one process,
//!                      and what is left of them
//! ```
//!
//! [`crash`] is a process for a test: it writes to a file until it is killed. `custom_driver.rs`
//! stands alone: the core without all this.
#![forbid(unsafe_code)]

pub mod crash;
pub mod hedged;
pub mod kv;
pub mod leader_hint;
pub mod shards;
pub mod soak;
pub mod web;

pub use chinwag_agent::{agent, process, quickstart, runtime, story};

/// The code after, in the document, compiled and run.
#[cfg(doctest)]
#[doc = include_str!("../../docs/from-datacake.md")]
struct FromDatacake;
