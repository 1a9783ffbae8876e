//! `cargo bench -p chinwag-benches --bench store`: reads and writes on three processes, beside
//! the `valkey-server` on `PATH`. Then puts that three replicas acknowledge. Then watchers, and the
//! bootstrap of a new replica with 100,000 and with 1,000,000 keys. About four minutes.
//! `-- --quick` for one round of fewer documents; `-- --json FILE` for every value.

use clap::Parser;

use super::{Fault, Plan, Row, bootstrap, filling, processes, run, watches};
use crate::args::Common;

#[derive(Parser)]
#[command(about = "Reads and writes of small documents on three replicas on loopback")]
struct Args {
    /// Rounds of all cells [default: 5; --quick: 1]
    #[arg(long)]
    rounds: Option<usize>,
    /// The numbers of keys of bootstrap, `durable` and `filling`
    /// [default: 100000,1000000; --quick: 10000]
    #[arg(long, value_delimiter = ',', value_parser = clap::value_parser!(u64).range(1..))]
    keys: Option<Vec<u64>>,
    /// Runs only this measurement
    #[arg(long)]
    only: Option<Part>,
    #[command(flatten)]
    common: Common,
}

#[derive(Clone, clap::ValueEnum)]
enum Part {
    /// Reads and writes on three processes
    Single,
    /// The same on disk for longer; not run by default
    Durable,
    /// The cost of a key when one file is filled; not run by default
    Filling,
}

/// Runs the bench as the command line says.
///
/// # Errors
/// A contender fails.
pub fn main(peers: &[Row]) -> Result<(), Fault> {
    processes::serve_if_replica()?;
    let Args { rounds, keys, only, common } = Args::parse();
    let is_quick = common.quick || common.test;
    let rounds = rounds.unwrap_or(if is_quick { 1 } else { 5 }).max(1);
    let keys =
        keys.unwrap_or_else(|| if is_quick { vec![10_000] } else { vec![100_000, 1_000_000] });
    let plan = Plan { rounds, is_quick };
    common.report(match only {
        Some(Part::Single) => vec![processes::run(&plan)?],
        Some(Part::Durable) => processes::durable::run(&plan, &keys)?,
        Some(Part::Filling) => filling::run(&keys)?,
        None => {
            vec![
                processes::run(&plan)?,
                run(&plan, peers)?,
                watches::run(&plan)?,
                bootstrap::run(&keys)?,
            ]
        }
    });
    Ok(())
}
