//! [`Leave`]: a node's [`Drain`] and its guards, shared between threads.

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::Poll;

use chinwag_core::__driver::drain::{Drain, Guards, Phase};
use chinwag_core::rpc;
use chinwag_core::time::Instant;

use crate::base::streak::Streak;
use crate::base::sync::{WaitList, lock};

pub(crate) struct Leave {
    /// A copy of the phase of `LeaveState::drain`, so that calls can read the phase without a lock.
    phase: AtomicU8,
    state: Mutex<LeaveState>,
    /// The wakers of the futures that wait for a phase.
    pub(super) listeners: WaitList,
    /// Counts the ready polls of `Leaving` futures, so that a loop over one yields now and then.
    pub(super) ready_polls: Streak,
    /// The wakers of the futures that also wait for guards, handlers, calls or connections.
    pub(crate) waiters: WaitList,
}

pub(crate) struct LeaveState {
    pub(crate) drain: Drain,
    pub(crate) guards: GuardTable,
    /// The result of the announcement, once the members have acknowledged it or it has timed out.
    pub(crate) report: Option<LeaveReport>,
}

impl Leave {
    pub(crate) fn new(config: &rpc::Config) -> Self {
        let drain = Drain::new(config);
        let guards = GuardTable::default();
        Self {
            phase: AtomicU8::new(drain.phase() as u8),
            state: Mutex::new(LeaveState { drain, guards, report: None }),
            listeners: WaitList::default(),
            ready_polls: Streak::default(),
            waiters: WaitList::default(),
        }
    }

    #[inline]
    pub(crate) fn has_reached(&self, phase: Phase) -> bool {
        self.phase.load(Ordering::SeqCst) >= phase as u8
    }

    /// Runs `work` under the lock, then copies the drain's phase to `phase`. Wakes no future.
    pub(crate) fn with<T>(&self, work: impl FnOnce(&mut LeaveState) -> T) -> T {
        let mut state = lock(&self.state);
        let result = work(&mut state);
        self.phase.store(state.drain.phase() as u8, Ordering::SeqCst);
        result
    }

    pub(crate) fn guards(&self) -> Guards {
        lock(&self.state).guards.summary()
    }

    /// Removes the guard with this key, and wakes the futures that may have waited for it.
    pub(super) fn release(&self, key: u64) {
        self.with(|state| state.guards.remove(key));
        self.waiters.wake_all();
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        lock(&self.state).drain.deadline()
    }

    pub(crate) fn report(&self) -> Option<LeaveReport> {
        lock(&self.state).report
    }

    pub(crate) fn handle_acknowledged(&self, report: LeaveReport) {
        self.with(|state| {
            state.drain.handle_acknowledged();
            state.report = Some(report);
        });
        self.waiters.wake_all();
    }

    /// Wakes `waiters` if the leave has been announced. Call this when a handler, a call or a
    /// connection may have ended.
    #[inline]
    pub(crate) fn notice_work(&self) {
        if self.has_reached(Phase::Announced) {
            self.waiters.wake_all();
        }
    }

    /// Wakes every future, because the phase has changed or the node has ended.
    pub(crate) fn wake_all(&self) {
        self.listeners.wake_all();
        self.waiters.wake_all();
    }

    /// Waits until `is_done` returns `true`. Calls `is_done` again whenever the leave or its
    /// unfinished work changes.
    pub(crate) async fn wait_until(&self, is_done: impl Fn() -> bool) {
        let mut registration = self.waiters.registration();
        poll_fn(|cx| {
            registration.register(cx.waker());
            if is_done() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}

/// The result of a leave.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LeaveReport {
    /// The number of members that acknowledged the leave.
    pub acked: u32,
    /// The number of acknowledgements wanted. `acked` is lower if the leave timed out.
    pub needed: u32,
}

impl LeaveReport {
    pub(crate) fn new(acked: u32, needed: u32) -> Self {
        Self { acked, needed }
    }
}

/// The part of a leave that a guard delays.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum GuardKind {
    /// A leave guard delays the announcement.
    Leave,
    /// A work guard delays the announcement. After that, the leave waits for the guard as it does
    /// for a running handler.
    Work,
    /// A work guard that a handler or a critical task has taken during the leave. The leave waits
    /// for it as for a running handler, but is announced regardless. Otherwise a steady flow of
    /// calls would delay the announcement that stops those calls.
    OfHandler,
    /// A work guard that waits for the handlers delays only the end of the leave.
    AfterHandlers,
    /// Like `AfterHandlers`, but the holder also waits for the work guards of the kinds above
    /// (`WorkGuard::drained_late`).
    Late,
    /// Like `AfterHandlers`, but the holder also waits for the `Late` guards
    /// (`WorkGuard::drained_last`).
    Last,
}

/// The guards that are held. Later guards have greater keys.
#[derive(Default)]
pub(crate) struct GuardTable {
    by_key: BTreeMap<u64, Guard>,
    /// The rank and key of each guard.
    order: BTreeSet<(Rank, u64)>,
    last_key: u64,
}

struct Guard {
    name: String,
    owner: Owner,
    rank: Rank,
}

/// The owner of a guard.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Owner {
    /// The program or an extension has asked for the guard.
    User,
    /// An extension has declared that its work may be cut off (`WorkGuard::best_effort`).
    BestEffort,
    /// The guard stands for a running critical task.
    CriticalTask,
}

