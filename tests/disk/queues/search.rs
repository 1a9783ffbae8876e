//! Runs a promise for many seeds, and judges its breaches.

use std::ops::Range;
use std::panic::catch_unwind;

use chinwag::protocol::rng::Rng;

use super::workload::Workload;

/// A search fails if more than one of this many seeds needs an excuse.
const SEEDS_PER_EXCUSE: u64 = 500;

/// A workload in which a promise does not hold.
pub(crate) struct Breach {
    pub(crate) what: String,
    pub(crate) excuse: Option<Excuse>,
    pub(crate) workload: Workload,
}

/// A case in which the wait that protects against overload harms a write.
#[derive(Debug)]
pub(crate) enum Excuse {
    /// The disks stall for over half of the write's timeout. The reference has finished the write
    /// just before, so any delay fails it.
    LongStall,
    /// The store's disk saves at most 500 keys a second, and also stalls or syncs in 400 ms.
    /// Near its capacity, a transaction is then either inefficient, or too long for the peers.
    SlowStore,
    /// A stream of large commands nearly fills Raft's link. The link idles while they wait for
    /// `apply` or a disk, and catches up too slowly for a timeout of 300 ms or less.
    FullLink,
    /// A job that takes half of the write's timeout or more begins within 250 ms of it. The steps
    /// of a burst have delayed the write, which the reference has finished just before that job.
    LongJob,
}

/// Checks `promise` for each seed, and prints all breaches. Each needs an excuse.
pub(crate) fn search(default: Range<u64>, promise: fn(&mut Rng) -> Option<Breach>) {
    let seeds = chosen_seeds().unwrap_or(default);
    let excused_max = (seeds.end - seeds.start).div_ceil(SEEDS_PER_EXCUSE);
    let mut excused = 0;
    let mut failed = Vec::new();
    for seed in seeds {
        match catch_unwind(|| promise(&mut Rng::new(seed))) {
            Ok(None) => {}
            Ok(Some(Breach { what, excuse, workload })) => {
                println!("{what}, at seed {seed}, excuse {excuse:?}: {workload:?}");
                match excuse {
                    Some(_) => excused += 1,
                    None => failed.push(seed),
                }
            }
            Err(_) => failed.push(seed),
        }
    }
    assert!(failed.is_empty(), "{} seeds fail: {failed:?}", failed.len());
    assert!(excused <= excused_max, "{excused} seeds need an excuse");
}

fn chosen_seeds() -> Option<Range<u64>> {
    let text = std::env::var_os("QUEUE_SEEDS")?;
    let ends = text.to_str().and_then(|it| it.split_once(".."));
    let (start, end) = ends.expect("QUEUE_SEEDS is a range such as 0..100");
    Some(start.parse().expect("a number")..end.parse().expect("a number"))
}
