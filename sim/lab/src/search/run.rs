//! Runs one scenario, and reports its outcome.

mod node;

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use chinwag_core::membership::Config;
use chinwag_sim::__internals::base::choices::{Choices, Seeded, Tape};
use chinwag_sim::__internals::base::host::HostId;
use chinwag_sim::__internals::base::time::SimTime;
use chinwag_sim::__internals::base::trace::TraceHash;
use chinwag_sim::__internals::base::trace::record::{Record, Trace};
use chinwag_sim::__internals::checker::counters::{EVENT_NAMES, RunCounters};
use chinwag_sim::__internals::checker::deaths::{Detection, converges_within};
use chinwag_sim::__internals::checker::oracles::Oracles;
use chinwag_sim::__internals::checker::{Check, Oracle, Violation, ensure};
use chinwag_sim::__internals::fault::{Plan, swarm};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::checker::calm::Simulation;
use crate::checker::mutant::Mutant;
use crate::ledger::Calls;
use crate::protocol::{Setup, World};
use crate::search::detection;

const SECOND: Duration = Duration::from_secs(1);

/// The source of a run's faults: a random plan or an explicit one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Faults {
    /// A random plan drawn from the seed. If a list is given, only the faults with those indices
    /// are kept.
    Swarm(Option<Vec<usize>>),
    /// A random plan of rare faults ([`swarm::odd`]). If a list is given, only the faults with
    /// those indices are kept.
    Odd(Option<Vec<usize>>),
    /// A random plan of only mild faults ([`swarm::mild`]), which excuse no false death.
    Mild,
    /// The faults of this plan.
    These(Plan),
}

/// The level of the stack that a run simulates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "snake_case")]
pub enum Level {
    /// Membership machines and nothing else, for large clusters and many seeds.
    #[default]
    Protocol,
    /// The driver that ships, under a workload of calls.
    Node,
}

/// All inputs that determine a simulated run.
#[derive(Clone, Debug)]
pub struct Scenario {
    /// The level of the stack that a run simulates.
    pub level: Level,
    /// The number of nodes.
    pub nodes: usize,
    /// The seed from which all random choices are derived.
    pub seed: u64,
    /// The length of the phase with faults. The calm (recovery phase) comes after it.
    pub span: Duration,
    /// The configuration of each node.
    pub config: Config,
    /// The faults to inject.
    pub faults: Faults,
    /// Whether a calm (recovery phase without faults) follows, in which the cluster must converge.
    pub calms: bool,
    /// Whether the oracles check the run. The node level ignores this, and always checks.
    pub checks: bool,
    /// The number of last log lines to keep.
    pub story_lines: usize,
    /// Whether a trace is kept.
    pub traces: bool,
    /// The indices of the nodes that never start.
    pub absent: Vec<u32>,
    /// Whether the nodes encrypt their traffic with a shared secret. This applies only at node
    /// level: the protocol level has no bytes to encrypt.
    pub is_encrypted: bool,
    /// A defect to inject, to test that an oracle detects it.
    pub mutant: Option<Mutant>,
}

/// Five nodes at protocol level, with one minute of random faults from seed 0, and all oracles on.
impl Default for Scenario {
    fn default() -> Self {
        Self {
            level: Level::Protocol,
            nodes: 5,
            seed: 0,
            span: 60 * SECOND,
            config: Config::lan(),
            faults: Faults::Swarm(None),
            calms: true,
            checks: true,
            story_lines: 0,
            traces: false,
            absent: Vec::new(),
            is_encrypted: false,
            mutant: None,
        }
    }
}

/// The violated invariant of a failed run, and the moment of the violation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The invariant that was broken.
    pub violation: Violation,
    /// The virtual time of the failure.
    pub at: SimTime,
    /// The number of simulator events from the start of the run until the failure.
    pub event: u64,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { violation, at, event } = self;
        write!(f, "{violation}\n  at {:.6} s, event {event}", at.as_secs_f64())
    }
}

/// The results of a run.
#[derive(Clone, Debug, Default)]
pub struct RunOutcome {
    /// The hash of all events of the run.
    pub hash: TraceHash,
    /// The length of the run.
    pub virtual_time: Duration,
    /// The failure, if there was one.
    pub failure: Option<Failure>,
    /// The time at which every node first saw all others.
    pub converged: Option<Duration>,
    /// The time that all views took to become correct after the last fault. `None` if no recovery
    /// phase was completed.
    pub healed: Option<Duration>,
    /// The counters of the run.
    pub counters: RunCounters,
    /// The detection times of each crash.
    pub detections: Vec<Detection>,
    /// The number of suspicions of running members, counted once per suspecting node.
    pub false_suspicions: u64,
    /// The number of times that a running member was declared dead, counted once per declaring
    /// node.
    pub false_deaths: u64,
    /// `false_deaths`, split by the fault family that excused them.
    pub excused: BTreeMap<&'static str, u64>,
    /// The number of `Recovered` events about running members, counted over all nodes.
    pub flaps: u64,
    /// The plan of faults that the run used.
    pub plan: Plan,
    /// The counts of calls by outcome, or `None` at protocol level.
    pub calls: Option<Calls>,
    /// The random choices whose answer was not 0, if the choices were recorded.
    pub tape: Option<Tape>,
    /// The number of times that each fault family took effect.
    pub applied: BTreeMap<&'static str, u64>,
    /// The records of the run, or none if it was not traced.
    pub trace: Vec<Record>,
    /// The last lines of the run's log.
    pub story: Vec<String>,
}

