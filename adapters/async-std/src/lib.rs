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

pub use adapter::AsyncStd;
pub use chinwag;
pub use chinwag::*;
#[cfg(feature = "macros")]
pub use chinwag_macros::{
    AsyncStdLayout as Layout, async_std_message as message, async_std_service as service,
};

/// [`chinwag::Node`], started on async-std: it has all its methods, and a
/// [`builder`](on::Node::builder) that takes the runtime from the caller.
pub type Node = on::Node<AsyncStd>;

/// [`chinwag::Guest`], on async-std: it has all its methods, and a
/// [`builder`](on::Guest::builder) that takes the runtime from the caller.
pub type Guest = on::Guest<AsyncStd>;
