//! Calls and one-way messages of this side, until they are written.

pub(super) mod calls;
pub(super) mod flows;
pub(super) mod mailbox;
pub(super) mod overload;
pub(super) mod unsent;
pub(super) mod wait_queue;
pub(super) mod waiting_call;
