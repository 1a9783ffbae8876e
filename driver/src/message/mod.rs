//! The content of calls: message types, their encoding, and views of received messages.
//!
//! Generic code is compiled for each message type, so it leaves all that it can to functions
//! without type parameters. Hot functions are `inline(always)` only without debug assertions: in a
//! debug build, the attribute would copy them into each caller.

pub(crate) mod answer;
pub(crate) mod archive;
pub(crate) mod attachments;
pub mod body;
mod buffers;
mod cast;
pub(crate) mod cause;
pub mod codec;
pub(crate) mod depth;
pub(crate) mod field;
pub(crate) mod layouts;
pub(crate) mod malformed;
pub(crate) mod member_fault;
pub(crate) mod method;
pub(crate) mod mismatch;
pub(crate) mod reply_errors;
pub(crate) mod sealed;
mod stored;
pub(crate) mod view;
pub(crate) mod width;
pub mod with;
