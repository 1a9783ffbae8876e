//! The child process of `cargo bench --bench membership`. It is separate so that its counting
//! allocator does not slow the timed measurements.
//!
//! `membership-child MAKE MEMBERS` prints the heap bytes that a machine holds for each member it
//! knows.

use std::alloc::System;

use chinwag_benches::membership::Make;
use clap::Parser;
use stats_alloc::{Region, StatsAlloc};

#[global_allocator]
static ALLOCATOR: StatsAlloc<System> = StatsAlloc::system();

#[derive(Parser)]
struct Args {
    make: String,
    members: u64,
}

#[expect(clippy::print_stdout, reason = "what it is for")]
fn main() {
    let args = Args::parse();
    let make = Make::of_name(&args.make).expect("a make");
    // Subtract a machine with few members, to exclude the fixed cost.
    let few = held(make, 20);
    println!("{}", (held(make, args.members) - few) / (args.members - 20) as f64);
}

/// Returns the heap bytes of a machine that knows `members` members.
fn held(make: Make, members: u64) -> f64 {
    let region = Region::new(&ALLOCATOR);
    let machine = make.know(members);
    let change = region.change();
    drop(machine);
    // Both counters include reallocations.
    change.bytes_allocated as f64 - change.bytes_deallocated as f64
}
