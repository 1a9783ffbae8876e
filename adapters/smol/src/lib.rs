#![doc = include_str!("../README.md")]
//!
//! # Where to look
//!
//! [`Node`] is where everything begins, and [`Builder`] has its settings. [`Service`], [`Handler`]
//! and [`Message`] are for services; [`Client`], [`Balanced`] and [`FanOut`] make calls, which fail
//! with a [`Status`]; [`Consistency`] chooses members; [`Clock`] gives timestamps; [`Watch`] has
//! the events. [`chinwag`] has the whole map.
#![forbid(unsafe_code)]

mod adapter;

pub use adapter::Smol;
pub use chinwag;
pub use chinwag::*;
#[cfg(feature = "macros")]
pub use chinwag_macros::{SmolLayout as Layout, smol_message as message, smol_service as service};

/// [`chinwag::Node`], started on smol: it has all its methods, and a
/// [`builder`](on::Node::builder) that takes the runtime from the caller.
pub type Node = on::Node<Smol>;

/// [`chinwag::Guest`], on smol: it has all its methods, and a
/// [`builder`](on::Guest::builder) that takes the runtime from the caller.
pub type Guest = on::Guest<Smol>;
