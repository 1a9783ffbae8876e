//! The part of a [`LinkTask`] that replaces a silent connection (`docs/protocol.md` §5.8.3).

use std::task::{Context, Poll};

use chinwag_core::endpoint::SilenceStep;
use chinwag_core::time::Now;

use super::LinkTask;
use crate::link::state::State;

/// Runs the connection's timers. If they send a keepalive or time a call out, begins to expect
/// bytes from the peer: the call's reply may be stuck in the peer's TCP backoff.
pub(super) fn run_timers(State { machine, silence, .. }: &mut State, now: Now) {
    let queued = machine.queued_len();
    let open = machine.calls_open();
    machine.handle_timeout(now);
    if machine.queued_len() > queued || machine.calls_open() < open {
        silence.expect_answer(now.mono);
    }
}

impl LinkTask {
    /// Sends the ping or begins the test dial, if one is due.
    pub(super) fn check_silence(&mut self, now: Now) {
        let step = self.link.state.lock().silence.poll_step(now.mono);
        let Some(peer) = self.link.peer() else { return };
        if !self.link.is_usable() {
            return;
        }

        match step {
            Some(SilenceStep::Ping) => self.link.state.lock().machine.ping(),
            Some(SilenceStep::TestDial) => {
                self.link.set_silent(true);
                let to = self.links.table(|table| table.destination(peer.id));
                self.test_dial = to.map(|to| self.node.runtime.connect(to.addr));
            }
            _ => {}
        }
    }

    /// Dials a replacement if the test dial has succeeded. Drops that dial if the silence is over.
    #[cold]
    pub(super) fn poll_test_dial(&mut self, cx: &mut Context<'_>, now: Now) {
        let is_silent = self.link.state.lock().silence.poll_timeout().is_some();
        let Some(mut dial) = self.test_dial.take() else { return };
        if !is_silent {
            return;
        }

        let Poll::Ready(result) = dial.as_mut().poll(cx) else {
            self.test_dial = Some(dial);
            return;
        };
        if result.is_ok() && self.link.state.lock().silence.handle_reached(now.mono) {
            tracing::debug!(target: "chinwag::link", link = self.link.key, "replacing: silent");
            self.links.table(|table| table.replace(now.mono, self.link.id()));
        }
    }
}
