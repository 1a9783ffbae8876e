//! The child process of the bench `share`, which counts its allocations.

use std::alloc::System;

use chinwag_benches::share;
use stats_alloc::StatsAlloc;

#[global_allocator]
static ALLOCATOR: StatsAlloc<System> = StatsAlloc::system();

fn main() {
    share::child::main(&ALLOCATOR);
}
