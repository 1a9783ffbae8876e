//! [`Call`]: the future of a call over a link.

use std::future::Future;
use std::mem::replace;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use chinwag_core::__driver::ConnectionExt;
use chinwag_core::rpc::{CallId, Code, Held, Status, StreamRef};

use super::handle::{Begun, Link};
use super::state::{Ended, State};

/// The future of an outbound call on a link. Dropping it cancels the call, and the peer drops the
/// handler.
pub(crate) struct Call {
    /// The link on which the call was made. Once the outcome is taken, the link on which it ended.
    pub(super) link: Arc<Link>,
    pub(super) id: CallId,
    /// The index of the call's entry in the link's call table; `None` once the outcome is taken.
    entry: Option<u32>,
    /// Whether any call on the link was waiting for the peer's capacity or hello just after this
    /// call was queued. If not, this call did not have to wait.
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
    /// Creates the future for a call that [`Link::begin`] has queued on `link`.
    pub(crate) fn new(link: Arc<Link>, Begun { id, entry, may_wait }: Begun) -> Self {
        Self { link, id, entry: Some(entry), may_wait }
    }

    /// Takes the outcome, or stores `waker` if there is none yet. The check is repeated because the
    /// call may have ended while the waker was cloned outside the lock. A call that has moved to
    /// another link is always polled here.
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

    /// Returns the link on which the call ended. Before the outcome is taken, returns its first
    /// link.
    pub(crate) fn link(&self) -> &Link {
        &self.link
    }

    /// Marks the call as one that continues although no task awaits it. It fails as `Overloaded` if
    /// too many such calls already wait for the peer's capacity.
    pub(crate) fn detach(&self) {
        let now = self.link.runtime.now();
        self.change(|state, id, _| state.machine.detach(now, id));
    }

    /// Ends the call as never sent if it still waits for the peer's capacity. Returns whether it
    /// did.
    pub(crate) fn withdraw(&self) -> bool {
        let now = self.link.runtime.now();
        self.change(|state, id, _| state.machine.withdraw(now, id)) == Some(true)
    }

    /// Keeps the unsent call queued when a dial fails, until its deadline or, without one, for
    /// `drain_timeout`.
    pub(crate) fn outlast_dials(&self) {
        let now = self.link.runtime.now();
        self.with_state(|state, id, _| state.machine.outlast_dials(now, id));
    }

    /// Makes the unsent call fail as soon as a dial fails, for a caller that has other peers to
    /// try.
    pub(crate) fn fail_with_dials(&self) {
        self.with_state(|state, id, _| state.machine.fail_with_dials(id));
    }

    /// Returns whether the call is still unsent, waiting for the peer's capacity. It is also `true`
    /// for a call that has ended, until its outcome is taken.
    pub(crate) fn is_waiting(&self) -> bool {
        let found = self.with_state(|state, id, _| state.machine.number_of(id).is_none());
        found.is_some_and(|(is_waiting, _)| is_waiting)
    }

    /// Locks the call's current link, and runs `work` with the call's id and entry index there.
    /// Returns the result, and that link if the call has moved. Returns `None` once the outcome is
    /// taken.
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

    /// Runs `work` as [`Call::with_state`] does, then wakes the link's task to act on the change.
    fn change<T>(&self, work: impl FnOnce(&mut State, CallId, u32) -> T) -> Option<T> {
        let (result, moved) = self.with_state(work)?;
        moved.as_ref().unwrap_or(&self.link).task_waker.wake();
        Some(result)
    }

    /// Forgets the call's entry, which the caller has freed. If the call had `moved` to another
    /// link, also frees its forwarding entry on the first link, and points `self.link` at the new
    /// one.
    fn leave_entry(&mut self, moved: Option<Arc<Link>>) {
        if let (Some(entry), Some(link)) = (self.entry.take(), moved) {
            let _forward = self.link.state.with_calls(|calls| calls.release(entry));
            self.link = link;
        }
    }

    /// Cancels the call if it is still open, and frees its entry and any unread answer.
    fn abandon(&mut self) {
        let now = self.link.runtime.now();
        let mut wakers = Vec::new();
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
        self.link.task_waker.wake();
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
