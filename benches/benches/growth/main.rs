//! `cargo bench -p chinwag-benches --bench growth [-- TEXT]`: the CPU time and the memory of each
//! feature, at a usual size and at ten times that. `TEXT` chooses the cases whose names contain it.
//!
//! [`cases`] lists the cases, and [`trial`] measures one. Each other module has the cases of one
//! area. Every trial runs in a process of its own, which is this program with `--trial`.

mod calls;
mod cases;
mod checker;
mod checkpoints;
mod guests;
mod leases;
mod members;
mod raft;
mod registry;
mod simulator;
mod store;
mod tool;
mod topics;
mod trial;

use std::env::current_exe;
use std::path::PathBuf;
use std::process::Command;

use chinwag_benches::args::Common;
use chinwag_benches::table::{Better, Role, Table};
use clap::Parser;

use crate::cases::{CASES, Case};
use crate::trial::{Cost, Outcome, Trial};

const FACTOR: usize = 10;

const ABOUT: &str = "Each case runs at a usual size N and at ten times that, each time in a new \
    process. The aim is a ratio of at most 15, and [the experiments](#growth-above-the-aim) discuss \
    those above it. Set-up is not measured. CPU time is that of all nodes together. Memory is the \
    peak of the heap above its level after the set-up, but for the tool it is the peak of resident \
    memory. Members, leases and Raft run in the simulator, whose own work is included, except for \
    Raft's files. The other cases run on one thread of tokio, over loopback, unless they say \
    otherwise.";

#[derive(Parser)]
#[command(about = "The cost of each feature, at a usual size and at ten times that")]
struct Args {
    /// Runs only the cases whose names contain this text
    #[arg(default_value = "")]
    filter: String,
    /// The seed of the first round's inputs
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Rounds of all cases, each with the next seed [default: 2; --quick: 1]
    #[arg(long)]
    rounds: Option<u64>,
    /// The program `chinwag`, without which its cases are skipped
    #[arg(long, env = "GROWTH_TOOL")]
    tool: Option<PathBuf>,
    /// Runs the case of exactly this name in this process, at this size, as for a profiler
    #[arg(long, value_name = "SIZE")]
    trial: Option<usize>,
    /// Runs the tool with these arguments, and prints its cost
    #[arg(long, hide = true, num_args = 1.., allow_hyphen_values = true)]
    meter_tool: Vec<String>,
    #[command(flatten)]
    common: Common,
}

#[expect(clippy::print_stdout, reason = "a trial prints its cost for the parent process")]
fn main() -> Outcome<()> {
    let args = Args::parse();
    let cost = match (args.trial, &args.tool) {
        (Some(size), tool) => {
            let case = CASES.iter().find(|case| case.name == args.filter);
            let case = case.ok_or_else(|| format!("no case is named {:?}", args.filter))?;
            (case.run)(&Trial { size, seed: args.seed, tool: tool.clone() })?
        }
        (None, Some(tool)) if !args.meter_tool.is_empty() => tool::meter(tool, &args.meter_tool)?,
        (None, _) => return measure_all(&args),
    };
    println!("{}", serde_json::to_string(&cost)?);
    Ok(())
}

#[expect(clippy::print_stderr, reason = "a bench says what it leaves out")]
fn measure_all(args: &Args) -> Outcome<()> {
    let mut cases = Vec::from_iter(CASES.iter().filter(|case| case.name.contains(&args.filter)));
    if cases.is_empty() {
        return Err(format!("no case's name contains {:?}", args.filter).into());
    }
    if args.tool.is_none() && cases.iter().any(|case| case.needs_tool()) {
        eprintln!("skipped: the cases of the tool need --tool");
        cases.retain(|case| !case.needs_tool());
    }

    let is_quick = args.common.quick || args.common.test;
    let rounds = args.rounds.unwrap_or(if is_quick { 1 } else { 2 });
    let mut table = Table::new("growth", "Ten times the work", "case", Better::Lower).about(ABOUT);
    for round in 0..rounds {
        for case in &cases {
            let seed = args.seed.wrapping_add(round);
            let usual = run_trial(args, case, case.size, seed)?;
            // A test only shows that the case runs.
            let large = if args.common.test {
                usual
            } else {
                run_trial(args, case, FACTOR * case.size, seed)?
            };
            add_round(&mut table, case, usual, large);
        }
    }
    args.common.report(vec![table]);
    Ok(())
}

fn run_trial(args: &Args, case: &Case, size: usize, seed: u64) -> Outcome {
    let mut command = Command::new(current_exe()?);
    command.args([case.name, "--trial", &size.to_string(), "--seed", &seed.to_string()]);
    if let Some(tool) = &args.tool {
        command.arg("--tool").arg(tool);
    }
    read_cost(command).map_err(|error| format!("{}, N = {size}: {error}", case.name).into())
}

/// Runs `command`, which starts this program, and returns the cost that it prints.
fn read_cost(mut command: Command) -> Outcome {
    let output = command.output()?;
    if !output.status.success() {
        let said = String::from_utf8_lossy(&output.stderr);
        return Err(format!("{}: {}", output.status, said.trim()).into());
    }
    Ok(serde_json::from_slice(&output.stdout)?)
}

fn add_round(table: &mut Table, case: &Case, usual: Cost, large: Cost) {
    let mut add = |column, value| table.cell(Role::Chinwag, case.name, column).extend(value);
    let ratio = |usual: f64, large: f64| (usual > 0.0).then(|| large / usual);

    add("N", Some(case.size as f64));
    add("CPU ms", Some(usual.cpu_ms));
    add("CPU ms, 10 N", Some(large.cpu_ms));
    add("CPU ratio", ratio(usual.cpu_ms, large.cpu_ms));
    add("kB", Some(usual.memory_kb));
    add("kB, 10 N", Some(large.memory_kb));
    add("memory ratio", ratio(usual.memory_kb, large.memory_kb));
}
