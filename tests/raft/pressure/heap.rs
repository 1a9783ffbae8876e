//! Counts the heap of one thread, and so of one simulated cluster. Other tests run in this process
//! at the same time.
#![expect(unsafe_code, reason = "an allocator is an unsafe trait")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

thread_local! {
    static LEN: Cell<isize> = const { Cell::new(0) };
}

/// Returns the bytes that this thread has allocated, less those that it has freed.
pub(super) fn len() -> isize {
    LEN.get()
}

struct Counting;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

// SAFETY: each method passes its arguments on to `System`.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        LEN.set(LEN.get() + layout.size().cast_signed());
        // SAFETY: the caller has the same contract.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        LEN.set(LEN.get() - layout.size().cast_signed());
        // SAFETY: `System` has allocated the block, with this layout.
        unsafe { System.dealloc(block, layout) }
    }
}
