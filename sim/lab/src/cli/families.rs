//! The command `families`: prints in how many seeds each fault family took effect, and which
//! oracles check it.

use std::collections::BTreeMap;

use anstream::{eprintln, println};
use chinwag_lab::checker::watched_by;
use chinwag_lab::search::explore::{Search, search};
use chinwag_lab::search::run::{Faults, Level, Scenario};
use chinwag_sim::__internals::base::repeat::Twice;
use chinwag_sim::__internals::fault::{FAMILIES, ODD_FAMILIES};
use clap::Args;

use super::timed;
use crate::progress::Progress;

#[derive(Args)]
pub(super) struct FamiliesArgs {
    /// Seeds of each swarm at protocol level, from 0
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: u64,
    /// Seeds of each swarm at node level, from 0
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..))]
    node_seeds: u64,
    /// Nodes in each cluster
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(2..=1_000))]
    nodes: u32,
    /// Threads; one world each
    #[arg(long, default_value_t = 1)]
    jobs: usize,
}

/// Runs the ordinary and the odd swarm at both levels, and prints the table of fault families.
/// Prints each failing seed, and returns whether all seeds passed.
pub(super) fn command(args: &FamiliesArgs) -> bool {
    let protocol = explore_level(args, Level::Protocol);
    let node = explore_level(args, Level::Node);

    println!("| fault | protocol level | node level | watched by |");
    println!("|---|---|---|---|");
    for family in FAMILIES.into_iter().chain(ODD_FAMILIES) {
        let of = |level: &Findings| level.applied_seeds.get(family).copied().unwrap_or(0);
        let oracles: Vec<String> =
            watched_by(family).iter().map(|oracle| format!("`{oracle}`")).collect();
        println!("| `{family}` | {} | {} | {} |", of(&protocol), of(&node), oracles.join(", "));
    }
    !protocol.has_failed && !node.has_failed
}

/// The results of both swarms at one level.
#[derive(Default)]
struct Findings {
    /// The number of seeds in which each fault family took effect.
    applied_seeds: BTreeMap<&'static str, u64>,
    has_failed: bool,
}

/// Runs the ordinary and the odd swarm at `level`, and prints each failing seed.
fn explore_level(args: &FamiliesArgs, level: Level) -> Findings {
    let (level_name, seeds) = match level {
        Level::Protocol => ("protocol", args.seeds),
        Level::Node => ("node", args.node_seeds),
    };

    let mut findings = Findings::default();
    for (name, faults) in [("swarm", Faults::Swarm(None)), ("odd", Faults::Odd(None))] {
        let is_odd = matches!(faults, Faults::Odd(_));
        let (found, wall_s) = timed(|| explore(args, level, faults, seeds));
        eprintln!("{level_name} level, {name}: {} seeds in {wall_s:.1} s", found.seeds);

        for (seed, outcome) in &found.failures {
            findings.has_failed = true;
            let what = outcome.failure.as_ref().map(ToString::to_string).unwrap_or_default();
            eprintln!("seed {seed} FAILED: {what}");
        }

        // The odd swarm also draws some ordinary families, which count only in their own swarm.
        for (family, count) in found.applied_seeds {
            if ODD_FAMILIES.contains(&family) == is_odd {
                findings.applied_seeds.insert(family, count);
            }
        }
    }
    findings
}

fn explore(args: &FamiliesArgs, level: Level, faults: Faults, seeds: u64) -> Search {
    let scenario = Scenario { level, nodes: args.nodes as usize, faults, ..Scenario::default() };
    let progress = Progress::new(seeds);
    let on_progress = |done| progress.done(done);
    let found = search(&scenario, 0..seeds, args.jobs, Twice::Some, usize::MAX, &on_progress);
    progress.end();
    found
}
