//! A service with a write-ahead log, tested on the simulator's disk.
//!
//! ```sh
//! cargo run -p chinwag-sim --example wal            # it syncs: 500 seeds pass
//! cargo run -p chinwag-sim --example wal -- flush   # no sync: a power cut loses a write
//! cargo run -p chinwag-sim --example wal -- buffer  # no flush either: a kill does too
//! ```
#![expect(clippy::print_stdout, clippy::print_stderr, reason = "it is a program")]

mod service;

use std::process::ExitCode;

use chinwag_sim::check;
use service::{CRASHES, Durability, no_acknowledged_entry_is_lost};

fn main() -> ExitCode {
    let (durability, seeds) = match std::env::args().nth(1).as_deref() {
        None | Some("sync") => (Durability::Sync, 500),
        Some("flush") => (Durability::Flush, 20),
        Some("buffer") => (Durability::Buffer, 20),
        Some(other) => {
            eprintln!("{other:?} is not known: sync, flush or buffer");
            return ExitCode::from(2);
        }
    };
    check(0..seeds, |world| no_acknowledged_entry_is_lost(world, durability, &CRASHES));
    println!("wal: ok");
    ExitCode::SUCCESS
}
