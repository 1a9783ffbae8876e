//! `chinwag-sim`: runs simulated clusters from the command line. `sim/REFERENCE.md` has examples.
#![forbid(unsafe_code)]

mod connections;
mod detection;
mod exhaustive;
mod families;
mod progress;
mod quarantine;
mod split;

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anstream::{eprintln, println};
use chinwag_core::time::nanos;
use chinwag_lab::search::args;
use chinwag_lab::search::case::{self, Case};
use chinwag_lab::search::explore::{Search, search};
use chinwag_lab::search::run::{Faults, Level, RunOutcome, Scenario, run};
use chinwag_sim::__internals::base::repeat::{Twice, parse_seeds};
use chinwag_sim::__internals::base::span::span;
use chinwag_sim::__internals::base::time::SimTime;
use chinwag_sim::__internals::base::trace::{write_timeline, write_trace};
use chinwag_sim::__internals::fault::{Plan, Timed};
use chinwag_sim::fault::{Fault, Quality};
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, Parser, Subcommand};
use serde_json::{Value, json};

use crate::progress::Progress;

/// Runs chinwag's membership in virtual clusters: deterministic, faulty on purpose, checked at
/// every step.
#[derive(Parser)]
#[command(version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// One cluster, with the faults that you name
    Run(RunArgs),
    /// Many seeds; shrinks the first run that violates an invariant, and exits with 1
    Explore(ExploreArgs),
    /// One run again, from the token that a failure printed
    Replay(ReplayArgs),
    /// Every order of deliveries, timeouts, a crash and a restart of two or three nodes, to a
    /// bounded depth; or of all that two connections may do
    Exhaustive(exhaustive::ExhaustiveArgs),
    /// How long each preset takes to know that a host has vanished, how long a pause it forgives,
    /// and what it sends at rest, as the table of `benches/RESULTS.md`
    Detection(detection::DetectionArgs),
    /// How long the sides of a split take to see only themselves, and how many datagrams that costs
    Split(split::SplitArgs),
    /// How soon members with bad links are out, whether they come back before the links are good,
    /// and how long after that, as the table of `benches/RESULTS.md`
    Quarantine(quarantine::QuarantineArgs),
    /// The families of faults, in how many seeds each took effect at either level, and the oracles
    /// that watch them, as a table in Markdown
    Families(families::FamiliesArgs),
}

// The options that `run` and `explore` share.
#[derive(Args)]
struct ClusterArgs {
    /// What is simulated
    #[arg(long, value_enum, default_value = "protocol")]
    level: Level,
    /// Virtual time with faults; in `explore`, a calm phase follows
    #[arg(long = "for", default_value = "60s", value_parser = span)]
    span: Duration,
    /// local, fast, lan or wan
    #[arg(long, default_value = "lan", ignore_case = true, value_parser = presets())]
    preset: String,
}

impl ClusterArgs {
    fn scenario(&self, nodes: usize, seed: u64, faults: Faults) -> Scenario {
        let config = args::preset(&self.preset).expect("the command line takes no other");
        let level = self.level;
        let span = self.span;
        Scenario { level, nodes, seed, span, config, faults, ..Scenario::default() }
    }
}

#[derive(Args)]
struct RunArgs {
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Nodes in the cluster
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=65_536))]
    nodes: u32,
    /// Decides everything that is left to chance
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Share of datagrams lost, 0 to 1
    #[arg(long, default_value_t = 0.0)]
    loss: f64,
    /// Nodes that crash, by index from 0: 3@30s, 10-19@30s; 3@30s+5s comes back
    #[arg(long, value_name = "NODES@T[+D]")]
    crash: Vec<String>,
    /// Nodes that stand still: 3@30s+5s
    #[arg(long, value_name = "NODES@T+D")]
    pause: Vec<String>,
    /// Groups that do not reach each other: 0,1|2-4@30s+20s
    #[arg(long, value_name = "A|B@T+D")]
    partition: Vec<String>,
    /// A plan of faults, as JSON, on top of those named here
    #[arg(long, value_name = "FILE")]
    faults: Option<PathBuf>,
    /// Does not check the invariants: for measuring
    #[arg(long)]
    unchecked: bool,
    #[command(flatten)]
    keep: KeepArgs,
    /// Prints one JSON object
    #[arg(long)]
    json: bool,
}

#[derive(Args)]
struct KeepArgs {
    /// Writes what happened, one JSON object a line
    #[arg(long, value_name = "FILE")]
    trace: Option<PathBuf>,
    /// Writes what happened as one HTML page
    #[arg(long, value_name = "FILE")]
    timeline: Option<PathBuf>,
}

