//! [`Ticket`]: the identity of the task that is responsible for one stream.

use super::protocol::{Run, TaskWaker};

/// The identity of the task that is responsible for one stream. The task checks that its ticket is
/// still current each time it locks the mesh, because another task may have replaced it.
#[derive(Clone)]
pub(super) struct Ticket {
    /// The member at the other end of the stream.
    pub(super) run: Run,
    pub(super) number: u64,
    /// The waker of the task that holds this ticket.
    pub(super) waker: TaskWaker,
}

/// A counter that gives each stream ticket a unique number.
#[derive(Default)]
pub(super) struct Tickets(u64);

impl Tickets {
    pub(super) fn issue(&mut self, run: Run, waker: TaskWaker) -> Ticket {
        self.0 += 1;
        Ticket { run, number: self.0, waker }
    }
}
