//! The protocol level: bare machines, their network and clocks, and one queue of what happens next.

mod agreement;
mod faults;
pub(crate) mod host;
mod impostors;
pub(crate) mod kernel;
mod mutation;
mod names;
mod node;
mod released;

use chinwag_core::clock::DRIFT_MAX_DEFAULT;
use chinwag_core::membership::{Config, Destination, Membership, Plane};
use chinwag_core::time::Now;

use self::host::{Host, Payload, Spares};
#[expect(deprecated, reason = "programs may name them")]
pub use self::released::{Burial, TOLD};
use crate::base::choices::{Choices, Key, Odds, Site};
use crate::base::queue::{Queue, Timers};
use crate::base::trace::TraceHash;
use crate::base::trace::record::{RecordKind, Trace};
use crate::checker::Check;
use crate::checker::clocks::Clocks;
use crate::checker::machine::Machines;
use crate::checker::mutant::Mutant;
use crate::checker::oracles::Oracles;
use crate::checker::suspicions::Suspicions;
pub use crate::checker::tally::{EVENT_NAMES, Tally};
use crate::fault::Plan;
use crate::network::{FIRST_PORT, Network, SEEDS, node_at};

/// A stream that cannot deliver fails to its sender after this long, as a dial or a write that
/// times out does.
const STREAM_TIMEOUT: u64 = 3_000_000_000;
/// A stream that is stopped on its way tries again after this long.
const STREAM_RETRY: u64 = 200_000_000;
/// A proxy resets a connection this long after something was sent on it to a host that is down.
const PROXY_RESETS_AFTER: u64 = 5_000_000;
/// Up to this many nodes, every change of a view is compared with the whole snapshot; beyond, one
/// in so many times more.
const SNAPSHOT_EVERY_UP_TO: usize = 16;

/// What a world is made of.
#[derive(Clone, Debug)]
pub struct Setup {
    /// The number of nodes.
    pub nodes: usize,
    /// The number of seeds that every node is given. They are the first nodes.
    pub seeds: usize,
    /// The configuration of each node.
    pub config: Config,
    /// Nanoseconds between one node's start and the next's.
    pub start_every: u64,
    /// Lines of the story to keep; 0 for none.
    pub story_lines: usize,
    /// Whether the oracles look.
    pub checks: bool,
    /// Whether a trace is kept.
    pub traces: bool,
    /// Nodes that never start: those that a failure does not need. The others keep their index,
    /// and so their choices.
    pub absent: Vec<u32>,
    /// A defect put in on purpose, to see the oracles detect defects.
    pub mutant: Option<Mutant>,
}

/// Five nodes that start 10 ms after one another, with all oracles and nothing kept.
impl Default for Setup {
    fn default() -> Self {
        Self {
            nodes: 5,
            seeds: SEEDS as usize,
            config: Config::lan(),
            start_every: 10_000_000,
            story_lines: 0,
            checks: true,
            traces: false,
            absent: Vec::new(),
            mutant: None,
        }
    }
}

impl Setup {
    /// Returns a cluster for measuring: its nodes start 1 ms apart, and no oracle looks.
    pub fn unchecked(nodes: usize, config: Config) -> Self {
        Self { nodes, config, start_every: 1_000_000, checks: false, ..Self::default() }
    }
}

/// What happens.
#[derive(Debug)]
enum WorldEvent {
    Arrive(Box<Payload>),
    Start(u32),
    Begin(usize),
    End(usize),
    Flap(usize),
    Read(u32),
    StreamFailed(Box<StreamFailed>),
    ProxyGivesUp(Box<Payload>),
    /// A kernel has something to say to this node, in this run of it.
    Notice(u32, u32, Box<kernel::Notice>),
    /// A slow look-up of this node, in this run of it, is answered.
    Seeds(u32, u32),
}

/// The sender of a stream payload is to learn that it went nowhere.
#[derive(Debug)]
struct StreamFailed {
    node: u32,
    generation: u32,
    to: Destination,
    /// Whether the host refused: it is there, and nothing listens.
    is_refused: bool,
}

/// Somebody has declared somebody dead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DeclaredDeath {
    /// The time of the declaration, in nanoseconds of true time.
    pub at: u64,
    /// The index of the node that declared the death.
    pub observer: u32,
    /// The index of the node that was declared dead.
    pub subject: u32,
    /// Which word of its own: epoch and incarnation.
    pub life: (u64, u32),
}

