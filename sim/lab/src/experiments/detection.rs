//! Measures how long each preset takes to detect a vanished host, and which pauses it tolerates.
//! This produces the table in `benches/RESULTS.md` (`chinwag-sim detection`).
//!
//! Hosts vanish one after another, at random times drawn from the seed. They send no resets, so
//! only their silence reveals it. A death counts as detected when half of the cluster has declared
//! it. [`Ends`] selects other scenarios.

use std::collections::BTreeSet;
use std::time::Duration;

use chinwag_core::membership::Config;
use chinwag_core::rng::Rng;
use chinwag_core::time::nanos;
use chinwag_sim::__internals::base::choices::{Choices, Key, Odds, Seeded, Site};
use chinwag_sim::__internals::base::host::HostId;
use chinwag_sim::__internals::base::time::SimTime;
use chinwag_sim::__internals::fault::Plan;
use chinwag_sim::fault::Fault;

use crate::protocol::{Setup, World};
use crate::search::args::{PRESETS, preset};
use crate::search::run::percentile;

/// The warm-up before the first host vanishes. By then all nodes have joined, and the gossip about
/// the joins has ended.
const SETTLES_FOR: Duration = Duration::from_mins(1);

/// Seeded random choices, except that `vanish` decides whether a host goes down with its process. A
/// vanished host does not refuse connections (`docs/protocol.md` §4.15).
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

/// The scenario of a measurement: how members stop, and when a stop counts as detected.
#[derive(Clone, Copy, Debug)]
pub struct Ends {
    /// The total number of members that stop, which is the number of samples.
    pub members: usize,
    /// The number of members that stop at the same moment.
    pub at_once: usize,
    /// Whether only the processes end, so that their hosts stay up and refuse connections.
    pub are_killed: bool,
    /// Whether all remaining members must declare a death, rather than half of the cluster.
    pub known_to_all: bool,
}

/// Forty hosts vanish one after another. Each counts as detected when half of the cluster knows.
impl Default for Ends {
    fn default() -> Self {
        Self { members: 40, at_once: 1, are_killed: false, known_to_all: false }
    }
}

/// Returns the configuration presets, with their names.
pub fn presets() -> [(&'static str, Config); 4] {
    PRESETS.map(|name| (name, preset(name).expect("each has a configuration")))
}

/// Stops members as `ends` describes, in clusters of `members` nodes. Returns the time from each
/// stop to its detection, in ascending order.
pub fn known_after(config: &Config, members: usize, ends: Ends, seed: u64) -> Vec<Duration> {
    let mut rng = Rng::new(seed);
    // Stop at most a quarter of each cluster, so that it stays near its nominal size.
    let turns = ((members / 4).clamp(1, 20) / ends.at_once).max(1);

    let mut times = Vec::new();
    while times.len() < ends.members {
        let left = (ends.members - times.len()).div_ceil(ends.at_once);
        times.extend(end_in_turn(config, members, turns.min(left), ends, &mut rng));
    }
    times.sort_unstable();
    times
}

/// Runs one cluster in which `turns` groups of members stop, one group after another. Returns the
/// time until each stop was detected.
fn end_in_turn(
    config: &Config,
    members: usize,
    turns: usize,
    ends: Ends,
    rng: &mut Rng,
) -> Vec<Duration> {
    let apart = config.pause_forgiven * 2 + config.probe_interval * 5;
    let mut plan = Plan::default();
    let mut ended = Vec::new();
    let mut nodes = 0..;
    for turn in 0..u32::try_from(turns).expect("few") {
        let chance = Duration::from_nanos(rng.below_u64(nanos(config.probe_interval * 4)));
        let at = SETTLES_FOR + apart * turn + chance;
        for node in nodes.by_ref().take(ends.at_once) {
            let fault = Fault::Crash { node, moves: false, keeps_clock: false };
            plan = plan.with(at, Duration::MAX, fault);
            ended.push((HostId::new(node), SimTime::after(at)));
        }
    }

    let mut world = world(config, members, plan, rng.next_u64(), !ends.are_killed);
    world.record_deaths();
    let until = SETTLES_FOR + apart * u32::try_from(turns).expect("few") + apart;
    world.run_until(SimTime::after(until)).expect("nothing is checked");

    let declared_deaths = world.take_deaths();
    let mut times = Vec::new();
    for (place, &(node, at)) in ended.iter().enumerate() {
        let of_it = declared_deaths.iter().filter(|declared| declared.subject == node);
        let mut known: Vec<Duration> = of_it.map(|declared| declared.at.since(at)).collect();
        known.sort_unstable();

        let left = members - (place / ends.at_once + 1) * ends.at_once;
        let wanted = if ends.known_to_all { left } else { members / 2 };
        // A death that too few members have declared counts as never detected.
        times.push(known.get(wanted - 1).copied().unwrap_or(SimTime::NEVER.elapsed()));
    }
    times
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
    world.run_until(SimTime::after(SETTLES_FOR + apart * (hosts + 1))).expect("nothing is checked");

    let dead: BTreeSet<_> = world.take_deaths().iter().map(|declared| declared.subject).collect();
    dead.len()
}

/// Returns the bytes that one node sends per second, by datagram and stream, in a cluster that has
/// been idle for ten minutes.
pub fn at_rest(config: &Config, members: usize) -> u64 {
    let mut world = world(config, members, Plan::default(), 1, true);
    bytes_a_second(&mut world, Duration::from_mins(10), Duration::from_mins(5)) / members as u64
}

/// Runs `world`, and returns the bytes per second that all nodes send from `from` to `from + span`.
fn bytes_a_second(world: &mut World, from: Duration, span: Duration) -> u64 {
    let mut bytes_until = |until: Duration| {
        world.run_until(SimTime::after(until)).expect("nothing is checked");
        world.counters().datagram_bytes + world.counters().stream_bytes
    };

    let before = bytes_until(from);
    let after = bytes_until(from + span);
    (after - before) / span.as_secs()
}

fn world(config: &Config, members: usize, plan: Plan, seed: u64, vanish: bool) -> World {
    let setup = Setup::unchecked(members, config.clone());
    World::new(setup, plan, seed, Box::new(Hosts { seeded: Seeded::new(seed), vanish }))
}

/// Formats the median and the 99th percentile of `times` as a table cell. The unit is
/// seconds, or milliseconds if the 99th percentile is below one second.
pub fn cell(times: &[Duration]) -> String {
    match (percentile(times, 50), percentile(times, 99)) {
        (Some(p50), Some(p99)) if p99 < 1.0 => {
            format!("{:.0} / {:.0} ms", p50 * 1e3, p99 * 1e3)
        }
        (Some(p50), Some(p99)) => format!("{p50:.1} / {p99:.1} s"),
        _ => "-".to_owned(),
    }
}

/// Measures the preset `config` at each cluster size in `sizes`, and returns its Markdown table
/// row.
pub fn row(name: &str, config: &Config, sizes: &[usize], ends: Ends) -> String {
    let forgiven = config.pause_forgiven.as_secs_f64();
    let cells: Vec<String> =
        sizes.iter().map(|&members| cell(&known_after(config, members, ends, 1))).collect();
    let bytes = at_rest(config, sizes[sizes.len() / 2]);
    format!("| `{name}` | {forgiven} s | {} | {bytes} |", cells.join(" | "))
}

#[cfg(test)]
mod tests;
