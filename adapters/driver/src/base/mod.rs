//! The driver's lowest layer: the runtime interface, limits, locks, wakers, membership watches, and
//! a node's shared state.

pub(crate) mod guards;
pub(crate) mod id_map;
pub(crate) mod inbox;
pub(crate) mod leave;
pub(crate) mod life;
pub mod limits;
#[cfg(test)]
pub(crate) mod logged;
pub(crate) mod losses;
pub mod node_runtime;
pub(crate) mod observer;
pub(crate) mod owned_task;
pub(crate) mod pipe;
pub(crate) mod point;
mod primitives;
pub(crate) mod resident;
pub(crate) mod retries;
pub(crate) mod rotation;
pub mod runtime;
pub(crate) mod scope;
#[cfg(feature = "secure")]
pub(crate) mod secure;
#[cfg(not(feature = "secure"))]
#[path = "plain.rs"]
pub(crate) mod secure;
pub(crate) mod seeds;
pub(crate) mod sharded;
pub(crate) mod state;
pub(crate) mod streak;
pub(crate) mod sync;
pub mod text;
pub(crate) mod unfinished;
pub(crate) mod warned;
pub(crate) mod watch;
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
