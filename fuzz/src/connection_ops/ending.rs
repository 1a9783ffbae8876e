//! Ends a run: both sides become idle, the connection closes, and the two logs are compared.

use std::time::Duration;

use chinwag_core::__driver::ConnectionExt;
use chinwag_core::rpc::{CloseReason, Connection};

use super::{DRAIN_TIMEOUT, Side, Story, ledger};
use crate::stream::owned;

/// The most rounds that two sides may take to become idle once they release everything.
const ROUNDS_MAX: usize = 10_000;

impl Story {
    /// Ends the run. The bits of `how` choose how the dialler closes, and whether the handlers
    /// answer the open calls before that.
    pub(super) fn finish(&mut self, how: u8) {
        let (drains, is_peer_gone, answers) = (how % 4 == 1, how % 4 == 2, how & 4 != 0);
        if drains {
            self.close(0, Connection::go_away);
        }
        self.run_until_idle(answers);
        if answers && self.may_need_timers() {
            self.wait_while_calls_end();
        }
        self.check_idle(answers);
        if drains {
            self.pass(DRAIN_TIMEOUT);
            assert!(self.sides[0].end.machine.is_closed(), "§5.9.3: a drain ends in time");
        } else if is_peer_gone {
            self.close(0, Connection::handle_peer_gone);
        } else {
            self.close(0, Connection::handle_closed);
        }
        self.close(1, Connection::handle_closed);
        for at in [0, 1] {
            self.hear(at);
            self.sides[at].ledger.end(&self.sides[at].end.machine);
        }
        let lost = self.sides.each_mut().map(|side| side.mail.end());
        for at in [0, 1] {
            let ledger = &self.sides[at].ledger;
            let peer = &self.sides[1 - at].ledger;
            ledger.agrees(peer);
            ledger.mail_agrees(peer, lost[at]);
        }
    }

    /// Timers end a call for which there will never be memory (§5.12.2), and queue a call again
    /// that seemed too late after cancels (§5.12.12). All other calls must end without a timer.
    fn may_need_timers(&self) -> bool {
        self.lacks_memory || self.has_cancelled
    }

    /// Answers calls until none has ended for longer than a stall may last. A queue can stall again
    /// at a later call, so one such wait is not enough.
    fn wait_while_calls_end(&mut self) {
        let open = |story: &Self| story.sides.each_ref().map(|side| side.end.machine.calls_open());
        loop {
            let before = open(self);
            for _ in 0..3 {
                self.pass(Duration::from_millis(100));
                self.run_until_idle(true);
            }
            if open(self) == before {
                return;
            }
        }
    }

    /// Exchanges bytes and releases all messages until both sides are idle. No time passes.
    fn run_until_idle(&mut self, answers: bool) {
        let mut was_still = false;
        for _ in 0..ROUNDS_MAX {
            let mut moved = 0;
            for at in [0, 1] {
                let side = &mut self.sides[at];
                side.end.transmit(self.now, &mut side.pipe);
                moved += side.pipe.len();
                self.carry(at, usize::MAX);
                self.hear(1 - at);
                self.release(1 - at, usize::MAX);
                if answers {
                    self.answer_all(1 - at);
                }
            }
            // Capacity that one round releases is reported in the next, so two rounds must be idle.
            if std::mem::replace(&mut was_still, moved == 0) && moved == 0 {
                return;
            }
        }
        panic!("two connections that release everything come to rest");
    }

    fn answer_all(&mut self, at: usize) {
        let side = &mut self.sides[at];
        for (id, number) in side.ledger.inbound.clone() {
            let body = owned(ledger::pattern(number, number as usize % 4 * 9_000));
            let result = side.end.act(|machine| machine.respond(self.now, id, Ok(body.into())));
            side.ledger.responded(id, true, result);
        }
    }

    /// Checks that an idle connection has not closed without a cause, and that nothing is stuck.
    fn check_idle(&self, is_all_answered: bool) {
        let is_open = self.sides.iter().all(|side| side.end.machine.peer().is_some());
        for Side { end, ledger, .. } in &self.sides {
            let machine = &end.machine;
            let has_cause = match &ledger.close_reason {
                None => !machine.is_going_away(),
                Some(why) => {
                    matches!(why, CloseReason::HelloTimeout | CloseReason::KeepaliveTimeout)
                }
            };
            assert!(has_cause || self.is_closing, "§5.9: it closes for {:?}", ledger.close_reason);
            let is_stuck = is_open && machine.has_one_ways();
            assert!(!is_stuck, "§5.6.2: one-way messages go on once all are settled and released");
            if is_open && is_all_answered {
                let open = (machine.calls_open(), machine.inbound_open(), machine.queued_len());
                assert_eq!(open, (0, 0, 0), "§5.12.10: every call ends once all are answered");
                assert_eq!(machine.reserved_len(), 0, "§5.12: ended calls hold no memory");
            }
        }
    }
}