impl KeepArgs {
    const fn is_wanted(&self) -> bool {
        self.trace.is_some() || self.timeline.is_some()
    }

    fn keep(&self, scenario: &Scenario, outcome: &RunOutcome) -> Result<(), String> {
        if let Some(path) = &self.trace {
            write_trace(&outcome.trace, path).map_err(|error| file_error(path, &error))?;
        }
        if let Some(path) = &self.timeline {
            let heading = case::heading(scenario, None);
            write_timeline(&heading, &outcome.trace, path)
                .map_err(|error| file_error(path, &error))?;
        }
        Ok(())
    }
}

fn file_error(path: &Path, error: &std::io::Error) -> String {
    format!("{}: {error}", path.display())
}

#[derive(Args)]
struct ExploreArgs {
    /// Seeds: A..B
    #[arg(long, default_value = "0..100", value_parser = seeds)]
    seeds: Range<u64>,
    /// Nodes in each cluster
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(2..=1_000))]
    nodes: u32,
    #[command(flatten)]
    cluster: ClusterArgs,
    /// swarm or odd (drawn per seed), mild (drawn per seed, and nothing is excused), none, or a
    /// file with a plan as JSON
    #[arg(long, default_value = "swarm")]
    faults: String,
    /// Runs every seed twice, and not one in 16 only, to see that both runs are the same
    #[arg(long, env = "SIM_TWICE", value_parser = ["all"], value_name = "all")]
    twice: Option<String>,
    /// At node level: the nodes have no secret, so that damaged datagrams are read
    #[arg(long)]
    plain: bool,
    /// Members with bad links go into quarantine
    #[arg(long)]
    quarantine: bool,
    /// Threads; one world each
    #[arg(long, default_value_t = 1)]
    jobs: usize,
    /// Goes on until so many seeds have failed
    #[arg(long, default_value_t = 1)]
    failures: usize,
    /// Where a failing seed leaves its tape, trace and timeline, each in a folder of its own
    #[arg(long, value_name = "FOLDER", default_value = "target/sim")]
    out: PathBuf,
    /// Prints one JSON object
    #[arg(long)]
    json: bool,
}

#[derive(Args)]
struct ReplayArgs {
    /// A tape that a failure left, or a token such as v1.lan.5.42.60000.all
    what: String,
    /// Lines of what happened to show, the last ones
    #[arg(long, default_value_t = 60)]
    lines: usize,
    #[command(flatten)]
    keep: KeepArgs,
    /// Prints one JSON object
    #[arg(long)]
    json: bool,
}

fn seeds(text: &str) -> Result<Range<u64>, String> {
    parse_seeds(text).ok_or_else(|| format!("`{text}` are not seeds such as 0..1000"))
}

fn main() -> ExitCode {
    let result = match Cli::parse().command {
        Command::Run(args) => run_command(&args),
        Command::Explore(args) => explore_command(&args),
        Command::Replay(args) => replay_command(&args),
        Command::Exhaustive(args) => Ok(exhaustive::command(&args)),
        Command::Detection(args) => detection::command(&args),
        Command::Split(args) => split::command(&args),
        Command::Quarantine(args) => Ok(quarantine::command(&args)),
        Command::Families(args) => Ok(families::command(&args)),
    };

    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(complaint) => {
            eprintln!("chinwag-sim: {complaint}");
            ExitCode::from(2)
        }
    }
}

fn run_command(args: &RunArgs) -> Result<bool, String> {
    let nodes = args.nodes as usize;
    let faults = Faults::These(plan_of(args, nodes)?);
    let scenario = Scenario {
        calms: false,
        checks: !args.unchecked,
        traces: args.keep.is_wanted(),
        ..args.cluster.scenario(nodes, args.seed, faults)
    };
    warn_of_plan(&scenario);

    let (outcome, wall_s) = timed(|| run(&scenario));
    args.keep.keep(&scenario, &outcome)?;
    show(&scenario, &outcome, wall_s, args.json);
    Ok(outcome.failure.is_none())
}

fn warn_of_plan(scenario: &Scenario) {
    if let Faults::These(plan) = &scenario.faults {
        for warning in plan.warnings(scenario.nodes, scenario.span) {
            eprintln!("warning: {warning}");
        }
    }
}

