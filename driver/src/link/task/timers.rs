//! The one timer of a [`LinkTask`], and the closing of an idle connection.

use std::task::Context;

use chinwag_core::time::{Instant, Now};

use super::{Io, LinkTask};
use crate::link::state::State;

/// The capacity to which each timer reduces the event and waker buffers, so that a quiet link
/// holds little.
const BATCH_KEPT_MIN: usize = 64;

impl LinkTask {
    /// Polls the one timer that serves the state machine's deadlines, the dial backoff and the idle
    /// timeout. If the timer has fired, handles what is due and returns `true`.
    pub(super) fn tick(&mut self, cx: &mut Context<'_>, now: Now) -> bool {
        if self.test_dial.is_some() {
            self.poll_test_dial(cx, now);
        }

        let deadline = self.link.state.with(|state| self.deadline(state));
        if self.alarm.poll_at(cx, now.mono, Some(deadline)).is_pending() {
            return false;
        }

        self.may_have_events = true;
        self.check_silence(now);
        let is_idle = self.run_timers(now);
        if is_idle {
            tracing::debug!(
                target: "chinwag::link",
                link = self.link.key, "closing, because it is idle"
            );
            self.link.retire();
        }

        // Take the events before the next read, because requests are refused while many are queued.
        // That swaps this task's buffer with the state machine's, and both are to shrink.
        self.shrink_buffers();
        self.handle(now, 0);
        self.shrink_buffers();
        true
    }

    fn shrink_buffers(&mut self) {
        self.events.shrink_to(BATCH_KEPT_MIN);
        self.wakers.shrink_to(BATCH_KEPT_MIN);
    }

    /// Runs the state machine's timers and the idle timeout. Returns whether the link begins to
    /// close because it is idle.
    fn run_timers(&self, now: Now) -> bool {
        let is_needed = self.links.is_lifeline(&self.link) || self.inbound.awaits_notice();
        let mut state = self.link.state.lock();
        let State { machine, silence, .. } = &mut *state;
        silence.run_timers(now, machine);

        let is_idle = self.link.idle_at(&state).is_some_and(|at| at <= now.mono);
        if !is_idle {
            return false;
        }
        // Restart the idle timeout, or it would fire again at once.
        state.used_at = now.mono;

        // The node keeps this connection open in order to detect the peer's crash, or for a notice.
        if is_needed {
            return false;
        }
        // A call of the peer may be on its way here. Unlike `go_away`, `give_way` sets it no time
        // limit (docs/protocol.md §5.9.3).
        self.link.stop_calls();
        state.machine.give_way(now);
        true
    }

    /// Returns the earliest time at which [`Self::tick`] has something to do.
    fn deadline(&self, state: &State) -> Instant {
        let dial_at = if let Io::Waiting(until) = self.io { until } else { Instant::FAR_FUTURE };
        let others =
            [state.machine.poll_timeout(), self.link.idle_at(state), state.silence.poll_timeout()];
        others.iter().fold(dial_at, |first, other| other.map_or(first, |at| first.min(at)))
    }
}
