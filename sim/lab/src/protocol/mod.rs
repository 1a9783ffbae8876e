//! The protocol level of the simulator: bare membership state machines without the driver, their
//! network and clocks, and one event queue.

mod agreement;
mod faults;
mod hashed;
pub(crate) mod host;
mod impostors;
pub(crate) mod kernel;
mod mutation;
mod names;
mod node;

use std::time::Duration;

use chinwag_core::clock::DRIFT_MAX_DEFAULT;
use chinwag_core::membership::{Config, Destination, Membership, Plane};
use chinwag_core::time::Now;
use chinwag_sim::__internals::base::choices::{Choices, Key, Odds, Site};
use chinwag_sim::__internals::base::host::HostId;
use chinwag_sim::__internals::base::queue::Queue;
use chinwag_sim::__internals::base::time::SimTime;
use chinwag_sim::__internals::base::trace::TraceHash;
use chinwag_sim::__internals::base::trace::record::{RecordKind, Trace};
use chinwag_sim::__internals::checker::Check;
use chinwag_sim::__internals::checker::counters::RunCounters;
use chinwag_sim::__internals::checker::oracles::Oracles;
use chinwag_sim::__internals::fault::Plan;
use chinwag_sim::__internals::network::{FIRST_PORT, Network, SEEDS, node_at};

use self::hashed::Hashed;
use self::host::{Host, Payload, Spares};
use crate::checker::clocks::Clocks;
use crate::checker::machine::Machines;
use crate::checker::mutant::{Mutant, Mutation, oracles_with};
use crate::checker::suspicions::Suspicions;
use crate::timers::Timers;

/// The time after which an undeliverable stream payload fails, like a dial or write timeout.
const STREAM_TIMEOUT: Duration = Duration::from_secs(3);
/// The time after which a blocked stream payload is retried.
const STREAM_RETRY: Duration = Duration::from_millis(200);
/// The time after which a proxy resets a connection that carries data to a host that is down.
const PROXY_RESETS_AFTER: Duration = Duration::from_millis(5);
/// Limits how often the oracles compare a node's whole snapshot: once in `(nodes /
/// SNAPSHOT_EVERY_UP_TO)²` view changes, and at every change in small clusters.
const SNAPSHOT_EVERY_UP_TO: usize = 16;

/// The parameters of a simulated cluster at protocol level.
#[derive(Clone, Debug)]
pub struct Setup {
    /// The number of nodes.
    pub nodes: usize,
    /// The number of seed addresses that every node joins through. The first nodes are the seeds.
    pub seeds: usize,
    /// The configuration of each node.
    pub config: Config,
    /// The time between one node's start and the next's.
    pub start_every: Duration,
    /// The number of most recent log lines of the run to keep, or 0 for none.
    pub story_lines: usize,
    /// Whether the oracles (the checks that every run must pass) are enabled.
    pub checks: bool,
    /// Whether a trace is kept.
    pub traces: bool,
    /// The nodes that never start, because a failure reproduces without them. The other nodes keep
    /// their indexes, and so their random choices.
    pub absent: Vec<HostId>,
    /// A defect to inject, to show that the oracles detect it.
    pub mutant: Option<Mutant>,
}

/// Five nodes that start 10 ms apart, with all oracles, and without a log or a trace.
impl Default for Setup {
    fn default() -> Self {
        Self {
            nodes: 5,
            seeds: SEEDS as usize,
            config: Config::lan(),
            start_every: Duration::from_millis(10),
            story_lines: 0,
            checks: true,
            traces: false,
            absent: Vec::new(),
            mutant: None,
        }
    }
}

impl Setup {
    /// Returns a setup for measurements: the nodes start 1 ms apart, and the oracles are off.
    pub fn unchecked(nodes: usize, config: Config) -> Self {
        Self {
            nodes,
            config,
            start_every: Duration::from_millis(1),
            checks: false,
            ..Self::default()
        }
    }
}

