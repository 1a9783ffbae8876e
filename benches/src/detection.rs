//! How soon the members of a cluster know that one of them has ended, and how many of the living
//! they declare dead where datagrams are lost: in virtual time, for clusters of any make.

use std::collections::BTreeSet;

use chinwag_core::rng::Rng;

use crate::cluster::{Ending, JOINS_FOR_MAX, SECOND, SEEDS, Sent, Virtual};

/// Seconds that follow: news of the join is gossiped, and detectors learn what is usual.
const SETTLES_FOR: u64 = 30;
/// Seconds from when all know of one end to the next, which has a moment of its own in the second
/// after.
const APART: u64 = 3;
/// Seconds after which an end that somebody does not know of counts as known.
pub const KNOWN_FOR_MAX: u64 = 60;

/// How long after the end of a node it was known, in seconds.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct DetectionTimes {
    /// The time until half of the other nodes knew, in seconds.
    pub half: f64,
    /// The time until all other nodes knew, in seconds.
    pub all: f64,
}

/// What a cluster did in a span of time in which nobody ended.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Calm {
    /// Deaths declared, each by each node that declares it. All are false.
    pub deaths: usize,
    /// Bytes that a node sent a second.
    pub bytes: f64,
}

/// Ends `count` nodes in each of these ways, by turns and one after another, in as many clusters as
/// that takes. Returns a list for each way.
pub fn end_nodes(
    start: &dyn Fn() -> Box<dyn Virtual>,
    nodes: u32,
    endings: &[Ending],
    count: usize,
) -> Vec<Vec<DetectionTimes>> {
    let mut rng = Rng::new(u64::from(nodes));
    let mut known = vec![Vec::new(); endings.len()];
    // A quarter of a cluster at most, so that it stays the size that it is said to have.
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

/// Runs a cluster in which nobody ends for so many seconds, once it has had a minute to join.
/// Where datagrams are lost it may never be whole.
pub fn leave_alone(cluster: &mut dyn Virtual, nodes: u32, seconds: u64) -> Calm {
    cluster.run_for(60 * SECOND);
    cluster.take_deaths();
    let before = cluster.sent();
    cluster.run_for(seconds * SECOND);
    let Sent { datagram_bytes, stream_bytes, .. } = cluster.sent().since(before);
    let bytes = (datagram_bytes + stream_bytes) as f64 / (seconds * u64::from(nodes)) as f64;
    Calm { deaths: cluster.take_deaths().len(), bytes }
}

/// The `percent`th percentile, by the nearest rank: of a few values the 99th is the greatest.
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
