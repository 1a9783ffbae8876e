//! Which ended operations an order has placed, and which may come next. The cost of both depends on
//! the number of overlapping operations, and not on the length of the history.
//!
//! Operations are numbered in the order in which they began.

use std::ops::Range;

/// A set of placed operations: all below `next`, except those in `skipped`.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Placed {
    /// The number after the highest placed one.
    next: usize,
    /// In rising order.
    skipped: Vec<usize>,
}

impl Placed {
    pub(super) fn len(&self) -> usize {
        self.next - self.skipped.len()
    }

    /// Returns this set with the operation `at` added.
    pub(super) fn with(&self, at: usize) -> Self {
        let still_skipped = self.skipped.iter().copied().filter(|other| *other != at);
        Self { next: self.next.max(at + 1), skipped: still_skipped.chain(self.next..at).collect() }
    }
}

/// The moments at which the operations began and ended.
pub(super) struct Spans {
    all: Vec<Range<usize>>,
    /// For each operation, the earliest end of it and all later ones.
    first_ends: Vec<usize>,
}

impl Spans {
    pub(super) fn new(all: Vec<Range<usize>>) -> Self {
        let mut first_ends = Vec::from_iter(all.iter().map(|span| span.end));
        for at in (1..all.len()).rev() {
            first_ends[at - 1] = first_ends[at - 1].min(first_ends[at]);
        }
        Self { all, first_ends }
    }

    /// Returns the earliest end of an operation that is not placed. An operation that began after
    /// that cannot come next.
    pub(super) fn first_end(&self, placed: &Placed) -> usize {
        let of_later = self.first_ends.get(placed.next).copied().unwrap_or(usize::MAX);
        placed.skipped.iter().map(|at| self.all[*at].end).fold(of_later, usize::min)
    }

    /// Returns the operations that may come next, in rising order.
    pub(super) fn candidates(&self, placed: &Placed) -> impl DoubleEndedIterator<Item = usize> {
        let first_end = self.first_end(placed);
        let begun = self.all.partition_point(|span| span.start < first_end);

        // A skipped operation began before a placed one, and so is always in time.
        placed.skipped.iter().copied().chain(placed.next..begun)
    }
}
