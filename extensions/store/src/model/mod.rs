//! The lowest layer: documents, keys, limits, settings and counters.

pub(crate) mod config;
pub(crate) mod document;
pub(crate) mod key;
pub mod limits;
pub(crate) mod range;
pub(crate) mod stats;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // No user code runs under these locks, so what they guard is whole even after a panic.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Whether the log has said that a condition holds, so that it says so once.
#[derive(Debug, Default)]
pub(crate) struct Logged(AtomicBool);

impl Logged {
    /// Notes that the condition holds, and returns whether that is news.
    pub(crate) fn raise(&self) -> bool {
        !self.0.swap(true, Ordering::Relaxed)
    }

    pub(crate) fn clear(&self) {
        self.0.store(false, Ordering::Relaxed);
    }
}