/// Returns the fault plan of `scenario`. A random plan is drawn from `choices`.
pub fn plan_of(scenario: &Scenario, choices: &mut dyn Choices) -> Plan {
    match &scenario.faults {
        Faults::These(plan) => plan.clone(),
        Faults::Mild => swarm::mild(choices, scenario.nodes, scenario.span),
        Faults::Swarm(kept) | Faults::Odd(kept) => {
            let is_odd = matches!(scenario.faults, Faults::Odd(_));
            let draw = if is_odd { swarm::odd } else { swarm::plan };
            let mut plan = draw(choices, scenario.nodes, scenario.span);
            if let Some(kept) = kept {
                let mut numbers = 0..;
                plan.faults.retain(|_| numbers.next().is_some_and(|at| kept.contains(&at)));
            }
            plan
        }
    }
}

/// Runs a scenario under its seed.
pub fn run(scenario: &Scenario) -> RunOutcome {
    run_with(scenario, Box::new(Seeded::new(scenario.seed)))
}

/// Runs `scenario` with `choices` instead of the random choices of its seed.
pub fn run_with(scenario: &Scenario, mut choices: Box<dyn Choices>) -> RunOutcome {
    let mut outcome = RunOutcome { plan: plan_of(scenario, &mut *choices), ..Default::default() };
    match scenario.level {
        Level::Protocol => run_protocol(scenario, choices, &mut outcome),
        Level::Node => node::run(scenario, choices, &mut outcome),
    }
    outcome
}

fn run_protocol(scenario: &Scenario, choices: Box<dyn Choices>, outcome: &mut RunOutcome) {
    let setup = Setup {
        nodes: scenario.nodes,
        config: scenario.config.clone(),
        start_every: if scenario.nodes <= 64 {
            Duration::from_millis(10)
        } else {
            Duration::from_millis(1)
        },
        story_lines: scenario.story_lines,
        checks: scenario.checks,
        traces: scenario.traces,
        absent: HostId::each(&scenario.absent),
        mutant: scenario.mutant,
        ..Setup::default()
    };
    let mut world = World::new(setup, outcome.plan.clone(), scenario.seed, choices);
    let mut ended = drive(scenario, &mut world, outcome);

    let healed_at = world.now();
    let healed_counters = world.counters();
    let crashes = world.oracles().deaths.detections().count();

    let Scenario { config, seed, .. } = scenario;
    if outcome.healed.is_some() && detection::is_promised(config, &outcome.plan) {
        ended = detection::check(&mut world, config, *seed);
    }

    outcome.hash = world.hash();
    outcome.counters = world.counters();
    outcome.applied = world.network.applied_by_family();
    outcome.tape = world.choices.take_tape();
    outcome.conclude(std::mem::take(&mut world.trace), &mut world, ended);

    // `detection::check` stops further nodes after the scenario has ended. Leave that phase out of
    // the results, unless the run has failed.
    if outcome.failure.is_none() {
        outcome.virtual_time = healed_at.elapsed();
        outcome.counters = healed_counters;
        outcome.detections.truncate(crashes);
        outcome.trace.retain(|record| record.at <= healed_at);
    }
}

fn drive(scenario: &Scenario, world: &mut World, outcome: &mut RunOutcome) -> Check {
    let Scenario { config, nodes, span, .. } = scenario;
    let plan = &outcome.plan;
    world.converge(*span, &mut outcome.converged)?;
    if !scenario.checks {
        return Ok(());
    }

    let has_joined = *nodes <= 1 || world.counters().emitted[0] > 0;
    ensure(has_joined, Oracle::Vacuity, || "nobody ever joined".into())?;

    // A run without faults must have converged by now, if it has lasted long enough.
    let is_due = plan.faults.is_empty() && *span >= converges_within(config, *nodes);
    ensure(!is_due || outcome.converged.is_some(), Oracle::Convergence, || {
        format!("{}, and nothing ever went wrong", world.unconverged().unwrap_or_default())
    })?;

    if scenario.calms && !plan.forges() && !plan.parts_for_ever() && world.can_meet() {
        outcome.healed = Some(world.calm(config, *nodes, plan)?);
    }
    Ok(())
}

