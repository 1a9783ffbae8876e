//! [`Held`]: the memory of a chunk or an answer that the application has not taken
//! (`docs/protocol.md` §5.12).

use alloc::sync::Arc;

use super::halves::WindowCharge;
use crate::rpc::flow::budget::Charge;
use crate::rpc::types::ids::StreamRef;

/// A token for the receive capacity that a chunk or a response uses. Pass it to
/// [`Connection::release`](crate::rpc::Connection::release) when the application has taken the
/// message, so that the peer may send more. It is independent of how long the bytes are kept.
///
/// Dropping a chunk's token does not return its credit, so the sender eventually stops. The token
/// is not `Clone`, so nothing is released twice.
#[must_use = "what is held must be released, or the peer stops sending"]
#[derive(Debug)]
pub struct Held(pub(crate) HeldKind);

/// The kind of receive capacity that a `Held` token stands for.
#[derive(Debug)]
pub(crate) enum HeldKind {
    Nothing,
    /// The `charge` bytes of a stream's window that one received chunk uses.
    Chunk {
        stream: StreamRef,
        charge: u32,
        /// The memory reservation of the stream's window, kept alive until all its chunks are
        /// released.
        _window: Arc<WindowCharge>,
    },
    /// The memory of a received response over 8 KiB.
    Answer {
        charge: u32,
        /// The response's budget reservation, kept until the application takes the response.
        _reserved: Charge,
    },
}

impl Held {
    /// The token that holds no capacity. It need not be released.
    pub const NOTHING: Self = Self(HeldKind::Nothing);

    /// Returns whether there is nothing to release.
    pub const fn is_nothing(&self) -> bool {
        matches!(self.0, HeldKind::Nothing)
    }

    /// Returns the bytes that the message counts against its window or budget.
    pub const fn charge(&self) -> u32 {
        match self.0 {
            HeldKind::Nothing => 0,
            HeldKind::Chunk { charge, .. } | HeldKind::Answer { charge, .. } => charge,
        }
    }
}
