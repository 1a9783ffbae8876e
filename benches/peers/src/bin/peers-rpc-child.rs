//! The child process of the bench `rpc`, which counts its allocations.

use std::alloc::System;

use chinwag_benches::rpc;
use chinwag_peer_benches::rpc::PEERS;
use stats_alloc::StatsAlloc;

#[global_allocator]
static ALLOCATOR: StatsAlloc<System> = StatsAlloc::system();

fn main() {
    rpc::child::main(&PEERS, &ALLOCATOR);
}
