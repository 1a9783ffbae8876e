//! `cargo bench -p raft-kv --features etcd --bench etcd`: `Replicated` beside the `etcd` in `PATH`.
//!
//! Each side is three processes on loopback with default settings, and gets values of 100 bytes
//! over one connection to its leader. The sides take turns. It needs Linux.
#![allow(clippy::print_stdout, reason = "it is a command")]
#![expect(clippy::disallowed_methods, clippy::disallowed_types, reason = "it measures real time")]

mod cluster;
mod etcd;
mod load;
mod process;
mod replica;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;

use crate::cluster::{Cluster, Side};
use crate::load::Round;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// Measures `Replicated` beside etcd.
#[derive(Parser)]
struct Args {
    /// A directory on the disk to measure.
    #[arg(long, default_value = env!("CARGO_TARGET_TMPDIR"))]
    folder: PathBuf,
    /// The number of keys in the large state.
    #[arg(long, default_value_t = 300_000, value_parser = clap::value_parser!(u32).range(1..))]
    keys: u32,
    /// The writes of 64 clients in one round; one client makes a twentieth. All rounds together
    /// should span a snapshot, which on 300,000 keys comes every 160,000 writes.
    #[arg(long, default_value_t = 36_000, value_parser = clap::value_parser!(u32).range(64..))]
    writes: u32,
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Cargo passes this.
    #[arg(long, hide = true)]
    bench: bool,
    #[command(subcommand)]
    child: Option<replica::Child>,
}

#[expect(clippy::print_stderr, reason = "returning the error would print it with `Debug`")]
fn main() -> ExitCode {
    let Err(error) = run() else { return ExitCode::SUCCESS };
    eprintln!("error: {error}");
    ExitCode::FAILURE
}

#[tokio::main]
async fn run() -> Result<()> {
    let args = Args::parse();
    if let Some(child) = args.child {
        return child.serve().await;
    }
    let mut sides = vec![Side::CheapCopy];
    match etcd::version()? {
        Some(version) => {
            println!("{version}");
            sides.push(Side::Etcd);
        }
        None => println!("There is no etcd in PATH (Debian: etcd-server), so chinwag runs alone."),
    }
    small_state(&args, &sides).await?;
    sides.push(Side::FullCopy);
    large_state(&args, &sides).await
}

/// Measures one client and then a silent leader, on a new cluster in each round.
async fn small_state(args: &Args, sides: &[Side]) -> Result<()> {
    let mut results = vec![(Vec::new(), Vec::new()); sides.len()];
    for _ in 0..args.rounds {
        for (&side, (rounds, outages)) in sides.iter().zip(&mut results) {
            let cluster = Cluster::start(side, &args.folder).await?;
            rounds.push(load::write(&cluster, 1, 0..args.writes / 20, 1_000).await?);
            outages.push(load::silence_leader(&cluster).await?.as_millis());
        }
    }
    println!("\nOne client");
    sides.iter().zip(&results).for_each(|(side, (rounds, _))| print(*side, rounds));
    println!("\nA silent leader, until the next write");
    for (side, (_, mut outages)) in sides.iter().zip(results) {
        outages.sort_unstable();
        println!("{:20} median {} ms of {outages:?}", side.name(), outages[outages.len() / 2]);
    }
    Ok(())
}

/// Measures 64 clients. The clusters stay for all rounds, so that their snapshots count.
async fn large_state(args: &Args, sides: &[Side]) -> Result<()> {
    let mut clusters = Vec::new();
    for &side in sides {
        let cluster = Cluster::start(side, &args.folder).await?;
        load::fill(&cluster, args.keys).await?;
        clusters.push((cluster, Vec::new()));
    }
    for first in (0..args.rounds).map(|round| round * args.writes) {
        for (cluster, rounds) in &mut clusters {
            rounds.push(load::write(cluster, 64, first..first + args.writes, args.keys).await?);
        }
    }
    println!("\n64 clients on {} keys", args.keys);
    sides.iter().zip(&clusters).for_each(|(side, (_, rounds))| print(*side, rounds));
    Ok(())
}

/// Prints the figures over all rounds, because a median would hide the rounds with a snapshot.
fn print(side: Side, rounds: &[Round]) {
    let sum = |part: fn(&Round) -> f64| rounds.iter().map(part).sum::<f64>();
    let writes = sum(|it| it.writes);
    let rates = Vec::from_iter(rounds.iter().map(|it| it.writes / it.time.as_secs_f64()));
    let stalls = Vec::from_iter(rounds.iter().map(|it| it.slowest.as_millis()));
    println!(
        "{:20} {:.0} writes/s {rates:.0?}, each {:.1} kB to disk and {:.2} ms of CPU; slowest \
         {stalls:?} ms",
        side.name(),
        writes / sum(|it| it.time.as_secs_f64()),
        sum(|it| it.usage.written as f64) / writes / 1e3,
        sum(|it| it.usage.cpu.as_secs_f64()) / writes * 1e3,
    );
}
