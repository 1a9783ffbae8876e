//! How long each preset takes to know that a host has vanished, and which pauses it forgives: the
//! table of `docs/benchmarks.md` (`chinwag-sim detection`).
//!
//! Hosts vanish one after another, each at a moment drawn from the seed: their kernels say nothing,
//! so nothing but silence reveals that. What counts is when half of the others have declared a host
//! dead. Other [`Ends`] can be asked for.

use std::collections::BTreeSet;
use std::time::Duration;

use chinwag_core::membership::Config;
use chinwag_core::rng::Rng;

use crate::base::choices::{Choices, Key, Odds, Seeded, Site};
use crate::base::clock::nanos;
use crate::fault::{Fault, Plan};
use crate::protocol::{Setup, World};
use crate::search::args::{PRESETS, preset};
use crate::search::run::percentile;

/// From the start until the first host vanishes: all have joined, and rumours of that are spent.
const SETTLES_FOR: Duration = Duration::from_secs(60);

/// What the seed says, but for what becomes of the host of each process that ends: whether it is
/// gone as well, so that nobody refuses connections there (`docs/protocol.md` §4.15).
struct Hosts {
    seeded: Seeded,
    vanish: bool,
}

impl Choices for Hosts {
    fn choose(&mut self, key: Key, odds: Odds) -> u32 {
        match key.site {
            Site::PowerCut => odds.most * u32::from(self.vanish),
            _ => self.seeded.choose(key, odds),
        }
    }
}

/// Which members end, and when that counts as known.
#[derive(Clone, Copy, Debug)]
pub struct Ends {
    /// The number of members that stop.
    pub members: usize,
    /// How many of them end at one moment.
    pub at_once: usize,
    /// Whether only their processes end, and their hosts refuse connections.
    pub are_killed: bool,
    /// Whether all others have to know, and not half of them.
    pub known_to_all: bool,
}

/// Forty hosts that vanish one after another, each known when half of the others know.
impl Default for Ends {
    fn default() -> Self {
        Self { members: 40, at_once: 1, are_killed: false, known_to_all: false }
    }
}

