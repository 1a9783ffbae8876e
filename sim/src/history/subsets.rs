//! Sets of unknown operations, by their numbers.

use std::collections::BTreeSet;

/// The most sets that a new set is compared with. A model whose operations are never overwritten,
/// such as a counter, reaches a point with thousands of sets, none of which contains another.
const COMPARED_MAX: usize = 64;

/// A set with one bit for each operation.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Subset(Vec<u64>);

impl Subset {
    /// Returns an empty set for the numbers below `count`.
    pub(super) fn empty(count: usize) -> Self {
        Self(vec![0; count.div_ceil(64)])
    }

    pub(super) fn has(&self, at: usize) -> bool {
        self.0[at / 64] >> (at % 64) & 1 == 1
    }

    /// Returns this set with the operation `at` added.
    pub(super) fn with(&self, at: usize) -> Self {
        let mut words = self.0.clone();
        words[at / 64] |= 1 << (at % 64);
        Self(words)
    }

    fn is_within(&self, other: &Self) -> bool {
        self.0.iter().zip(&other.0).all(|(own, others)| own & !others == 0)
    }
}

/// The sets with which a search has reached one point.
#[derive(Default)]
pub(super) struct Subsets {
    /// Up to [`COMPARED_MAX`] sets, none of which contains another.
    compared: Vec<Subset>,
    /// The sets that did not fit into `compared`. They rule out only an equal set.
    others: BTreeSet<Subset>,
}

impl Subsets {
    /// Adds `new` and returns `true`, unless it is known to contain an earlier set.
    pub(super) fn insert(&mut self, new: &Subset) -> bool {
        if self.compared.iter().any(|old| old.is_within(new)) || self.others.contains(new) {
            return false;
        }

        self.compared.retain(|old| !new.is_within(old));
        if self.compared.len() < COMPARED_MAX {
            self.compared.push(new.clone());
        } else {
            self.others.insert(new.clone());
        }
        true
    }
}
