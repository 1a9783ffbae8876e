//! How long the sides of a split take to see only themselves, and what that costs: the table of
//! `docs/benchmarks.md` (`chinwag-sim split`).

use std::time::Duration;

use chinwag_core::membership::{Config, Membership};

use crate::base::choices::Seeded;
use crate::base::clock::nanos;
use crate::fault::{Fault, Plan};
use crate::protocol::{Setup, World};

/// From the start until the split: all have joined, and the rumours of that are spent.
const SETTLES_FOR: Duration = Duration::from_secs(60);
/// How often the views are looked at.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Looks in one second.
const LOOKS_PER_SECOND: usize = 10;

/// What a split has led to.
#[derive(Clone, Copy, Debug, Default)]
pub struct Split {
    /// The time until every view held its own side alone; `None` if that took over ten times
    /// `pause_forgiven`.
    pub right_after: Option<Duration>,
    /// The most datagrams that one node has sent until then.
    pub datagrams_max: u64,
    /// The most datagrams that one node has sent in one second.
    pub rate_max: u64,
}

/// Cuts `few` of `members` nodes off from the others, and runs until all views are right.
pub fn measure(config: &Config, members: usize, few: usize, seed: u64) -> Split {
    let (to, from): (Vec<u32>, Vec<u32>) =
        (0..).take(members).partition(|&node| node as usize + few < members);
    let at = SETTLES_FOR + Duration::from_millis(seed.wrapping_mul(613) % 1_000);
    let plan = Plan::default().with(at, Duration::MAX, Fault::Cut { from, to, one_way: false });
    let setup = Setup::unchecked(members, config.clone());
    let mut world = World::new(setup, plan, seed, Box::new(Seeded::new(seed)));
    let (mut split, mut passed) = (Split::default(), Duration::ZERO);
    let mut sent: Vec<Vec<u64>> = Vec::new();
    while split.right_after.is_none() && passed <= config.pause_forgiven * 10 {
        world.run_until(nanos(at + passed)).expect("nothing is checked");
        let now: Vec<u64> = world.machines().map(|it| it.stats().datagrams_out).collect();
        let most_since = |then: Option<&Vec<u64>>| {
            now.iter().zip(then.unwrap_or(&now)).map(|(now, then)| now - then).max().unwrap_or(0)
        };
        split.datagrams_max = most_since(sent.first());
        let second_ago = sent.get(sent.len().saturating_sub(LOOKS_PER_SECOND));
        split.rate_max = split.rate_max.max(most_since(second_ago));
        sent.push(now);
        let is_right = |(node, machine): (usize, &Membership)| {
            let side = if node + few < members { members - few } else { few };
            machine.live_count() + 1 == side
        };
        split.right_after = world.machines().enumerate().all(is_right).then_some(passed);
        passed += LOOK_EVERY;
    }
    split
}
