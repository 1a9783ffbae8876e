//! The fuzz targets on stable: kept inputs, their variations, and inputs that tests draw.

mod channel;
mod endpoint;
mod guest;
mod leases;
mod own_service;
mod replay;
mod stack;
mod tls_stream;
mod variations;

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Returns a guard that keeps the other tests from running, because some targets measure the heap
/// of the whole process.
fn turn() -> MutexGuard<'static, ()> {
    static TURN: Mutex<()> = Mutex::new(());
    TURN.lock().unwrap_or_else(PoisonError::into_inner)
}
