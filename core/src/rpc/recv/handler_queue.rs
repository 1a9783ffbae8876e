//! [`HandlerQueue`]: limits the handlers of one service that run at once (`docs/protocol.md`
//! §5.12.13).

use core::num::NonZeroUsize;
use core::time::Duration;

use crate::id::NodeId;
use crate::rpc::send::overload::{Outcome, Overload, Treatment, Wait, limited_wait_max};
use crate::rpc::send::wait_queue::{WaitQueue, Waiter};
use crate::rpc::types::ids::CallId;
use crate::rpc::types::priority::Priority;
use crate::slots::Slots;
use crate::time::Instant;

/// The calls of one service, from all peers. A limited number of them run. The others wait, with
/// their peers taking turns, and give way when they can no longer finish in time.
///
/// Each call [joins](Self::join), and later either [finishes](Self::finish) or is
/// [cancelled](Self::cancel). After each of these, the driver wakes the calls that
/// [`poll_decided`](Self::poll_decided) returns. A waiting call also has a
/// [timeout](Self::poll_timeout). A driver that ignores it learns of the refusal at the call's
/// turn.
#[derive(Debug)]
pub struct HandlerQueue {
    /// The number of handlers that may still begin.
    free: usize,
    waiting: usize,
    entries: Slots<Entry>,
    serial: u32,
    waiters: WaitQueue,
    overload: Overload,
}

/// The state of a call in a [`HandlerQueue`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum HandlerState {
    /// The call waits for a running handler to end.
    Waiting,
    /// The call's handler may run.
    Running,
    /// The call cannot finish in time, and must be answered `Overloaded`.
    Refused,
}

#[derive(Debug)]
struct Entry {
    serial: u32,
    /// The number under which the call takes turns: one for each peer and priority.
    caller: u64,
    wait: Wait,
    /// The time at which the call is refused if it still waits.
    refuse_at: Option<Instant>,
    state: HandlerState,
}

impl HandlerQueue {
    /// Creates an empty queue.
    pub fn new(handlers_max: NonZeroUsize) -> Self {
        Self {
            free: handlers_max.get(),
            waiting: 0,
            entries: Slots::default(),
            serial: 0,
            waiters: WaitQueue::default(),
            overload: Overload::default(),
        }
    }

    /// Adds a call of `peer` to `method`, which has `timeout` left. `round_trip` is zero if it is
    /// unknown. Returns its id, which is valid only in this queue.
    ///
    /// The background calls of a peer take turns apart from its others, so those do not wait behind
    /// them.
    pub fn join(
        &mut self,
        now: Instant,
        peer: NodeId,
        method: &str,
        timeout: Option<Duration>,
        round_trip: Duration,
        priority: Priority,
    ) -> CallId {
        // If the number equals another peer's, the two only share their turns.
        let caller = match priority {
            Priority::Normal => peer.get(),
            Priority::Background => !peer.get(),
        };

        if self.waiting == 0 {
            self.overload.handle_first_waiter(now);
        }
        self.waiting += 1;
        self.serial = self.serial.wrapping_add(1);
        let serial = self.serial;
        let wait = Wait::at_server(method, priority, now, timeout, round_trip);
        let refuse_at = timeout.map(|timeout| now + limited_wait_max(timeout));
        let entry = Entry { serial, caller, wait, refuse_at, state: HandlerState::Waiting };
        let slot = self.entries.insert(entry);
        let call = CallId { slot, serial };
        self.enqueue(call);
        call
    }

    /// Removes a call whose handler has returned.
    pub fn finish(&mut self, now: Instant, call: CallId) {
        self.remove(now, call, Outcome::Answered);
    }

    /// Removes a call that has ended in any other way. Does nothing if it is removed already.
    pub fn cancel(&mut self, now: Instant, call: CallId) {
        let Some(&Entry { wait, .. }) = find(&self.entries, call) else { return };
        let is_late =
            wait.timeout.is_some_and(|timeout| now.since(wait.since) >= wait.usable(timeout));
        self.remove(now, call, if is_late { Outcome::DeadlineMissed } else { Outcome::Cancelled });
    }

    /// Shortens the wait of a call that must be over by `end`, as on a node that leaves.
    pub fn shorten(&mut self, now: Instant, call: CallId, end: Instant) {
        let at = now + limited_wait_max(end.since(now));
        if let Some(entry) = self.entries.get_mut(call.slot())
            && entry.serial == call.serial
        {
            entry.refuse_at = Some(entry.refuse_at.map_or(at, |earlier| earlier.min(at)));
        }
    }

    /// Returns when to call [`handle_timeout`](Self::handle_timeout) for `call`.
    pub fn poll_timeout(&self, call: CallId) -> Option<Instant> {
        find(&self.entries, call).filter(|entry| entry.state == HandlerState::Waiting)?.refuse_at
    }

    /// Refuses `call` if it has waited as long as it may.
    pub fn handle_timeout(&mut self, now: Instant, call: CallId) {
        if self.poll_timeout(call).is_some_and(|at| at <= now)
            && let Some(entry) = self.entries.get_mut(call.slot())
        {
            entry.state = HandlerState::Refused;
            self.waiting -= 1;
        }
    }

    /// Returns the next call that has stopped waiting.
    pub fn poll_decided(&mut self, now: Instant) -> Option<CallId> {
        while let Some(call) = self.overload.pop_passed_over(now) {
            self.enqueue(call);
        }
        while self.free > 0 && self.waiting > 0 {
            let (call, treatment) = self.judge_next(now)?;
            let state = match treatment {
                Treatment::Begin => HandlerState::Running,
                Treatment::Refuse => HandlerState::Refused,
                Treatment::PassOver => continue,
            };
            self.entries.get_mut(call.slot())?.state = state;
            self.waiting -= 1;
            self.free -= usize::from(state == HandlerState::Running);
            return Some(call);
        }
        None
    }

