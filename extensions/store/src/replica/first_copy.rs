//! [`FirstCopy`]: the time in which a new replica lacks the documents of the store that it has
//! found (PROTOCOL.md §6.4.7).
//!
//! Its local reads then find nothing, which looks like a deleted key. So it refuses the calls that
//! need it, and warns a program that reads it all the same.

use std::sync::atomic::{AtomicBool, Ordering};

use chinwag::__private::Grace;

use super::Replica;
use crate::model::Logged;

#[derive(Default)]
pub(super) struct FirstCopy {
    /// Whether the replica has compared itself with a voter in this run.
    is_done: AtomicBool,
    /// Whether the program has read or watched the replica before it was ready.
    was_read: AtomicBool,
    is_read_reported: Logged,
}

impl Replica {
    /// Records a read or watch that relies on the local replica alone.
    pub(crate) fn note_local_read(&self) {
        if self.standing.is_ready() {
            return;
        }

        let is_first_read = !self.first_copy.was_read.swap(true, Ordering::Relaxed);
        if is_first_read && self.is_making_first_copy() {
            self.warn_of_early_read();
        }
    }

    /// Records that the replica has copied all documents of a voter.
    pub(crate) fn note_copied(&self) {
        self.first_copy.is_done.store(true, Ordering::Relaxed);
    }

    /// Makes the node refuse the calls that need the store exactly while the first copy runs. Also
    /// warns of a read that came before the replica found the store.
    pub(crate) fn report_first_copy(&self) {
        let is_copying = self.is_making_first_copy();
        if let Some(condition) = self.condition.get() {
            condition.set_grace(if is_copying { Grace::None } else { Grace::Usual });
        }

        if is_copying && self.first_copy.was_read.load(Ordering::Relaxed) {
            self.warn_of_early_read();
        }
    }

    fn warn_of_early_read(&self) {
        if self.first_copy.is_read_reported.raise() {
            tracing::warn!(
                target: "chinwag::store",
                local = %self.me,
                "a local read or watch can miss keys, because this replica has not copied the \
                 store yet: await `Store::ready` first",
            );
        }
    }

    fn is_making_first_copy(&self) -> bool {
        if self.standing.is_ready() || self.first_copy.is_done.load(Ordering::Relaxed) {
            return false;
        }
        self.standing.census(|census| census.needs_first_copy()).unwrap_or(false)
    }
}
