//! The child process of the bench `membership`, which counts its allocations.

use std::alloc::System;

use chinwag_benches::membership;
use stats_alloc::StatsAlloc;

#[global_allocator]
static ALLOCATOR: StatsAlloc<System> = StatsAlloc::system();

fn main() {
    membership::child::main(&membership::Peers::default(), &ALLOCATOR);
}
