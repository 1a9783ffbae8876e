//! [`Overload`]: sheds load from a queue whose calls miss their deadlines (`docs/protocol.md`
//! §5.12.12).
//!
//! If calls arrive faster than the peer answers, the queue grows until every call times out in it.
//! Refusing the calls that have waited long keeps the peer busy with calls that can still succeed.
//! Serving the newest call first would do that too, but would lose their order.

use alloc::collections::BinaryHeap;
use core::cmp::Reverse;
use core::time::Duration;

use crate::rpc::types::ids::CallId;
use crate::time::Instant;

/// A call may wait in an overloaded queue for its timeout divided by this number.
const WAIT_DIVISOR: u32 = 10;

/// The number of calls that must begin from the queue to cancel out one missed deadline. So a few
/// hanging handlers do not trigger load shedding.
const MISS_WEIGHT: u32 = 32;

/// The cap on the threshold (the number of calls in progress) that the overload score must exceed
/// before load is shed. So nine missed deadlines in a row always trigger shedding.
const OPEN_MAX: u32 = 8 * MISS_WEIGHT;

/// The load-shedding state of one queue of calls: the deadlines missed since it was last empty, and
/// the calls to refuse early.
#[derive(Debug, Default)]
pub(crate) struct Overload {
    /// The overload score: `MISS_WEIGHT` for each missed deadline, minus 1 for each call that
    /// began.
    debt: u32,
    /// The longest timeout of the calls that load shedding refuses early. Zero while no load is
    /// shed.
    timeout_max: Duration,
    /// The calls to refuse early, by the time of refusal. Some may have begun or ended since.
    refusals: BinaryHeap<Reverse<(Instant, CallId)>>,
}

impl Overload {
    /// Returns whether a call has `waited` for more than a tenth of its `timeout`.
    pub(crate) fn is_long_wait(waited: Duration, timeout: Duration) -> bool {
        waited > timeout / WAIT_DIVISOR
    }

    /// Lowers the overload score by one, for a call that left the queue and began.
    pub(crate) fn handle_begun(&mut self) {
        self.debt = self.debt.saturating_sub(1);
    }

    /// Raises the overload score for a call that missed its deadline after a long wait. `open` is
    /// the number of calls in progress.
    ///
    /// Returns `true` if load shedding starts or extends to longer timeouts. Every waiting call
    /// must then be [watched](Self::watch) again.
    pub(crate) fn handle_miss(&mut self, timeout: Duration, open: u32) -> bool {
        self.debt = (self.debt + MISS_WEIGHT).min(2 * OPEN_MAX);
        let is_wider = self.debt > open.min(OPEN_MAX) && timeout > self.timeout_max;
        if is_wider {
            // Add a margin, because the timeouts of nested calls differ a little.
            self.timeout_max = timeout.saturating_add(timeout / 8);
            self.refusals.clear();
        }
        is_wider
    }

    /// Schedules the refusal of `call` for a tenth of its `timeout` after `since`, if calls with
    /// that timeout are being shed.
    pub(crate) fn watch(&mut self, now: Instant, call: CallId, since: Instant, timeout: Duration) {
        // Skip calls that are about to expire, so that a batch of them all fails with the same
        // status.
        if timeout <= self.timeout_max && now.since(since) < timeout - timeout / 64 {
            self.refusals.push(Reverse((since + timeout / WAIT_DIVISOR, call)));
        }
    }

    /// Returns the time of the earliest scheduled refusal. Its call may no longer be waiting.
    pub(crate) fn next_at(&self) -> Option<Instant> {
        self.refusals.peek().map(|&Reverse((at, _))| at)
    }

    /// Removes and returns a call whose refusal is due. The call may no longer be waiting.
    pub(crate) fn pop_due(&mut self, now: Instant) -> Option<CallId> {
        self.next_at().filter(|&at| at <= now)?;
        self.refusals.pop().map(|Reverse((_, call))| call)
    }

    /// Purges the refusals of calls that no longer wait, once there are far more refusals than
    /// `waiting` calls.
    pub(crate) fn sweep(&mut self, waiting: usize, is_waiting: impl Fn(CallId) -> bool) {
        if self.refusals.len() > 2 * waiting + 64 {
            self.refusals.retain(|&Reverse((_, call))| is_waiting(call));
        }
    }
}
