//! A soak test for resource leaks. Nodes in one process start, call each other over real sockets,
//! and are dropped or leave. Resource usage is measured after each round.
//!
//! ```text
//! cargo run --release --example soak --features conformance -- --minutes M \
//!     [--runtime tokio|smol|async-std] [--seed N]
//! ```
//!
//! A round is five seconds of churn under load. Node 1 runs all the time. The others run for up to
//! a few seconds, are dropped or leave, and restart with the same id on another port. At the end of
//! a round they all leave. Once node 1 is idle, the test reads the task count from a wrapper of the
//! runtime, and descriptors, threads and resident memory from `/proc/self`. The state is the same
//! after each round, so the usage must be too.
//!
//! # Pass criteria
//!
//! The first round is a warm-up, and at least six more must follow. The median of their last third
//! is compared with the median of their first third:
//!
//! | gauge | may grow by |
//! |---|---|
//! | tasks, descriptors | nothing |
//! | threads | 4: blocking pools release idle threads at unpredictable times |
//! | memory | 10 % plus 8 MiB: the allocator's cache varies between rounds |
//!
//! Every round must also have successful calls, because a soak without load proves nothing. The
//! test exits with 0 if it passes. Otherwise it prints a line for each failure and exits with 1.

mod gauges;
mod load;

use std::io::{self, Write as _};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use chinwag::Runtime;
use chinwag_agent::runtime::Kind;
use clap::Parser;

use gauges::{Sample, faults};
use load::Soak;

/// How long a round's churn lasts.
const ROUND: Duration = Duration::from_secs(5);

/// Nodes come and go under load for a while; exits with 1 if anything of them stays.
#[derive(Debug, Parser)]
#[command(name = "soak")]
struct Args {
    /// How long, at least
    #[arg(long, value_name = "M", default_value = "20")]
    minutes: u64,
    /// What the nodes run on
    #[arg(long, value_enum, default_value = "tokio")]
    runtime: Kind,
    /// What decides who does what when
    #[arg(long, value_name = "N", default_value = "1")]
    seed: u64,
}

fn main() -> ExitCode {
    let args = Args::parse();
    let ran = args
        .runtime
        .block_on(|runtime| run(runtime, args.seed, Duration::from_secs(args.minutes * 60)));
    match ran.and_then(|samples| samples) {
        Ok(samples) => judge(&samples),
        Err(error) => {
            let _ = writeln!(io::stderr(), "soak: {error}");
            ExitCode::FAILURE
        }
    }
}

fn judge(samples: &[Sample]) -> ExitCode {
    let faults = faults(samples);
    for fault in &faults {
        line(&format!("soak: {fault}"));
    }
    if faults.is_empty() {
        line("soak: flat");
        return ExitCode::SUCCESS;
    }
    ExitCode::FAILURE
}

async fn run(runtime: Arc<dyn Runtime>, seed: u64, time: Duration) -> io::Result<Vec<Sample>> {
    line(Sample::HEADER);
    let end = runtime.now().mono + time;
    let mut soak = Soak::start(runtime.clone(), seed).await?;
    let mut samples = Vec::new();
    while runtime.now().mono < end {
        let sample = soak.round(ROUND).await?;
        line(&sample.to_string());
        samples.push(sample);
    }
    Ok(samples)
}

/// Prints one line. A closed stdout is not an error: the exit code still gives the result.
fn line(text: &str) {
    let _ = writeln!(io::stdout(), "{text}");
}
