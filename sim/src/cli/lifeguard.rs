//! The command `lifeguard`: compares failure detectors in the Lifeguard paper's experiment with
//! slow members.

use anstream::println;
use chinwag_sim::lab::lifeguard::{self, Grid, Slowness};
use clap::Args;
use serde_json::json;

use super::timed;

/// The names of the failure detector variants in [`lifeguard::configurations`].
const CONFIGURATIONS: [&str; 6] =
    ["SWIM", "Buddy", "LHA-Probe", "LHA-Suspicion", "Lifeguard", "chinwag"];

#[derive(Args)]
pub(super) struct LifeguardArgs {
    /// A small grid: seconds instead of minutes
    #[arg(long)]
    quick: bool,
    /// Slow members stand still as a whole, timers too, instead of waiting for their I/O
    #[arg(long)]
    pause: bool,
    /// How many members are slow, instead of those of the grid
    #[arg(long, value_delimiter = ',', value_parser = clap::value_parser!(u32).range(1..=64))]
    slow: Vec<u32>,
    /// Milliseconds that they are slow
    #[arg(long, value_delimiter = ',', value_parser = clap::value_parser!(u64).range(1..))]
    spans: Vec<u64>,
    /// Milliseconds that they are well in between
    #[arg(long, value_delimiter = ',', value_parser = clap::value_parser!(u64).range(1..))]
    gaps: Vec<u64>,
    /// Each combination with so many seeds
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=1_000))]
    seeds: Option<u64>,
    /// This configuration alone
    #[arg(long, value_parser = CONFIGURATIONS)]
    only: Option<String>,
    /// Threads; one world each
    #[arg(long, default_value_t = 2)]
    jobs: usize,
    /// Prints one JSON object
    #[arg(long)]
    json: bool,
}

/// Runs the Lifeguard experiment, and prints its results. Returns whether the configurations rank
/// as in the paper, or true with `--pause` or `--only`.
pub(super) fn command(args: &LifeguardArgs) -> bool {
    let grid = grid_of(args);
    let mut configurations = lifeguard::configurations();
    configurations.retain(|(name, _)| args.only.as_deref().is_none_or(|only| only == *name));

    let (rows, wall_s) = timed(|| lifeguard::compare(&configurations, &grid, args.jobs));
    if args.json {
        let swim = rows.first().map(|(_, row)| row.clone()).unwrap_or_default();
        let reports: Vec<_> = rows.iter().map(|(name, row)| row.report(name, &swim)).collect();
        println!("{}", json!({ "members": lifeguard::MEMBERS, "wall_s": wall_s, "rows": reports }));
    } else {
        println!("{}", lifeguard::table(&rows));
    }

    args.pause || args.only.is_some() || lifeguard::is_published_order(&rows)
}

/// Returns the quick or the full grid, with the values that the command line replaces.
fn grid_of(args: &LifeguardArgs) -> Grid {
    let slowness = if args.pause { Slowness::FullPause } else { Slowness::IoBlock };
    let mut grid = if args.quick { Grid::quick(slowness) } else { Grid::full(slowness) };

    if !args.slow.is_empty() {
        grid.slow = args.slow.iter().map(|&slow| slow as usize).collect();
    }
    if !args.spans.is_empty() {
        grid.spans.clone_from(&args.spans);
    }
    if !args.gaps.is_empty() {
        grid.gaps.clone_from(&args.gaps);
    }
    grid.seeds = args.seeds.unwrap_or(grid.seeds);
    grid
}