/// An event in the simulator's queue, handled when its time comes.
#[derive(Debug)]
enum WorldEvent {
    Arrive(Box<Payload>),
    Start(HostId),
    Begin(usize),
    End(usize),
    Flap(usize),
    Read(HostId),
    StreamFailed(Box<StreamFailed>),
    ProxyGivesUp(Box<Payload>),
    /// A kernel notice arrives: the node, its start count (`Host::generation`), and the notice.
    Notice(HostId, u32, Box<kernel::Notice>),
    /// A slow look-up of the seeds is answered: the node, and its start count.
    Seeds(HostId, u32),
}

/// A notification to the sender of a stream payload that the delivery has failed.
#[derive(Debug)]
struct StreamFailed {
    node: HostId,
    generation: u32,
    to: Destination,
    /// Whether the connection was refused: the host is up, but no process listens.
    is_refused: bool,
}

/// A record that one node has declared another node dead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DeclaredDeath {
    /// The time of the declaration.
    pub at: SimTime,
    /// The index of the node that declared the death.
    pub observer: HostId,
    /// The index of the node that was declared dead.
    pub subject: HostId,
    /// The epoch and the incarnation in which the subject was declared dead.
    pub life: (u64, u32),
}

/// A simulated cluster of bare membership state machines, with its network, faults and oracles.
pub struct World {
    setup: Setup,
    plan: Plan,
    pub(crate) choices: Box<dyn Choices>,
    now: SimTime,
    queue: Queue<WorldEvent>,
    timers: Timers,
    spares: Spares,
    hosts: Vec<Host>,
    /// The simulated network, with the counts of the faults that it has applied.
    pub network: Network,
    hash: TraceHash,
    oracles: Oracles,
    /// The injected defect, as it alters payloads and events.
    mutation: Mutation,
    clocks: Clocks,
    machines: Machines,
    suspicions: Suspicions,
    counters: RunCounters,
    /// The record of the run's events. It stays empty unless `Setup::traces` is set.
    pub trace: Trace,
    /// The number of payloads handed to the network so far. It gives each its id in the trace.
    carried: u64,
    seed: u64,
    /// The nodes that the events of the current step were about. Their records are checked next.
    reported: Vec<HostId>,
    /// The declared deaths, or `None` until `record_deaths` is called.
    declared_deaths: Option<Vec<DeclaredDeath>>,
}

impl World {
    /// Creates a world, and schedules the starts of its nodes and the faults of `plan`. `seed`
    /// seeds the state machines. All other random decisions come from `choices`.
    pub fn new(setup: Setup, plan: Plan, seed: u64, choices: Box<dyn Choices>) -> Self {
        let nodes = setup.nodes;
        let drift_max = u64::try_from(DRIFT_MAX_DEFAULT.as_micros()).unwrap_or(u64::MAX);
        let mut world = Self {
            network: Network::new(nodes),
            queue: Queue::default(),
            timers: Timers::new(nodes),
            spares: Spares::default(),
            hosts: (0..nodes).map(|_| Host::new()).collect(),
            hash: TraceHash::default(),
            oracles: oracles_with(
                setup.mutant,
                Oracles::new(nodes, setup.checks, setup.story_lines),
            ),
            mutation: Mutation::new(setup.mutant),
            clocks: Clocks::new(nodes, drift_max),
            machines: Machines::new(nodes, setup.config.datagram_len_max),
            counters: RunCounters::default(),
            trace: Trace::new(setup.traces),
            carried: 0,
            suspicions: Suspicions::new(&setup.config, plan.forges()),
            now: SimTime::ZERO,
            seed,
            reported: Vec::new(),
            declared_deaths: None,
            choices,
            plan,
            setup,
        };
        world.oracles.views.set_forges(world.plan.forges());

        for node in world.all_hosts().filter(|node| !world.setup.absent.contains(node)) {
            let at =
                SimTime::after(node.get() * world.setup.start_every.max(Duration::from_nanos(1)));
            world.queue.push(at, WorldEvent::Start(node));
        }

        for (number, timed) in world.plan.faults.iter().enumerate() {
            if let Some(node) = timed.fault.host() {
                world.network.install(&timed.fault, &mut world.hosts[node].clock);
            }
            world.queue.push(timed.at, WorldEvent::Begin(number));
            if timed.until != SimTime::NEVER {
                world.queue.push(timed.until, WorldEvent::End(number));
            }
        }
        world
    }

