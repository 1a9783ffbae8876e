//! [`Changing`]: the keys in which the storage may be ahead of the index.
//!
//! A write reaches the storage before the index. Suppose that a put of `k` is between the two, and
//! a scan shows its value. A later get finds the previous document in the read cache, and the index
//! still has that version. The user would see `k` go back in time.
//!
//! So a key counts as *changing* from before its write begins until the index has the result, and
//! reads of such a key skip the cache. Keys share a fixed number of atomic counters, so no lock is
//! needed. A collision only sends a read to the storage.

use std::mem::DropGuard;
use std::sync::atomic::{AtomicU32, Ordering};

use crate::model::key::Key;
use crate::model::range::hash_of;

const COUNTERS: u16 = 4_096;

/// The numbers of running writes, by the hashes of their keys.
pub(super) struct Changing(Vec<AtomicU32>);

impl Changing {
    pub(super) fn new() -> Self {
        Self((0..COUNTERS).map(|_| AtomicU32::new(0)).collect())
    }

    /// Counts the keys of `entries` as changing, until the result is dropped.
    pub(super) fn begin<T>(&self, entries: &[(Key, T)]) -> impl Drop + use<'_, T> {
        let counters = Vec::from_iter(entries.iter().map(|(key, _)| self.counter(key)));
        for counter in &counters {
            counter.fetch_add(1, Ordering::SeqCst);
        }

        DropGuard::new(counters, |counters| {
            for counter in counters {
                counter.fetch_sub(1, Ordering::SeqCst);
            }
        })
    }

    /// Returns whether a write of `key` is running, or of another key with the same counter.
    pub(super) fn may_have(&self, key: &Key) -> bool {
        self.counter(key).load(Ordering::SeqCst) > 0
    }

    fn counter(&self, key: &Key) -> &AtomicU32 {
        let position = hash_of(key) % u64::from(COUNTERS);
        &self.0[usize::try_from(position).expect("it is small")]
    }
}
