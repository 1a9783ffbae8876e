//! [`Signals`]: the request to terminate, as a process sees it.

use super::timers::Timers;

/// The signals of the current process of a host.
#[derive(Debug, Default)]
pub(super) struct Signals {
    must_terminate: bool,
    /// The timers through which tasks wait for the request to terminate.
    waiting_timers: Vec<u64>,
}

impl Signals {
    pub(super) const fn must_terminate(&self) -> bool {
        self.must_terminate
    }

    /// Adds a `timer` that waits for the request, and forgets those that are no longer in `timers`.
    pub(super) fn add_waiter(&mut self, timer: u64, timers: &Timers) {
        self.waiting_timers.retain(|id| timers.contains(*id));
        self.waiting_timers.push(timer);
    }

    /// Records the request, and returns the timers that must expire for it.
    pub(super) fn terminate(&mut self) -> Vec<u64> {
        self.must_terminate = true;
        std::mem::take(&mut self.waiting_timers)
    }
}
