//! The command `split`: measures how quickly each side of a partition drops the other from its
//! views.

use anstream::println;
use chinwag_lab::experiments::split::{Split, measure};
use chinwag_lab::search::args::preset;
use clap::Args;

#[derive(Args)]
pub(super) struct SplitArgs {
    /// Members of the cluster
    #[arg(long, default_value_t = 120, value_parser = clap::value_parser!(u32).range(4..=65_536))]
    members: u32,
    /// Members that are cut off from the others, for one row each
    #[arg(long, value_delimiter = ',', default_value = "2",
        value_parser = clap::value_parser!(u32).range(2..))]
    few: Vec<u32>,
    /// Splits for each row, which shows the worst of them
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: u64,
    /// local, fast, lan or wan
    #[arg(long, default_value = "lan", ignore_case = true, value_parser = super::presets())]
    preset: String,
}

/// Measures a network partition for each size of the smaller side, and prints one table row for
/// each.
pub(super) fn command(args: &SplitArgs) -> Result<bool, String> {
    let config = preset(&args.preset).ok_or("there is no such preset")?;
    if args.few.iter().any(|&few| few > args.members / 2) {
        return Err("--few is at most half of --members".into());
    }

    println!("| split off | all views right after | datagrams of one node | in one second |");
    println!("|---|---|---|---|");

    for &few in &args.few {
        let run = |seed| measure(&config, args.members as usize, few as usize, seed);
        let splits: Vec<Split> = (1..=args.seeds).map(run).collect();

        // If the views of one run never become right, the row says so.
        let times: Option<Vec<_>> = splits.iter().map(|split| split.right_after).collect();
        let time = times.and_then(|times| times.into_iter().max());
        let time = time.map_or("never".into(), |time| format!("{:.1} s", time.as_secs_f64()));

        let most = |of: fn(&Split) -> u64| splits.iter().map(of).max().unwrap_or(0);
        let sent = most(|split| split.datagrams_max);
        let rate = most(|split| split.rate_max);
        println!("| {few} of {} | {time} | {sent} | {rate} |", args.members);
    }
    Ok(true)
}
