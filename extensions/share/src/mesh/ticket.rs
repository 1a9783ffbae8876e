//! [`Ticket`]: a task's right to act for one stream.

use super::protocol::{Bell, Run};

/// A task checks its ticket each time that it takes the lock, because another task may have taken
/// its place.
#[derive(Clone)]
pub(super) struct Ticket {
    /// The other end of the stream.
    pub(super) run: Run,
    pub(super) number: u64,
    /// Wakes the task.
    pub(super) bell: Bell,
}

/// Gives each ticket a new number.
#[derive(Default)]
pub(super) struct Tickets(u64);

impl Tickets {
    pub(super) fn issue(&mut self, run: Run, bell: Bell) -> Ticket {
        self.0 += 1;
        Ticket { run, number: self.0, bell }
    }
}
