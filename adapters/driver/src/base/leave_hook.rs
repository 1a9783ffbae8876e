//! [`LeaveHook`]: the stages of a leave that users wait for, and the guards with which they delay
//! it (`docs/protocol.md` §4.11.5, §5.9.5).

use std::collections::BTreeMap;
use std::fmt;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use crate::base::debug_as_display;
use crate::base::streak::Streak;
use crate::base::sync::{WaitList, lock};

/// A point in a leave. The end of the node counts as the last one.
#[derive(Clone, Copy)]
pub(crate) enum Stage {
    /// The leave has begun.
    Begun = 1,
    /// The leave is announced, and new calls are refused.
    Announced,
    /// The handlers have ended, and so has the work of all guards that do not wait for this stage.
    /// The stage also begins when they have used up their part of `drain_timeout`.
    HandlersEnded,
    /// The leave waits for no guard any more.
    Over,
}

/// The latest stage of a node's leave, and its guards.
#[derive(Default)]
pub(crate) struct LeaveHook {
    /// The latest [`Stage`], or 0. It is set while `guards` is locked.
    stage: AtomicU8,
    guards: Mutex<Guards>,
    /// The wakers of the [`Leaving`] futures, which wait for a stage.
    listeners: WaitList,
    /// The polls of [`Leaving`] futures that were ready.
    ready_polls: Streak,
    /// The wakers of futures that wait for a change of the guards or of the stage.
    pub(crate) waiters: WaitList,
}

#[derive(Default)]
struct Guards {
    all: BTreeMap<u64, (String, GuardKind)>,
    next_key: u64,
}

/// The part of a leave that a guard delays.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum GuardKind {
    /// A [`LeaveGuard`] delays the announcement.
    Leave,
    /// A [`WorkGuard`] delays the announcement, and then counts like a handler.
    Work,
    /// A work guard that has called [`WorkGuard::drained`] delays only the end of the leave.
    AfterHandlers,
}

impl LeaveHook {
    /// Advances to `stage`, and wakes the futures that wait for it. Further guards are refused.
    pub(crate) fn signal(&self, stage: Stage) {
        {
            let _guards = lock(&self.guards);
            self.stage.fetch_max(stage as u8, Ordering::SeqCst);
        }
        self.listeners.wake_all();
        self.waiters.wake_all();
    }

    pub(crate) fn has_reached(&self, stage: Stage) -> bool {
        self.stage.load(Ordering::SeqCst) >= stage as u8
    }

    pub(crate) fn guard(self: &Arc<Self>, name: String) -> Result<LeaveGuard, LeaveGuardError> {
        self.add(name, GuardKind::Leave)
    }

    pub(crate) fn work_guard(self: &Arc<Self>, name: String) -> Result<WorkGuard, LeaveGuardError> {
        self.add(name, GuardKind::Work).map(WorkGuard)
    }

    fn add(self: &Arc<Self>, name: String, kind: GuardKind) -> Result<LeaveGuard, LeaveGuardError> {
        let mut guards = lock(&self.guards);
        if self.has_reached(Stage::Begun) {
            return Err(LeaveGuardError);
        }
        guards.next_key += 1;
        let key = guards.next_key;
        guards.all.insert(key, (name, kind));
        Ok(LeaveGuard { hook: self.clone(), key })
    }

    /// Returns a future that is ready from `stage` on.
    pub(crate) fn wait_for(self: &Arc<Self>, stage: Stage) -> Leaving {
        Leaving { hook: self.clone(), stage, key: None }
    }

    /// Returns whether a guard of one of these kinds is held.
    pub(crate) fn has_any(&self, kinds: &[GuardKind]) -> bool {
        lock(&self.guards).all.values().any(|(_, kind)| kinds.contains(kind))
    }

    /// Returns the names of the guards of these kinds, each with the number of its guards.
    pub(crate) fn held(&self, kinds: &[GuardKind]) -> BTreeMap<String, usize> {
        let mut held = BTreeMap::new();
        for (name, _) in lock(&self.guards).all.values().filter(|(_, kind)| kinds.contains(kind)) {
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
        self.hook.wait_for(Stage::Begun)
    }

    fn name(&self) -> String {
        lock(&self.hook.guards).all.get(&self.key).map(|(name, _)| name.clone()).unwrap_or_default()
    }
}

impl Drop for LeaveGuard {
    fn drop(&mut self) {
        lock(&self.hook.guards).all.remove(&self.key);
        self.hook.waiters.wake_all();
    }
}

impl fmt::Debug for LeaveGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("LeaveGuard").field(&self.name()).finish()
    }
}

/// Delays a leave until it is dropped, for at most `drain_timeout`. It does not keep the node
/// alive. See [`Node::work_guard`](crate::Node::work_guard).
#[must_use = "a guard delays a leave only while it is held"]
pub struct WorkGuard(LeaveGuard);

impl WorkGuard {
    /// Waits until a leave has begun or the node has ended, as
    /// [`Node::leaving`](crate::Node::leaving).
    pub fn leaving(&self) -> Leaving {
        self.0.leaving()
    }

    /// Waits until the node's handlers have ended, so that the holder can act after them, for
    /// example to flush what they have written. It can still use the cluster.
    ///
    /// It also waits for the work guards that do not wait here. The guards that do wait here act in
    /// reverse order of their creation, each after the later ones are dropped. So take the guard
    /// after adding the extensions that its holder uses, and do not await two guards in one task.
    ///
    /// From the first poll on, this guard no longer delays the announcement of the leave. Work that
    /// is stuck is not waited for in the last 2 s of `drain_timeout`, or in its last quarter if
    /// that is shorter. The wait also ends with an eviction, and with the node.
    pub async fn drained(&self) {
        let LeaveGuard { hook, key } = &self.0;
        lock(&hook.guards).all.entry(*key).and_modify(|(_, kind)| *kind = GuardKind::AfterHandlers);
        hook.waiters.wake_all();
        hook.wait_for(Stage::HandlersEnded).await;
        let mut registration = hook.waiters.registration();
        poll_fn(|cx| {
            registration.register(cx.waker());
            let guards = lock(&hook.guards);
            let mut later = guards.all.range(key + 1..);
            let has_later = later.any(|(_, (_, kind))| *kind == GuardKind::AfterHandlers);
            if has_later && !hook.has_reached(Stage::Over) {
                Poll::Pending
            } else {
                Poll::Ready(())
            }
        })
        .await;
    }
}

impl fmt::Debug for WorkGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("WorkGuard").field(&self.0.name()).finish()
    }
}

/// The future of [`Node::leaving`](crate::Node::leaving). Once it is ready, it stays ready, but
/// [yields](crate::NodeRuntime::cooperate) now and then.
#[must_use = "a future does nothing unless it is awaited"]
pub struct Leaving {
    hook: Arc<LeaveHook>,
    stage: Stage,
    /// The key of this future's waker in the hook's `listeners`, or `None` before the first poll.
    key: Option<u64>,
}

impl Future for Leaving {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        // Registered before the flag is read, so that the signal is not missed.
        self.key = Some(self.hook.listeners.insert(self.key, cx.waker()));
        let is_ready = self.hook.has_reached(self.stage);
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

/// The node gives out no guard, because its leave has begun or it has ended.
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
        assert_eq!((hook.listeners.len(), hook.has_any(&[GuardKind::Leave])), (0, false));
    }
}
