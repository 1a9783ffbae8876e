#![doc = include_str!("../README.md")]
//!
//! # Where to look
//!
//! [`Node`] is where everything begins, and [`Builder`] has its settings. [`Compio`] is the
//! runtime, for [`Builder::start_on`] from another thread. [`chinwag`] has the whole map.
#![forbid(unsafe_code)]

mod adapter;
mod home;
mod sockets;

pub use adapter::Compio;
pub use chinwag;
pub use chinwag::*;
#[cfg(feature = "macros")]
pub use chinwag_macros::{
    CompioLayout as Layout, compio_message as message, compio_service as service,
};
pub use send_wrapper::SendWrapper;

/// [`chinwag::Node`], started on compio: it has all its methods, and a
/// [`builder`](on::Node::builder) that takes the runtime from the caller.
pub type Node = on::Node<Compio>;

/// [`chinwag::Guest`], on compio: it has all its methods, and a
/// [`builder`](on::Guest::builder) that takes the runtime from the caller.
pub type Guest = on::Guest<Compio>;
