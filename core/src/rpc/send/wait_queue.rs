//! [`WaitQueue`]: a queue of calls that wait for capacity, served round-robin by caller
//! (`docs/protocol.md` §5.12.2).

use alloc::collections::{BTreeMap, VecDeque};

use crate::rpc::types::ids::CallId;
use crate::time::Instant;

/// The queue entry of a call that waits for capacity.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Waiter {
    pub(crate) call: CallId,
    /// The id of the client or handler that made the call.
    pub(crate) caller: u64,
    pub(crate) since: Instant,
}

/// Calls that wait for capacity. Callers are served round-robin, and each caller's calls in order.
///
/// The queue is not told when a call is cancelled. Stale entries are skipped when they reach the
/// front, or removed by `sweep`.
#[derive(Debug, Default)]
pub(crate) struct WaitQueue {
    /// All entries, oldest first. Some calls may have ended or begun already.
    by_age: VecDeque<Waiter>,
    /// Each caller's entries, oldest first. Every entry is also in `by_age`.
    callers: BTreeMap<u64, CallerQueue>,
    /// The round-robin order: a map from turn number to caller id. The lowest turn goes next.
    turns: BTreeMap<u64, u64>,
    next_turn: u64,
}

#[derive(Debug)]
struct CallerQueue {
    turn: u64,
    calls: VecDeque<Waiter>,
}

impl WaitQueue {
    /// Returns the number of entries, including those of calls that no longer wait.
    pub(crate) fn len(&self) -> usize {
        self.by_age.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_age.is_empty()
    }

    /// Appends a call behind the other calls of its caller. A new caller gets the last turn.
    pub(crate) fn push(&mut self, waiter: Waiter) {
        self.by_age.push_back(waiter);
        let turns = &mut self.turns;
        let next_turn = &mut self.next_turn;
        let queue = self.callers.entry(waiter.caller).or_insert_with(|| {
            let turn = *next_turn;
            *next_turn += 1;
            turns.insert(turn, waiter.caller);
            CallerQueue { turn, calls: VecDeque::new() }
        });
        queue.calls.push_back(waiter);
    }

    /// Returns the call to begin next (the oldest of the caller whose turn it is), and the oldest
    /// call overall. Removes neither, but drops front entries for which `is_waiting` is false.
    pub(crate) fn next(&mut self, is_waiting: impl Fn(CallId) -> bool) -> Option<(Waiter, Waiter)> {
        let oldest = loop {
            let oldest = *self.by_age.front()?;
            if is_waiting(oldest.call) {
                break oldest;
            }
            self.pop_oldest();
        };
        loop {
            let (_, caller) = self.turns.first_key_value()?;
            let next = *self.callers.get(caller)?.calls.front()?;
            if is_waiting(next.call) {
                return Some((next, oldest));
            }
            self.pop_of(next.caller);
        }
    }

    /// Dequeues `waiter`, which must be its caller's oldest call, and moves that caller to the end
    /// of the rotation.
    pub(crate) fn begin(&mut self, waiter: Waiter) {
        self.pop_of(waiter.caller);
        if let Some(queue) = self.callers.get_mut(&waiter.caller) {
            self.turns.remove(&queue.turn);
            queue.turn = self.next_turn;
            self.turns.insert(self.next_turn, waiter.caller);
            self.next_turn += 1;
        }
    }

    /// Dequeues `waiter`, which must be its caller's oldest call, but keeps that caller's place in
    /// the rotation. Otherwise a caller with a backlog would spend every turn on a call that is too
    /// late, and none of its calls would begin.
    pub(crate) fn skip(&mut self, waiter: Waiter) {
        self.pop_of(waiter.caller);
    }

    /// Removes and returns the oldest entry, whose call may no longer be waiting.
    pub(crate) fn pop_oldest(&mut self) -> Option<Waiter> {
        let oldest = self.by_age.pop_front()?;
        let first = self.callers.get(&oldest.caller).and_then(|queue| queue.calls.front());
        if first.is_some_and(|first| first.call == oldest.call) {
            self.pop_of(oldest.caller);
        }
        Some(oldest)
    }

    /// Removes the oldest entry of `caller`. A caller without entries leaves the rotation.
    fn pop_of(&mut self, caller: u64) {
        let Some(queue) = self.callers.get_mut(&caller) else { return };
        queue.calls.pop_front();
        if queue.calls.is_empty() {
            self.turns.remove(&queue.turn);
            self.callers.remove(&caller);
        }
    }

    /// Removes the entries for which `is_waiting` is false.
    pub(crate) fn sweep(&mut self, is_waiting: impl Fn(CallId) -> bool) {
        self.by_age.retain(|waiter| is_waiting(waiter.call));
        let turns = &mut self.turns;
        self.callers.retain(|_, queue| {
            queue.calls.retain(|waiter| is_waiting(waiter.call));
            if queue.calls.is_empty() {
                turns.remove(&queue.turn);
            }
            !queue.calls.is_empty()
        });
    }

    /// Returns all entries, oldest first, including those of calls that no longer wait.
    pub(crate) fn iter(&self) -> impl Iterator<Item = Waiter> {
        self.by_age.iter().copied()
    }

    /// Returns the time at which the oldest entry began to wait. Its call may no longer be waiting.
    pub(crate) fn oldest_since(&self) -> Option<Instant> {
        Some(self.by_age.front()?.since)
    }
}

#[cfg(test)]
mod tests;
