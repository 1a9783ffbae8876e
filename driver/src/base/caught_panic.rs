//! The flag by which the simulator learns that chinwag has caught a panic of user code.

use std::cell::Cell;

thread_local! {
    static HAS_CAUGHT_PANIC: Cell<bool> = const { Cell::new(false) };
}

/// Records that a panic of the program's code was caught on this thread. Call it after a
/// `catch_unwind` has caught one, so that the simulator fails the seed. It has no other effect.
#[cold]
pub fn record_caught_panic() {
    HAS_CAUGHT_PANIC.set(true);
}

/// Returns whether [`record_caught_panic`] was called on this thread since the last call.
pub fn take_caught_panic() -> bool {
    HAS_CAUGHT_PANIC.take()
}
