//! [`Twins`]: unknown operations that can take each other's place in an order. An operation is
//! *unknown* if its client never saw the outcome, for example after a timeout.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::rc::Rc;

use super::subsets::Subset;

/// The groups of equal unknown operations. The search for a linearization tries only the earliest
/// unused operation of each group.
///
/// A model's operations need not be `Eq`, so they are grouped by their `Debug` text. That text may
/// hide a difference. So a search compares the effects of twins in each state in which it tries
/// one, and starts again with [`Twins::none`] if they differ.
#[derive(Clone)]
pub(super) struct Twins {
    /// For each operation, the indices of all operations in its group, in ascending order.
    groups: Vec<Rc<[usize]>>,
}

impl Twins {
    pub(super) fn by_text(ops: impl Iterator<Item = impl Debug>) -> Self {
        let texts = Vec::from_iter(ops.map(|op| format!("{op:?}")));
        let mut by_text: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
        for (at, text) in texts.iter().enumerate() {
            by_text.entry(text).or_default().push(at);
        }

        let by_text: BTreeMap<&str, Rc<[usize]>> =
            by_text.into_iter().map(|(text, group)| (text, group.into())).collect();
        Self { groups: texts.iter().map(|text| by_text[text.as_str()].clone()).collect() }
    }

    /// Puts each of `count` operations into a group of its own.
    pub(super) fn none(count: usize) -> Self {
        Self { groups: (0..count).map(|at| Rc::from([at])).collect() }
    }

    /// Returns the group of the operation `at`, which includes `at`.
    pub(super) fn of(&self, at: usize) -> Rc<[usize]> {
        self.groups[at].clone()
    }

    /// Returns whether `at` is the first operation of its group that is not in `used`. The used
    /// operations of a group must be its first ones.
    pub(super) fn is_next(&self, at: usize, used: &Subset) -> bool {
        let group = &self.groups[at];
        group.get(group.partition_point(|twin| used.has(*twin))) == Some(&at)
    }
}
