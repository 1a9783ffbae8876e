//! `cargo bench --manifest-path benches/peers/etcd/Cargo.toml`: `Replicated` beside the `etcd` in
//! `PATH`.
//!
//! Each side is three processes on loopback with default settings, and gets values of 100 bytes
//! over one connection to its leader. The sides take turns. It needs Linux.
#![allow(clippy::print_stdout, reason = "it is a command")]
#![expect(clippy::disallowed_methods, clippy::disallowed_types, reason = "it measures real time")]

mod cluster;
mod etcd;
mod inside;
mod load;
mod process;
mod replica;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, ValueEnum};

use crate::cluster::{Cluster, Side};
use crate::load::{Load, Operation, Round};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// The number of keys in the small state.
const FEW_KEYS: u32 = 1_000;

#[derive(Clone, Copy, PartialEq, ValueEnum)]
enum Measurement {
    LoneWrite,
    SilentLeader,
    LoneRead,
    Readers,
    Writers,
}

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
    /// The reads of 64 clients in one round; one client makes a twentieth.
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(64..))]
    reads: u32,
    /// The measurements to make, separated by commas [default: all]
    #[arg(long, value_delimiter = ',')]
    only: Vec<Measurement>,
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Cargo passes this.
    #[arg(long, hide = true)]
    bench: bool,
    #[command(subcommand)]
    child: Option<replica::Child>,
}

impl Args {
    fn wants(&self, measurement: Measurement) -> bool {
        self.only.is_empty() || self.only.contains(&measurement)
    }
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

    if args.wants(Measurement::LoneWrite) {
        lone_write(&args, &sides).await?;
    }
    if args.wants(Measurement::SilentLeader) {
        silent_leader(&args, &sides).await?;
    }
    if args.wants(Measurement::LoneRead) {
        reads(&args, &sides, 1, args.reads / 20).await?;
    }
    if args.wants(Measurement::Readers) {
        reads(&args, &sides, 64, args.reads).await?;
    }
    if args.wants(Measurement::Writers) {
        sides.push(Side::FullCopy);
        writers(&args, &sides).await?;
    }
    Ok(())
}

/// Returns the writes of one client on a small state.
fn lone_writes(args: &Args) -> Load {
    Load { operation: Operation::Write, clients: 1, numbers: 0..args.writes / 20, keys: FEW_KEYS }
}

/// Measures one writer, on a new cluster in each round.
async fn lone_write(args: &Args, sides: &[Side]) -> Result<()> {
    let mut results = vec![Vec::new(); sides.len()];
    for _ in 0..args.rounds {
        for (&side, rounds) in sides.iter().zip(&mut results) {
            let cluster = Cluster::start(side, &args.folder).await?;
            rounds.push(lone_writes(args).measure(&cluster).await?);
        }
    }

    println!("\nWrites of one client");
    sides.iter().zip(&results).for_each(|(side, rounds)| print(side.name(), rounds));
    Ok(())
}

/// Measures the outage after a leader falls silent, on a new cluster in each round.
async fn silent_leader(args: &Args, sides: &[Side]) -> Result<()> {
    let mut results = vec![Vec::new(); sides.len()];
    for _ in 0..args.rounds {
        for (&side, outages) in sides.iter().zip(&mut results) {
            let cluster = Cluster::start(side, &args.folder).await?;
            lone_writes(args).measure(&cluster).await?;
            outages.push(load::silence_leader(&cluster).await?.as_millis());
        }
    }

    println!("\nA silent leader, until the next write");
    for (side, mut outages) in sides.iter().zip(results) {
        outages.sort_unstable();
        println!("{:20} median {} ms of {outages:?}", side.name(), outages[outages.len() / 2]);
    }
    Ok(())
}

/// Measures `count` linearizable reads by `clients`. The first side is chinwag's.
async fn reads(args: &Args, sides: &[Side], clients: u32, count: u32) -> Result<()> {
    let load = Load { operation: Operation::Read, clients, numbers: 0..count, keys: FEW_KEYS };
    let mut clusters = start_filled(args, sides, FEW_KEYS).await?;
    let mut inside = Vec::new();
    for _ in 0..args.rounds {
        for (cluster, rounds) in &mut clusters {
            rounds.push(load.measure(cluster).await?);
        }
        let (chinwag, _) = &clusters[0];
        inside.push(load.measure_inside(chinwag).await?);
    }

    println!("\nReads, {clients} at a time");
    sides.iter().zip(&clusters).for_each(|(side, (_, rounds))| print(side.name(), rounds));
    print("chinwag, in leader", &inside);
    Ok(())
}

/// Measures 64 writers. The clusters stay for all rounds, so that their snapshots count.
async fn writers(args: &Args, sides: &[Side]) -> Result<()> {
    let mut clusters = start_filled(args, sides, args.keys).await?;
    for first in (0..args.rounds).map(|round| round * args.writes) {
        let numbers = first..first + args.writes;
        let load = Load { operation: Operation::Write, clients: 64, numbers, keys: args.keys };
        for (cluster, rounds) in &mut clusters {
            rounds.push(load.measure(cluster).await?);
        }
    }

    println!("\nWrites of 64 clients on {} keys", args.keys);
    sides.iter().zip(&clusters).for_each(|(side, (_, rounds))| print(side.name(), rounds));
    Ok(())
}

/// Starts a cluster with `keys` keys for each side, and gives it an empty list of rounds.
async fn start_filled(
    args: &Args,
    sides: &[Side],
    keys: u32,
) -> Result<Vec<(Cluster, Vec<Round>)>> {
    let mut clusters = Vec::new();
    for &side in sides {
        let cluster = Cluster::start(side, &args.folder).await?;
        load::fill(&cluster, keys).await?;
        clusters.push((cluster, Vec::new()));
    }
    Ok(clusters)
}

/// Prints the figures over all rounds, because a median would hide the rounds with a snapshot.
fn print(name: &str, rounds: &[Round]) {
    let sum = |part: fn(&Round) -> f64| rounds.iter().map(part).sum::<f64>();
    let operations = sum(|it| it.operations);
    let rates = Vec::from_iter(rounds.iter().map(|it| it.operations / it.time.as_secs_f64()));
    let stalls = Vec::from_iter(rounds.iter().map(|it| it.slowest.as_millis()));
    println!(
        "{name:20} {:.0} a second {rates:.0?}, each {:.1} kB to disk and {:.0} µs of CPU; slowest \
         {stalls:?} ms",
        operations / sum(|it| it.time.as_secs_f64()),
        sum(|it| it.usage.written as f64) / operations / 1e3,
        sum(|it| it.usage.cpu.as_secs_f64()) / operations * 1e6,
    );
}
