//! [`Call`]: the future of a call over a link.

use std::future::Future;
use std::mem::replace;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use chinwag_core::rpc::{CallId, Code, Held, Status, StreamRef};

use super::handle::{Begun, Link};
use super::state::Ended;

/// A call that was begun. Dropping it cancels, and the handler feels it.
pub(crate) struct Call {
    pub(super) link: Arc<Link>,
    pub(super) id: CallId,
    /// `None` once the outcome is taken.
    entry: Option<u32>,
    /// Whether it may have had to wait for room when it was begun.
    pub(crate) may_wait: bool,
}

impl Future for Call {
    type Output = Ended;

    #[inline(always)]
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Ended> {
        let entry = self.entry.expect("a finished call is not polled again");
        let mut will_wake = false;
        let ended = self.link.state.with_calls(|calls| {
            calls.take(entry).or_else(|| {
                will_wake = calls.will_wake(entry, cx.waker());
                None
            })
        });
        match ended {
            Some(ended) => {
                self.entry = None;
                Poll::Ready(ended)
            }
            None if will_wake => Poll::Pending,
            None => self.poll_with_new_waker(entry, cx.waker().clone()),
        }
    }
}

impl Call {
    /// The call that [`Link::begin`] began.
    pub(crate) fn new(link: Arc<Link>, Begun { id, entry, may_wait }: Begun) -> Self {
        Self { link, id, entry: Some(entry), may_wait }
    }

    /// Looks again, since the call may have ended while the waker was cloned under no lock.
    fn poll_with_new_waker(&mut self, entry: u32, waker: Waker) -> Poll<Ended> {
        let mut waker = Some(waker);
        let ended = self.link.state.with_calls(|calls| {
            calls.take(entry).or_else(|| {
                calls.swap_waker(entry, &mut waker);
                None
            })
        });
        let Some(ended) = ended else { return Poll::Pending };
        self.entry = None;
        Poll::Ready(ended)
    }

    /// The connection it was made on.
    pub(crate) fn link(&self) -> &Link {
        &self.link
    }

    /// Nobody waits for it any more: it ends if too many such calls wait for room.
    pub(crate) fn detach(&self) {
        let now = self.link.runtime.now();
        self.link.state.lock().machine.detach(now, self.id);
        self.link.bell.ring();
    }

    /// Ends it as never sent if it still waits for room. Returns whether it did.
    pub(crate) fn withdraw(&self) -> bool {
        let now = self.link.runtime.now();
        let is_withdrawn = { self.link.state.lock().machine.withdraw(now, self.id) };
        self.link.bell.ring();
        is_withdrawn
    }

    /// Whether it still waits for room.
    pub(crate) fn is_waiting(&self) -> bool {
        self.link.state.lock().machine.number_of(self.id).is_none()
    }

    /// Whether the connection it was made on takes no more calls.
    pub(crate) fn is_leaving(&self) -> bool {
        self.link.is_leaving()
    }

    /// Gives up a call whose outcome was not taken.
    fn abandon(&self, entry: u32) {
        let (now, mut wakers) = (self.link.runtime.now(), Vec::new());
        let _released = {
            let mut state = self.link.state.lock();
            let mut released = state.calls.release(entry);
            if let Some(call) = released.call {
                state.machine.cancel(now, call);
                let cancelled = Status::new(Code::Cancelled, "the call was dropped");
                state.end_stream(now, StreamRef::Call(call), Some(&cancelled), &mut wakers);
                state.used_at = now.mono;
            }
            state.machine.release(now, replace(&mut released.held, Held::NOTHING));
            released
        };
        wakers.into_iter().for_each(Waker::wake);
        self.link.bell.ring();
    }
}

impl Drop for Call {
    #[inline]
    fn drop(&mut self) {
        if let Some(entry) = self.entry {
            self.abandon(entry);
        }
    }
}
