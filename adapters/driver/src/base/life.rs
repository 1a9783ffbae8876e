//! [`Life`]: a node's lifecycle state, and the futures that wait for it to change.

use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::task::{Context, Poll};

use chinwag_core::time::Instant;

use crate::base::leave_hook::{LeaveHook, Stage};
use crate::base::runtime::{Alarm, Runtime};
use crate::base::streak::Streak;
use crate::base::sync::{Registration, WaitList, lock};

/// A node's lifecycle state (leaving, draining, closed), and the count of its running tasks.
#[derive(Default)]
pub(crate) struct Life {
    /// Whether the node has begun a graceful leave.
    is_leaving: AtomicBool,
    /// Whether the node has announced its leave and takes no new calls.
    is_announced: AtomicBool,
    /// Whether the leaving node has no work left, and begins no further calls.
    is_drained: AtomicBool,
    /// Whether the drained node has finished its own calls, and closes its connections.
    is_closing: AtomicBool,
    /// Whether the leaving node has no member that keeps its view current.
    is_view_stale: AtomicBool,
    pub(crate) hook: Arc<LeaveHook>,
    is_closed: AtomicBool,
    /// The reason for an abrupt end, set before `is_closed`. It stays unset if the node is shut
    /// down or dropped.
    ending: OnceLock<Ending>,
    leave: Mutex<Leave>,
    /// The number of the node's tasks that are still running.
    tasks: AtomicUsize,
    /// The wakers of futures that wait for the progress of a leave.
    pub(crate) leavers: WaitList,
    /// The wakers of futures that wait until all the node's tasks have ended.
    pub(crate) enders: WaitList,
    /// The wakers of the tasks to cancel when the node ends
    /// ([`OwnedTask`](crate::base::owned_task::OwnedTask)).
    pub(crate) owned: WaitList,
    /// Operations that have ended without a wait, other than calls.
    pub(crate) quick_results: Streak,
}

/// The reason why a node ends abruptly, without notifying its peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    /// The user called [`Node::abort`](crate::Node::abort).
    Aborted,
    /// The async runtime has dropped the node's tasks.
    RuntimeEnded,
}

#[derive(Default)]
struct Leave {
    /// The deadline after which the leave stops waiting for calls in flight.
    drain_until: Option<Instant>,
    /// Whether the leave is complete: its announcement has finished, and no call is open.
    is_complete: bool,
    report: Option<LeaveReport>,
}

/// The result of a leave.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LeaveReport {
    /// The number of members that acknowledged the leave.
    pub acked: u32,
    /// The number of acknowledgements wanted. `acked` is lower if the leave timed out.
    pub needed: u32,
}

impl LeaveReport {
    pub(crate) fn new(acked: u32, needed: u32) -> Self {
        Self { acked, needed }
    }
}

