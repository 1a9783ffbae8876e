//! The guards with which users delay a leave, and the future with which they wait for it
//! (`docs/protocol.md` §4.11.5, §5.9.5).

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use chinwag_core::__driver::drain::Phase;

use crate::base::debug_as_display;
use crate::life::leave::{GuardKind, GuardTable, Owner, Rank};
use crate::life::lifecycle::Life;
use crate::life::task_guard::TaskGuard;

/// Delays the announcement of a leave until it is dropped, for at most
/// [`LEAVE_GUARD_WAIT_MAX`](crate::limits::LEAVE_GUARD_WAIT_MAX). It does not keep the node alive.
/// See [`Node::leave_guard`](crate::Node::leave_guard).
#[must_use = "a guard delays a leave only while it is held"]
pub struct LeaveGuard {
    life: Arc<Life>,
    key: u64,
}

impl LeaveGuard {
    pub(crate) fn new(
        life: &Arc<Life>,
        name: String,
        kind: GuardKind,
    ) -> Result<Self, LeaveGuardError> {
        let too_late =
            if kind == GuardKind::OfHandler { Phase::HandlersEnded } else { Phase::Begun };

        // The phase is checked under the lock, so that the leave cannot pass it without seeing the
        // guard.
        let key = life.leave.with(|state| {
            if life.has_reached_or_ended(too_late) {
                return None;
            }
            Some(state.guards.add(name, kind, Owner::User))
        });
        Ok(Self { life: life.clone(), key: key.ok_or(LeaveGuardError)? })
    }

    /// Waits until a leave has begun or the node has ended, as
    /// [`Node::leaving`](crate::Node::leaving).
    pub fn leaving(&self) -> Leaving {
        Leaving::new(&self.life, Phase::Begun)
    }

    fn name(&self) -> String {
        self.life.leave.with(|state| state.guards.name(self.key).cloned()).unwrap_or_default()
    }
}

