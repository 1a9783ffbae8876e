//! [`Gate`]: handlers that wait to begin while too many answers wait for the socket
//! (`docs/protocol.md` §5.12.7).

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::task::{Context, Poll};

use crate::base::sync::{Bell, WaitList};

/// Closed by whoever queues an answer, and opened by the task of the link.
#[derive(Default)]
pub(crate) struct Gate {
    is_closed: AtomicBool,
    has_waiting: AtomicBool,
    waiting: WaitList,
    /// Handlers that were let through.
    admitted: AtomicU64,
}

impl Gate {
    #[inline]
    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(SeqCst)
    }

    /// Called under the lock of the link.
    #[inline]
    pub(super) fn set(&self, is_closed: bool) {
        if self.is_closed() != is_closed {
            self.is_closed.store(is_closed, SeqCst);
        }
    }

    /// Ready when the gate is open. `place` keeps the handler's place among those that wait, and
    /// has to be given to [`Gate::leave`] in the end. `bell` is that of the link.
    pub(crate) fn poll(&self, cx: &Context<'_>, place: &mut Option<u64>, bell: &Bell) -> Poll<()> {
        if !self.is_closed() {
            return Poll::Ready(());
        }
        *place = Some(self.waiting.insert(*place, cx.waker()));
        self.has_waiting.store(true, SeqCst);
        if !self.is_closed() {
            bell.ring();
        }
        Poll::Pending
    }

    pub(crate) fn leave(&self, place: u64) {
        self.waiting.remove(place);
    }

    /// Wakes one handler if the gate is open, and rings `bell` for the next. The oldest and the
    /// newest take turns, so that a single call does not wait for a whole burst before it.
    #[inline]
    pub(super) fn admit(&self, bell: &Bell) {
        if !self.has_waiting.load(SeqCst) || self.is_closed() {
            return;
        }
        self.has_waiting.store(false, SeqCst);
        if self.waiting.wake_one(self.admitted.fetch_add(1, SeqCst) % 2 == 1) {
            self.has_waiting.store(true, SeqCst);
            bell.ring();
        }
    }
}
