//! Shrinks a failing run of either level, and saves it as files: a tape that replays it, a trace
//! and a timeline.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use chinwag_sim::__internals::base::choices::{Choices, Recorder, Seeded, Tape};
use chinwag_sim::__internals::base::minimise::{Minimised, Parts, TimeLimit, minimise_while};
use chinwag_sim::__internals::base::shell::quoted;
use chinwag_sim::__internals::base::span::span_text;
use chinwag_sim::__internals::base::time::SimTime;
use chinwag_sim::__internals::base::trace::timeline::Heading;
use chinwag_sim::__internals::base::trace::{write_timeline, write_trace};
use chinwag_sim::__internals::fault::{Plan, Timed, text, weaker};
use serde::{Deserialize, Serialize};

use crate::search::args::{PRESETS, preset};
use crate::search::run::{Faults, Level, RunOutcome, Scenario, plan_of, run_with};

/// The most runs in each of the two phases of shrinking, before and after the choices are recorded.
/// A run of five nodes takes about two milliseconds.
const RUNS_MAX: usize = 600;
/// The smallest cluster that shrinking may produce.
const NODES_MIN: usize = 2;
/// The version of this crate, which is written into each tape.
const RELEASE: &str = env!("CARGO_PKG_VERSION");
const REPLAY: &str = "cargo run --release -p chinwag-lab -- replay";
const NANO: Duration = Duration::from_nanos(1);
const SECOND: Duration = Duration::from_secs(1);

/// A scenario with an explicit fault plan and, optionally, recorded random choices. It can be
/// shrunk, saved and replayed.
#[derive(Clone, Debug)]
pub struct Case {
    /// The scenario, whose faults are [`Faults::These`].
    pub scenario: Scenario,
    /// The recorded random choices, or `None` to derive them from the seed.
    pub tape: Option<Tape>,
}

impl Case {
    /// Creates a case from `scenario`, and draws its fault plan from the seed if it has no explicit
    /// one.
    pub fn new(scenario: &Scenario) -> Self {
        let plan = plan_of(scenario, &mut Seeded::new(scenario.seed));
        Self { scenario: Scenario { faults: Faults::These(plan), ..scenario.clone() }, tape: None }
    }

    /// Runs the case and returns its outcome.
    pub fn run(&self) -> RunOutcome {
        let choices: Box<dyn Choices> = match &self.tape {
            Some(tape) => Box::new(tape.clone()),
            None => Box::new(Seeded::new(self.scenario.seed)),
        };
        run_with(&self.scenario, choices)
    }

    /// Runs the case with tracing on, and returns its outcome.
    pub fn traced(&self) -> RunOutcome {
        let scenario = Scenario { traces: true, ..self.scenario.clone() };
        Self { scenario, tape: self.tape.clone() }.run()
    }

    /// Returns the plan of faults.
    pub fn plan(&self) -> &Plan {
        match &self.scenario.faults {
            Faults::These(plan) => plan,
            Faults::Swarm(_) | Faults::Odd(_) | Faults::Mild => {
                unreachable!("a case has its plan written out, by `new` and `parse`")
            }
        }
    }

    fn with(&self, faults: Plan) -> Self {
        Self {
            scenario: Scenario { faults: Faults::These(faults), ..self.scenario.clone() },
            tape: self.tape.clone(),
        }
    }

    /// Runs the case under its seed, and returns a copy that has the run's random choices as its
    /// tape.
    fn recorded(&self) -> Self {
        let recorder = Recorder::new(Seeded::new(self.scenario.seed));
        let outcome = run_with(&self.scenario, Box::new(recorder));
        Self { scenario: self.scenario.clone(), tape: outcome.tape }
    }

    /// Returns the indices in the plan of the entries of `group`, which is [`OPERATIONS`] or
    /// [`FAULTS`].
    fn faults(&self, group: usize) -> Vec<usize> {
        let are_operations = group == OPERATIONS;
        let faults = self.plan().faults.iter().enumerate();
        let of_group = faults.filter(|(_, timed)| timed.fault.is_operation() == are_operations);
        of_group.map(|(at, _)| at).collect()
    }

