//! The mutex and the atomics of the module `sync`. The model check in `driver/wakers` compiles that
//! module with loom's types in their place.

pub(super) use std::sync::atomic::AtomicBool;
pub(super) use std::sync::{Mutex, MutexGuard};
