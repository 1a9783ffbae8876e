//! The end of a [`LinkTask`]: its unsent calls move or fail, and the node learns of a failure.

use std::any::Any;
use std::sync::Arc;
use std::task::Waker;

use chinwag_core::__driver::ConnectionExt;
use chinwag_core::endpoint::Report;
use chinwag_core::rpc::{CloseReason, Event};
use chinwag_core::time::Now;

use super::log::log_end;
use super::{Activity, Break, LinkTask};
use crate::base::limits::CALL_ATTEMPTS_MAX;
use crate::life::inbox::{DialFailure, DialFailureKind};

impl LinkTask {
    /// Cleans up once, however the task ends: removes the link from the table, ends its calls and
    /// handlers, and reports failures to the node. With `may_move`, unsent calls move to another
    /// link. It is `false` when the runtime drops the task, since no task can be spawned then.
    pub(super) fn finish(&mut self, may_move: bool) {
        if self.activity == Activity::Finished {
            return;
        }
        self.activity = Activity::Finished;

        let now = self.node.runtime.now();
        self.link.stop_calls();
        let is_gossip_lost = {
            let mut state = self.link.state.lock();
            state.machine.handle_closed(now);
            self.events.clear();
            state.take_events(now, &mut self.events, &mut self.wakers);
            // `Closed` is the last event, unless an earlier poll has taken it.
            if let Some(Event::Closed(reason)) = self.events.pop_back() {
                self.ended = Some(reason);
            }
            state.has_unwritten = false;
            state.is_gossip_unflushed
        };

        self.links.remove(&self.link, now);
        self.link.channel_tasks.wake_all();
        self.link.listeners.wake_all();
        if self.node.life.is_closed() {
            // During shutdown, the node task waits for the last link to end.
            self.node.inbox.task_waker.wake();
        }

        self.report_failed_dial();
        self.report_break();

        // The table now knows the dial backoff, on which the move of unsent calls depends.
        if may_move {
            self.move_unsent(now);
        }
        self.fail_unsent(now);
        self.inbound.finish();

        if is_gossip_lost && let Some(to) = self.link.destination() {
            self.node.inbox.report(Report::Undelivered(to));
        }
        if let Some(CloseReason::ForeignCluster { theirs, .. }) = &self.ended
            && let Some(from) = self.remote
            && !self.link.proof().is_confined()
        {
            self.node.inbox.report(Report::Foreign(from, theirs.to_string()));
        }

        self.node.life.leave.notice_work();
        log_end(&self.link, self.remote, self.ended.as_ref(), &self.links.warned);
    }

    /// Reports a failed dial to the node, if this side dialled and the peer's hello never came.
    fn report_failed_dial(&mut self) {
        let Some(target) = self.link.target else { return };
        if self.link.peer().is_some() {
            return;
        }

        // The first error of the socket says more than the reason of the close that followed it.
        let reason = self.ended.as_ref().map(ToString::to_string).unwrap_or_default();
        let why = self.dial_error.take().unwrap_or(reason);
        let kind = self.dial_failure_kind();
        self.node.inbox.post_dial_failure(DialFailure { addr: target.addr, why, kind });
    }

    fn dial_failure_kind(&self) -> DialFailureKind {
        use CloseReason::{ForeignCluster, Format, NotChinwag, TooOld, Version};
        let is_hello_unfit = matches!(
            self.ended,
            Some(ForeignCluster { .. } | Format { .. } | NotChinwag | TooOld | Version { .. })
        );

        if self.link.state.lock().was_refused {
            DialFailureKind::NoListener
        } else if self.has_tls_failed || is_hello_unfit {
            DialFailureKind::Mismatch
        } else {
            DialFailureKind::Unknown
        }
    }

    /// Reports to membership if the socket to a member has ended unexpectedly, because that member
    /// may have crashed (`docs/protocol.md` §4.15.10).
    fn report_break(&self) {
        if let Some(broken) = self.broken
            && let Some(peer) = self.link.peer().filter(|peer| !peer.is_guest)
        {
            self.node.inbox.report(match broken {
                Break::EndOfStream => Report::Closed(peer.into()),
                Break::Error => Report::Lost(peer.into()),
            });
        }
    }

    /// Stops new calls on this link, and moves its unsent calls to the next link to the same peer,
    /// if there is one (docs/protocol.md §5.9.8).
    pub(super) fn move_unsent(&mut self, now: Now) {
        self.link.stop_calls();

        for _ in 0..CALL_ATTEMPTS_MAX {
            let may_dial = {
                let state = self.link.state.lock();
                if !state.machine.has_unsent() {
                    return;
                }
                state.machine.wants_dial(now)
            };
            let Some(next) = self.links.successor(now, &self.link, may_dial) else { return };

            let erased: Arc<dyn Any + Send + Sync> = next.clone();
            let moved = self.link.state.with_next(&next.state, |own, next| {
                own.move_unsent(now, next, &erased, &mut self.wakers)
            });
            if moved.is_ok() {
                return next.task_waker.wake();
            }

            // That link takes no calls either. Once it is retired, the table offers another.
            next.retire();
        }
    }

    /// Fails the unsent calls that could not move to another link, and wakes all collected wakers.
    pub(super) fn fail_unsent(&mut self, now: Now) {
        self.link.state.lock().fail_unsent(now, self.ended.as_ref(), &mut self.wakers);
        self.wakers.drain(..).for_each(Waker::wake);
    }
}
