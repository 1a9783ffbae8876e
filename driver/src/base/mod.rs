//! The tools that all other layers use, and that know nothing of a node: the interface to the
//! runtime, the limits, locks and wakers, containers, and the reading of text files.

pub(crate) mod caught_panic;
pub(crate) mod id_map;
pub mod limits;
#[cfg(test)]
pub(crate) mod logged;
pub(crate) mod observer;
pub(crate) mod partial_outage;
pub(crate) mod pipe;
pub(crate) mod point;
mod primitives;
pub(crate) mod proof;
pub(crate) mod received_buffers;
pub mod runtime;
pub(crate) mod sharded;
pub(crate) mod streak;
pub(crate) mod sync;
pub(crate) mod text;
pub(crate) mod warned;
pub(crate) mod watermark;

/// Implements [`Debug`](std::fmt::Debug) for an error type by calling `Display`, because a `main`
/// that returns an error prints it with `Debug`.
macro_rules! debug_as_display {
    ($error:ty) => {
        impl std::fmt::Debug for $error {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                std::fmt::Display::fmt(self, f)
            }
        }
    };
}

pub(crate) use debug_as_display;
