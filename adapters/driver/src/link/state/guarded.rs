//! [`Guarded`]: a link's state behind its lock, in a way that drops nothing of a user's under it.
//!
//! The drop of bytes that a user gave, of their owner that is, may do anything: call this node over
//! this very link too. So the machine drops none of them, and hands them out with the lock.

use std::ops::{Deref, DerefMut};
use std::sync::{Mutex, MutexGuard};

use super::State;
use super::calls::Calls;
use crate::base::sync::lock;

/// A link's state. The machine is only reached through [`Guarded::lock`].
pub(in crate::link) struct Guarded(Mutex<State>);

/// The state, locked. Where it is dropped, what the machine has done with is dropped too, after the
/// lock has been released.
pub(in crate::link) struct Locked<'a>(Option<MutexGuard<'a, State>>);

impl Guarded {
    pub(in crate::link) fn new(state: State) -> Self {
        Self(Mutex::new(state))
    }

    #[inline]
    pub(in crate::link) fn lock(&self) -> Locked<'_> {
        Locked(Some(lock(&self.0)))
    }

    /// Runs `change` under the lock. Every call comes here, and the drop of a [`Locked`] is not
    /// inlined.
    #[inline(always)]
    pub(in crate::link) fn with<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = lock(&self.0);
        let result = change(&mut state);
        if state.machine.has_trash() {
            drop(Locked(Some(state)));
        }
        result
    }

    /// Runs `change` on this state and on `next`. This link must have stopped taking calls before
    /// `next` was found to take them, so two links never lock each other in opposite orders.
    pub(in crate::link) fn with_next<T>(
        &self,
        next: &Self,
        change: impl FnOnce(&mut State, &mut State) -> T,
    ) -> T {
        let (result, _trash) = {
            let (mut own, mut next) = (lock(&self.0), lock(&next.0));
            (change(&mut own, &mut next), [own.machine.take_trash(), next.machine.take_trash()])
        };
        result
    }

    /// Runs `change` on the table of calls, under the lock. The machine is not touched, so there is
    /// no trash to look for, which would cost a cache miss.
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
