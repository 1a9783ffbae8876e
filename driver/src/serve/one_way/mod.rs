//! The receiver's side of one-way messages (`docs/protocol.md` §5.6.3).
//!
//! `arrivals` takes a link's messages, and starts each at once or queues it in a `mailbox`. A
//! `mailbox_task` passes the queued ones to the `starter`, which waits until the limits in
//! `handlers` allow another handler.

pub(super) mod arrivals;
mod handlers;
pub(crate) mod mailbox;
mod mailbox_task;
pub(crate) mod starter;
