//! Frames out of the bytes that arrive, and the open calls of the peer.

pub(super) mod arena;
pub(super) mod inbound;
pub(super) mod lanes;
pub(super) mod plain;
pub(super) mod pool;
pub(super) mod receive;
