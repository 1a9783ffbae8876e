//! [`ChangeCounter`]: counts the changes of a replica's state, and wakes its watchers.

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use tokio::sync::Notify;

use crate::wait_until;

/// The number of commands and snapshots that have changed the state in this run of the replica.
#[derive(Default)]
pub(crate) struct ChangeCounter {
    count: AtomicU64,
    /// tokio's `watch` would wake the watchers in a random order, which no simulation can repeat.
    changed: Notify,
}

impl ChangeCounter {
    /// Counts one change. Call it from the state machine's task, so that a query there reads the
    /// count of its own state.
    pub(crate) fn note(&self) {
        self.count.fetch_add(1, SeqCst);
        self.changed.notify_waiters();
    }

    pub(crate) fn count(&self) -> u64 {
        self.count.load(SeqCst)
    }

    /// Waits until the count is above `seen`.
    pub(crate) async fn after(&self, seen: u64) {
        wait_until(&self.changed, || self.count() > seen).await;
    }
}