impl Life {
    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::SeqCst)
    }

    pub(crate) fn is_leaving(&self) -> bool {
        self.is_leaving.load(Ordering::SeqCst)
    }

    pub(crate) fn is_announced(&self) -> bool {
        self.is_announced.load(Ordering::SeqCst)
    }

    #[inline]
    pub(crate) fn is_drained(&self) -> bool {
        self.is_drained.load(Ordering::SeqCst)
    }

    pub(crate) fn set_drained(&self) {
        self.is_drained.store(true, Ordering::SeqCst);
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.is_closing.load(Ordering::SeqCst)
    }

    pub(crate) fn set_closing(&self) {
        if !self.is_closing.swap(true, Ordering::SeqCst) {
            self.leavers.wake_all();
        }
    }

    /// Returns whether the node leaves and does not learn which members are gone. Its calls then
    /// wait for no redial, which would delay the leave (`docs/protocol.md` §5.9.5).
    pub(crate) fn is_view_stale(&self) -> bool {
        self.is_view_stale.load(Ordering::SeqCst)
    }

    pub(crate) fn set_view_stale(&self, is_stale: bool) {
        self.is_view_stale.store(is_stale, Ordering::SeqCst);
    }

    /// Marks the node as ended. Returns `false` if it already was.
    #[must_use]
    pub(crate) fn close(&self) -> bool {
        !self.is_closed.swap(true, Ordering::SeqCst)
    }

    /// Records the reason for an abrupt end, unless the node has already ended or has a reason.
    pub(crate) fn set_ending(&self, ending: Ending) {
        if !self.is_closed() {
            self.ending.get_or_init(|| ending);
        }
    }

    /// Returns whether the node was aborted or lost its runtime, and so does not notify its peers.
    pub(crate) fn ends_abruptly(&self) -> bool {
        self.ending.get().is_some()
    }

    /// Returns the error message for an operation that fails because the node has ended.
    pub(crate) fn why_closed(&self) -> &'static str {
        match self.ending.get() {
            None => "this node has shut down",
            Some(Ending::Aborted) => "this node has shut down: it was aborted",
            Some(Ending::RuntimeEnded) => "this node has shut down: its runtime has ended",
        }
    }

    /// Begins a graceful leave that waits for calls in flight until `drain_until`. Returns the
    /// deadline in effect, which an earlier call may have set, and whether this call began the
    /// leave.
    #[must_use]
    pub(crate) fn begin_leave(&self, drain_until: Instant) -> (Instant, bool) {
        let until = *lock(&self.leave).drain_until.get_or_insert(drain_until);
        let has_begun = !self.is_closed() && !self.is_leaving.swap(true, Ordering::SeqCst);
        self.hook.signal(Stage::Begun);
        (until, has_begun)
    }

    /// Returns the end of the leave's `drain_timeout`, or `None` if no leave has begun.
    pub(crate) fn drain_until(&self) -> Option<Instant> {
        lock(&self.leave).drain_until
    }

    /// Marks the leave as announced, so that the node takes no new calls. Returns `false` if it
    /// already was, or if the node has ended.
    #[must_use]
    pub(crate) fn set_announced(&self) -> bool {
        !self.is_closed() && !self.is_announced.swap(true, Ordering::SeqCst)
    }

    /// Returns whether enough members have acknowledged the leave, or the wait has timed out.
    pub(crate) fn is_acknowledged(&self) -> bool {
        lock(&self.leave).report.is_some()
    }

    /// Waits until `is_done` returns `true`, or `until` has passed. It is asked again whenever the
    /// leave advances, or one of its guards, handlers or connections changes.
    pub(crate) async fn wait(
        &self,
        runtime: &dyn Runtime,
        until: Instant,
        mut is_done: impl FnMut(&mut Context<'_>) -> bool,
    ) {
        let mut alarm = Alarm::new(runtime);
        let mut registrations = [self.hook.waiters.registration(), self.leavers.registration()];
        poll_fn(|cx| {
            registrations.iter_mut().for_each(|registration| registration.register(cx.waker()));
            if is_done(cx) { Poll::Ready(()) } else { alarm.poll(cx, Some(until)) }
        })
        .await;
    }

    /// Returns whether the graceful leave is complete.
    pub(crate) fn has_left(&self) -> bool {
        lock(&self.leave).is_complete
    }

    /// Wakes the futures that wait for a leave, if one is announced, because a handler, a call or a
    /// connection may have ended.
    #[inline]
    pub(crate) fn notice_drain(&self) {
        if self.is_announced() {
            self.leavers.wake_all();
        }
    }

    /// Keeps the report of the leave for [`Life::complete_if`].
    pub(crate) fn complete_leave(&self, report: LeaveReport) {
        lock(&self.leave).report = Some(report);
        self.leavers.wake_all();
    }

    /// Completes the leave if its connections are quiet. Returns the report from then on, or `None`
    /// if the node has ended before that.
    pub(crate) fn complete_if(&self, is_quiet: bool) -> Poll<Option<LeaveReport>> {
        let mut leave = lock(&self.leave);
        // Both must hold at once, because notifying members may open new connections.
        leave.is_complete |= is_quiet && leave.report.is_some() && !self.is_closed();
        if leave.is_complete {
            let report = leave.report;
            drop(leave);
            self.leavers.wake_all();
            return Poll::Ready(report);
        }
        if self.is_closed() { Poll::Ready(None) } else { Poll::Pending }
    }

    /// Returns `Ready` once every task of the node has ended.
    pub(crate) fn poll_ended(
        &self,
        cx: &mut Context<'_>,
        registration: &mut Registration<'_>,
    ) -> Poll<()> {
        // Register before reading the count, so that the end of the last task is not missed.
        registration.register(cx.waker());
        if self.tasks.load(Ordering::SeqCst) == 0 { Poll::Ready(()) } else { Poll::Pending }
    }
}

/// A guard that counts a task as running, so that [`Node::shutdown`](crate::Node::shutdown) waits
/// for it. Make it the task's last field, so that it is dropped after the task's sockets, handlers
/// and user files.
pub(crate) struct Alive {
    life: Arc<Life>,
}

impl Alive {
    pub(crate) fn new(life: &Arc<Life>) -> Self {
        life.tasks.fetch_add(1, Ordering::SeqCst);
        Self { life: life.clone() }
    }
}

impl Drop for Alive {
    fn drop(&mut self) {
        if self.life.tasks.fetch_sub(1, Ordering::SeqCst) == 1 {
            self.life.enders.wake_all();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    #[test]
    fn who_waits_for_a_leave_looks_again_when_a_connection_has_come_to_rest() {
        let life = Life::default();
        let mut registration = life.leavers.registration();
        registration.register(Waker::noop());
        life.notice_drain();
        assert_eq!(life.leavers.len(), 1, "the node does not leave");
        assert!(life.set_announced());
        life.notice_drain();
        assert_eq!(life.leavers.len(), 0);
    }
}