    fn present(&self) -> Vec<u32> {
        let nodes = u32::try_from(self.scenario.nodes).unwrap_or(u32::MAX);
        (0..nodes).filter(|node| !self.scenario.absent.contains(node)).collect()
    }

    fn without_nodes(&self, gone: &[u32]) -> Self {
        let mut case = self.clone();
        let Scenario { nodes, absent, .. } = &mut case.scenario;
        absent.extend(gone);
        absent.sort_unstable();

        // Absent nodes at the end of the list can be removed by lowering the node count.
        while absent.pop_if(|last| *last as usize + 1 == *nodes).is_some() {
            *nodes -= 1;
        }

        let stays = |node: u32| (node as usize) < *nodes && !absent.contains(&node);
        let left = |timed: &Timed| Some(Timed { fault: timed.fault.among(stays)?, ..*timed });
        let plan = Plan { faults: self.plan().faults.iter().filter_map(left).collect() };
        case.with(plan)
    }

    /// Returns the case with its fault phase shortened to `span`. Later faults are dropped, and
    /// finite ones end by then.
    fn within(&self, span: Duration) -> Self {
        let mut plan = self.plan().clone();
        let end = SimTime::after(span);
        plan.faults.retain(|timed| timed.at < end);
        for timed in plan.faults.iter_mut().filter(|timed| timed.until != SimTime::NEVER) {
            timed.until = timed.until.min(end);
        }

        let mut case = self.with(plan);
        case.scenario.span = span;
        case
    }
}

const FAULTS: usize = 0;
const NODES: usize = 1;
const OPERATIONS: usize = 2;

impl Parts for Case {
    type Outcome = RunOutcome;
    const GROUPS: &'static [&'static str] = &["faults", "nodes", "operations", "choices"];

    fn count(&self, group: usize) -> usize {
        match group {
            FAULTS | OPERATIONS => self.faults(group).len(),
            NODES => self.present().len(),
            _ => self.tape.as_ref().map_or(0, Tape::len),
        }
    }

    fn without(&self, group: usize, parts: Range<usize>) -> Option<Self> {
        match group {
            FAULTS | OPERATIONS => {
                let gone = &self.faults(group)[parts];
                let mut plan = self.plan().clone();
                let mut numbers = 0..;
                plan.faults.retain(|_| numbers.next().is_some_and(|at| !gone.contains(&at)));
                Some(self.with(plan))
            }
            NODES => {
                let present = self.present();
                if present.len() - parts.len() < NODES_MIN {
                    return None;
                }
                Some(self.without_nodes(&present[parts]))
            }
            _ => {
                let mut case = self.clone();
                let tape = case.tape.as_mut()?;
                let mut numbers = 0..;
                tape.retain(|_| numbers.next().is_some_and(|at| !parts.contains(&at)));
                Some(case)
            }
        }
    }

    fn simpler(&self, outcome: &RunOutcome) -> Vec<Self> {
        let mut simpler = self.shorter(outcome);
        for (number, timed) in self.plan().faults.iter().enumerate() {
            for simple in simpler_faults(timed) {
                if simple != *timed {
                    let mut plan = self.plan().clone();
                    plan.faults[number] = simple;
                    simpler.push(self.with(plan));
                }
            }
        }
        simpler
    }
}

impl Case {
    /// Returns variants of the case with a shorter fault phase. `outcome` is that of its run.
    fn shorter(&self, outcome: &RunOutcome) -> Vec<Self> {
        let span = self.scenario.span;
        let failed_at =
            outcome.failure.as_ref().map_or(SimTime::NEVER, |failure| failure.at + NANO);
        let end_of = |timed: &Timed| {
            if timed.until == SimTime::NEVER { timed.at + NANO } else { timed.until }
        };
        let last_end = self.plan().faults.iter().map(end_of).max().map_or(SECOND, SimTime::elapsed);

        let spans = [failed_at.elapsed(), last_end, span / 2, span / 4 * 3, whole_seconds(span)];
        let shorter = spans.into_iter().filter(|&shorter| (NANO..span).contains(&shorter));
        shorter.map(|shorter| self.within(shorter)).collect()
    }
}