/// The presets, by name.
pub fn presets() -> [(&'static str, Config); 4] {
    PRESETS.map(|name| (name, preset(name).expect("each has a configuration")))
}

/// Nanoseconds from the end of each of these members of a cluster until that was known, rising.
pub fn known_after(config: &Config, members: usize, ends: Ends, seed: u64) -> Vec<u64> {
    let mut rng = Rng::new(seed);
    // A quarter of a cluster at most, so that it stays the size that it is said to have.
    let turns = ((members / 4).clamp(1, 20) / ends.at_once).max(1);
    let mut times = Vec::new();
    while times.len() < ends.members {
        let left = (ends.members - times.len()).div_ceil(ends.at_once);
        times.extend(end_in_turn(config, members, turns.min(left), ends, &mut rng));
    }
    times.sort_unstable();
    times
}

/// The same in one cluster, in so many turns.
fn end_in_turn(
    config: &Config,
    members: usize,
    turns: usize,
    ends: Ends,
    rng: &mut Rng,
) -> Vec<u64> {
    let apart = config.pause_forgiven * 2 + config.probe_interval * 5;
    let (mut plan, mut ended) = (Plan::default(), Vec::new());
    let mut nodes = 0..;
    for turn in 0..u32::try_from(turns).expect("few") {
        let chance = Duration::from_nanos(rng.below_u64(nanos(config.probe_interval * 4)));
        let at = SETTLES_FOR + apart * turn + chance;
        for node in nodes.by_ref().take(ends.at_once) {
            let fault = Fault::Crash { node, moves: false, keeps_clock: false };
            plan = plan.with(at, Duration::MAX, fault);
            ended.push((node, nanos(at)));
        }
    }
    let mut world = world(config, members, plan, rng.next_u64(), !ends.are_killed);
    world.record_deaths();
    let until = SETTLES_FOR + apart * u32::try_from(turns).expect("few") + apart;
    world.run_until(nanos(until)).expect("nothing is checked");
    let declared_deaths = world.take_deaths();
    let known = |(place, &(node, at)): (usize, &(u32, u64))| {
        let of_it = declared_deaths.iter().filter(|declared| declared.subject == node);
        let mut known: Vec<u64> = of_it.map(|declared| declared.at.saturating_sub(at)).collect();
        known.sort_unstable();
        let left = members - (place / ends.at_once + 1) * ends.at_once;
        let wanted = if ends.known_to_all { left } else { members / 2 };
        // One that too few know of counts as never known.
        known.get(wanted - 1).copied().unwrap_or(u64::MAX)
    };
    ended.iter().enumerate().map(known).collect()
}

/// Pauses `hosts` members for `span`, one after another. Returns how many are declared dead.
pub fn stand_still(
    config: &Config,
    members: usize,
    hosts: u32,
    span: Duration,
    seed: u64,
) -> usize {
    let mut rng = Rng::new(seed);
    let apart = span * 2 + config.probe_interval * 5;
    let mut plan = Plan::default();
    for (node, turn) in (0..hosts).zip(0..) {
        let chance = Duration::from_nanos(rng.below_u64(nanos(config.probe_interval * 4)));
        let at = SETTLES_FOR + apart * turn + chance;
        plan = plan.with(at, span, Fault::FullPause(node));
    }
    let mut world = world(config, members, plan, rng.next_u64(), true);
    world.record_deaths();
    world.run_until(nanos(SETTLES_FOR + apart * (hosts + 1))).expect("nothing is checked");
    world.take_deaths().iter().map(|declared| declared.subject).collect::<BTreeSet<_>>().len()
}

/// Bytes that a node sends a second, on both planes, when nothing has happened for ten minutes.
pub fn at_rest(config: &Config, members: usize) -> u64 {
    let mut world = world(config, members, Plan::default(), 1, true);
    bytes_a_second(&mut world, Duration::from_secs(600), Duration::from_secs(300)) / members as u64
}

/// Runs the world, and returns what all nodes send a second during `span`, which begins at `from`.
fn bytes_a_second(world: &mut World, from: Duration, span: Duration) -> u64 {
    let [before, after] = [from, from + span].map(|until| {
        world.run_until(nanos(until)).expect("nothing is checked");
        world.tally().datagram_bytes + world.tally().stream_bytes
    });
    (after - before) / span.as_secs()
}

fn world(config: &Config, members: usize, plan: Plan, seed: u64, vanish: bool) -> World {
    let setup = Setup::unchecked(members, config.clone());
    World::new(setup, plan, seed, Box::new(Hosts { seeded: Seeded::new(seed), vanish }))
}

/// Median and 99th percentile, as the table has them: in seconds, or in milliseconds if the longest
/// is less than one second.
pub fn cell(times: &[u64]) -> String {
    match (percentile(times, 50), percentile(times, 99)) {
        (Some(p50), Some(p99)) if p99 < 1.0 => {
            format!("{:.0} / {:.0} ms", p50 * 1e3, p99 * 1e3)
        }
        (Some(p50), Some(p99)) => format!("{p50:.1} / {p99:.1} s"),
        _ => "-".to_owned(),
    }
}

/// The row of a preset: members that end in clusters of these sizes.
pub fn row(name: &str, config: &Config, sizes: &[usize], ends: Ends) -> String {
    let forgiven = config.pause_forgiven.as_secs_f64();
    let cells: Vec<String> =
        sizes.iter().map(|&members| cell(&known_after(config, members, ends, 1))).collect();
    let bytes = at_rest(config, sizes[sizes.len() / 2]);
    format!("| `{name}` | {forgiven} s | {} | {bytes} |", cells.join(" | "))
}

#[cfg(test)]
mod tests;
