//! [`ReadPace`]: the number of keys that one read of a page asks the storage for
//! (PROTOCOL.md §6.1.9).
//!
//! Suppose that A's storage has its own `get_some`, runs one call at a time, and needs 10 ms for
//! each key. B asks A for a page of 1,024 keys. One read of them all would take 10 s, and the
//! writes that wait behind it would fail. But a small fixed limit would waste calls on a fast
//! storage.
//!
//! So the limit is the number of keys that the storage, at its latest speed, reads in a sixteenth
//! of `timeout`.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use crate::model::limits::BATCH_MAX;
use crate::storage::READ_MAX;

/// A limit of keys, which starts at `READ_MAX` and stays between that and `BATCH_MAX`.
pub(crate) struct ReadPace {
    keys_max: AtomicUsize,
    /// The time that one read should take at most.
    time_max: Duration,
}

impl ReadPace {
    /// Creates the limit for a store with this `timeout`.
    pub(super) fn new(timeout: Duration) -> Self {
        Self { keys_max: AtomicUsize::new(READ_MAX), time_max: timeout / 16 }
    }

    pub(crate) fn keys_max(&self) -> usize {
        self.keys_max.load(Ordering::Relaxed)
    }

    /// Records that a read of `keys` keys `took` this time.
    pub(crate) fn note_read(&self, keys: usize, took: Duration) {
        // A quick read below the limit says little about larger ones.
        if keys < self.keys_max() && took <= self.time_max {
            return;
        }

        let fitting = keys as u128 * self.time_max.as_nanos() / took.as_nanos().max(1);
        let keys_max = usize::try_from(fitting).unwrap_or(BATCH_MAX).clamp(READ_MAX, BATCH_MAX);
        self.keys_max.store(keys_max, Ordering::Relaxed);
    }
}
