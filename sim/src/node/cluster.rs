//! [`Cluster`]: runs nodes on simulated hosts, applies the fault plan, and feeds the oracles (the
//! checks that every run must pass).

#[cfg(feature = "lab")]
mod calm;
mod chaos;
mod crash_loop;
mod hosts;
mod impostors;
mod observe;
mod obstacles;
mod programs;
mod strict;
mod supervision;
mod triggered;
mod users;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chinwag::__private::simulated;
use chinwag::protocol::clock::DRIFT_MAX_DEFAULT;
use chinwag::runtime::BoxFuture;
use chinwag::{Builder, Config, Node, NodeId, OnRuntime, StartError, Timestamp, Watch};

use self::chaos::ChaosState;
pub(crate) use self::obstacles::Obstacle;
use self::supervision::Supervised;
pub(crate) use self::supervision::Terminations;
use super::activity::Activity;
#[cfg(feature = "lab")]
use super::clear::Clear;
use super::engine::{Engine, EngineStep};
#[cfg(feature = "lab")]
use super::ledger::Ledger;
use super::names::host_name;
use super::state::Step;
use super::supervisor::Supervisor;
use crate::base::choices::{Choices, Site};
use crate::base::clock::nanos;
use crate::base::pool::lock;
use crate::base::trace::record::{RecordKind, Trace};
use crate::checker::deaths::Truth;
use crate::checker::mutant::Mutant;
use crate::checker::oracles::Oracles;
use crate::checker::views::id;
use crate::checker::{Check, Violation};
use crate::fault::conditions::POWER_CUT;
use crate::fault::{Action, Cue, Fault, HostFault, Plan, Return, Scheduled, Timed};
use crate::network::{FIRST_PORT, SEEDS};

/// Nanoseconds by which a leave is postponed each time the `HangsUp` defect finds no call to break.
#[cfg(feature = "lab")]
const PUTS_OFF_FOR: u64 = 100_000;

/// A callback that sets up a node after each start of its process. It gets the host's index.
pub(crate) type Boot = Arc<dyn Fn(&Node, u32) -> Result<(), String> + Send + Sync>;
/// A callback that adjusts a node's builder before the node starts. It gets the host's index.
pub(crate) type Configure =
    Arc<dyn Fn(Builder<OnRuntime>, u32) -> Builder<OnRuntime> + Send + Sync>;

/// A callback for an event of a process, such as a crash. It gets the host's index.
pub(crate) type Hook = Arc<dyn Fn(u32) + Send + Sync>;

/// The code of a process, given the host's index. Without a supervisor, its future ends only with
/// the error of a start.
pub(crate) type Program = Arc<dyn Fn(u32) -> BoxFuture<Result<(), String>> + Send + Sync>;

/// The way in which a process starts.
#[derive(Clone)]
pub(crate) enum Startup {
    /// The cluster builds a node, whose id is its host plus one.
    Node { configure: Configure, boot: Boot },
    Program {
        program: Program,
        /// Tells whether the running program of a host has completed its start.
        has_returned: Arc<dyn Fn(u32) -> bool + Send + Sync>,
        /// The process manager, if the program is the whole life of its process.
        supervisor: Option<Supervisor>,
    },
}

/// The parameters of a simulated cluster.
#[derive(Clone)]
pub(crate) struct Setup {
    pub(crate) nodes: usize,
    pub(crate) seed: u64,
    pub(crate) config: Config,
    pub(crate) startup: Startup,
    pub(crate) story_lines: usize,
    pub(crate) traces: bool,
    pub(crate) mutant: Option<Mutant>,
    /// The hosts on which no node is ever started.
    pub(crate) absent: Vec<u32>,
}

/// A running node, and the state that the cluster keeps to check it.
struct Process {
    node: Node,
    watch: Watch,
    /// The version of the last member list that was checked.
    version: u64,
    last_stamp: Timestamp,
    has_left: bool,
    /// Whether the cluster has told the node to leave or shut down. A `Post` reports the end.
    is_ending: bool,
    /// The address of each peer in this node's latest event about it, by host. Dead peers stay.
    known: BTreeMap<u32, SocketAddr>,
}

