//! The receive path: parses incoming bytes into frames, and tracks the peer's open calls.

pub(super) mod arena;
pub(super) mod handler_queue;
pub(super) mod inbound;
pub(super) mod plain;
pub(super) mod pool;
pub(super) mod reassembly;
pub(super) mod receive;
pub(super) mod refusals;
