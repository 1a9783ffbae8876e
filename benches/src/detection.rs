//! Measures failure detection times, and false deaths under packet loss, for any project's cluster
//! in virtual time.

mod bench;

use std::collections::BTreeSet;

use chinwag_core::rng::Rng;

pub use self::bench::{Kind, main};
use crate::cluster::{Ending, JOINS_FOR_MAX, SECOND, SEEDS, Sent, Virtual};

/// The seconds to wait after the join, for gossip to end and failure detectors to calibrate.
const SETTLES_FOR: u64 = 30;
/// The seconds from when all nodes have detected a failure until the next failure. A random delay
/// of up to one second is added.
const APART: u64 = 3;
/// The limit on a detection time, in seconds. An undetected failure counts as this long.
pub const KNOWN_FOR_MAX: u64 = 60;

/// The times that the other nodes took to detect one failure.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct DetectionTimes {
    /// The time until half of the other nodes knew, in seconds.
    pub half: f64,
    /// The time until all other nodes knew, in seconds.
    pub all: f64,
}

/// The measurements of a period in which no node failed.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Calm {
    /// The number of false deaths, counted once for each node that declares one.
    pub deaths: usize,
    /// The bytes sent per node per second.
    pub bytes: f64,
}

/// Stops `count` nodes with each of `endings`, one at a time and alternating. Starts new clusters
/// as needed. Returns the detection times for each ending.
pub fn end_nodes(
    start: &dyn Fn() -> Box<dyn Virtual>,
    nodes: u32,
    endings: &[Ending],
    count: usize,
) -> Vec<Vec<DetectionTimes>> {
    let mut rng = Rng::new(u64::from(nodes));
    let mut known = vec![Vec::new(); endings.len()];
    // Stop at most a quarter of a cluster, so that it stays close to its nominal size.
    let each = (nodes as usize / 4 / endings.len()).max(1);
    while known.iter().any(|known| known.len() < count) {
        let mut cluster = start();
        join(&mut *cluster);
        let mut left: Vec<u32> = (SEEDS..nodes).collect();
        for _ in 0..each.min(count - known[0].len()) {
            for (&ending, known) in endings.iter().zip(&mut known) {
                cluster.run_for(APART * SECOND + rng.below_u64(SECOND));
                let node = left.swap_remove(rng.index(left.len()));
                known.push(end(&mut *cluster, node, ending));
            }
        }
    }
    known
}

/// Lets `cluster` of `nodes` join, and then stops `lost` of them at once. `seed` chooses them and
/// the moment. Returns the seconds until all survivors have declared all of them dead.
pub fn end_together(
    cluster: &mut dyn Virtual,
    nodes: u32,
    lost: u32,
    ending: Ending,
    seed: u64,
) -> f64 {
    let mut rng = Rng::new(seed);
    join(cluster);
    cluster.run_for(rng.below_u64(APART * SECOND));
    let mut survivors: Vec<u32> = (0..nodes).collect();
    let dead: Vec<u32> =
        (0..lost).map(|_| survivors.swap_remove(rng.index(survivors.len()))).collect();
    let mut unknown = BTreeSet::new();
    for &node in &dead {
        cluster.end(node, ending);
        unknown.extend(survivors.iter().map(|&survivor| (survivor, node)));
    }
    let ended = cluster.now();
    while cluster.now() < ended + KNOWN_FOR_MAX * SECOND {
        cluster.run_for(SECOND);
        for death in cluster.take_deaths() {
            if unknown.remove(&(death.observer, death.subject)) && unknown.is_empty() {
                return (death.at - ended) as f64 / SECOND as f64;
            }
        }
    }
    KNOWN_FOR_MAX as f64
}

/// Gives a cluster a minute to join, then measures it for `seconds` without failures. The wait is
/// fixed because a cluster with packet loss may never converge.
pub fn leave_alone(cluster: &mut dyn Virtual, nodes: u32, seconds: u64) -> Calm {
    cluster.run_for(60 * SECOND);
    cluster.take_deaths();
    let before = cluster.sent();
    cluster.run_for(seconds * SECOND);
    let Sent { datagram_bytes, stream_bytes, .. } = cluster.sent().since(before);
    let bytes = (datagram_bytes + stream_bytes) as f64 / (seconds * u64::from(nodes)) as f64;
    Calm { deaths: cluster.take_deaths().len(), bytes }
}

/// Returns a percentile by the nearest-rank method. With few values, the 99th is the maximum.
///
/// # Panics
/// There are no values.
pub fn percentile(values: &[f64], percent: usize) -> f64 {
    let mut values = values.to_vec();
    values.sort_by(f64::total_cmp);
    values[(values.len() * percent).div_ceil(100).max(1) - 1]
}

fn join(cluster: &mut dyn Virtual) {
    while !cluster.is_converged() && cluster.now() < JOINS_FOR_MAX * SECOND {
        cluster.run_for(SECOND);
    }
    cluster.run_for(SETTLES_FOR * SECOND);
    cluster.take_deaths();
}

/// Ends one node, and waits until all others have declared it dead.
fn end(cluster: &mut dyn Virtual, node: u32, ending: Ending) -> DetectionTimes {
    let ended = cluster.now();
    let others = cluster.end(node, ending);
    let (mut observers, mut times) = (BTreeSet::new(), Vec::new());
    while times.len() < others && cluster.now() < ended + KNOWN_FOR_MAX * SECOND {
        cluster.run_for(SECOND);
        for death in cluster.take_deaths() {
            if death.subject == node && observers.insert(death.observer) {
                times.push(death.at - ended);
            }
        }
    }
    let after = |count: usize| {
        let nanos = times.get(count - 1).copied().unwrap_or(KNOWN_FOR_MAX * SECOND);
        nanos as f64 / SECOND as f64
    };
    DetectionTimes { half: after(others.div_ceil(2)), all: after(others) }
}
