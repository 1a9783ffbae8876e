//! [`LeaveHook`]: the first phase of a leave, in which the node still works and waits for the
//! holders of [`LeaveGuard`]s (`docs/protocol.md` §4.11.5).

use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use crate::base::debug_as_display;
use crate::base::streak::Streak;
use crate::base::sync::{Registration, WaitList, lock};

/// The first phase of a graceful leave: a signal that the leave has begun, and the guards that
/// delay its announcement to the cluster.
#[derive(Default)]
pub(crate) struct LeaveHook {
    /// Whether a leave has begun or the node has ended. It is set while `guards` is locked.
    is_signalled: AtomicBool,
    guards: Mutex<Guards>,
    /// The wakers of the [`Leaving`] futures, which wait for the leave to begin.
    listeners: WaitList,
    /// The polls of [`Leaving`] futures that were ready.
    ready_polls: Streak,
    /// The waker of the task that waits until all guards are dropped.
    pub(crate) waiters: WaitList,
}

#[derive(Default)]
struct Guards {
    names: BTreeMap<u64, String>,
    next_key: u64,
}

impl LeaveHook {
    /// Refuses further guards, and makes every [`Leaving`] future ready.
    pub(crate) fn signal(&self) {
        {
            let _guards = lock(&self.guards);
            self.is_signalled.store(true, Ordering::SeqCst);
        }
        self.listeners.wake_all();
    }

    pub(crate) fn guard(self: &Arc<Self>, name: String) -> Result<LeaveGuard, LeaveGuardError> {
        let mut guards = lock(&self.guards);
        if self.is_signalled.load(Ordering::SeqCst) {
            return Err(LeaveGuardError);
        }
        guards.next_key += 1;
        let key = guards.next_key;
        guards.names.insert(key, name);
        Ok(LeaveGuard { hook: self.clone(), key })
    }

    pub(crate) fn leaving(self: &Arc<Self>) -> Leaving {
        Leaving { hook: self.clone(), key: None }
    }

    pub(crate) fn is_guarded(&self) -> bool {
        !lock(&self.guards).names.is_empty()
    }

    /// Returns `Ready` once all leave guards are dropped. `registration` must belong to
    /// [`Self::waiters`].
    pub(crate) fn poll_unguarded(
        &self,
        cx: &mut Context<'_>,
        registration: &mut Registration<'_>,
    ) -> Poll<()> {
        registration.register(cx.waker());
        if self.is_guarded() { Poll::Pending } else { Poll::Ready(()) }
    }

    /// Returns the number of leave guards currently held under each name.
    pub(crate) fn held(&self) -> BTreeMap<String, usize> {
        let mut held = BTreeMap::new();
        for name in lock(&self.guards).names.values() {
            *held.entry(name.clone()).or_default() += 1;
        }
        held
    }
}

/// Delays the announcement of a leave until it is dropped, for at most
/// [`LEAVE_GUARD_WAIT_MAX`](crate::limits::LEAVE_GUARD_WAIT_MAX). It does not keep the node alive.
/// See [`Node::leave_guard`](crate::Node::leave_guard).
#[must_use = "a guard delays a leave only while it is held"]
pub struct LeaveGuard {
    hook: Arc<LeaveHook>,
    key: u64,
}

impl LeaveGuard {
    /// Waits until a leave has begun or the node has ended, as
    /// [`Node::leaving`](crate::Node::leaving).
    pub fn leaving(&self) -> Leaving {
        self.hook.leaving()
    }
}

impl Drop for LeaveGuard {
    fn drop(&mut self) {
        let was_last = {
            let mut guards = lock(&self.hook.guards);
            guards.names.remove(&self.key);
            guards.names.is_empty()
        };
        if was_last {
            self.hook.waiters.wake_all();
        }
    }
}

impl fmt::Debug for LeaveGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = lock(&self.hook.guards).names.get(&self.key).cloned().unwrap_or_default();
        f.debug_tuple("LeaveGuard").field(&name).finish()
    }
}

/// The future of [`Node::leaving`](crate::Node::leaving). Once it is ready, it stays ready, but
/// [yields](crate::NodeRuntime::cooperate) now and then.
#[must_use = "a future does nothing unless it is awaited"]
pub struct Leaving {
    hook: Arc<LeaveHook>,
    /// The key of this future's waker in the hook's `listeners`, or `None` before the first poll.
    key: Option<u64>,
}

impl Future for Leaving {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        // Registered before the flag is read, so that the signal is not missed.
        self.key = Some(self.hook.listeners.insert(self.key, cx.waker()));
        let is_ready = self.hook.is_signalled.load(Ordering::SeqCst);
        if is_ready { self.hook.ready_polls.poll_extend(cx) } else { Poll::Pending }
    }
}

impl Drop for Leaving {
    fn drop(&mut self) {
        if let Some(key) = self.key {
            self.hook.listeners.remove(key);
        }
    }
}

impl fmt::Debug for Leaving {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Leaving").finish_non_exhaustive()
    }
}

/// The error for a [`LeaveGuard`] requested after the node has begun to leave or has ended.
#[derive(Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[error("it is too late for a leave guard: the node is leaving, or has ended")]
pub struct LeaveGuardError;

debug_as_display!(LeaveGuardError);

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    #[test]
    fn dropped_guards_and_futures_leave_nothing_behind() {
        let (hook, cx) = (Arc::<LeaveHook>::default(), &mut Context::from_waker(Waker::noop()));
        for _ in 0..100 {
            let guard = hook.guard("lease".into()).expect("no leave has begun");
            assert!(Pin::new(&mut guard.leaving()).poll(cx).is_pending());
        }
        assert_eq!((hook.listeners.len(), hook.is_guarded()), (0, false));
    }
}
