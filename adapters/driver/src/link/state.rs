//! [`Guarded`]: a link's state behind its lock, in a way that drops nothing of a user's under it.
//!
//! The drop of bytes that a user gave, of their owner that is, may do anything: call this node over
//! this very link too. So the machine drops none of them, and hands them out with the lock.

use std::ops::{Deref, DerefMut};
use std::sync::{Mutex, MutexGuard};

use chinwag_core::rpc::RequestError;
use chinwag_core::time::{Instant, Now};

use super::calls::Calls;
use super::handle::{Link, State};
use crate::base::sync::lock;

/// A link's state. The machine is only reached through [`Guarded::lock`].
pub(super) struct Guarded(Mutex<State>);

/// The state, locked. Where it is dropped, what the machine has done with is dropped too, after the
/// lock has been released.
pub(super) struct Locked<'a>(Option<MutexGuard<'a, State>>);

impl Guarded {
    pub(super) fn new(state: State) -> Self {
        Self(Mutex::new(state))
    }

    #[inline]
    pub(super) fn lock(&self) -> Locked<'_> {
        Locked(Some(lock(&self.0)))
    }

    /// Runs `change` on the table of calls, under the lock. The machine is not touched, so there is
    /// no trash to look for, which would cost a cache miss.
    #[inline(always)]
    pub(super) fn with_calls<T>(&self, change: impl FnOnce(&mut Calls) -> T) -> T {
        change(&mut lock(&self.0).calls)
    }
}

impl Deref for Locked<'_> {
    type Target = State;

    fn deref(&self) -> &State {
        self.0.as_deref().expect("it is locked until it is dropped")
    }
}

impl DerefMut for Locked<'_> {
    fn deref_mut(&mut self) -> &mut State {
        self.0.as_deref_mut().expect("it is locked until it is dropped")
    }
}

impl Drop for Locked<'_> {
    #[inline]
    fn drop(&mut self) {
        if self.machine.has_trash() {
            self.drop_trash();
        }
    }
}

impl Locked<'_> {
    #[inline(never)]
    fn drop_trash(&mut self) {
        let _trash = self.machine.take_trash();
        self.0 = None;
    }
}

impl Link {
    /// Refuses calls and one-way messages from now on. Returns whether some were accepted before.
    /// Both happen under one lock, because another thread may have found the link a moment ago.
    pub(super) fn refuse_calls(&self) -> bool {
        let mut state = self.state.lock();
        state.refuses_calls = true;
        state.machine.calls_open() > 0 || state.machine.mailbox().accepted > 0
    }

    /// Accepts calls again: membership holds the peer's run now.
    pub(super) fn accept_calls(&self) {
        self.state.lock().refuses_calls = false;
    }

    /// Returns when anything last came from the peer.
    pub(crate) fn last_received(&self) -> Instant {
        self.state.lock().machine.last_received()
    }

    /// Returns since when it has carried neither call nor gossip, or `None` while it is busy.
    pub(super) fn idle_since(&self) -> Option<Instant> {
        (!self.is_busy(false)).then(|| self.state.lock().used_at)
    }
}

impl State {
    /// The peer's hello has come, and the machine has queued what waited for it.
    pub(super) fn connected(&mut self, now: Now) {
        self.trouble = None;
        self.lacks_mailbox = !self.machine.has_reports();
        if self.is_to_go_away {
            self.machine.go_away(now);
        }
    }

    /// Fails if the caller has to look for another link (docs/protocol.md §4.9.5).
    pub(super) fn admit_call(&self) -> Result<(), RequestError> {
        if self.refuses_calls { Err(RequestError::GoingAway) } else { Ok(()) }
    }
}
