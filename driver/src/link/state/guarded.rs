//! [`Guarded`]: the mutex around a link's state. It drops user buffers only after unlocking.
//!
//! Dropping a user's buffer can run any code, even a call over this same link. So the state machine
//! collects the buffers that it no longer needs (its *trash*), and this module drops them.

use std::ops::{Deref, DerefMut};
use std::sync::{Mutex, MutexGuard};

use chinwag_core::__driver::ConnectionExt;

use super::State;
use super::calls::Calls;
use crate::base::sync::lock;

/// The mutex around a link's state. Access such as [`Guarded::lock`] drops the user buffers that
/// the state machine has discarded only after unlocking, since their drop can run any code.
pub(in crate::link) struct Guarded(Mutex<State>);

/// The lock guard of a link's state. Its drop first unlocks, then drops the user buffers that the
/// state machine has discarded.
pub(in crate::link) struct Locked<'a>(Option<MutexGuard<'a, State>>);

impl Guarded {
    pub(in crate::link) fn new(state: State) -> Self {
        Self(Mutex::new(state))
    }

    #[inline]
    pub(in crate::link) fn lock(&self) -> Locked<'_> {
        Locked(Some(lock(&self.0)))
    }

    /// Runs `change` under the lock, then drops discarded user buffers after unlocking. Every call
    /// takes this path, so it avoids the drop of a [`Locked`], which is not inlined, when it can.
    #[inline(always)]
    pub(in crate::link) fn with<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = lock(&self.0);
        let result = change(&mut state);
        if state.machine.has_trash() {
            drop(Locked(Some(state)));
        }
        result
    }

    /// Locks this state and `next`, and runs `change` on both. This link must have stopped taking
    /// calls before `next` was found usable. That rule keeps two links from locking each other in
    /// opposite orders.
    pub(in crate::link) fn with_next<T>(
        &self,
        next: &Self,
        change: impl FnOnce(&mut State, &mut State) -> T,
    ) -> T {
        let (result, _trash) = {
            let mut own = lock(&self.0);
            let mut next = lock(&next.0);
            (change(&mut own, &mut next), [own.machine.take_trash(), next.machine.take_trash()])
        };
        result
    }

    /// Runs `change` on the call table under the lock. It leaves the state machine untouched, so it
    /// skips the check for discarded user buffers, which would cost a cache miss.
    #[inline(always)]
    pub(in crate::link) fn with_calls<T>(&self, change: impl FnOnce(&mut Calls) -> T) -> T {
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
