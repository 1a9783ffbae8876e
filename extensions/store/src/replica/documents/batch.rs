//! [`WriteBatch`]: the values of a local write, and the callers that wait for them.
//!
//! A write gets its versions in a task of the node, which outlives its caller. Suppose that a user
//! on A puts `k = 1`, gives up, and then puts `k = 2` successfully. If the first write got its
//! version only now, that version would be the greater one, and 1 would replace 2.
//!
//! The invariant is that a value gets its version only while its caller waits (PROTOCOL.md §6.2.6).
//! So a batch has a weak handle to each caller. When it gets its versions, it leaves out the
//! *cancelled* values, whose callers have stopped waiting.

use std::sync::Weak;

use chinwag::Bytes;

use crate::model::key::Key;

pub(crate) struct WriteBatch {
    /// The keys and their new values. `None` deletes its key.
    pub(crate) values: Vec<(Key, Option<Bytes>)>,
    pub(crate) callers: Callers,
    /// The limit of keyspaces. The write may create its keyspace only if there are fewer.
    pub(crate) keyspaces_max: usize,
}

/// Handles that live while the callers of a batch wait.
pub(crate) enum Callers {
    /// One caller has written all values.
    One(Weak<()>),
    /// The batch combines concurrent writes of single keys, so each value has its own caller.
    Each(Vec<Weak<()>>),
}

impl WriteBatch {
    /// Removes the values whose callers have stopped waiting, and returns their positions in
    /// ascending order.
    pub(super) fn remove_cancelled(&mut self) -> Vec<usize> {
        let positions = 0..self.values.len();
        let cancelled =
            Vec::from_iter(positions.filter(|position| self.callers.has_cancelled(*position)));

        // Removing from the back keeps the other positions valid.
        for position in cancelled.iter().rev() {
            self.values.remove(*position);
        }
        cancelled
    }
}

impl Callers {
    /// Returns whether the caller of the value at `position` has stopped waiting.
    fn has_cancelled(&self, position: usize) -> bool {
        let caller = match self {
            Self::One(caller) => caller,
            Self::Each(callers) => &callers[position],
        };
        caller.strong_count() == 0
    }
}
