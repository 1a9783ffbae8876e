//! The lowest layer: documents, keys, limits, settings and counters.
//!
//! The [glossary](crate::glossary) defines the terms.

pub(crate) mod config;
pub(crate) mod document;
pub(crate) mod key;
pub mod limits;
pub(crate) mod range;
pub(crate) mod stats;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // No user code runs under these locks, so the guarded data is consistent even after a panic.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A flag that is set once a condition has been logged, so that the condition is logged only once
/// until it clears.
#[derive(Debug, Default)]
pub(crate) struct Logged(AtomicBool);

impl Logged {
    /// Sets the flag. Returns `true` if it was clear, in which case the caller logs the condition.
    pub(crate) fn raise(&self) -> bool {
        !self.0.swap(true, Ordering::Relaxed)
    }

    pub(crate) fn clear(&self) {
        self.0.store(false, Ordering::Relaxed);
    }
}
