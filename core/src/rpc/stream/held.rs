//! [`Held`]: the memory of a chunk or an answer that the application has not taken
//! (`docs/protocol.md` §5.12).

use alloc::sync::Arc;

use super::halves::WindowCharge;
use crate::rpc::flow::budget::Charge;
use crate::rpc::types::ids::StreamRef;

/// Memory that the peer may fill again once it is free: given out with a chunk or an answer, and
/// given back with [`Connection::release`](crate::rpc::Connection::release) when the application
/// has taken it. It says nothing about who still reads the bytes.
///
/// That of a chunk is never given back if it is dropped, and its sender stops in the end. It is not
/// `Clone`, so nothing is given back twice.
#[must_use = "what is held must be released, or the peer stops sending"]
#[derive(Debug)]
pub struct Held(pub(crate) HeldKind);

/// What is held.
#[derive(Debug)]
pub(crate) enum HeldKind {
    Nothing,
    /// A chunk.
    Chunk {
        stream: StreamRef,
        charge: u32,
        /// What the window of its direction is charged for as long as any of its chunks is held.
        _window: Arc<WindowCharge>,
    },
    /// A large answer.
    Answer {
        charge: u32,
        /// What it draws until it is taken.
        _drawn: Charge,
    },
}

impl Held {
    /// Nothing: releasing it does nothing, and needs no call.
    pub const NOTHING: Self = Self(HeldKind::Nothing);

    /// Whether there is nothing to release.
    pub const fn is_nothing(&self) -> bool {
        matches!(self.0, HeldKind::Nothing)
    }

    /// What it counts against its window, in bytes.
    pub const fn charge(&self) -> u32 {
        match self.0 {
            HeldKind::Nothing => 0,
            HeldKind::Chunk { charge, .. } | HeldKind::Answer { charge, .. } => charge,
        }
    }
}
