//! [`Signals`]: the request to terminate, as a process sees it.

use std::time::Duration;

use super::state::State;

/// The signals of the current process of a host.
#[derive(Debug, Default)]
pub(crate) struct Signals {
    must_terminate: bool,
    /// The timers through which tasks wait for the request to terminate.
    waiting_timers: Vec<u64>,
}

impl State {
    /// Lets `timer` expire once process number `process` of `host` is asked to terminate.
    pub(crate) fn expire_at_termination(&mut self, host: u32, process: u32, timer: u64) {
        let host_state = &mut self.host_states[host as usize];
        if host_state.process != process {
            return;
        }
        let signals = &mut host_state.signals;
        if signals.must_terminate {
            self.expire_timer(timer);
        } else {
            signals.waiting_timers.retain(|id| self.timers.contains_key(id));
            signals.waiting_timers.push(timer);
        }
    }

    /// Returns whether some process has been asked to terminate, and has not ended. Background
    /// faults are limited meanwhile, because they must not be the reason why a shutdown fails.
    pub(super) fn is_any_terminating(&self) -> bool {
        self.host_states.iter().any(|host_state| host_state.signals.must_terminate)
    }

    pub(super) fn ask_to_terminate(&mut self, host: u32) {
        if !self.is_any_terminating() {
            self.stalled_in_shutdown = Duration::ZERO;
        }

        let signals = &mut self.host_state(host).signals;
        signals.must_terminate = true;
        for timer in std::mem::take(&mut signals.waiting_timers) {
            self.expire_timer(timer);
        }
    }
}