fn plan_of(args: &RunArgs, nodes: usize) -> Result<Plan, String> {
    let mut faults = match &args.faults {
        Some(path) => read_plan(path, nodes)?.faults,
        None => Vec::new(),
    };

    for text in &args.crash {
        let crash = |node| Fault::Crash { node, moves: false, keeps_clock: false };
        faults.extend(args::stops(text, nodes, crash)?);
    }
    for text in &args.pause {
        faults.extend(args::stops(text, nodes, Fault::FullPause)?);
    }
    for text in &args.partition {
        faults.push(args::partition(text, nodes)?);
    }

    if !(0.0..=1.0).contains(&args.loss) {
        return Err("--loss is a share, 0 to 1".into());
    }
    let quality = Quality::losing(args.loss);
    if quality.loss > 0 {
        let fault = Fault::Link { from: vec![], to: vec![], quality };
        faults.push(Timed { at: SimTime::ZERO, until: SimTime::NEVER, fault });
    }
    Ok(Plan { faults })
}

/// Returns the argument parser that accepts the name of a preset, and converts it to lower case.
fn presets() -> impl TypedValueParser<Value = String> {
    PossibleValuesParser::new(args::PRESETS).map(|name| name.to_ascii_lowercase())
}

/// Reads the text of a plan or tape file. Fails if the file is empty or larger than 128 MiB.
fn read(path: &Path) -> Result<String, String> {
    let text =
        chinwag::extension::read_text(path, 128 << 20).map_err(|error| file_error(path, &error))?;
    if text.trim().is_empty() {
        return Err(format!("{}: the file is empty", path.display()));
    }
    Ok(text)
}

fn read_plan(path: &Path, nodes: usize) -> Result<Plan, String> {
    Plan::parse(&read(path)?, nodes).map_err(|wrong| format!("{}: {wrong}", path.display()))
}

fn explore_command(args: &ExploreArgs) -> Result<bool, String> {
    let nodes = args.nodes as usize;
    let faults = match args.faults.as_str() {
        "swarm" => Faults::Swarm(None),
        "odd" => Faults::Odd(None),
        "mild" => Faults::Mild,
        "none" => Faults::Swarm(Some(Vec::new())),
        path => Faults::These(read_plan(Path::new(path), nodes)?),
    };
    let mut scenario = args.cluster.scenario(nodes, args.seeds.start, faults);
    scenario.config.quarantine = args.quarantine;
    scenario.is_encrypted = scenario.level == Level::Node && !args.plain;
    warn_of_plan(&scenario);

    let twice = if args.twice.is_some() { Twice::All } else { Twice::Some };
    let progress = Progress::new(args.seeds.end - args.seeds.start);
    let on_progress = |done| progress.done(done);
    let (found, wall_s) = timed(|| {
        search(&scenario, args.seeds.clone(), args.jobs, twice, args.failures, &on_progress)
    });
    progress.end();

    let unreached = found.unreached_of(&scenario.faults);
    let mut failures = Vec::new();
    for (seed, outcome) in &found.failures {
        let failing = Scenario { seed: *seed, ..scenario.clone() };
        failures.push(shrink(&failing, outcome, args)?);
    }

    show_search(&found, wall_s, &unreached, &failures, args.json);
    Ok(found.failures.is_empty() && unreached.is_empty())
}

/// Shrinks a failing seed, writes its tape, trace and timeline, and prints the command that replays
/// it. Returns a summary for the JSON report.
fn shrink(scenario: &Scenario, outcome: &RunOutcome, args: &ExploreArgs) -> Result<Value, String> {
    let seed = scenario.seed;
    let preset = &args.cluster.preset;
    if run(scenario).hash != outcome.hash {
        eprintln!(
            "seed {seed}: two runs of it are not the same, so what follows may not come again"
        );
    }

    let small = case::shrink_failure(scenario, outcome);
    let level = if scenario.level == Level::Node { "node-" } else { "" };
    let folder = args.out.join(format!("{level}{preset}-{}-{seed}", scenario.nodes));
    let files = case::leave(&small.scenario, preset, &folder)
        .map_err(|error| file_error(&folder, &error))?;

    let of = |outcome: &RunOutcome| outcome.failure.as_ref().map(ToString::to_string);
    let what = of(outcome);
    let left = of(&small.outcome);
    let plan = small.scenario.plan();
    let present = small.scenario.scenario.nodes - small.scenario.scenario.absent.len();
    let span_s = small.scenario.scenario.span.as_secs_f64();
    let choices =
        small.scenario.tape.as_ref().map(chinwag_sim::__internals::base::choices::Tape::len);

    eprintln!("seed {seed} FAILED: {}", what.as_deref().unwrap_or_default());
    eprintln!("made small in {} runs: {}", small.runs, left.unwrap_or_default());
    eprintln!(
        "  {} of {} faults, {present} of {} nodes, {span_s} s, {} choices",
        plan.faults.len(),
        outcome.plan.faults.len(),
        scenario.nodes,
        choices.map_or_else(|| "the seed's".into(), |count| count.to_string()),
    );
    show_plan(plan);
    eprintln!("  trace: {}, timeline: {}", files.trace.display(), files.timeline.display());
    eprintln!("  replay: {}", files.replay);

    Ok(json!({
        "seed": seed, "what": what, "faults": plan.faults.len(), "nodes": present,
        "virtual_s": span_s, "choices": choices,
        "token": args::token(scenario, preset), "tape": files.tape, "trace": files.trace,
        "timeline": files.timeline,
        "replay": files.replay,
    }))
}