/// A virtual cluster.
pub struct World {
    setup: Setup,
    plan: Plan,
    pub(crate) choices: Box<dyn Choices>,
    now: u64,
    queue: Queue<WorldEvent>,
    timers: Timers,
    spares: Spares,
    hosts: Vec<Host>,
    /// The network, and what it has done to payloads.
    pub network: Network,
    hash: TraceHash,
    oracles: Oracles,
    clocks: Clocks,
    machines: Machines,
    suspicions: Suspicions,
    tally: Tally,
    /// What happened, if it is kept.
    pub trace: Trace,
    /// Payloads put on their way.
    carried: u64,
    seed: u64,
    /// Whom events of the present step were about.
    reported: Vec<u32>,
    /// Every death that was declared, if they are written down.
    declared_deaths: Option<Vec<DeclaredDeath>>,
}

impl World {
    /// A world in which nothing has happened yet. `seed` is of the machines; all else is left to
    /// `choices`.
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
            oracles: Oracles::new(nodes, setup.checks, setup.mutant, setup.story_lines),
            clocks: Clocks::new(nodes, drift_max),
            machines: Machines::new(nodes, setup.config.datagram_len_max),
            tally: Tally::default(),
            trace: Trace::new(setup.traces),
            carried: 0,
            suspicions: Suspicions::new(&setup.config, plan.forges()),
            now: 0,
            seed,
            reported: Vec::new(),
            declared_deaths: None,
            choices,
            plan,
            setup,
        };
        world.oracles.views.set_forges(world.plan.forges());
        for node in (0..world.count()).filter(|node| !world.setup.absent.contains(node)) {
            let at = u64::from(node) * world.setup.start_every.max(1);
            world.queue.push(at, WorldEvent::Start(node));
        }
        for (number, timed) in world.plan.faults.iter().enumerate() {
            if let Some(node) = timed.fault.node() {
                world.network.install(&timed.fault, &mut world.hosts[node as usize].clock);
            }
            world.queue.push(timed.at, WorldEvent::Begin(number));
            if timed.until != u64::MAX {
                world.queue.push(timed.until, WorldEvent::End(number));
            }
        }
        world
    }

    fn count(&self) -> u32 {
        u32::try_from(self.hosts.len()).expect("nodes are counted in 32 bits")
    }

    /// Runs up to and including true nanosecond `until`.
    ///
    /// # Errors
    /// The first [`Violation`](crate::checker::Violation); the world stands where it happened.
    pub fn run_until(&mut self, until: u64) -> Check {
        loop {
            let queued = self.queue.next().unwrap_or((u64::MAX, u64::MAX));
            match self.timers.next() {
                Some((at, order, node)) if at <= until && (at, order) < queued => {
                    self.now = at;
                    self.wake(node)?;
                }
                _ => {
                    let Some((at, what)) = self.queue.pop(until) else { break };
                    self.now = at;
                    self.happen(what)?;
                }
            }
        }
        self.now = until;
        Ok(())
    }

    fn happen(&mut self, what: WorldEvent) -> Check {
        match what {
            WorldEvent::Arrive(payload) => self.arrive(payload),
            WorldEvent::Start(node) => {
                self.hash.add(self.now, 1 << 32 | u64::from(node), 0);
                self.start(node)
            }
            WorldEvent::Begin(number) => {
                self.hash.add(self.now, 2 << 32, number as u64);
                self.begin(number)
            }
            WorldEvent::End(number) => {
                self.hash.add(self.now, 3 << 32, number as u64);
                self.end(number)
            }
            WorldEvent::Flap(number) => {
                self.hash.add(self.now, 9 << 32, number as u64);
                self.flap(number);
                Ok(())
            }
            WorldEvent::Read(node) => self.read_one(node),
            WorldEvent::ProxyGivesUp(payload) => self.fail_stream(&payload),
            WorldEvent::Notice(node, generation, said) => self.take_notice(node, generation, said),
            WorldEvent::Seeds(node, generation) => self.seeds_come(node, generation),
            WorldEvent::StreamFailed(failed) => {
                let StreamFailed { node, generation, to, is_refused } = *failed;
                let is_same_run = self.hosts[node as usize].generation == generation;
                if !is_same_run || self.hosts[node as usize].conditions.is_paused() {
                    return Ok(());
                }
                self.hash.add(self.now, 4 << 32 | u64::from(node), 0);
                self.feed(node, |machine, now| {
                    machine.handle_stream_failed(now, to);
                    if is_refused {
                        machine.handle_refused(now, to.addr);
                    }
                })
            }
        }
    }

    /// Gives the machine of `node` an input. Returns false if none runs there.
    fn input(&mut self, node: u32, handle: impl FnOnce(&mut Membership, Now)) -> bool {
        let host = &mut self.hosts[node as usize];
        let now = host.now(self.now);
        let Some(machine) = &mut host.machine else { return false };
        self.tally.events += 1;
        handle(machine, now);
        true
    }

    /// Gives the machine of `node` an input and drains it, if one runs there.
    fn feed(&mut self, node: u32, handle: impl FnOnce(&mut Membership, Now)) -> Check {
        if self.input(node, handle) { self.settle(node).map(drop) } else { Ok(()) }
    }

    /// A payload has come to the end of its way.
    fn arrive(&mut self, payload: Box<Payload>) -> Check {
        let to = payload.transmit.to.addr;
        let node = self.network.addresses.host_at(self.now, to);
        let is_stream = payload.transmit.plane == Plane::Stream;
        if is_stream && node.is_some_and(|node| self.network.refuses(payload.from, node)) {
            return self.fail_stream(&payload);
        }
        if is_stream && node.is_some_and(|node| self.network.stops_stream(payload.from, node, true))
        {
            if self.now - payload.sent_at >= STREAM_TIMEOUT {
                return self.fail_stream(&payload);
            }
            self.queue.push(self.now + STREAM_RETRY, WorldEvent::Arrive(payload));
            return Ok(());
        }
        let there = node.filter(|&node| {
            let host = &self.hosts[node as usize];
            host.machine.is_some() && host.port == to.port()
        });
        match there {
            Some(node)
                if is_stream
                    && (self.is_broken(node, &payload) || self.turns_away(node, &payload)) =>
            {
                self.fail_stream(&payload)
            }
            Some(node) if self.hosts[node as usize].reads_at_once() => {
                let checked = self.receive(node, &payload);
                self.spares.give(payload);
                checked
            }
            Some(node) => {
                self.hold(node, payload);
                Ok(())
            }
            None if is_stream => match node {
                Some(node) if self.network.is_proxied(payload.from, node) => {
                    self.queue
                        .push(self.now + PROXY_RESETS_AFTER, WorldEvent::ProxyGivesUp(payload));
                    Ok(())
                }
                // The host is there, and nothing listens.
                Some(node) => self.fail_stream_as(&payload, !self.hosts[node as usize].is_off),
                None => self.fail_stream(&payload),
            },
            None => {
                self.record_drop(&payload, "nobody");
                Ok(())
            }
        }
    }

    /// Present true time, nanoseconds.
    pub const fn now(&self) -> u64 {
        self.now
    }

    /// The hash of everything so far.
    pub const fn hash(&self) -> TraceHash {
        self.hash
    }

    /// What the run has come to.
    pub fn tally(&self) -> Tally {
        self.tally
    }

    /// Writes down every death that is declared from now on.
    pub fn record_deaths(&mut self) {
        self.declared_deaths = Some(Vec::new());
    }

    /// The deaths written down since [`World::record_deaths`] or since they were last taken.
    pub fn take_deaths(&mut self) -> Vec<DeclaredDeath> {
        self.declared_deaths.as_mut().map(std::mem::take).unwrap_or_default()
    }

    fn choose(&mut self, site: Site, node: u32, nth: u32, odds: Odds) -> u32 {
        self.choices.choose(Key { site, who: node, whom: 0, nth }, odds)
    }

    fn seeds(&self) -> Vec<std::net::SocketAddr> {
        (0..self.count())
            .take(self.setup.seeds)
            .map(|node| self.network.addresses.home(node, FIRST_PORT))
            .collect()
    }

    fn record_drop(&mut self, payload: &Payload, why: &str) {
        let peer = node_at(payload.transmit.to.addr).unwrap_or(payload.from);
        self.trace.record(self.now, payload.from, || RecordKind::lost(peer, payload.number, why));
    }

    fn record_clock(&mut self, node: u32) {
        let clock = &self.hosts[node as usize].clock;
        self.trace.record(self.now, node, || RecordKind::clock(clock, self.now));
    }
}