/// The rank of a guard in the order of a leave.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    pub(super) kind: GuardKind,
    /// The order among the guards that wait for the handlers, of which the greatest acts first. It
    /// is the guard's key, or for a critical task the key of the guard that the task awaits. It is
    /// 0 for `WorkGuardExt::drained_finally`.
    pub(super) turn: u64,
}

impl GuardTable {
    pub(super) fn add(&mut self, name: String, kind: GuardKind, owner: Owner) -> u64 {
        self.last_key += 1;
        let key = self.last_key;
        let rank = Rank { kind, turn: key };
        self.by_key.insert(key, Guard { name, owner, rank });
        self.order.insert((rank, key));
        key
    }

    pub(super) fn remove(&mut self, key: u64) {
        if let Some(guard) = self.by_key.remove(&key) {
            self.order.remove(&(guard.rank, key));
        }
    }

    pub(super) fn move_to(&mut self, key: u64, rank: Rank) {
        if let Some(guard) = self.by_key.get_mut(&key) {
            self.order.remove(&(guard.rank, key));
            self.order.insert((rank, key));
            guard.rank = rank;
        }
    }

    pub(super) fn set_owner(&mut self, key: u64, owner: Owner) {
        if let Some(guard) = self.by_key.get_mut(&key) {
            guard.owner = owner;
        }
    }

    pub(super) fn name(&self, key: u64) -> Option<&String> {
        self.by_key.get(&key).map(|guard| &guard.name)
    }

    /// Returns the greatest turn among the guards of this kind.
    pub(crate) fn latest(&self, kind: GuardKind) -> Option<u64> {
        let first = (Rank { kind, turn: 0 }, 0);
        let last = (Rank { kind, turn: u64::MAX }, u64::MAX);
        self.order.range(first..=last).next_back().map(|(rank, _)| rank.turn)
    }

    pub(crate) fn summary(&self) -> Guards {
        let has = |kind| self.latest(kind).is_some();
        let mut guards = Guards::default();
        guards.before_announcement = has(GuardKind::Leave) || has(GuardKind::Work);
        guards.with_handlers = has(GuardKind::Work) || has(GuardKind::OfHandler);
        guards.after_handlers = has(GuardKind::AfterHandlers);
        guards.late = has(GuardKind::Late);
        guards.last = has(GuardKind::Last);
        guards
    }

    /// Returns the names of the guards of these kinds, each with the number of its guards.
    pub(crate) fn count_by_name(&self, kinds: &[GuardKind]) -> BTreeMap<String, usize> {
        self.count_if(|guard| kinds.contains(&guard.rank.kind))
    }

    /// Returns the names of the running critical tasks, each with the number of its tasks.
    pub(crate) fn count_tasks(&self) -> BTreeMap<String, usize> {
        self.count_if(|guard| guard.owner == Owner::CriticalTask)
    }

    /// Returns the names of the work guards whose work must not be cut off, each with their number.
    pub(crate) fn count_users_work(&self) -> BTreeMap<String, usize> {
        self.count_if(|guard| guard.owner == Owner::User && guard.rank.kind != GuardKind::Leave)
    }

    fn count_if(&self, is_counted: impl Fn(&Guard) -> bool) -> BTreeMap<String, usize> {
        let mut counts = BTreeMap::new();
        for guard in self.by_key.values().filter(|guard| is_counted(guard)) {
            *counts.entry(guard.name.clone()).or_default() += 1;
        }
        counts
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use chinwag_core::__driver::drain::OpenWork;

    use super::*;

    impl Leave {
        /// Enters [`Phase::Announced`] without acting on it.
        pub(crate) fn skip_to_announcement(&self) {
            self.with(|state| state.drain.leave(Instant::ZERO));
            let phase = self.with(|it| it.drain.poll_phase(Instant::ZERO, &OpenWork::default()));
            assert_eq!(phase, Some(Phase::Announced));
        }
    }

    #[test]
    fn the_end_of_work_wakes_only_an_announced_leave() {
        let leave = Leave::new(&rpc::Config::default());
        let mut registration = leave.waiters.registration();
        registration.register(Waker::noop());
        leave.notice_work();
        assert_eq!(leave.waiters.len(), 1, "the node does not leave");
        leave.skip_to_announcement();
        leave.notice_work();
        assert_eq!(leave.waiters.len(), 0);
    }
}
