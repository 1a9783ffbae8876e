//! [`Cluster`]: processes on hosts, what the plan does to them, and the oracles that watch.

#[cfg(feature = "lab")]
mod calm;
mod hosts;
mod impostors;
mod observe;
mod users;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use chinwag::{Builder, Config, Node, NodeId, OnRuntime, StartError, Timestamp, Watch};

#[cfg(feature = "lab")]
use super::clear::Clear;
use super::engine::{Engine, EngineStep};
#[cfg(feature = "lab")]
use super::ledger::Ledger;
use super::state::Step;
use crate::base::choices::{Choices, Site};
use crate::base::clock::nanos;
use crate::base::pool::lock;
use crate::base::trace::record::{RecordKind, Trace};
use crate::checker::Violation;
use crate::checker::deaths::Truth;
use crate::checker::mutant::Mutant;
use crate::checker::oracles::Oracles;
use crate::checker::views::id;
use crate::fault::conditions::POWER_CUT;
use crate::fault::{Fault, HostFault, Plan, Return, Timed};
use crate::network::{FIRST_PORT, SEEDS};

/// Nanoseconds until a mutant looks again whether it can break something.
#[cfg(feature = "lab")]
const PUTS_OFF_FOR: u64 = 100_000;

/// What runs on a node once it has started, at every start of its process.
pub(crate) type Boot = Arc<dyn Fn(&Node, u32) -> Result<(), String> + Send + Sync>;
/// How a node's builder is changed before it starts.
pub(crate) type Configure =
    Arc<dyn Fn(Builder<OnRuntime>, u32) -> Builder<OnRuntime> + Send + Sync>;

/// What is called with the index of a host when something befalls its process.
pub(crate) type Hook = Arc<dyn Fn(u32) + Send + Sync>;

/// What a cluster is made of.
#[derive(Clone)]
pub(crate) struct Setup {
    pub(crate) nodes: usize,
    pub(crate) seed: u64,
    pub(crate) config: Config,
    pub(crate) configure: Configure,
    pub(crate) boot: Boot,
    pub(crate) story_lines: usize,
    pub(crate) traces: bool,
    pub(crate) mutant: Option<Mutant>,
    /// Hosts that stay empty.
    pub(crate) absent: Vec<u32>,
}

/// A node that has started.
struct Process {
    node: Node,
    watch: Watch,
    /// Of the last view that was looked at.
    version: u64,
    last_stamp: Timestamp,
    has_left: bool,
    /// The cluster shuts it down, and hears of its end by the post.
    is_ending: bool,
    /// Where it knows others to be, or to have been.
    known: BTreeMap<u32, SocketAddr>,
}

/// A host as its operator knows it.
#[derive(Default)]
struct Operated {
    process: Option<Process>,
    /// Its node is on its way to `process`.
    is_starting: bool,
    port_offset: u16,
    /// The fault that ended its process: with that, it starts again.
    crashed_by: Option<usize>,
    persisted: Timestamp,
    keeps_clock: bool,
    /// A node that runs here and is not its own, once it has started.
    impostor: Option<Node>,
    /// The last stamp of the process before, if its clock was kept.
    floor: Timestamp,
    /// Faults that are commands to a process that stands still.
    commands: Vec<usize>,
}

/// What a task of the world has for the cluster.
enum Post {
    Started(Result<(Node, Watch), StartError>),
    /// A node has started in the place of the host's own.
    Impostor(Result<Node, StartError>),
    /// The node has left, by the fault with this number.
    Left(usize),
    ShutDown,
}

/// A cluster of nodes in a world.
pub(crate) struct Cluster {
    pub(crate) engine: Engine,
    pub(crate) setup: Setup,
    #[cfg(feature = "lab")]
    pub(crate) ledger: Ledger,
    pub(crate) plan: Plan,
    sites: Vec<Operated>,
    /// Each with its host, and the number of the process that has sent it.
    post: Arc<Mutex<Vec<(u32, u32, Post)>>>,
    pub(crate) oracles: Oracles,
    #[cfg(feature = "lab")]
    pub(super) clear: Clear,
    /// Faults that have begun, and that are over or are never to begin.
    has_begun: Vec<bool>,
    is_over: Vec<bool>,
    /// Set when a node starts or goes; whoever looks clears it.
    pub(crate) has_new_nodes: bool,
    /// The faults of the plan that only stand in for a fault of a host, by their numbers.
    host_faults: BTreeMap<usize, HostFault>,
    /// Power cuts that wait for a write.
    crashes_due: BTreeSet<usize>,
    /// The faults that the swarms of a story have drawn.
    drawn: BTreeSet<usize>,
    pub(crate) on_crash: Vec<Hook>,
}

