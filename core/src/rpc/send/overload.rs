//! [`Overload`]: a queue that has made calls miss their deadlines stays short
//! (`docs/protocol.md` §5.12.12).
//!
//! If more calls come than the peer can answer, a queue grows until each call spends its time in
//! it, and none succeeds. Refusing the calls that have waited long keeps the peer busy with calls
//! that can. Serving the newest call first would do so too, but would give up their order.

use alloc::collections::BinaryHeap;
use core::cmp::Reverse;
use core::time::Duration;

use crate::rpc::types::ids::CallId;
use crate::time::Instant;

/// The part of its timeout for which a call may wait in a short queue: a tenth.
const WAIT_DIVISOR: u32 = 10;

/// Calls that must begin from the queue to make up for one miss. A few handlers that hang say
/// nothing about the queue.
const MISS_WEIGHT: u32 = 32;

/// The most open calls that misses are weighed against, so nine in a row are always enough.
const OPEN_MAX: u32 = 8 * MISS_WEIGHT;

/// The misses of one queue since it was last empty, and the refusals that follow from them.
#[derive(Debug, Default)]
pub(crate) struct Overload {
    /// Weighted misses, less the calls that have begun since.
    debt: u32,
    /// The longest timeout of the calls that are refused early; zero while none is.
    timeout_max: Duration,
    /// When each such call is refused. Some have begun or ended.
    refusals: BinaryHeap<Reverse<(Instant, CallId)>>,
}

impl Overload {
    /// Whether a call has waited for longer than a short queue would have let it.
    pub(crate) fn is_long_wait(waited: Duration, timeout: Duration) -> bool {
        waited > timeout / WAIT_DIVISOR
    }

    /// A call begins from the queue.
    pub(crate) fn handle_begun(&mut self) {
        self.debt = self.debt.saturating_sub(1);
    }

    /// A call has run out of time after a long wait, beside `open` others that have begun. Returns
    /// whether each waiting call has to be [watched](Self::watch) anew.
    pub(crate) fn handle_miss(&mut self, timeout: Duration, open: u32) -> bool {
        self.debt = (self.debt + MISS_WEIGHT).min(2 * OPEN_MAX);
        let is_wider = self.debt > open.min(OPEN_MAX) && timeout > self.timeout_max;
        if is_wider {
            // With a margin, because the timeouts of nested calls differ a little.
            self.timeout_max = timeout.saturating_add(timeout / 8);
            self.refusals.clear();
        }
        is_wider
    }

    /// Sets the time at which a call that waits is refused, if it is.
    pub(crate) fn watch(&mut self, now: Instant, call: CallId, since: Instant, timeout: Duration) {
        // A batch that is about to run out of time ends with one status, and not with two.
        if timeout <= self.timeout_max && now.since(since) < timeout - timeout / 64 {
            self.refusals.push(Reverse((since + timeout / WAIT_DIVISOR, call)));
        }
    }

    /// When the next refusal may be due.
    pub(crate) fn next_at(&self) -> Option<Instant> {
        self.refusals.peek().map(|&Reverse((at, _))| at)
    }

    /// Takes out a call that is to be refused if it still waits.
    pub(crate) fn pop_due(&mut self, now: Instant) -> Option<CallId> {
        self.next_at().filter(|&at| at <= now)?;
        self.refusals.pop().map(|Reverse((_, call))| call)
    }

    /// Forgets the calls that no longer wait, once they outnumber the `waiting` others.
    pub(crate) fn sweep(&mut self, waiting: usize, is_waiting: impl Fn(CallId) -> bool) {
        if self.refusals.len() > 2 * waiting + 64 {
            self.refusals.retain(|&Reverse((_, call))| is_waiting(call));
        }
    }
}
