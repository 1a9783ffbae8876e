//! [`Cluster`]: runs nodes on simulated hosts, applies the fault plan, and feeds the oracles (the
//! checks that every run must pass).
//!
//! The cluster acts, and these types keep its records or answer its questions. None of them knows
//! the cluster.
//!
//! ```text
//!   Faults        the plan, and how far each fault has come
//!   Processes     the process and the node of each host
//!   WrongClocks   the faults of clocks, and the drift that the nodes allow
//!   Inspector     questions about hosts that need both faults and processes
//!   Judge         the oracles for programs: their starts, shutdowns and crash loops
//!   Watcher       passes the state and the events of one node to the oracles
//! ```

mod auditor;
mod calm;
mod chaos;
mod clocks;
mod crash_loop;
mod effects;
mod faults;
mod hosts;
mod impostors;
mod inspector;
mod judge;
mod lifecycle;
mod observe;
mod processes;
mod programs;
mod setup;
mod stacks;
mod supervised;
mod supervision;
mod users;
mod watcher;

use chinwag::Node;

pub use self::auditor::Auditor;
use self::auditor::Unaudited;
pub use self::calm::Recording;
use self::clocks::WrongClocks;
use self::faults::{Faults, Source};
use self::inspector::Inspector;
pub(crate) use self::inspector::Obstacle;
use self::judge::Judge;
use self::processes::Processes;
pub use self::setup::{Boot, Configure, Setup, Startup};
pub(crate) use self::setup::{Hook, Program};
pub(crate) use self::supervised::Terminations;
use super::activity::Activity;
use super::engine::{Engine, EngineStep};
use super::events::Step;
use super::names::host_name;
use crate::base::choices::Choices;
use crate::base::host::HostId;
use crate::base::time::SimTime;
use crate::base::trace::record::Trace;
use crate::checker::oracles::Oracles;
use crate::checker::{Check, Violation};
use crate::fault::{Plan, Scheduled};

/// A simulated cluster: the engine, one node per host, the fault plan and the oracles.
pub struct Cluster {
    /// The engine that runs the tasks of all hosts.
    pub engine: Engine,
    /// The parameters of the cluster.
    pub setup: Setup,
    /// The oracles of the workload.
    pub auditor: Box<dyn Auditor>,
    pub(crate) faults: Faults,
    pub(crate) processes: Processes,
    /// The oracles of membership.
    pub oracles: Oracles,
    clocks: WrongClocks,
    /// The warning about the first error of a program that has no cause in the story.
    pub(crate) unexplained_exit: Option<String>,
    pub(crate) on_crash: Vec<Hook>,
}

impl Cluster {
    /// Creates a cluster and schedules the faults of `plan`. No node is started yet.
    pub fn new(setup: Setup, plan: Plan, choices: Box<dyn Choices>) -> Self {
        let processes = Processes::new(&setup);
        let engine = Engine::new(setup.nodes, setup.seed, choices);
        engine.pin_to_thread();
        engine.with(|state| {
            state.env.recorder.trace = Trace::new(setup.traces);
            state.programs.are_used = processes.are_programs();
        });
        for host in processes.hosts() {
            engine.set_name(&host_name(host), host);
        }

        let mut cluster = Self {
            engine,
            auditor: Box::new(Unaudited),
            faults: Faults::default(),
            processes,
            oracles: Oracles::new(setup.nodes, true, setup.story_lines),
            clocks: WrongClocks::default(),
            unexplained_exit: None,
            on_crash: Vec::new(),
            setup,
        };
        for timed in plan.faults {
            cluster.add_fault(Scheduled { timed, of_host: None, of_chaos: None }, Source::Given);
        }
        cluster
    }

    /// Returns all hosts, in order.
    pub fn hosts(&self) -> impl ExactSizeIterator<Item = HostId> + use<> {
        self.processes.hosts()
    }

    /// Returns the node on `host`, if one runs there.
    pub fn node(&self, host: HostId) -> Option<&Node> {
        self.processes.node(host)
    }

    pub(crate) const fn inspector(&self) -> Inspector<'_> {
        let Self { engine, faults, processes, oracles, .. } = self;
        Inspector { engine, faults, processes, oracles }
    }

    pub(crate) const fn judge(&self) -> Judge<'_> {
        Judge(self.inspector())
    }

    /// Schedules the start of the process on `host` for true (simulator) time `at`.
    pub fn start_at(&self, at: SimTime, host: HostId) {
        self.engine.with(|state| state.env.schedule(at, Step::Start(host)));
    }

    /// Adds a fault or an operator's action to the plan, and schedules its begin and end. Returns
    /// its number.
    fn add_fault(&mut self, scheduled: Scheduled, source: Source) -> usize {
        let number = self.faults.next_number();
        let timed = &scheduled.timed;
        self.engine.with(|state| {
            let env = &mut state.env;
            // The fault may change the host's clock or its address from the start.
            if let Some(node) = timed.fault.host() {
                env.network.install(&timed.fault, &mut env.hosts[node].clock);
                state.names.set(env, &host_name(node), node);
            }

            env.schedule(timed.at, Step::Begin(number));
            if timed.until != SimTime::NEVER {
                env.schedule(timed.until, Step::End(number));
            }
        });

        if timed.forges() {
            self.oracles.views.set_forges(true);
        }
        self.faults.add(scheduled, source);
        number
    }

    /// Polls one task, or handles one event that is due by `until`, and runs the oracles. Returns
    /// `false` if there was nothing to do.
    pub fn step(&mut self, until: SimTime) -> Result<bool, Violation> {
        let turn = self.engine.turn(until);
        self.engine.check_outside()?;

        // A task can also make a step due: its disk write may trigger a waiting power cut.
        self.take_steps()?;
        if let EngineStep::Ran(host) = turn {
            self.observe(host)?;
        }
        Ok(turn != EngineStep::Idle)
    }

    /// Executes all steps that are due: process starts, and the begin, flap or end of faults.
    pub(crate) fn take_steps(&mut self) -> Check {
        self.log_activity();
        loop {
            let step = self.engine.inner().state().env.steps.pop_front();
            let Some(step) = step else { return Ok(()) };
            self.take(step)?;
        }
    }

    fn take(&mut self, step: Step) -> Check {
        let (tag, number) = step.hashed();
        self.engine.with(|state| state.env.recorder.hash.add(state.env.now, tag << 32, number));

        match step {
            Step::Start(host) => self.start(host),
            Step::Begin(number) => self.begin(number),
            Step::End(number) => {
                if self.faults.is_end_due(number, self.engine.now()) {
                    self.end(number);
                }
            }
            Step::Fire(number) => self.fire(number),
            Step::Supervise(host) => self.supervise(host)?,
            Step::Flap(number) => self.flap(number),
            Step::Crash(number) => self.crash_if_due(number),
        }
        Ok(())
    }

    /// Adds a line to the run's log.
    fn record(&mut self, line: impl FnOnce() -> String) {
        self.oracles.note(self.engine.now(), line);
    }

    /// Moves the lines about the programs' latest activity into the run's log.
    pub(crate) fn log_activity(&mut self) {
        if !self.setup.traces {
            return;
        }

        let lines = std::mem::take(&mut self.engine.inner().state().diagnostics.activity.lines);
        for Activity { at, topic, text } in lines {
            self.oracles.note_about(topic, at, &text);
        }
    }
}