    fn all_hosts(&self) -> impl ExactSizeIterator<Item = HostId> + use<> {
        HostId::all(self.hosts.len())
    }

    /// Handles all events up to and including true (simulator) time `until`.
    ///
    /// # Errors
    /// The first violation. The world stops at the time of it.
    pub fn run_until(&mut self, until: SimTime) -> Check {
        loop {
            // Timers and queued events share one order: by time, and then by sequence number.
            let queued = self.queue.next().unwrap_or((SimTime::NEVER, u64::MAX));
            match self.timers.next() {
                Some((at, order, node)) if at <= until && (at, order) < queued => {
                    self.now = at;
                    self.wake(node)?;
                }
                _ => {
                    let Some((at, what)) = self.queue.pop(until) else { break };
                    self.now = at;
                    self.handle_event(what)?;
                }
            }
        }

        self.now = until;
        Ok(())
    }

    fn handle_event(&mut self, what: WorldEvent) -> Check {
        match what {
            WorldEvent::Arrive(payload) => self.arrive(payload),
            WorldEvent::Start(node) => {
                self.hash.add(self.now, Hashed::Start.at(node), 0);
                self.start(node)
            }
            WorldEvent::Begin(number) => {
                self.hash.add(self.now, Hashed::FaultBegins.code(), number as u64);
                self.begin(number)
            }
            WorldEvent::End(number) => {
                self.hash.add(self.now, Hashed::FaultEnds.code(), number as u64);
                self.end(number)
            }
            WorldEvent::Flap(number) => {
                self.hash.add(self.now, Hashed::Flap.code(), number as u64);
                self.flap(number);
                Ok(())
            }
            WorldEvent::Read(node) => self.read_one(node),
            WorldEvent::ProxyGivesUp(payload) => self.fail_stream(&payload),
            WorldEvent::Notice(node, generation, said) => self.take_notice(node, generation, said),
            WorldEvent::Seeds(node, generation) => self.seeds_come(node, generation),
            WorldEvent::StreamFailed(failed) => self.report_stream_failure(&failed),
        }
    }

    /// Reports a failed stream payload to its sender, unless that process has ended or is paused.
    fn report_stream_failure(&mut self, failed: &StreamFailed) -> Check {
        let StreamFailed { node, generation, to, is_refused } = *failed;
        let host = &self.hosts[node];
        if host.generation != generation || host.conditions.is_paused() {
            return Ok(());
        }

        self.hash.add(self.now, Hashed::StreamFailed.at(node), 0);
        self.feed(node, |machine, now| {
            machine.handle_stream_failed(now, to);
            if is_refused {
                machine.handle_refused(now, to.addr);
            }
        })
    }

    /// Calls `handle` on the state machine of `node`, with that node's time. Returns `false` if no
    /// process runs there.
    fn input(&mut self, node: HostId, handle: impl FnOnce(&mut Membership, Now)) -> bool {
        let host = &mut self.hosts[node];
        let now = host.now(self.now);
        let Some(machine) = &mut host.machine else { return false };
        self.counters.events += 1;
        handle(machine, now);
        true
    }

    /// Calls `handle` on the state machine of `node`, if one runs, and then drains its output.
    fn feed(&mut self, node: HostId, handle: impl FnOnce(&mut Membership, Now)) -> Check {
        if self.input(node, handle) { self.settle(node).map(drop) } else { Ok(()) }
    }