/// Rounds `time` down.
const fn whole_seconds(time: Duration) -> Duration {
    Duration::from_secs(time.as_secs())
}

/// Returns variants of `timed` that are rounder, shorter or weaker. Some may equal `timed`.
fn simpler_faults(timed: &Timed) -> Vec<Timed> {
    let Timed { at, until, .. } = *timed;

    // Whole seconds are easier to read. Always round down, so that shrinking terminates.
    let mut simpler =
        vec![Timed { at: SimTime::after(whole_seconds(at.elapsed())), ..timed.clone() }];
    if until != SimTime::NEVER {
        let lasts = until.since(at);
        if lasts > 2 * SECOND {
            let until = SimTime::after(whole_seconds(until.elapsed()));
            simpler.push(Timed { until, ..timed.clone() });
        }
        let shorter = if lasts > Duration::from_millis(20) { lasts / 2 } else { lasts };
        simpler.push(Timed { until: at + shorter, ..timed.clone() });
    }

    for fault in weaker(&timed.fault) {
        simpler.push(Timed { at, until, fault });
    }
    simpler
}

/// Shrinks a failing run: its faults, nodes, operations, duration and fault strengths, and finally
/// its random choices. `holds` must return whether an outcome still shows the failure.
pub fn shrink(
    scenario: &Scenario,
    outcome: &RunOutcome,
    holds: impl Fn(&RunOutcome) -> bool,
) -> Minimised<Case, RunOutcome> {
    let fails = |case: &Case| {
        let outcome = case.run();
        if holds(&outcome) { Some(outcome) } else { None }
    };
    let mut limit = TimeLimit::start();
    let mut may_run = |best: &Minimised<Case, _>| best.runs < RUNS_MAX && limit.allows(best);

    let seeded = minimise_while(Case::new(scenario), outcome.clone(), &mut may_run, fails);

    // Single choices can be dropped only from a tape, so the second phase records them first.
    let recorded = seeded.scenario.recorded();
    let Some(outcome) = fails(&recorded) else { return seeded };
    let taped = minimise_while(recorded, outcome, &mut may_run, fails);
    Minimised { runs: seeded.runs + taped.runs, ..taped }
}

/// Calls [`shrink`], and accepts each smaller run in which the same oracle fails.
pub fn shrink_failure(scenario: &Scenario, outcome: &RunOutcome) -> Minimised<Case, RunOutcome> {
    let oracle_of =
        |outcome: &RunOutcome| outcome.failure.as_ref().map(|failure| failure.violation.oracle);
    let oracle = oracle_of(outcome);
    shrink(scenario, outcome, |tried| oracle.is_some() && oracle_of(tried) == oracle)
}

/// The JSON form of a case, as stored in a tape file.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct CaseText {
    /// The version of this file format.
    version: u32,
    /// The release that wrote the tape. The first two releases did not record it.
    #[serde(default)]
    release: Option<String>,
    #[serde(default, skip_serializing_if = "text::is_default")]
    level: Level,
    preset: String,
    /// Whether the nodes encrypt their traffic with a shared secret.
    #[serde(default, skip_serializing_if = "text::is_default")]
    encrypted: bool,
    #[serde(default, skip_serializing_if = "text::is_default")]
    quarantine: bool,
    nodes: usize,
    #[serde(default, skip_serializing_if = "text::is_default")]
    absent: Vec<u32>,
    seed: u64,
    #[serde(rename = "for", with = "text::span")]
    span: Duration,
    calms: bool,
    plan: Plan,
    /// The recorded random choices, one per string: site, who, whom, nth, answer.
    #[serde(default, skip_serializing_if = "text::is_default")]
    choices: Option<Vec<String>>,
}

impl Case {
    /// Returns the case as JSON that [`Case::parse`] reads. `preset` is the name of its
    /// configuration.
    pub fn to_json(&self, preset: &str) -> String {
        let Scenario { level, nodes, seed, span, calms, absent, config, is_encrypted, .. } =
            &self.scenario;
        let lines_of =
            |tape: &Tape| -> Vec<String> { tape.to_text().lines().map(str::to_owned).collect() };

        let file = CaseText {
            version: 1,
            release: Some(RELEASE.to_owned()),
            level: *level,
            preset: preset.to_owned(),
            encrypted: *is_encrypted,
            quarantine: config.quarantine,
            nodes: *nodes,
            absent: absent.clone(),
            seed: *seed,
            span: *span,
            calms: *calms,
            plan: self.plan().clone(),
            choices: self.tape.as_ref().map(lines_of),
        };
        serde_json::to_string_pretty(&file).expect("a case is numbers, strings and lists") + "\n"
    }

