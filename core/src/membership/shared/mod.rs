//! The state that all features use: the outbox, the open pings, and the sender of a payload.

pub(super) mod context;
pub(super) mod outbox;
pub(super) mod pings;
pub(super) mod speaker;
pub(super) mod streams;