    /// Handles a payload that reaches its destination: delivers, queues, retries, fails or drops
    /// it.
    fn arrive(&mut self, payload: Box<Payload>) -> Check {
        let to = payload.transmit.to.addr;
        let node = self.network.addresses.host_at(self.now, to);

        match (payload.transmit.plane, node) {
            (Plane::Stream, Some(node)) => self.arrive_on_stream(node, payload),
            (Plane::Stream, None) => self.fail_stream(&payload),
            (Plane::Datagram, Some(node)) if self.hosts[node].listens_on(to.port()) => {
                self.deliver(node, payload)
            }
            (Plane::Datagram, _) => {
                self.record_drop(&payload, "nobody");
                Ok(())
            }
        }
    }

    /// Handles a stream payload for the host of `node`.
    fn arrive_on_stream(&mut self, node: HostId, payload: Box<Payload>) -> Check {
        if self.network.refuses(payload.from, node) {
            return self.fail_stream(&payload);
        }

        // At this level, each payload counts as an attempt to open a connection.
        let is_opening = true;
        if self.network.stops_stream(payload.from, node, is_opening) {
            if self.now.since(payload.sent_at) >= STREAM_TIMEOUT {
                return self.fail_stream(&payload);
            }
            self.queue.push(self.now + STREAM_RETRY, WorldEvent::Arrive(payload));
            return Ok(());
        }

        if self.hosts[node].listens_on(payload.transmit.to.addr.port()) {
            if self.is_broken(node, &payload) || self.turns_away(node, &payload) {
                return self.fail_stream(&payload);
            }
            return self.deliver(node, payload);
        }

        // No process listens. A proxy accepts the connection all the same, and resets it later.
        if self.network.is_proxied(payload.from, node) {
            self.queue.push(self.now + PROXY_RESETS_AFTER, WorldEvent::ProxyGivesUp(payload));
            return Ok(());
        }

        // The host refuses the connection, unless it is down too.
        let is_refused = !self.hosts[node].is_off;
        self.fail_stream_as(&payload, is_refused)
    }

    /// Passes `payload` to the process of `node`, or to its inbox if the process cannot read now.
    fn deliver(&mut self, node: HostId, payload: Box<Payload>) -> Check {
        if !self.hosts[node].reads_at_once() {
            self.hold(node, payload);
            return Ok(());
        }

        let checked = self.receive(node, &payload);
        self.spares.give(payload);
        checked
    }

    /// Returns the true time: the time since the simulation began, free of any host's clock error.
    pub const fn now(&self) -> SimTime {
        self.now
    }

    /// Returns the hash of all events so far.
    pub const fn hash(&self) -> TraceHash {
        self.hash
    }

    /// Returns the counts of events and traffic so far.
    pub fn counters(&self) -> RunCounters {
        self.counters
    }

    /// Starts recording every declared death, and discards earlier records.
    pub fn record_deaths(&mut self) {
        self.declared_deaths = Some(Vec::new());
    }

    /// Takes the deaths recorded since [`World::record_deaths`], or since the last call.
    pub fn take_deaths(&mut self) -> Vec<DeclaredDeath> {
        self.declared_deaths.as_mut().map(std::mem::take).unwrap_or_default()
    }

    fn choose(&mut self, site: Site, node: HostId, nth: u32, odds: Odds) -> u32 {
        self.choices.choose(Key { site, who: node.get(), whom: 0, nth }, odds)
    }

    fn seeds(&self) -> Vec<std::net::SocketAddr> {
        self.all_hosts()
            .take(self.setup.seeds)
            .map(|node| self.network.addresses.home(node, FIRST_PORT))
            .collect()
    }

    fn record_drop(&mut self, payload: &Payload, why: &str) {
        let peer = node_at(payload.transmit.to.addr).unwrap_or(payload.from);
        self.trace.record(self.now, payload.from, || RecordKind::lost(peer, payload.number, why));
    }

    fn record_clock(&mut self, node: HostId) {
        let clock = &self.hosts[node].clock;
        self.trace.record(self.now, node, || RecordKind::clock(clock, self.now));
    }
}
