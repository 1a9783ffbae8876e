//! The child process of the bench `membership`. It is separate so that its counting allocator does
//! not slow the timed measurements.
//!
//! `membership-child MAKE MEMBERS` prints the heap bytes that a machine holds for each member it
//! knows.

use std::alloc::System;

use clap::Parser;
use stats_alloc::{Region, StatsAlloc};

use super::{Make, Peers};

#[derive(Parser)]
struct Args {
    make: String,
    members: u64,
}

/// Measures what the command line names. `allocator` must be the global allocator.
#[expect(clippy::print_stdout, reason = "what it is for")]
pub fn main(peers: &Peers, allocator: &'static StatsAlloc<System>) {
    let args = Args::parse();
    let make = peers.every_make().into_iter().find(|make| make.name == args.make).expect("a make");

    // Subtract a machine with few members, to exclude the fixed cost.
    let few = held(make, 20, allocator);
    println!("{}", (held(make, args.members, allocator) - few) / (args.members - 20) as f64);
}

/// Returns the heap bytes of a machine that knows `members` members.
fn held(make: Make, members: u64, allocator: &StatsAlloc<System>) -> f64 {
    let region = Region::new(allocator);
    let machine = (make.know)(members);
    let change = region.change();
    drop(machine);
    // Both counters include reallocations.
    change.bytes_allocated as f64 - change.bytes_deallocated as f64
}