fn show_plan(plan: &Plan) {
    for timed in &plan.faults {
        let at = timed.at.as_secs_f64();
        let until = match timed.until {
            SimTime::NEVER => "the end".into(),
            until => format!("{} s", until.as_secs_f64()),
        };
        eprintln!("  {at} s to {until}: {}, {}", timed.fault.family(), timed.fault);
    }
}

fn show_search(found: &Search, wall_s: f64, unreached: &[&str], failures: &[Value], as_json: bool) {
    let Search { seeds, events, hash, healed_max, healed_sum, false_deaths, excused, .. } = found;
    let healed_mean = Duration::from_nanos(nanos(*healed_sum) / (*seeds).max(1)).as_secs_f64();

    if as_json {
        let report = json!({
            "seeds": seeds, "events": events, "wall_s": wall_s,
            "trace_hash": format!("{hash:016x}"),
            "healed_max_s": healed_max.as_secs_f64(), "healed_mean_s": healed_mean,
            "false_deaths": false_deaths, "excused": excused,
            "faults": found.applied, "fault_seeds": found.applied_seeds,
            "events_emitted": found.emitted,
            "unreached": unreached, "failures": failures,
        });
        println!("{report}");
        return;
    }

    println!("{seeds} seeds, {events} events in {wall_s:.1} s; trace {hash:016x}");
    println!(
        "healed in {healed_mean:.1} s, at most {:.1} s; {false_deaths} deaths of the living",
        healed_max.as_secs_f64()
    );
    println!("excused by: {excused:?}");
    println!("faults: {:?}", found.applied);
    println!("emitted: {:?}", found.emitted);
    if !unreached.is_empty() {
        println!("VACUOUS: never reached {unreached:?}");
    }
}

fn replay_command(args: &ReplayArgs) -> Result<bool, String> {
    let mut case = case_of(&args.what)?;
    case.scenario.story_lines = args.lines;
    case.scenario.traces = args.keep.is_wanted();

    let (outcome, wall_s) = timed(|| case.run());
    args.keep.keep(&case.scenario, &outcome)?;

    if !args.json {
        for line in &outcome.story {
            println!("{line}");
        }
    }
    show(&case.scenario, &outcome, wall_s, args.json);
    Ok(outcome.failure.is_none())
}

/// Returns the case that `what` names: a replay token, or the path of a tape. An existing file
/// counts as a tape, even if its name looks like a token.
fn case_of(what: &str) -> Result<Case, String> {
    let path = Path::new(what);
    if args::is_token(what) && !path.exists() {
        let (scenario, _) = args::parse_token(what)?;
        return Ok(Case::new(&scenario));
    }

    let tape = read(path)?;
    if let Some(warning) = case::release_warning(&tape) {
        eprintln!("warning: {}: {warning}", path.display());
    }
    let (case, _) = Case::parse(&tape).map_err(|wrong| format!("{}: {wrong}", path.display()))?;
    Ok(case)
}

fn show(scenario: &Scenario, outcome: &RunOutcome, wall_s: f64, as_json: bool) {
    let report = outcome.report(scenario, wall_s);
    if as_json {
        println!("{report}");
        return;
    }

    if let Some(fields) = report.as_object() {
        for (name, value) in fields {
            println!("{name:>22}  {value}");
        }
    }
    if let Some(failure) = &outcome.failure {
        eprintln!("FAILED: {failure}");
    }
}

/// Runs `work`, and returns its result with the real time that it took, in seconds.
#[expect(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "the speed of a run is real time; nothing in the run sees it"
)]
fn timed<T>(work: impl FnOnce() -> T) -> (T, f64) {
    let began = std::time::Instant::now();
    let result = work();
    (result, began.elapsed().as_secs_f64())
}
