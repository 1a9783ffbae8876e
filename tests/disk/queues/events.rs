//! [`Events`]: the clock of a model, and its future events.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use chinwag::protocol::time::Instant;

/// A step in the life of one write.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Step {
    Call,
    GiveUp,
    Answer,
    Fail,
    /// The write, or its cancellation, reaches the leader.
    Arrive,
    Cancel,
    /// The queue's timer fires.
    Poll,
    Commit,
    Applied,
    /// The write has its versions, and reaches the local disk.
    Store,
    Stored,
    /// The write reaches the disk of another replica.
    Replicate,
    Replicated,
}

#[derive(Default)]
pub(crate) struct Events {
    pub(crate) now: Instant,
    /// The steps with the numbers of their writes, by time and then in the order of `push`.
    future: BinaryHeap<Reverse<(Instant, u64, Step, usize)>>,
    pushed: u64,
}

impl Events {
    pub(crate) fn push(&mut self, at: Instant, step: Step, write: usize) {
        self.pushed += 1;
        self.future.push(Reverse((at, self.pushed, step, write)));
    }

    pub(crate) fn pop(&mut self) -> Option<(Step, usize)> {
        let Reverse((at, _, step, write)) = self.future.pop()?;
        self.now = at;
        Some((step, write))
    }
}
