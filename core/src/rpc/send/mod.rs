//! The queues and tables that hold this side's calls and one-way messages until they are written.

pub(super) mod calls;
pub(super) mod capacity;
pub(super) mod channels;
pub(super) mod overload;
pub(super) mod scheduler;
pub(super) mod unsent;
pub(super) mod wait_queue;
pub(super) mod waiting_call;
pub(super) mod write_size;
