//! The part of a [`LinkTask`] that replaces a silent connection (`docs/protocol.md` §5.8.3).

use std::task::{Context, Poll};

use chinwag_core::__driver::TableExt;
use chinwag_core::__driver::endpoint::SilenceStep;
use chinwag_core::time::Now;

use super::LinkTask;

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
            // A guest cannot be dialled, and its id may be a member's.
            Some(SilenceStep::TestDial) if !peer.is_guest => {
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
