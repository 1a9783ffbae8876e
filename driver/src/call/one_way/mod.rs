//! The sender's side of one-way messages (`docs/protocol.md` §5.6).
//!
//! `send` finds the channel for a message, `waiting` adds the message once there is capacity, and
//! the `channel_task` keeps the channel connected.

mod channel_task;
mod send;
pub(crate) mod sender;
mod waiting;