/// The cluster's record of one host: its process, and the state that outlives a restart.
#[derive(Default)]
struct Operated {
    process: Option<Process>,
    /// Whether a process has started on this host, and has not had a node yet.
    is_starting: bool,
    /// The name or id of the newest node that a program has started here.
    member_name: Option<String>,
    /// The number of the last process in which a node or a program was started.
    started_in: Option<u32>,
    /// Whether the node has left or shut down on command, so that its process exits.
    exits: bool,
    /// The node that has left by itself in the last process, until the test shuts it down.
    left_node: Option<Node>,
    port_offset: u16,
    /// The number of the fault that ended the process. The process restarts when that fault ends.
    crashed_by: Option<usize>,
    /// Like `crashed_by`, for a process that had no node. The host then restarts without a node.
    crashed_without_node_by: Option<usize>,
    persisted: Timestamp,
    keeps_clock: bool,
    /// A node that runs here in place of the host's own: a duplicate id, or from another cluster.
    impostor: Option<Node>,
    /// The last HLC timestamp of the crashed process. If `keeps_clock` is set, the next process
    /// must not fall below it.
    floor: Timestamp,
    /// The numbers of the user commands (leave, metadata, broadcast) queued during a pause.
    commands: Vec<usize>,
    supervised: Supervised,
    /// Whether the host is gone for good, so that no process starts on it again.
    is_lost: bool,
}

/// The result of a task that the cluster has spawned on a host.
enum Post {
    Started(Result<(Node, Watch), StartError>),
    /// The result of starting an impostor, a node that runs in place of the host's own.
    Impostor(Result<Node, StartError>),
    /// The node has left, as ordered by the fault with this number.
    Left(usize),
    ShutDown,
    ProgramEnded(Result<(), String>),
}

/// A simulated cluster: the engine, one node per host, the fault plan and the oracles.
pub(crate) struct Cluster {
    pub(crate) engine: Engine,
    pub(crate) setup: Setup,
    #[cfg(feature = "lab")]
    pub(crate) ledger: Ledger,
    pub(crate) plan: Plan,
    sites: Vec<Operated>,
    /// Unprocessed results of spawned tasks, as `(host, process number, result)`.
    post: Arc<Mutex<Vec<(u32, u32, Post)>>>,
    pub(crate) oracles: Oracles,
    #[cfg(feature = "lab")]
    pub(super) clear: Clear,
    /// Whether each fault has begun, by number. `is_over` marks faults that have ended or will
    /// never begin.
    has_begun: Vec<bool>,
    is_over: Vec<bool>,
    /// Whether a node has started or stopped. The reader of this flag clears it.
    pub(crate) has_new_nodes: bool,
    /// Host faults (kill, power cut, disk), by the number of their placeholder in the plan.
    host_faults: BTreeMap<usize, HostFault>,
    /// The numbers of the power cuts that are waiting for a disk write to trigger them.
    crashes_due: BTreeSet<usize>,
    /// The numbers of the faults that a test's swarm or chaos has picked at random.
    drawn: BTreeSet<usize>,
    pub(crate) chaos: ChaosState,
    /// The true time at which a fault last ended, in nanoseconds. Only incidents count.
    fault_ended_at: u64,
    /// The true time of the last `calm`, unless the story has stopped a process since then.
    calm_at: Option<u64>,
    /// Whether a fault has ever begun, or the story has stopped a process.
    is_disturbed: bool,
    /// The warning about the first error of a program that has no cause in the story.
    pub(crate) unexplained_exit: Option<String>,
    pub(crate) on_crash: Vec<Hook>,
    /// The number of hosts, counted from the last, that start only on command.
    pub(crate) spare_hosts: usize,
    /// The cluster name of the first node that a program has started.
    cluster_name: Option<String>,
    /// The highest `drift_max` of any node.
    drift_max: Duration,
}

