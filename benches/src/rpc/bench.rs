//! `cargo bench -p chinwag-benches --bench rpc`: calls over loopback TCP beside a minimal
//! baseline (`floor`). With the peers it takes about fourteen minutes.
//!
//! `-- --quick` for half a minute; `-- --only 32,typed,one` for some sizes, contenders or parts of
//! it (`--alone` without the floor, for a profiler); `-- --json FILE` for every value.

use std::path::Path;
use std::time::Duration;

use clap::error::ErrorKind;
use clap::{CommandFactory, Parser};

use super::Peers;
use super::plan::{Only, Plan};
use crate::args::Common;

#[derive(Parser)]
#[command(about = "Calls over loopback TCP, beside a minimal baseline")]
struct Args {
    /// Rounds of all cells [default: 9; --quick: 3]
    #[arg(long)]
    rounds: Option<usize>,
    /// Milliseconds a cell [default: 100; --quick: 40]
    #[arg(long)]
    time: Option<u64>,
    /// Only some contenders, sizes (32,1k,64k,1m; balanced also 4k,8k,16k; orders 1k,16k,256k)
    /// and parts (latency,one,four,behind,allocations,memory,mesh,balanced,taught,orders)
    #[arg(long, default_value = "")]
    only: String,
    /// Without the floor, unless it is named
    #[arg(long)]
    alone: bool,
    #[command(flatten)]
    common: Common,
}

/// Runs the bench as the command line says. The program `child` must call
/// [`child::main`](super::child::main) with the same peers.
pub fn main(peers: &Peers, child: &Path) {
    let args = Args::parse();
    let only = Only::parse(&args.only, peers).unwrap_or_else(|reason| {
        Args::command().error(ErrorKind::InvalidValue, format!("--only: {reason}")).exit()
    });

    let (rounds, time) = match (args.common.test, args.common.quick) {
        (true, _) => (1, 2),
        (_, true) => (3, 40),
        _ => (9, 100),
    };
    let plan = Plan {
        peers: *peers,
        rounds: args.rounds.unwrap_or(rounds).max(1),
        time: Duration::from_millis(args.time.unwrap_or(time)),
        only,
        is_alone: args.alone,
        child: child.into(),
        is_verbose: !args.common.test,
    };
    args.common.report(plan.run());
}
