//! [`Deadlines`]: the deadlines of open outbound and inbound calls (`docs/protocol.md` §5.8.2).
//!
//! Most calls have the same timeout, so their deadlines arrive in order and go into a FIFO queue. A
//! deadline that arrives out of order goes into a heap. Removing from the middle of either needs a
//! search, and most calls end before their deadline. So an ended call's entry stays until it
//! reaches the front, or until such entries outnumber the live ones. A tree would be exact, but
//! would allocate and free a node for a lone call.

use alloc::collections::{BinaryHeap, VecDeque};
use core::cmp::Reverse;

use crate::rpc::types::ids::StreamRef;
use crate::time::Instant;

/// The capacity, in entries, that is kept allocated however few calls are open.
const KEPT: usize = 4_096;

/// The deadlines of open calls. A `StreamRef` identifies each call, also a unary one.
#[derive(Debug, Default)]
pub(crate) struct Deadlines {
    /// The deadlines that were inserted in ascending order. The others are in `heap`.
    queue: VecDeque<(Instant, StreamRef)>,
    heap: BinaryHeap<Reverse<(Instant, StreamRef)>>,
    /// The number of entries whose call is still open.
    live: usize,
}

impl Deadlines {
    /// Adds the deadline `at` for the call `due`.
    #[inline(always)]
    pub(crate) fn insert(&mut self, at: Instant, due: StreamRef) {
        self.live += 1;
        if self.queue.back().is_none_or(|&(last, _)| last <= at) {
            self.queue.push_back((at, due));
        } else {
            self.heap.push(Reverse((at, due)));
        }
    }

    /// Records that the call `ended`, which had a deadline, is over. Its entry may be removed
    /// later. `is_open` tells live entries from stale ones.
    #[inline(always)]
    pub(crate) fn remove(&mut self, ended: StreamRef, is_open: impl Fn(StreamRef) -> bool) {
        self.live = self.live.saturating_sub(1);
        if self.queue.front().is_some_and(|&(_, due)| due == ended) {
            self.queue.pop_front();
        }
        // While calls end in order, there are no stale entries to sweep.
        if self.queue.len() + self.heap.len() != self.live {
            self.sweep(is_open);
        }
        if self.queue.capacity() + self.heap.capacity() > KEPT + 8 * self.live {
            self.shrink();
        }
    }

    /// Removes stale entries from the fronts, so that `next` sees an open call. Removes all of them
    /// once they outnumber the live ones.
    #[inline(never)]
    fn sweep(&mut self, is_open: impl Fn(StreamRef) -> bool) {
        while self.queue.front().is_some_and(|&(_, due)| !is_open(due)) {
            self.queue.pop_front();
        }
        while self.heap.peek().is_some_and(|Reverse((_, due))| !is_open(*due)) {
            self.heap.pop();
        }
        if self.queue.len() + self.heap.len() > 2 * self.live + 64 {
            self.queue.retain(|&(_, due)| is_open(due));
            self.heap.retain(|Reverse((_, due))| is_open(*due));
        }
    }

    #[cold]
    fn shrink(&mut self) {
        self.queue.shrink_to_fit();
        self.heap.shrink_to_fit();
    }

    /// Returns the earliest deadline of an open call.
    pub(crate) fn next(&self) -> Option<Instant> {
        let queued = self.queue.front().map(|&(at, _)| at);
        let heaped = self.heap.peek().map(|Reverse((at, _))| *at);
        [queued, heaped].into_iter().flatten().min()
    }

    /// Removes the earliest entry and returns its call, if its deadline is at or before `now`. The
    /// call may have ended already.
    pub(crate) fn pop_due(&mut self, now: Instant) -> Option<StreamRef> {
        let heaped = self.heap.peek().map(|Reverse(entry)| *entry);

        // The earliest entry is the front of the queue or the top of the heap.
        match self.queue.front() {
            Some(&queued) if heaped.is_none_or(|heaped| queued <= heaped) => {
                let (at, due) = queued;
                if at > now {
                    return None;
                }
                self.queue.pop_front();
                Some(due)
            }
            _ => {
                let (at, due) = heaped?;
                if at > now {
                    return None;
                }
                self.heap.pop();
                Some(due)
            }
        }
    }

    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }

    /// Returns the number of entries, including those of ended calls. A test checks that it is
    /// bounded.
    #[cfg(test)]
    pub(crate) fn held(&self) -> usize {
        self.queue.len() + self.heap.len()
    }
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeSet;
    use alloc::vec::Vec;

    use super::*;
    use crate::rng::Rng;
    use crate::rpc::CallId;

    /// Compares with a sorted set: deadlines expire in time order, regardless of the order of
    /// insertion and of calls that end early.
    #[test]
    #[ignore = "slow"]
    fn what_is_due_comes_in_order() {
        for seed in 0..200 {
            let mut rng = Rng::new(seed);
            let mut deadlines = Deadlines::default();
            let mut model = BTreeSet::new();
            let mut now = 0;
            for number in 0..300 {
                now += rng.below_u64(5);
                let after = if rng.below(4) == 0 { rng.below_u64(200) } else { 100 };
                let entry = (
                    Instant::from_nanos(now + after),
                    StreamRef::Call(CallId { slot: number, serial: number }),
                );
                deadlines.insert(entry.0, entry.1);
                model.insert(entry);
                if rng.below(3) > 0 {
                    let at = rng.index(model.len());
                    let ended = *model.iter().nth(at).expect("one of them");
                    model.remove(&ended);
                    deadlines.remove(ended.1, |due| model.iter().any(|&(_, open)| open == due));
                    assert_eq!(deadlines.next(), model.first().map(|&(at, _)| at), "seed {seed}");
                }
                let mut due = Vec::new();
                while let Some(one) = deadlines.pop_due(Instant::from_nanos(now)) {
                    // Skip the entries of ended calls, as the connection does.
                    if model.iter().any(|&(_, open)| open == one) {
                        due.push(one);
                        deadlines.live -= 1;
                    }
                }
                let is_due = |&&(at, _): &&(Instant, StreamRef)| at <= Instant::from_nanos(now);
                let expected: Vec<_> = model.iter().take_while(is_due).copied().collect();
                assert_eq!(
                    due,
                    expected.iter().map(|&(_, due)| due).collect::<Vec<_>>(),
                    "seed {seed}"
                );
                model.retain(|entry| !expected.contains(entry));
            }
            assert!(deadlines.held() <= 2 * model.len() + 64);
        }
    }
}