impl Cluster {
    /// Creates a cluster and schedules the faults of `plan`. No node is started yet.
    pub(crate) fn new(setup: Setup, plan: Plan, choices: Box<dyn Choices>) -> Self {
        let nodes = setup.nodes;
        let engine = Engine::new(nodes, setup.seed, choices);
        engine.stay_here();
        engine.with(|state| state.trace = Trace::new(setup.traces));
        let hosts = u32::try_from(nodes).unwrap_or(u32::MAX);
        (0..hosts).for_each(|host| engine.set_name(&host_name(host), host));
        let mut cluster = Self {
            engine,
            #[cfg(feature = "lab")]
            ledger: Ledger::default(),
            sites: (0..nodes).map(|_| Operated::default()).collect(),
            post: Arc::default(),
            oracles: Oracles::new(nodes, true, setup.mutant, setup.story_lines),
            #[cfg(feature = "lab")]
            clear: Clear::default(),
            has_begun: Vec::new(),
            is_over: Vec::new(),
            has_new_nodes: false,
            host_faults: BTreeMap::new(),
            crashes_due: BTreeSet::new(),
            drawn: BTreeSet::new(),
            chaos: ChaosState::default(),
            fault_ended_at: 0,
            calm_at: None,
            is_disturbed: false,
            unexplained_exit: None,
            on_crash: Vec::new(),
            spare_hosts: 0,
            cluster_name: None,
            drift_max: DRIFT_MAX_DEFAULT,
            plan: Plan::default(),
            setup,
        };
        cluster.engine.with(|state| state.runs_programs = cluster.runs_programs());
        for timed in plan.faults {
            cluster.add_fault(timed);
        }
        cluster
    }

    pub(crate) fn hosts(&self) -> u32 {
        u32::try_from(self.sites.len()).unwrap_or(u32::MAX)
    }

    /// Schedules the start of the process on `host` for true (simulator) time `at`, in nanoseconds.
    pub(crate) fn start_at(&self, at: u64, host: u32) {
        self.engine.with(|state| state.schedule(at, Step::Start(host)));
    }

    /// Adds a fault or an operator's action to the plan, and schedules its begin and end.
    pub(crate) fn add_fault(&mut self, timed: Timed) {
        let number = self.plan.faults.len();
        self.engine.with(|state| {
            if let Some(node) = timed.fault.node() {
                state.network.install(&timed.fault, &mut state.host_states[node as usize].clock);
                state.set_name(&host_name(node), node);
            }
            state.schedule(timed.at, Step::Begin(number));
            if timed.until != u64::MAX {
                state.schedule(timed.until, Step::End(number));
            }
        });
        if timed.forges() {
            self.oracles.views.set_forges(true);
            #[cfg(feature = "lab")]
            self.ledger.set_forges(true);
        }
        self.plan.faults.push(timed);
        self.has_begun.push(false);
        self.is_over.push(false);
    }

