//! The command `quarantine`: measures how quickly members with bad links take themselves out of the
//! cluster, and return.

use std::time::Duration;

use anstream::println;
use chinwag_core::membership::Config;
use chinwag_lab::experiments::quarantine;
use chinwag_lab::search::args;
use chinwag_sim::__internals::base::span::span;
use clap::Args;

/// The cluster sizes for the runs in which all members have the same network trouble and none may
/// be quarantined.
const WELL_MEMBERS: [u32; 6] = [2, 3, 4, 5, 12, 40];

#[derive(Args)]
pub(super) struct QuarantineArgs {
    /// Members of the cluster in which some have bad links
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(3..=65_536))]
    members: u32,
    /// Members whose links go bad; one in a hundred without it
    #[arg(long)]
    bad: Option<u32>,
    /// How long the links are bad
    #[arg(long = "for", default_value = "120s", value_parser = span)]
    span: Duration,
    /// Decides everything that is left to chance
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Runs per case of the experiment in which all members have network trouble; 0 skips it
    #[arg(long, default_value_t = 20)]
    runs: u64,
    /// local, fast, lan or wan
    #[arg(long, default_value = "lan", ignore_case = true, value_parser = super::presets())]
    preset: String,
}

/// Runs two quarantine experiments and prints a table for each: some members (1% by default) have
/// bad links, and, unless `args.runs` is 0, a trouble affects the whole cluster. Returns whether no
/// healthy member was declared dead in the first, and no member was quarantined in the second.
pub(super) fn command(args: &QuarantineArgs) -> bool {
    let config = args::preset(&args.preset).expect("the command line takes no other");
    let has_passed = bad_links(args, &config);
    if args.runs == 0 {
        return has_passed;
    }

    println!();
    troubles(args, &config) && has_passed
}

fn bad_links(args: &QuarantineArgs, config: &Config) -> bool {
    let bad = args.bad.unwrap_or(args.members / 100).clamp(1, args.members - 1);
    println!("| link | out | after at most | returns | back | after at most | well members dead |");
    println!("|---|---|---|---|---|---|---|");

    let last = |times: &[Duration]| match times.last() {
        Some(&last) => format!("{:.1} s", last.as_secs_f64()),
        None => "-".to_owned(),
    };
    let mut has_passed = true;
    for (name, link) in quarantine::LINKS {
        let members = (args.members, bad);
        let report = quarantine::measure(config, members, link, args.span, args.seed);

        let out = report.out.len();
        let back = report.back.len();
        println!(
            "| {name} | {out} of {bad} | {} | {} | {back} of {bad} | {} | {} |",
            last(&report.out),
            report.returns,
            last(&report.back),
            report.well_dead
        );
        has_passed &= report.well_dead == 0;
    }
    has_passed
}

fn troubles(args: &QuarantineArgs, config: &Config) -> bool {
    let heads = WELL_MEMBERS.map(|members| format!("{members} members")).join(" | ");
    println!("| what all members have; who was in quarantine | {heads} |");
    println!("|---|{}", "---|".repeat(WELL_MEMBERS.len()));

    let mut has_passed = true;
    for (name, trouble) in quarantine::TROUBLES {
        let out = WELL_MEMBERS.map(|members| {
            let seeds = args.seed..args.seed + args.runs;
            let out =
                seeds.map(|seed| quarantine::wronged(config, members, trouble, args.span, seed));
            out.sum::<usize>()
        });
        println!("| {name} | {} |", out.map(|out| out.to_string()).join(" | "));
        has_passed &= out == [0; WELL_MEMBERS.len()];
    }
    has_passed
}
