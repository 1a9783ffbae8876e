//! The child process of the bench `rpc`. It measures the allocations and peak memory of one
//! contender.
//!
//! `rpc-child allocations KIND SIZE CALLS` prints allocations and bytes per call;
//! `rpc-child memory KIND MILLIS` and `rpc-child mesh NAME MILLIS` print bytes;
//! `rpc-child encryption COUNT` those of one end of a connection, and `rpc-child lone-node` those
//! of a node.

use std::alloc::System;
use std::time::Duration;

use clap::Parser;
use stats_alloc::{Region, StatsAlloc};

use super::measure::peak_memory;
use super::{Peers, SIZES};
use crate::secure;

#[derive(Parser)]
enum Args {
    /// Allocations of sequential calls, both sides, and their bytes; each a call.
    Allocations { kind: String, size: usize, calls: usize },
    /// The most memory that the process has, both sides in it, with 64 calls in flight, up to 1 MiB
    /// each.
    Memory { kind: String, millis: u64 },
    /// The most memory that the process has with all nodes of a mesh under load.
    Mesh { name: String, millis: u64 },
    /// Heap bytes of a node on tokio that is alone.
    LoneNode,
    /// Heap bytes that encryption keeps at each end of a connection, of so many.
    Encryption { count: usize },
}

/// Measures what the command line names. `allocator` must be the global allocator.
#[expect(clippy::print_stdout, reason = "what it is for")]
pub fn main(peers: &Peers, allocator: &'static StatsAlloc<System>) {
    let start = |name: &str| (peers.kind_named(name).expect("a contender").start)();

    match Args::parse() {
        Args::Allocations { kind, size, calls } => {
            let contender = start(&kind);
            contender.calls(size, calls);
            let region = Region::new(allocator);
            contender.calls(size, calls);
            let change = region.change();
            let of_a_call = |count: usize| count as f64 / calls as f64;
            let count = change.allocations + change.reallocations;
            println!("{} {}", of_a_call(count), of_a_call(change.bytes_allocated));
        }
        Args::Memory { kind, millis } => {
            let contender = start(&kind);
            for size in SIZES {
                contender.throughput(size, 1, Duration::from_millis(millis));
            }
            if let Some(bytes) = peak_memory() {
                println!("{bytes}");
            }
        }
        Args::Mesh { name, millis } => {
            let mesh = peers.every_mesh().find(|mesh| mesh.label == name).expect("a mesh");
            (mesh.start)().mixed(Duration::from_millis(millis));
            if let Some(bytes) = peak_memory() {
                println!("{bytes}");
            }
        }
        Args::LoneNode => println!("{}", lone_node(allocator)),
        Args::Encryption { count } => {
            let encryption = secure::encryption();
            // The first connection allocates shared state, and is not counted.
            let first = secure::connect(&encryption);
            let region = Region::new(allocator);
            let mut connections = Vec::with_capacity(count);
            connections.extend((0..count).map(|_| secure::connect(&encryption)));
            let change = region.change();
            drop((first, connections));
            let kept = change.bytes_allocated as f64 - change.bytes_deallocated as f64;
            println!("{}", kept / (2 * count) as f64);
        }
    }
}

/// Returns the heap bytes of the second node on a runtime, so that shared state does not count.
fn lone_node(allocator: &StatsAlloc<System>) -> f64 {
    let start = async |id| {
        let node = chinwag_tokio::Node::builder(id, ([127, 0, 0, 1], 0).into()).start().await;
        // Let the node's task run once.
        tokio::task::yield_now().await;
        node.expect("free ports")
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(async {
        let _first = start(1).await;
        let region = Region::new(allocator);
        let _second = start(2).await;
        let change = region.change();
        change.bytes_allocated as f64 - change.bytes_deallocated as f64
    })
}