    /// Polls one task, or handles one event that is due by `until`, and runs the oracles. Returns
    /// `false` if there was nothing to do.
    pub(crate) fn step(&mut self, until: u64) -> Result<bool, Violation> {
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
            let step = self.engine.inner().state().steps.pop_front();
            let Some(step) = step else { return Ok(()) };
            self.take(step)?;
        }
    }

    fn take(&mut self, step: Step) -> Check {
        let (what, number) = match step {
            Step::Start(host) => (1, u64::from(host)),
            Step::Begin(number) => (2, number as u64),
            Step::End(number) => (3, number as u64),
            Step::Flap(number) => (4, number as u64),
            Step::Crash(number) => (9, number as u64),
            Step::Supervise(host) => (10, u64::from(host)),
            Step::Fire(number) => (11, number as u64),
        };
        self.engine.with(|state| state.hash.add(state.now, what << 32, number));
        match step {
            Step::Start(host) => self.start(host),
            Step::Begin(number) => self.begin(number),
            // The fault was postponed, and has another step for its end.
            Step::End(number) if self.engine.now() < self.plan.faults[number].until => {}
            Step::End(number) if self.chaos.unfired.contains(&number) => {}
            Step::End(number) => self.end(number),
            Step::Fire(number) => self.fire(number),
            Step::Supervise(host) => self.supervise(host)?,
            Step::Flap(number) => self.flap(number),
            Step::Crash(number) => self.crash_if_due(number),
        }
        Ok(())
    }

    /// Toggles the flapping network cut of fault `number` and schedules the next toggle, unless the
    /// fault has ended.
    fn flap(&mut self, number: usize) {
        let Timed { until, fault: Fault::Flap { every, .. }, .. } = self.plan.faults[number] else {
            return;
        };
        self.engine.with(|state| {
            if state.now < until && !self.is_over[number] {
                state.network.flap(number);
                state.schedule(state.now + nanos(every).max(1), Step::Flap(number));
            }
        });
    }

    fn record(&mut self, line: impl FnOnce() -> String) {
        self.oracles.note(self.engine.now(), line);
    }

    /// Moves the lines about the programs' latest activity into the run's log.
    pub(crate) fn log_activity(&mut self) {
        if !self.setup.traces {
            return;
        }
        let activity = std::mem::take(&mut self.engine.inner().state().activity);
        for Activity { at, topic, text } in activity {
            self.oracles.note_about(topic, at, &text);
        }
    }

    /// Writes a record of `host` into the trace, if one is kept.
    pub(crate) fn trace(&self, host: impl Into<Option<u32>>, what: impl FnOnce() -> RecordKind) {
        self.engine.with(|state| state.record(host, what));
    }

    /// Returns the number of the process that runs on `host`, or of the next one.
    fn process_number(&self, host: u32) -> u32 {
        self.engine.with(|state| state.host_state(host).process)
    }

    /// Drops the node of `host`, and records its end in the oracles and the trace.
    fn stopped(&mut self, host: u32, truth: Truth, why: &str) {
        self.oracles.deaths.is(host, truth);
        self.trace(host, || RecordKind::Stop { why: why.into() });
        self.has_new_nodes = true;
        self.sites[host as usize].process = None;
        self.update_can_crash(host);
        self.seed_spare_hosts();
    }

    // ---- processes ----

    /// Starts a process on `host`, unless the host is absent or has one whose node has not ended.
    /// A supervised process is not replaced either, because it may work on after its node.
    fn start(&mut self, host: u32) {
        if self.is_lost(host) || (self.supervisor().is_some() && self.has_process(host)) {
            return;
        }
        let site = &mut self.sites[host as usize];
        if site.process.is_some() || site.is_starting || self.setup.absent.contains(&host) {
            return;
        }
        site.is_starting = true;
        self.exit(host);
        let process = self.process_number(host);
        let site = &mut self.sites[host as usize];
        site.started_in = Some(process);
        site.exits = false;
        site.left_node = None;
        site.supervised.restart_at = None;
        site.supervised.started_at = self.engine.now();
        site.crashed_without_node_by = None;
        self.engine.start(host);
        #[cfg(feature = "lab")]
        self.ledger.leaves(host, None);
        let floor = if site.keeps_clock { site.persisted } else { Timestamp::default() };
        self.record(|| format!("host {host} starts"));
        self.arm_power_cut(host);
        self.cue(host, Cue::Start);
        if let Startup::Program { program, .. } = &self.setup.startup {
            return self.start_program(host, program.clone());
        }
        let builder = self.builder(host, id(host)).clock_floor(floor);
        self.limit_skew(simulated::drift_max(&builder));
        let on = self.engine.runtime(host);
        self.spawn(host, async move { Post::Started(builder.start_watched_on(on).await) });
    }

    /// Runs `work` on the runtime of `host`, and queues its result in `post`. It is not spawned on
    /// the node, because a node's tasks end with the node.
    fn spawn(&self, host: u32, work: impl Future<Output = Post> + Send + 'static) {
        let post = self.post.clone();
        let process = self.process_number(host);
        self.engine.runtime(host).spawn(Box::pin(async move {
            let done = work.await;
            lock(&post).push((host, process, done));
        }));
    }

    /// Returns the configured builder for a node with `id` on `host`.
    fn builder(&self, host: u32, id: NodeId) -> Builder<OnRuntime> {
        let port = FIRST_PORT + self.sites[host as usize].port_offset;
        let seeds =
            (0..self.hosts().min(SEEDS)).map(|seed| format!("{}:{FIRST_PORT}", host_name(seed)));
        let data_center =
            self.engine.with(|state| state.network.regions.data_center(host).to_owned());
        let builder = Node::builder(id, self.engine.addr_at(host, port))
            .config(self.setup.config.clone())
            .cluster(self.setup.config.cluster.clone())
            .data_center(&data_center)
            .seeds(seeds);
        let Startup::Node { configure, .. } = &self.setup.startup else { return builder };
        self.engine.enter(Some(host), || configure(builder, host))
    }

    /// Ends the process of a node that has left or shut down on command. If the node has ended
    /// itself, its process runs on until the next start or crash, as a real program may.
    pub(crate) fn exit_if_ordered(&mut self, host: u32) {
        if self.sites[host as usize].exits {
            self.exit(host);
        }
    }

    /// Ends the process in which the last node of `host` ran, because a program and tokio's tasks
    /// do not end with the node.
    fn exit(&mut self, host: u32) {
        if self.is_started_process(host) && (self.engine.uses_tokio() || self.runs_programs()) {
            self.kill(host, true);
        }
    }

    /// Returns whether the last process that the cluster has started on `host` still runs.
    fn is_started_process(&self, host: u32) -> bool {
        self.sites[host as usize].started_in == Some(self.process_number(host))
    }

    /// Crashes the process of `host` for fault `number`, by a kill or a power cut.
    fn crash(&mut self, host: u32, number: usize) {
        let chosen = self.host_faults.get(&number).map(|fault| *fault == HostFault::Kill);
        let site = &self.sites[host as usize];
        if !self.has_process(host) {
            if !site.is_starting && site.impostor.is_none() {
                self.crash_without_node(host, number, chosen == Some(false));
                self.keep_down(host, number);
            }
            return;
        }
        let sends_reset = chosen.unwrap_or_else(|| {
            self.engine.with(|state| state.choose(Site::PowerCut, host, 0, POWER_CUT) == 0)
        });
        self.on_crash.iter().for_each(|hook| self.engine.enter(Some(host), || hook(host)));
        if self.drawn.contains(&number) {
            self.engine.with(|state| state.save_blocking_syncs(host));
        }
        let down_until_end_of = self.outlasting_leave(host, number).unwrap_or(number);
        self.kill(host, sends_reset);
        let site = &mut self.sites[host as usize];
        site.crashed_by = Some(down_until_end_of);
        site.is_starting = false;
        site.commands.clear();
        site.floor = site.process.take().map(|process| process.last_stamp).unwrap_or_default();
        self.stopped(host, Truth::Down(self.engine.now()), "crash");
    }

    /// Keeps `host`, which is already down, from restarting before the end of fault `number`. It
    /// overrides only the supervisor and chaos, whose restarts a story cannot foresee.
    fn keep_down(&mut self, host: u32, number: usize) {
        let site = &mut self.sites[host as usize];
        let ends_later = site.crashed_by.is_some_and(|earlier| {
            self.chaos.faults.contains_key(&earlier)
                && self.plan.faults[earlier].until < self.plan.faults[number].until
        });
        if site.supervised.restart_at.take().is_some() || ends_later {
            self.restart_after(host, number);
        }
    }

    /// Crashes a host on which no node runs. It can still lose its tokio tasks, or its power.
    fn crash_without_node(&mut self, host: u32, number: usize, cuts_power: bool) {
        let has_tasks = self.engine.with(|state| state.uses_tokio && state.host_state(host).is_up);
        if has_tasks {
            self.on_crash.iter().for_each(|hook| self.engine.enter(Some(host), || hook(host)));
            self.sites[host as usize].crashed_without_node_by = Some(number);
        }
        if has_tasks || cuts_power {
            self.kill(host, !cuts_power);
        }
    }

    /// Ends all tasks and sockets of `host`, and logs the data that its disk has lost.
    fn kill(&mut self, host: u32, sends_reset: bool) {
        self.sites[host as usize].supervised.termination = None;
        self.engine.kill(host, sends_reset);
        self.cue(host, Cue::End);
        if !sends_reset {
            self.warn_of_real_disk(host);
        }
        for loss in self.engine.with(|state| std::mem::take(&mut state.disk_losses)) {
            self.record(|| format!("host {host}: {loss}"));
        }
    }

    /// Returns the node on `host`, if one runs there.
    pub(crate) fn node(&self, host: u32) -> Option<&Node> {
        self.sites[host as usize].process.as_ref().map(|process| &process.node)
    }

    // ---- the plan ----

    pub(crate) fn has_begun(&self, number: usize) -> bool {
        self.has_begun[number]
    }

    fn begin(&mut self, number: usize) {
        if self.is_over[number] || self.has_begun[number] || !self.admit(number) {
            return;
        }
        #[cfg(feature = "lab")]
        if self.puts_off(number) {
            self.engine.with(|state| state.schedule(state.now + PUTS_OFF_FOR, Step::Begin(number)));
            return;
        }
        self.has_begun[number] = true;
        self.is_disturbed = true;
        #[cfg(feature = "lab")]
        self.clear.begin(self.engine.now(), &self.plan.faults[number]);
        let fault = self.plan.faults[number].fault.clone();
        if let (Some(host), Some(&of_host)) = (fault.node(), self.host_faults.get(&number)) {
            self.begin_host_fault(number, host, of_host);
            return;
        }
        if self.begin_action(number) {
            return;
        }
        let scheduled = self.scheduled(number);
        self.record(|| format!("begins: {}", describe(&scheduled)));
        self.oracles.deaths.fault(&self.plan.faults[number], self.plan.is_mild());
        let is_up = fault.node().is_some_and(|host| self.has_process(host));
        self.engine.with(|state| {
            state.record(fault.node(), || fault.record(number));
            state.begin_fault(number, &fault);
            if let Fault::Flap { every, .. } = fault {
                state.schedule(state.now + nanos(every).max(1), Step::Flap(number));
            }
            if (is_up && fault.applies_at_once()) || matches!(fault, Fault::TakeOver { .. }) {
                state.network.count_fault(fault.family());
            }
        });
        match fault {
            Fault::Crash { node, .. } | Fault::RestartBehind { node, .. } => {
                self.crash(node, number);
            }
            Fault::Twin { node, .. } | Fault::Foreign(node) if is_up => {
                self.crash(node, number);
                self.put_in(node, &fault);
            }
            // A grace period also runs out during a pause.
            Fault::Leave(_) if self.supervisor().is_some() => self.command(number),
            Fault::Leave(node) | Fault::Metadata(node) | Fault::Broadcast(node) => {
                if self.engine.with(|state| state.host_state(node).conditions.is_paused()) {
                    self.sites[node as usize].commands.push(number);
                } else {
                    self.command(number);
                }
            }
            _ => {}
        }
    }

    /// Restarts the process on `host`, if fault `number` is the one that ended it.
    fn come_back(&mut self, host: u32, number: usize, how: Return) {
        let site = &mut self.sites[host as usize];
        if site.crashed_without_node_by == Some(number) {
            self.engine.start(host);
        }
        if site.crashed_by != Some(number) {
            return;
        }
        site.crashed_by = None;
        site.port_offset += u16::from(how.moves);
        site.keeps_clock = how.keeps_clock;
        self.put_out(host, number);
        self.engine.with(|state| state.host_state(host).clock.step(-how.behind_ms));
        self.start(host);
    }

    fn end(&mut self, number: usize) {
        if std::mem::replace(&mut self.is_over[number], true) {
            return;
        }
        let fault = self.plan.faults[number].fault.clone();
        if self.is_incident(number) {
            self.fault_ended_at = self.engine.now();
        }
        self.end_action(number);
        self.crash_if_due(number);
        let scheduled = self.scheduled(number);
        if !matches!(scheduled.action(), Action::FailOperation | Action::DamageByte { .. }) {
            self.record(|| format!("ends: {}", describe(&scheduled)));
        }
        if let Some(host) = fault.node()
            && self.host_faults.contains_key(&number)
        {
            self.engine.with(|state| {
                state.end_disk_fault(host, number);
                state.network.end(number);
            });
        } else {
            self.engine.end_fault(number, &fault);
        }
        #[cfg(feature = "lab")]
        self.clear.end(self.engine.now(), &self.plan.faults[number]);
        self.trace(fault.node(), || RecordKind::end(number));
        if let (Some(host), Some(how)) = (fault.node(), fault.comes_back()) {
            self.come_back(host, number, how);
        }
        if let Fault::Leave(host) = fault {
            self.come_back(host, number, Return::default());
        }
        match fault {
            Fault::FullPause(node) | Fault::Suspend { node, .. }
                if !self.engine.with(|state| state.host_state(node).conditions.is_paused()) =>
            {
                for number in std::mem::take(&mut self.sites[node as usize].commands) {
                    self.command(number);
                }
            }
            _ => {}
        }
    }

    /// Ends all active faults, and cancels those that have not begun. A story's own leaves are not
    /// ended. Permanent clock offsets stay, as do permanent crashes that no swarm has picked.
    pub(crate) fn end_faults(&mut self) {
        self.calm_at = Some(self.engine.now());
        self.engine.with(|state| state.triggers.disarm_all());
        for number in 0..self.plan.faults.len() {
            let Timed { until, ref fault, .. } = self.plan.faults[number];
            let crashes = fault.comes_back().is_some() && fault.puts_in().is_none();
            let is_drawn = self.drawn.contains(&number);
            let stays = (crashes && !is_drawn) || matches!(fault, Fault::Offset { .. });
            let is_for_ever = until == u64::MAX && stays;
            if !self.has_begun[number] {
                self.is_over[number] = true;
            } else if !is_for_ever && (is_drawn || !fault.is_operation()) {
                self.end(number);
            }
        }
    }

    // ---- ground truth ----

    /// Returns whether `host` is neither paused nor blocked from I/O.
    fn can_read(&self, host: u32) -> bool {
        self.engine.with(|state| state.host_state(host).conditions.can_read())
    }

    /// Returns whether `host` is healthy: its node runs, is not leaving, and is neither paused nor
    /// blocked from I/O. Network faults are not considered.
    fn is_well(&self, host: u32) -> bool {
        let process = self.sites[host as usize].process.as_ref();
        self.can_read(host) && process.is_some_and(|process| !process.has_left)
    }

    fn well_views(&self) -> Vec<(u32, &Node)> {
        let well = (0..self.hosts()).filter(|&host| self.is_well(host));
        well.filter_map(|host| Some((host, self.node(host)?))).collect()
    }

    /// Describes how the views of the healthy nodes differ from the real membership. Returns `None`
    /// if they match.
    pub(crate) fn unconverged(&self) -> Option<String> {
        if let Some(reason) = (0..self.hosts()).find_map(|host| self.describe_start(host)) {
            return Some(reason);
        }
        if let Some(host) = self.chaos.restarted_last
            && (self.is_ending(host) || self.is_node_starting(host))
        {
            return Some(format!("host {host} has not completed its restart"));
        }
        let reason = self.oracles.unconverged(self.engine.now(), &self.well_views())?;
        let reason = self.describe_twins().unwrap_or(reason);
        Some(reason + &self.describe_lone_node().unwrap_or_default())
    }

    /// Returns whether the process of `host` was told to end, and has not ended yet.
    fn is_ending(&self, host: u32) -> bool {
        let site = &self.sites[host as usize];
        let is_leave = |number: &usize| self.plan.faults[*number].fault == Fault::Leave(host);
        site.supervised.termination.is_some()
            || site.process.as_ref().is_some_and(|process| process.is_ending)
            || site.commands.iter().any(is_leave)
    }

    /// Returns whether the cluster is building a node for `host`.
    fn is_node_starting(&self, host: u32) -> bool {
        !self.runs_programs() && self.sites[host as usize].is_starting
    }
}

/// Returns a fault as the log shows it. The text of a network fault does not name its family.
fn describe(scheduled: &Scheduled) -> String {
    let fault = &scheduled.timed.fault;
    if fault.is_between_nodes() {
        format!("{} {scheduled}", fault.family())
    } else {
        scheduled.to_string()
    }
}
