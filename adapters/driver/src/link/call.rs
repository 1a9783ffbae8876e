//! [`Call`]: the future of a call over a link.

use std::future::Future;
use std::mem::replace;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use chinwag_core::rpc::{CallId, Code, Held, Status, StreamRef};

use super::handle::{Begun, Link};
use super::state::{Ended, State};

/// A call that was begun. Dropping it cancels, and the handler feels it.
pub(crate) struct Call {
    /// The link that it was made on; once the outcome is taken, the one that it ended on.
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
            None => self.poll_with_new_waker(cx.waker().clone()),
        }
    }
}

impl Call {
    /// The call that [`Link::begin`] began.
    pub(crate) fn new(link: Arc<Link>, Begun { id, entry, may_wait }: Begun) -> Self {
        Self { link, id, entry: Some(entry), may_wait }
    }

    /// Looks again, since the call may have ended while the waker was cloned under no lock. A call
    /// that has moved is always polled here.
    fn poll_with_new_waker(&mut self, waker: Waker) -> Poll<Ended> {
        let mut waker = Some(waker);
        let found = self.with_state(|state, _, entry| {
            if state.calls.has_ended(entry) {
                return Some(state.calls.release(entry));
            }
            state.calls.swap_waker(entry, &mut waker);
            None
        });
        let Some((Some(released), moved)) = found else { return Poll::Pending };
        self.leave_entry(moved);
        Poll::Ready(released.ended.expect("checked under the lock"))
    }

    /// The connection that it has ended on.
    pub(crate) fn link(&self) -> &Link {
        &self.link
    }

    /// Nobody waits for it any more: it ends if too many such calls wait for room.
    pub(crate) fn detach(&self) {
        let now = self.link.runtime.now();
        self.change(|state, id, _| state.machine.detach(now, id));
    }

    /// Ends it as never sent if it still waits for room. Returns whether it did.
    pub(crate) fn withdraw(&self) -> bool {
        let now = self.link.runtime.now();
        self.change(|state, id, _| state.machine.withdraw(now, id)) == Some(true)
    }

    /// Lets it wait through failed dials.
    pub(crate) fn outlast_dials(&self) {
        let now = self.link.runtime.now();
        self.with_state(|state, id, _| state.machine.outlast_dials(now, id));
    }

    /// Lets it end with any dial that fails.
    pub(crate) fn fail_with_dials(&self) {
        self.with_state(|state, id, _| state.machine.fail_with_dials(id));
    }

    /// Whether it still waits for room.
    pub(crate) fn is_waiting(&self) -> bool {
        let found = self.with_state(|state, id, _| state.machine.number_of(id).is_none());
        found.is_some_and(|(is_waiting, _)| is_waiting)
    }

    /// Locks the link that the call is on, and runs `work` with the call's id and entry there. Also
    /// returns that link if the call has moved. `None` once the outcome is taken.
    fn with_state<T>(
        &self,
        work: impl FnOnce(&mut State, CallId, u32) -> T,
    ) -> Option<(T, Option<Arc<Link>>)> {
        let entry = self.entry?;
        let mut state = self.link.state.lock();
        let Some(forward) = state.calls.forward(entry) else {
            return Some((work(&mut state, self.id, entry), None));
        };
        drop(state);
        let (result, link) = Link::follow(&forward, work);
        Some((result, Some(link)))
    }

    /// [`Call::with_state`] for a change that the link's task has to see.
    fn change<T>(&self, work: impl FnOnce(&mut State, CallId, u32) -> T) -> Option<T> {
        let (result, moved) = self.with_state(work)?;
        moved.as_ref().unwrap_or(&self.link).bell.ring();
        Some(result)
    }

    /// The call's entry is released. If that was on another link, so is the one on the first.
    fn leave_entry(&mut self, moved: Option<Arc<Link>>) {
        if let (Some(entry), Some(link)) = (self.entry.take(), moved) {
            let _forward = self.link.state.with_calls(|calls| calls.release(entry));
            self.link = link;
        }
    }

    /// Gives up a call whose outcome was not taken.
    fn abandon(&mut self) {
        let (now, mut wakers) = (self.link.runtime.now(), Vec::new());
        let found = self.with_state(|state, _, entry| {
            let mut released = state.calls.release(entry);
            if let Some(call) = released.call {
                state.machine.cancel(now, call);
                let cancelled = Status::new(Code::Cancelled, "the call was dropped");
                state.end_stream(now, StreamRef::Call(call), Some(&cancelled), &mut wakers);
                state.used_at = now.mono;
            }
            state.machine.release(now, replace(&mut released.held, Held::NOTHING));
            released
        });
        let Some((_released, moved)) = found else { return };
        self.leave_entry(moved);
        wakers.into_iter().for_each(Waker::wake);
        self.link.bell.ring();
    }
}

impl Drop for Call {
    #[inline]
    fn drop(&mut self) {
        if self.entry.is_some() {
            self.abandon();
        }
    }
}