    /// Returns the state of `call`, or `None` if it has been removed.
    pub fn state(&self, call: CallId) -> Option<HandlerState> {
        find(&self.entries, call).map(|entry| entry.state)
    }

    /// Dequeues the next waiting call, and decides whether it can still finish in time. A lone call
    /// that has only just arrived begins without that check. If the queue is empty, a call that
    /// `overload` has deferred begins, also without the check.
    fn judge_next(&mut self, now: Instant) -> Option<(CallId, Treatment)> {
        let is_waiting = |call| is_waiting(&self.entries, call);
        let Some((waiter, _)) = self.waiters.next(is_waiting) else {
            let mut passed_over =
                core::iter::from_fn(|| self.overload.pop_passed_over(Instant::FAR_FUTURE));
            return Some((passed_over.find(|call| is_waiting(*call))?, Treatment::Begin));
        };
        let wait = find(&self.entries, waiter.call)?.wait;
        let treatment = match self.waiting {
            1 if wait.since == now => Treatment::Begin,
            _ => self.overload.judge(now, waiter.call, wait),
        };
        match treatment {
            Treatment::Begin => self.waiters.begin(waiter),
            Treatment::Refuse | Treatment::PassOver => self.waiters.skip(waiter),
        }
        Some((waiter.call, treatment))
    }

    fn enqueue(&mut self, call: CallId) {
        let Some(entry) = find(&self.entries, call) else { return };
        self.waiters.push(Waiter { call, caller: entry.caller, since: entry.wait.since });
        // Remove the entries of cancelled calls, which would otherwise accumulate while all
        // handlers hang.
        if self.waiters.len() > 2 * self.waiting + 64 {
            self.waiters.sweep(|call| is_waiting(&self.entries, call));
        }
    }

    fn remove(&mut self, now: Instant, call: CallId, outcome: Outcome) {
        let removed = self.entries.remove_if(call.slot, |entry| entry.serial == call.serial);
        let Some(Entry { wait, state, .. }) = removed else { return };
        let was_waiting = state == HandlerState::Waiting;
        self.waiting -= usize::from(was_waiting);
        self.free += usize::from(state == HandlerState::Running);
        self.overload.handle_outcome(now, call, was_waiting.then_some(wait), outcome);
    }
}

fn find(entries: &Slots<Entry>, call: CallId) -> Option<&Entry> {
    entries.get(call.slot()).filter(|entry| entry.serial == call.serial)
}

fn is_waiting(entries: &Slots<Entry>, call: CallId) -> bool {
    find(entries, call).is_some_and(|entry| entry.state == HandlerState::Waiting)
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;
    use crate::rng::Rng;

    /// §5.12.13.
    #[test]
    fn a_call_waits_for_half_of_its_time_or_of_the_drain() {
        let at = |secs| Instant::ZERO + Duration::from_secs(secs);
        for (timeout, drain_end, refused_at) in [
            (Some(10), None, 5),
            (Some(10), Some(30), 5),
            (Some(60), Some(30), 16),
            (None, Some(30), 16),
        ] {
            let mut queue = HandlerQueue::new(NonZeroUsize::MIN);
            let timeout = timeout.map(Duration::from_secs);
            let calls = [(); 2].map(|()| {
                queue.join(
                    at(0),
                    NodeId::new(1),
                    "method",
                    timeout,
                    Duration::ZERO,
                    Priority::Normal,
                )
            });
            assert_eq!(queue.poll_decided(at(0)), Some(calls[0]));
            drain_end.into_iter().for_each(|end| queue.shorten(at(2), calls[1], at(end)));
            assert_eq!(calls.map(|call| queue.poll_timeout(call)), [None, Some(at(refused_at))]);
            for (now, second) in
                [(refused_at - 1, HandlerState::Waiting), (refused_at, HandlerState::Refused)]
            {
                calls.into_iter().for_each(|call| queue.handle_timeout(at(now), call));
                assert_eq!(
                    calls.map(|call| queue.state(call)),
                    [HandlerState::Running, second].map(Some)
                );
            }
        }
    }

    /// §5.12.13. One call arrives each millisecond, and is cancelled at the age of 40 ms.
    #[test]
    fn exactly_the_limit_runs_while_calls_wait_and_nothing_adds_up() {
        for seed in 0..12 {
            let mut rng = Rng::new(seed);
            let limit = NonZeroUsize::new(3).unwrap();
            let mut queue = HandlerQueue::new(limit);
            let mut now = Instant::ZERO;
            let mut calls = Vec::new();
            let patience = Duration::from_millis(40);
            for _ in 0..1_000 {
                now = now + Duration::from_millis(1);
                let peer = NodeId::new(rng.below_u64(4));
                let timeout = (seed % 2 == 0).then_some(patience);
                calls.push((
                    queue.join(now, peer, "method", timeout, Duration::ZERO, Priority::Normal),
                    now + patience,
                ));
                calls.retain(|&(call, cancel_at)| {
                    let is_running = queue.state(call) == Some(HandlerState::Running);
                    if is_running && rng.below_u64(24) < seed {
                        queue.finish(now, call);
                    } else if cancel_at <= now && !(is_running && seed < 2) {
                        queue.cancel(now, call);
                    }
                    queue.state(call).is_some()
                });
                while queue.poll_decided(now).is_some() {}
                let count =
                    |state| calls.iter().filter(|it| queue.state(it.0) == Some(state)).count();
                let running = count(HandlerState::Running);
                assert_eq!(running, (running + count(HandlerState::Waiting)).min(limit.get()));
                assert!(queue.waiters.len() < 150);
            }
        }
    }
}
