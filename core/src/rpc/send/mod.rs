//! The queues and tables that hold this side's calls and one-way messages until they are written.

pub(super) mod calls;
pub(super) mod flows;
pub(super) mod mailbox;
pub(super) mod overload;
pub(super) mod unsent;
pub(super) mod wait_queue;
pub(super) mod waiting_call;