impl Drop for LeaveGuard {
    fn drop(&mut self) {
        self.life.leave.release(self.key);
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
pub struct WorkGuard(pub(crate) LeaveGuard);

impl WorkGuard {
    /// Waits until a leave has begun or the node has ended, as
    /// [`Node::leaving`](crate::Node::leaving).
    pub fn leaving(&self) -> Leaving {
        self.0.leaving()
    }

    /// Waits until the node's handlers have ended, so that the holder can act after them, for
    /// example to flush what they have written. It can still use the cluster.
    ///
    /// It also waits for the work guards that are still at work. The guards that wait here act in
    /// reverse order of their creation, each after the later ones are dropped. So take the guard
    /// after adding the extensions that its holder uses, and do not await two guards in one task.
    /// If a lease outlasts the first 5 s of the leave, or half of `drain_timeout` if that is less,
    /// all these guards act before the extensions end, except in the reserved time below.
    ///
    /// A [critical task](crate::Node::spawn_critical) can await this itself. From the first poll
    /// on, that task no longer counts as work, and keeps this guard's turn until it ends. A
    /// critical task that lets another task await this, and joins that task, waits for itself.
    ///
    /// A worker that handlers feed through a channel should work until this returns. If it waited
    /// for the channel to close, it would hold the leave, because the service keeps the sender.
    /// Take the guard before you spawn the worker, because the leave may have begun by the task's
    /// first poll. If one worker feeds another, start the receiving one first, so that it ends
    /// last. A crash still loses whatever a worker has not saved.
    ///
    /// It waits for the node's unary calls to itself for at most a third of `drain_timeout`, and
    /// for its streams to itself only if they have a deadline. It ignores those that begin after
    /// the announcement. So feed a worker only from handlers and critical tasks, and not from a
    /// plain task that calls its own node.
    ///
    /// From the first poll on, this guard no longer delays the announcement of the leave. Work that
    /// is stuck is not waited for in the last 2 s of `drain_timeout`, or in its last quarter if
    /// that is shorter. The wait also ends with an eviction, and with the node.
    pub async fn drained(&self) {
        let is_turn = |guards: &GuardTable| {
            let is_latest = |kind| guards.latest(kind) <= Some(self.0.key);
            is_latest(GuardKind::AfterHandlers)
                && (is_latest(GuardKind::Last) || self.awaits_late_guard(guards))
        };
        self.await_turn(self.rank(GuardKind::AfterHandlers), is_turn).await;
    }

    /// Waits like [`WorkGuard::drained`], and also until the node's leases have ended, or the
    /// reserved end of `drain_timeout` begins. While a lease is held, earlier guards act first.
    ///
    /// It is for an extension that sends what others have written, such as the store. Its holder
    /// must not keep a lease meanwhile, because this waits for the lease's end.
    pub async fn drained_last(&self) {
        self.await_last(self.0.key).await;
    }

    /// Waits as a guard of the kind `Last` with this `turn`.
    async fn await_last(&self, turn: u64) {
        let is_turn = |guards: &GuardTable| {
            let latest =
                guards.latest(GuardKind::AfterHandlers).max(guards.latest(GuardKind::Last));
            latest <= Some(turn) && !self.awaits_late_guard(guards)
        };
        self.await_turn(Rank { kind: GuardKind::Last, turn }, is_turn).await;
    }

    /// Returns the guard's rank among those of `kind`, by the order of their creation.
    fn rank(&self, kind: GuardKind) -> Rank {
        Rank { kind, turn: self.0.key }
    }

    /// Returns whether guards of the kind `Last` must still wait for a guard of the kind `Late`.
    fn awaits_late_guard(&self, guards: &GuardTable) -> bool {
        guards.summary().late && !self.0.life.leave.has_reached(Phase::GuardsEnded)
    }

    /// Changes the guard to `rank`, and waits until the handlers have ended and `is_turn` holds.
    /// The wait also ends when the leave stops waiting for work.
    async fn await_turn(&self, rank: Rank, is_turn: impl Fn(&GuardTable) -> bool) {
        let LeaveGuard { life, key } = &self.0;
        // A critical task counts as a handler, so it would wait for itself unless its guard moved
        // too.
        let task = TaskGuard::current(life).map(|task| task.key);
        life.leave.with(|state| {
            state.guards.move_to(*key, rank);
            if let Some(task) = task {
                state.guards.move_to(task, rank);
            }
        });
        life.leave.waiters.wake_all();

        Leaving::new(life, Phase::HandlersEnded).await;
        let is_over = || life.has_reached_or_ended(Phase::WorkEnded);
        let has_turn = || life.leave.with(|state| is_turn(&state.guards));
        life.leave.wait_until(|| is_over() || has_turn()).await;

        if let Some(task) = TaskGuard::current(life) {
            task.handle_drained();
        }
    }
}

/// The methods of a [`WorkGuard`] that only extensions need.
pub trait WorkGuardExt {
    /// Returns this guard, which now fails no [`Node::run`](crate::Node::run) if its work is cut
    /// off. It is for an extension whose last work needs other nodes, which may be gone.
    #[must_use]
    fn best_effort(self) -> Self;

    /// Waits until the handlers have ended and every guard that awaits [`WorkGuard::drained`] is
    /// dropped, even an earlier one. It is for a resource that their holders may use, such as a
    /// lease. No part of `drain_timeout` is reserved for it.
    fn drained_late(&self) -> impl Future<Output = ()> + Send;

    /// Waits until every other guard is dropped, except those that wait here: they act together. It
    /// is for work that may be left out, and so must take no time from other work.
    fn drained_finally(&self) -> impl Future<Output = ()> + Send;
}

impl WorkGuardExt for WorkGuard {
    fn best_effort(self) -> Self {
        let LeaveGuard { life, key } = &self.0;
        life.leave.with(|state| state.guards.set_owner(*key, Owner::BestEffort));
        self
    }

    async fn drained_late(&self) {
        let is_turn = |guards: &GuardTable| {
            let others = guards.summary();
            !others.with_handlers && !others.after_handlers
        };
        self.await_turn(self.rank(GuardKind::Late), is_turn).await;
    }

    async fn drained_finally(&self) {
        // Keys begin at 1, so every other guard has a greater turn.
        self.await_last(0).await;
    }
}

impl Drop for WorkGuard {
    fn drop(&mut self) {
        if let Some(task) = TaskGuard::current(&self.0.life) {
            task.handle_work_guard_dropped();
        }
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
    life: Arc<Life>,
    phase: Phase,
    /// The key of this future's waker in the leave's `listeners`, from the first poll on.
    key: Option<u64>,
}

impl Leaving {
    /// Returns a future that is ready from `phase` on, or once the node has ended.
    pub(crate) fn new(life: &Arc<Life>, phase: Phase) -> Self {
        Self { life: life.clone(), phase, key: None }
    }
}

impl Future for Leaving {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        // Registered before the phase is read, so that the signal is not missed.
        self.key = Some(self.life.leave.listeners.insert(self.key, cx.waker()));
        let is_ready = self.life.has_reached_or_ended(self.phase);
        if is_ready { self.life.leave.ready_polls.poll_extend(cx) } else { Poll::Pending }
    }
}

impl Drop for Leaving {
    fn drop(&mut self) {
        if let Some(key) = self.key {
            self.life.leave.listeners.remove(key);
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
        let life = Life::new(&chinwag_core::rpc::Config::default());
        let cx = &mut Context::from_waker(Waker::noop());
        for _ in 0..100 {
            let guard = LeaveGuard::new(&life, "lease".into(), GuardKind::Leave).expect("in time");
            assert!(Pin::new(&mut guard.leaving()).poll(cx).is_pending());
        }
        assert_eq!(
            (life.leave.listeners.len(), life.leave.guards().before_announcement),
            (0, false)
        );
    }
}
