//! Measures how long the two sides of a partition take to remove each other from their views, and
//! the traffic that costs. This produces the table in `benches/RESULTS.md` (`chinwag-sim split`).

use std::time::Duration;

use chinwag_core::membership::{Config, Membership};
use chinwag_sim::__internals::base::choices::Seeded;
use chinwag_sim::__internals::base::time::SimTime;
use chinwag_sim::__internals::fault::Plan;
use chinwag_sim::fault::Fault;

use crate::protocol::{Setup, World};

/// The warm-up before the partition. By then all nodes have joined, and the gossip about the joins
/// has ended.
const SETTLES_FOR: Duration = Duration::from_mins(1);
/// The interval at which the views are sampled.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The number of samples per second: the inverse of `CHECK_INTERVAL`.
const LOOKS_PER_SECOND: usize = 10;

/// The results of one partition.
#[derive(Clone, Copy, Debug, Default)]
pub struct Split {
    /// The time until every view contained only its own side. `None` if that took over ten times
    /// `pause_forgiven`.
    pub right_after: Option<Duration>,
    /// The most datagrams that one node sent between the partition and that time.
    pub datagrams_max: u64,
    /// The most datagrams that one node has sent in one second.
    pub rate_max: u64,
}

/// Partitions `few` of `members` nodes from the others, and measures the time and the traffic until
/// every view contains only its own side.
pub fn measure(config: &Config, members: usize, few: usize, seed: u64) -> Split {
    let (to, from): (Vec<u32>, Vec<u32>) =
        (0..).take(members).partition(|&node| node as usize + few < members);
    let at = SETTLES_FOR + Duration::from_millis(seed.wrapping_mul(613) % 1_000);
    let plan = Plan::default().with(at, Duration::MAX, Fault::Cut { from, to, one_way: false });
    let setup = Setup::unchecked(members, config.clone());
    let mut world = World::new(setup, plan, seed, Box::new(Seeded::new(seed)));

    let mut split = Split::default();
    let mut passed = Duration::ZERO;
    let mut sent: Vec<Vec<u64>> = Vec::new();
    while split.right_after.is_none() && passed <= config.pause_forgiven * 10 {
        world.run_until(SimTime::after(at + passed)).expect("nothing is checked");

        let now: Vec<u64> = world.machines().map(|machine| machine.stats().datagrams_out).collect();
        split.datagrams_max = most_since(&now, sent.first());
        let second_ago = sent.get(sent.len().saturating_sub(LOOKS_PER_SECOND));
        split.rate_max = split.rate_max.max(most_since(&now, second_ago));
        sent.push(now);

        let is_right = |(node, machine): (usize, &Membership)| {
            let side = if node + few < members { members - few } else { few };
            machine.live_count() + 1 == side
        };
        if world.machines().enumerate().all(is_right) {
            split.right_after = Some(passed);
        }
        passed += CHECK_INTERVAL;
    }
    split
}

/// Returns the most datagrams that one node has sent between the samples `then` and `now`, or 0 if
/// there is no earlier sample.
fn most_since(now: &[u64], then: Option<&Vec<u64>>) -> u64 {
    let Some(then) = then else { return 0 };
    now.iter().zip(then).map(|(now, then)| now - then).max().unwrap_or(0)
}