    /// Parses a case from JSON, and returns it with the name of its preset.
    ///
    /// # Errors
    /// A message that says why the JSON is not a valid case.
    pub fn parse(json: &str) -> Result<(Self, &'static str), String> {
        let file: CaseText = serde_json::from_str(json).map_err(|error| error.to_string())?;
        let name = PRESETS.into_iter().find(|known| *known == file.preset);
        let (Some(name), 1) = (name, file.version) else {
            return Err("another version, or no such preset".into());
        };

        let span = file.span;
        if !(1..=65_536).contains(&file.nodes) || span > 365 * 24 * 3_600 * SECOND {
            return Err("1 to 65536 nodes, and at most a year".into());
        }

        let mut plan = file.plan;
        plan.settle(file.nodes)?;
        let tape = match file.choices {
            Some(lines) => {
                Some(lines.join("\n").parse::<Tape>().map_err(|error| error.to_string())?)
            }
            None => None,
        };

        let mut config = preset(name).ok_or("no such preset")?;
        config.quarantine = file.quarantine;
        let scenario = Scenario {
            level: file.level,
            nodes: file.nodes,
            seed: file.seed,
            span,
            config,
            faults: Faults::These(plan),
            calms: file.calms,
            absent: file.absent,
            is_encrypted: file.encrypted,
            ..Scenario::default()
        };
        Ok((Self { scenario, tape }, name))
    }
}

/// Returns a warning if another release wrote `tape`, because its replay can then differ.
pub fn release_warning(tape: &str) -> Option<String> {
    let writer = match serde_json::from_str::<CaseText>(tape).ok()?.release {
        Some(release) if release == RELEASE => return None,
        Some(release) => format!("release {release}"),
        None => "an earlier release".to_owned(),
    };
    Some(format!(
        "the tape was written by {writer}, and this is {RELEASE}: the faults are the same, but the \
         run can differ, and a failure may not come again"
    ))
}

/// The paths of the files that were written for a failure, and the command that replays it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Files {
    /// The path of the tape that replays the run.
    pub tape: PathBuf,
    /// The path of the trace, in JSON lines.
    pub trace: PathBuf,
    /// The path of the HTML timeline of the run.
    pub timeline: PathBuf,
    /// The command that replays the tape.
    pub replay: String,
}

/// Writes the tape, the trace and the timeline of `case` into `folder`, and creates the folder if
/// needed. Runs the case once to get its trace.
///
/// # Errors
/// The I/O error if the folder or a file cannot be written.
pub fn leave(case: &Case, preset: &str, folder: &Path) -> io::Result<Files> {
    fs::create_dir_all(folder)?;
    let [tape, trace, timeline] =
        ["tape.json", "trace.jsonl", "timeline.html"].map(|name| folder.join(name));
    let replay = format!("{REPLAY} {}", quoted(&tape));
    fs::write(&tape, case.to_json(preset))?;

    let outcome = case.traced();
    write_trace(&outcome.trace, &trace)?;
    let heading = heading(&case.scenario, Some(replay.clone()));
    write_timeline(&heading, &outcome.trace, &timeline)?;
    Ok(Files { tape, trace, timeline, replay })
}

/// Returns the title and the lane labels for the timeline of `scenario`.
pub fn heading(scenario: &Scenario, replay: Option<String>) -> Heading {
    let Scenario { nodes, seed, span, absent, .. } = scenario;
    let present = nodes - absent.len();
    Heading {
        title: format!("chinwag-sim: {present} nodes, seed {seed}, {}", span_text(*span)),
        nodes: (0..*nodes).map(|node| format!("host {node}")).collect(),
        replay,
    }
}

#[cfg(test)]
mod tests;