impl Cluster {
    /// A cluster of which nothing has started.
    pub(crate) fn new(setup: Setup, plan: Plan, choices: Box<dyn Choices>) -> Self {
        let nodes = setup.nodes;
        let engine = Engine::new(nodes, setup.seed, choices);
        engine.stay_here();
        engine.with(|state| state.trace = Trace::new(setup.traces));
        let hosts = u32::try_from(nodes).unwrap_or(u32::MAX);
        (0..hosts).for_each(|host| engine.set_name(&name(host), host));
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
            on_crash: Vec::new(),
            plan: Plan::default(),
            setup,
        };
        for timed in plan.faults {
            cluster.add_fault(timed);
        }
        cluster
    }

    pub(crate) fn hosts(&self) -> u32 {
        u32::try_from(self.sites.len()).unwrap_or(u32::MAX)
    }

    /// Has the process of `host` start at true nanosecond `at`.
    pub(crate) fn start_at(&self, at: u64, host: u32) {
        self.engine.with(|state| state.schedule(at, Step::Start(host)));
    }

    /// One more fault, or one more thing that an operator does.
    pub(crate) fn add_fault(&mut self, timed: Timed) {
        let number = self.plan.faults.len();
        self.engine.with(|state| {
            if let Some(node) = timed.fault.node() {
                state.network.install(&timed.fault, &mut state.host_states[node as usize].clock);
                state.set_name(&name(node), node);
            }
            state.schedule(timed.at, Step::Begin(number));
            if timed.until != u64::MAX {
                state.schedule(timed.until, Step::End(number));
            }
        });
        self.plan.faults.push(timed);
        self.oracles.views.set_forges(self.plan.forges());
        #[cfg(feature = "lab")]
        self.ledger.set_forges(self.plan.forges());
        self.has_begun.push(false);
        self.is_over.push(false);
    }

    /// One step, if there is one that is not after `until`.
    pub(crate) fn step(&mut self, until: u64) -> Result<bool, Violation> {
        let turn = self.engine.turn(until);
        self.engine.check_outside()?;
        // Also after a task: its write may have been the one that a power cut waited for.
        self.take_steps();
        if let EngineStep::Ran(host) = turn {
            self.observe(host)?;
        }
        Ok(turn != EngineStep::Idle)
    }

    /// Does what the world is to do now.
    pub(crate) fn take_steps(&mut self) {
        loop {
            let step = self.engine.inner().state().steps.pop_front();
            let Some(step) = step else { return };
            self.take(step);
        }
    }

    fn take(&mut self, step: Step) {
        let (what, number) = match step {
            Step::Start(host) => (1, u64::from(host)),
            Step::Begin(number) => (2, number as u64),
            Step::End(number) => (3, number as u64),
            Step::Flap(number) => (4, number as u64),
            Step::Crash(number) => (9, number as u64),
        };
        self.engine.with(|state| state.hash.add(state.now, what << 32, number));
        match step {
            Step::Start(host) => self.start(host),
            Step::Begin(number) => self.begin(number),
            Step::End(number) => self.end(number),
            Step::Flap(number) => self.flap(number),
            Step::Crash(number) => self.crash_if_due(number),
        }
    }

    /// A cut that comes and goes turns, until its fault has ended.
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

    /// Writes a record of `host` into the trace, if one is kept.
    pub(crate) fn trace(&self, host: impl Into<Option<u32>>, what: impl FnOnce() -> RecordKind) {
        self.engine.with(|state| state.record(host, what));
    }

    /// Returns the number of the process that runs on `host`, or of the next one.
    fn process_number(&self, host: u32) -> u32 {
        self.engine.with(|state| state.host_state(host).process)
    }

    /// Notes that the node's own process on `host` has ended, and lets go of it.
    fn stopped(&mut self, host: u32, truth: Truth, why: &str) {
        self.oracles.deaths.is(host, truth);
        self.trace(host, || RecordKind::Stop { why: why.into() });
        self.has_new_nodes = true;
        self.sites[host as usize].process = None;
    }

    // ---- processes ----

    /// A process starts on a host that has none: a node, and what runs on it.
    fn start(&mut self, host: u32) {
        let site = &mut self.sites[host as usize];
        if site.process.is_some() || site.is_starting || self.setup.absent.contains(&host) {
            return;
        }
        site.is_starting = true;
        self.engine.start(host);
        #[cfg(feature = "lab")]
        self.ledger.leaves(host, None);
        let floor = if site.keeps_clock { site.persisted } else { Timestamp::default() };
        let (builder, on) = (self.builder(host, id(host)), self.engine.runtime(host));
        let builder = builder.clock_floor(floor);
        self.spawn(host, async move { Post::Started(builder.start_watched_on(on).await) });
        self.record(|| format!("node {host} starts"));
    }

    /// Runs `work` on the runtime of `host`, because a task of a node would end with the node.
    fn spawn(&self, host: u32, work: impl Future<Output = Post> + Send + 'static) {
        let (post, process) = (self.post.clone(), self.process_number(host));
        self.engine.runtime(host).spawn(Box::pin(async move {
            let done = work.await;
            lock(&post).push((host, process, done));
        }));
    }

    /// The builder of a node with this id on `host`.
    fn builder(&self, host: u32, id: NodeId) -> Builder<OnRuntime> {
        let port = FIRST_PORT + self.sites[host as usize].port_offset;
        let seeds = (0..self.hosts().min(SEEDS)).map(|seed| format!("{}:{FIRST_PORT}", name(seed)));
        let builder = Node::builder(id, self.engine.addr_at(host, port))
            .config(self.setup.config.clone())
            .cluster(self.setup.config.cluster.clone())
            .data_center(["eu", "us"][host as usize % 2])
            .seeds(seeds);
        (self.setup.configure)(builder, host)
    }

    /// The process of `host` dies.
    fn crash(&mut self, host: u32, number: usize) {
        let chosen = self.host_faults.get(&number).map(|fault| *fault == HostFault::Kill);
        let site = &self.sites[host as usize];
        if site.process.is_none() {
            // A host without a process can still lose its power.
            if chosen == Some(false) && !site.is_starting && site.impostor.is_none() {
                self.kill(host, false);
            }
            return;
        }
        let sends_reset = chosen.unwrap_or_else(|| {
            self.engine.with(|state| state.choose(Site::PowerCut, host, 0, POWER_CUT) == 0)
        });
        self.on_crash.iter().for_each(|hook| self.engine.enter(Some(host), || hook(host)));
        self.kill(host, sends_reset);
        let site = &mut self.sites[host as usize];
        site.crashed_by = Some(number);
        site.commands.clear();
        site.floor = site.process.take().map(|process| process.last_stamp).unwrap_or_default();
        self.stopped(host, Truth::Down(self.engine.now()), "crash");
    }

    /// Ends whatever runs on `host`, and records what its disk has lost.
    fn kill(&mut self, host: u32, sends_reset: bool) {
        self.engine.kill(host, sends_reset);
        for loss in self.engine.with(|state| std::mem::take(&mut state.disk_losses)) {
            self.record(|| format!("node {host}: {loss}"));
        }
    }

    /// The node on `host`, if one runs there.
    pub(crate) fn node(&self, host: u32) -> Option<&Node> {
        self.sites[host as usize].process.as_ref().map(|process| &process.node)
    }

    // ---- the plan ----

    fn begin(&mut self, number: usize) {
        if self.is_over[number] || self.has_begun[number] {
            return;
        }
        #[cfg(feature = "lab")]
        if self.puts_off(number) {
            self.engine.with(|state| state.schedule(state.now + PUTS_OFF_FOR, Step::Begin(number)));
            return;
        }
        self.has_begun[number] = true;
        #[cfg(feature = "lab")]
        self.clear.begin(self.engine.now(), &self.plan.faults[number]);
        let fault = self.plan.faults[number].fault.clone();
        if let (Some(host), Some(&of_host)) = (fault.node(), self.host_faults.get(&number)) {
            self.begin_host_fault(number, host, of_host);
            return;
        }
        self.record(|| format!("begins: {fault:?}"));
        self.oracles.deaths.fault(&self.plan.faults[number], self.plan.is_mild());
        let is_up = fault.node().is_some_and(|host| self.node(host).is_some());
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

    /// The process on `host` starts again, if it was this fault that ended it.
    fn come_back(&mut self, host: u32, number: usize, how: Return) {
        let site = &mut self.sites[host as usize];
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
        self.crash_if_due(number);
        if let (Some(host), Some(&of_host)) = (fault.node(), self.host_faults.get(&number)) {
            self.record(|| format!("ends: node {host} {of_host}"));
            self.engine.with(|state| state.end_disk_fault(host, number));
        } else {
            self.record(|| format!("ends: {fault:?}"));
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

    /// Every fault is over, and those that have not begun never do: but those that are for ever, of
    /// nodes that do not come back, stay.
    pub(crate) fn end_faults(&mut self) {
        for number in 0..self.plan.faults.len() {
            let Timed { until, ref fault, .. } = self.plan.faults[number];
            let crashes = fault.comes_back().is_some() && fault.puts_in().is_none();
            let stays =
                (crashes && !self.drawn.contains(&number)) || matches!(fault, Fault::Offset { .. });
            let is_for_ever = until == u64::MAX && stays;
            if !self.has_begun[number] {
                self.is_over[number] = true;
            } else if !is_for_ever && !fault.is_operation() {
                self.end(number);
            }
        }
    }

    // ---- what is true ----

    /// Whether the process of `host` runs and can receive.
    fn can_read(&self, host: u32) -> bool {
        self.engine.with(|state| state.host_state(host).conditions.can_read())
    }

    /// Whether a node is up on `host`, stays, and can be reached as far as its own host goes.
    fn is_well(&self, host: u32) -> bool {
        let process = self.sites[host as usize].process.as_ref();
        self.can_read(host) && process.is_some_and(|process| !process.has_left)
    }

    fn well_views(&self) -> Vec<(u32, &Node)> {
        let well = (0..self.hosts()).filter(|&host| self.is_well(host));
        well.filter_map(|host| Some((host, self.node(host)?))).collect()
    }

    /// Why the views of the well are not the truth, if they are not.
    pub(crate) fn unconverged(&self) -> Option<String> {
        self.oracles.unconverged(self.engine.now(), &self.well_views())
    }
}

/// What host `host` is called.
pub(crate) fn name(host: u32) -> String {
    format!("node{host}")
}