impl RunOutcome {
    /// Fills in the failure, the oracles' statistics, the trace and the log of a finished run.
    /// `ended` is the run's result.
    fn conclude(&mut self, mut trace: Trace, cluster: &mut impl Simulation, ended: Check) {
        let at = cluster.now();
        let event = self.counters.events;
        if let Err(violation) = ended {
            trace.record(at, None, || violation.record());
            self.failure = Some(Failure { violation, at, event });
        }

        let Oracles { deaths, story, .. } = cluster.oracles();
        self.virtual_time = at.elapsed();
        self.detections = deaths.detections().collect();
        self.false_suspicions = deaths.false_suspicions;
        self.false_deaths = deaths.false_deaths;
        self.excused = deaths.excused.clone();
        self.flaps = deaths.flaps;
        self.trace = trace.into_records();
        self.story = std::mem::take(story).into_lines();
    }

    /// Returns the report of the run as one JSON object. `wall_s` is the real time that the run
    /// took, in seconds.
    pub fn report(&self, scenario: &Scenario, wall_s: f64) -> Value {
        let virtual_s = self.virtual_time.as_secs_f64();
        let node_seconds = virtual_s * f64::from(u32::try_from(scenario.nodes).unwrap_or(u32::MAX));
        let per = |count: u64, of: f64| if of > 0.0 { round(count as f64 / of) } else { 0.0 };

        let emitted = EVENT_NAMES
            .iter()
            .zip(self.counters.emitted)
            .map(|(name, count)| ((*name).to_owned(), json!(count)))
            .collect::<Value>();
        let percentiles = |pick: fn(&Detection) -> Option<Duration>| {
            let mut values: Vec<Duration> = self.detections.iter().filter_map(pick).collect();
            values.sort_unstable();
            let at = |percent| percentile(&values, percent).map(round);
            json!({ "p50": at(50), "p99": at(99) })
        };

        json!({
            "seed": scenario.seed,
            "nodes": scenario.nodes,
            "virtual_s": round(virtual_s),
            "wall_s": round(wall_s),
            "events": self.counters.events,
            "events_per_s": per(self.counters.events, wall_s),
            "node_seconds_per_s": if wall_s > 0.0 { round(node_seconds / wall_s) } else { 0.0 },
            "trace_hash": self.hash.to_string(),
            "converged_s": self.converged.map(|at| round(at.as_secs_f64())),
            "healed_s": self.healed.map(|at| round(at.as_secs_f64())),
            "first_suspect_s": percentiles(|detection| detection.suspect),
            "first_death_s": percentiles(|detection| detection.first),
            "all_deaths_s": percentiles(|detection| detection.last),
            "false_suspicions": self.false_suspicions,
            "false_deaths": self.false_deaths,
            "flaps": self.flaps,
            "datagrams_per_node_s": per(self.counters.datagrams, node_seconds),
            "bytes_per_node_s":
                per(self.counters.datagram_bytes + self.counters.stream_bytes, node_seconds),
            "events_emitted": emitted,
            "calls": self.calls,
            "faults": self.applied,
            "failure": self.failure.as_ref().map(|failure| json!({
                "oracle": failure.violation.oracle,
                "detail": failure.violation.detail,
                "at_s": failure.at.as_secs_f64(),
                "event": failure.event,
            })),
        })
    }
}

/// Returns the `percent` percentile of `times` in seconds, or `None` if there are none. `times`
/// must be in ascending order.
pub fn percentile(times: &[Duration], percent: usize) -> Option<f64> {
    let index = times.len().saturating_sub(1) * percent / 100;
    times.get(index).map(|&at| at.as_secs_f64())
}

fn round(value: f64) -> f64 {
    (value * 1_000.0).round() / 1_000.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_has_its_fields_by_name_and_a_trace_changes_nothing() {
        let scenario = Scenario { span: 20 * SECOND, ..Scenario::default() };
        let outcome = run(&scenario);
        let report = outcome.report(&scenario, 0.5);
        for name in [
            "seed",
            "nodes",
            "virtual_s",
            "wall_s",
            "events",
            "events_per_s",
            "node_seconds_per_s",
            "trace_hash",
            "converged_s",
            "first_suspect_s",
            "first_death_s",
            "all_deaths_s",
            "false_suspicions",
            "false_deaths",
            "flaps",
            "datagrams_per_node_s",
            "bytes_per_node_s",
        ] {
            assert!(report.get(name).is_some(), "{name}");
        }
        for name in ["first_suspect_s", "first_death_s", "all_deaths_s"] {
            let keys: Vec<&String> =
                report[name].as_object().into_iter().flat_map(serde_json::Map::keys).collect();
            assert_eq!(keys, ["p50", "p99"], "{name}");
        }
        let traced = run(&Scenario { traces: true, ..scenario });
        assert_eq!((traced.hash, traced.counters), (outcome.hash, outcome.counters));
        assert!(outcome.trace.is_empty() && traced.trace.len() > 100);
    }
}
