//! The command `detection`: measures how quickly each preset detects a failed member.

use anstream::println;
use chinwag_lab::experiments::detection;
use chinwag_lab::experiments::detection::Ends;
use clap::Args;

#[derive(Args)]
pub(super) struct DetectionArgs {
    /// Members of the clusters
    #[arg(long, value_delimiter = ',', default_value = "16,256",
        value_parser = clap::value_parser!(u32).range(4..=65_536))]
    members: Vec<u32>,
    /// Hosts that vanish from clusters of each size
    #[arg(long, default_value_t = 40, value_parser = clap::value_parser!(u32).range(1..))]
    hosts: u32,
    /// So many of them vanish at one moment, at most a quarter of the members
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    at_once: u32,
    /// Only processes are killed: their hosts stay, and refuse connections
    #[arg(long)]
    killed: bool,
    /// Counts until all others know, and not half of them
    #[arg(long)]
    all: bool,
    /// local, fast, lan or wan; all of them without it
    #[arg(long, ignore_case = true, value_parser = super::presets())]
    preset: Option<String>,
}

/// Measures failure detection, and prints one table row for each selected preset.
pub(super) fn command(args: &DetectionArgs) -> Result<bool, String> {
    if args.members.iter().any(|members| args.at_once > members / 4) {
        return Err("--at-once is at most a quarter of --members".into());
    }

    let sizes: Vec<usize> = args.members.iter().map(|&members| members as usize).collect();
    let ends = Ends {
        members: args.hosts as usize,
        at_once: args.at_once as usize,
        are_killed: args.killed,
        known_to_all: args.all,
    };

    let heads: Vec<String> = sizes.iter().map(|size| format!("{size} members")).collect();
    println!("| preset | forgives a pause of | {} | B/s |", heads.join(" | "));
    println!("|---|---|{}---|", "---|".repeat(sizes.len()));

    let is_wanted = |name: &str| args.preset.as_deref().is_none_or(|wanted| wanted == name);
    for (name, config) in detection::presets().iter().filter(|(name, _)| is_wanted(name)) {
        println!("{}", detection::row(name, config, &sizes, ends));
    }
    Ok(true)
}
