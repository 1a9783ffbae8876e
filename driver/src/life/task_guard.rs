//! [`TaskGuard`]: makes a leave wait for a critical task (`docs/protocol.md` §5.9.5).
//!
//! A critical task counts like an open handler. If it awaited the end of the handlers, it would
//! wait for itself. So [`WorkGuard::drained`](crate::cluster::WorkGuard::drained) looks up the task
//! that polls it, and moves that task's guard to its own place in the leave.
//!
//! A work guard can be moved into a task unseen. So that a task has held one shows only when the
//! task drops it, which it does at the latest when it returns.

use std::cell::RefCell;
use std::mem::DropGuard;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use chinwag_core::__driver::drain::Phase;

use crate::life::leave::{GuardKind, Owner};
use crate::life::lifecycle::Life;

thread_local! {
    static CURRENT: RefCell<Option<Arc<TaskGuard>>> = const { RefCell::new(None) };
}

/// The work guard of a critical task.
pub(crate) struct TaskGuard {
    life: Arc<Life>,
    pub(super) key: u64,
    /// Whether the task has waited until the handlers had ended. Only that task uses the flag.
    has_drained: AtomicBool,
    /// Whether the leave has ended a wait of the task for readiness.
    is_interrupted: AtomicBool,
    /// Whether the task has dropped a work guard since that wait ended, or else in its latest poll.
    has_dropped_guard: AtomicBool,
}

impl TaskGuard {
    /// Returns a guard. It has no effect if the leave has already stopped waiting for guards.
    pub(crate) fn new(life: &Arc<Life>, name: &str) -> Arc<Self> {
        let key = life.leave.with(|state| {
            let is_leaving = life.leave.has_reached(Phase::Begun);
            let kind = if is_leaving { GuardKind::OfHandler } else { GuardKind::Work };
            state.guards.add(name.to_owned(), kind, Owner::CriticalTask)
        });
        Arc::new(Self {
            life: life.clone(),
            key,
            has_drained: AtomicBool::new(false),
            is_interrupted: AtomicBool::new(false),
            has_dropped_guard: AtomicBool::new(false),
        })
    }

    /// Returns the guard of the task that this thread polls, if that is a critical task of the node
    /// with this `life`.
    pub(crate) fn current(life: &Arc<Life>) -> Option<Arc<Self>> {
        let current = CURRENT.try_with(|current| current.borrow().clone()).ok()??;
        Arc::ptr_eq(&current.life, life).then_some(current)
    }

    /// Runs `poll` with this guard as the current one.
    pub(crate) fn enter<T>(self: &Arc<Self>, poll: impl FnOnce() -> T) -> T {
        if !self.is_interrupted.load(Relaxed) {
            self.has_dropped_guard.store(false, Relaxed);
        }

        let outer = CURRENT.replace(Some(self.clone()));
        let _restore = DropGuard::new(outer, |outer| CURRENT.set(outer));
        poll()
    }

    pub(super) fn handle_drained(&self) {
        self.has_drained.store(true, Relaxed);
    }

    /// Records that the leave has ended the task's wait for readiness.
    pub(crate) fn handle_interrupted(&self) {
        if !self.is_interrupted.swap(true, Relaxed) {
            self.has_dropped_guard.store(false, Relaxed);
        }
    }

    pub(super) fn handle_work_guard_dropped(&self) {
        self.has_dropped_guard.store(true, Relaxed);
    }

    /// Returns whether the task, which has ended, held a work guard when the leave interrupted it.
    pub(crate) fn has_held_work_guard(&self) -> bool {
        self.has_dropped_guard.load(Relaxed)
    }

    /// Returns whether the task has begun its last work, after the handlers.
    pub(crate) fn has_drained(&self) -> bool {
        self.has_drained.load(Relaxed)
    }
}

impl Drop for TaskGuard {
    fn drop(&mut self) {
        self.life.leave.release(self.key);
    }
}
