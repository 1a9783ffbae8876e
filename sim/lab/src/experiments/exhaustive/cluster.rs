//! The cluster that the model checker explores. It has no shared time. Its state is the membership
//! state machines and the payloads in flight. A step is one delivery, timer, crash or restart.

mod kernel;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use chinwag_core::clock::{DRIFT_MAX_DEFAULT, SharedHlc};
use chinwag_core::id::Epoch;
use chinwag_core::membership::{
    Config, Event, Local, Membership, Metadata, Plane, State, StreamPeer,
};
use chinwag_core::rng::mix;
use chinwag_core::time::{Instant, Now};
use chinwag_sim::__internals::base::clock::HostClock;
use chinwag_sim::__internals::base::host::HostId;
use chinwag_sim::__internals::base::time::SimTime;
use chinwag_sim::__internals::base::trace::record::says;
use chinwag_sim::__internals::checker::counters::{EVENT_NAMES, event_index};
use chinwag_sim::__internals::checker::oracles::Oracles;
use chinwag_sim::__internals::checker::tamper::Tamper as _;
use chinwag_sim::__internals::checker::views::{OwnState, id};
use chinwag_sim::__internals::checker::{Check, Oracle, Violation, ensure};
use chinwag_sim::__internals::network::node_at;

use super::digest::Digest;
use crate::checker::machine::{Machines, POLLS_MAX};
use crate::checker::mutant::{Mutant, Mutation, oracles_with};
use crate::checker::suspicions::Suspicions;
use crate::protocol::host::{Payload, first_addr};
use crate::protocol::kernel::Notice;

/// The time that a node's clock advances at a restart, so that the node gets a new epoch.
const RESTART_TAKES: Duration = Duration::from_secs(1);

/// One step that the cluster can take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Act {
    /// Delivers the payload at this index of `Cluster::flight`.
    Deliver(usize),
    /// Delivers the kernel notice at this index of `Cluster::notices`.
    Notify(usize),
    /// Fires the next timer of this node.
    Fire(HostId),
    Crash(HostId),
    Restart(HostId),
}

/// One node's state machine and its own clock. The clock only advances when one of the node's
/// timers fires, or at a restart.
struct Process {
    machine: Option<Membership>,
    at: SimTime,
    starts: u32,
    own_version: u64,
    /// The cached hash of the state machine, or `None` if it must be recomputed.
    digest: Option<[u64; 2]>,
}

impl Process {
    fn now(&self) -> Now {
        HostClock::right().read(self.at)
    }
}

/// A cluster of membership state machines that advances one chosen step at a time. See the
/// [module](self).
pub(super) struct Cluster {
    config: Config,
    processes: Vec<Process>,
    /// The payloads in flight, in the order sent, each with the receiver's start count at that
    /// time.
    flight: Vec<(Payload, u32)>,
    /// Undelivered kernel notices (lost connections, dial results), each with its receiving node.
    notices: Vec<(HostId, Notice)>,
    /// Whether the host of a process that crashes closes its connections.
    pub(super) kills: bool,
    crashes_left: u32,
    restarts_left: u32,
    /// Each `(node, epoch, incarnation)` that any node has suspected.
    suspected: BTreeSet<(HostId, u64, u32)>,
    oracles: Oracles,
    /// The injected defect, as it alters payloads and events.
    mutation: Mutation,
    suspicions: Suspicions,
    machines: Machines,
    /// The number of events emitted, indexed like [`EVENT_NAMES`].
    pub(super) emitted: [u64; EVENT_NAMES.len()],
    pub(super) lines: Vec<String>,
    is_tracing: bool,
}

impl Cluster {
    /// Starts `nodes` processes. Their first payloads are in flight, and none is delivered yet.
    pub(super) fn new(
        nodes: usize,
        config: &Config,
        mutant: Option<Mutant>,
    ) -> Result<Self, Violation> {
        let process = || Process {
            machine: None,
            at: SimTime::ZERO,
            starts: 0,
            own_version: u64::MAX,
            digest: None,
        };
        let mut cluster = Self {
            config: config.clone(),
            processes: (0..nodes).map(|_| process()).collect(),
            flight: Vec::new(),
            notices: Vec::new(),
            kills: false,
            crashes_left: 0,
            restarts_left: 0,
            suspected: BTreeSet::new(),
            oracles: oracles_with(mutant, Oracles::new(nodes, true, 0)),
            mutation: Mutation::new(mutant),
            suspicions: Suspicions::new(config, false),
            machines: Machines::new(nodes, config.datagram_len_max),
            emitted: [0; EVENT_NAMES.len()],
            lines: Vec::new(),
            is_tracing: false,
        };

        for node in cluster.hosts() {
            cluster.start(node)?;
        }
        Ok(cluster)
    }

    /// Ends the set-up: allows `crashes` crashes and `restarts` restarts, resets the counts of
    /// suspicions and events, and turns the log on if `is_tracing`.
    pub(super) fn release(&mut self, crashes: u32, restarts: u32, is_tracing: bool) {
        self.crashes_left = crashes;
        self.restarts_left = restarts;
        self.is_tracing = is_tracing;
        self.suspected.clear();
        self.emitted = [0; EVENT_NAMES.len()];
    }

    fn hosts(&self) -> impl Iterator<Item = HostId> + Clone + use<> {
        HostId::all(self.processes.len())
    }

    /// Returns the number of distinct `(node, epoch, incarnation)` that have been suspected.
    pub(super) fn suspected(&self) -> usize {
        self.suspected.len()
    }

    /// Returns all steps that are possible now. The first is the normal one: the oldest delivery,
    /// or else the earliest timer.
    pub(super) fn acts(&self) -> Vec<Act> {
        let mut acts = Vec::new();
        for (at, (payload, _)) in self.flight.iter().enumerate() {
            // A stream delivers in order. Datagrams may arrive in any order.
            let is_first = payload.transmit.plane == Plane::Datagram
                || self.flight[..at].iter().all(|(other, _)| !is_same_stream(other, payload));
            if is_first {
                acts.push(Act::Deliver(at));
            }
        }
        acts.extend((0..self.notices.len()).map(Act::Notify));

        let mut due: Vec<(Instant, HostId)> =
            self.hosts().filter_map(|node| Some((self.due(node)?, node))).collect();
        due.sort_unstable();
        acts.extend(due.into_iter().map(|(_, node)| Act::Fire(node)));

        let is_up = |node: &HostId| self.processes[*node].machine.is_some();
        if self.crashes_left > 0 {
            acts.extend(self.hosts().filter(is_up).map(Act::Crash));
        }
        if self.restarts_left > 0 {
            acts.extend(self.hosts().filter(|node| !is_up(node)).map(Act::Restart));
        }
        acts
    }

    fn due(&self, node: HostId) -> Option<Instant> {
        self.processes[node].machine.as_ref()?.poll_timeout()
    }

    /// Executes the step `act`, and runs the oracles on its effects.
    pub(super) fn act(&mut self, act: Act) -> Check {
        match act {
            Act::Deliver(at) => {
                let (payload, to_start) = self.flight.remove(at);
                let to = node_at(payload.transmit.to.addr).unwrap_or(HostId::NOWHERE);
                self.record(|| format!("{} -> {to}: {}", payload.from, says(&payload.bytes)));
                self.deliver(&payload, to_start)
            }
            Act::Notify(at) => self.notify(at),
            Act::Fire(node) => self.fire(node),
            Act::Crash(node) => {
                self.crashes_left -= 1;
                self.record(|| format!("{node} crashes"));
                self.close_connections(node);
                self.processes[node].machine = None;
                self.processes[node].digest = None;
                Ok(())
            }
            Act::Restart(node) => {
                self.restarts_left -= 1;
                self.record(|| format!("{node} starts again"));
                self.processes[node].at += RESTART_TAKES;
                self.start(node)
            }
        }
    }

    fn start(&mut self, node: HostId) -> Check {
        let process = &mut self.processes[node];
        process.starts += 1;
        process.own_version = u64::MAX;

        let now = process.now();
        let metadata = Metadata::new().with("dc", "eu").unwrap_or_default();
        let local =
            Local { id: id(node), epoch: Epoch::at(now.wall), addr: first_addr(node), metadata };

        let seed = mix(u64::from(node) << 32 | u64::from(process.starts));
        let clock = Arc::new(SharedHlc::new(DRIFT_MAX_DEFAULT));
        let machine = Membership::new(self.config.clone(), local, clock, seed, now);
        let mut machine = machine.expect("the configuration is checked, and ports are not 0");
        machine.join(now);
        process.machine = Some(machine);

        self.oracles.views.started(node);
        self.suspicions.started(node);
        self.settle(node).map(|_| ())
    }

    fn fire(&mut self, node: HostId) -> Check {
        let Some(due) = self.due(node) else { return Ok(()) };
        let process = &mut self.processes[node];
        process.at = process.at.max(SimTime::from_nanos(due.as_nanos()));
        let now = process.now();

        let Some(machine) = &mut process.machine else { return Ok(()) };
        let reason = machine.timeout_reason();
        machine.handle_timeout(now);
        self.record(|| format!("{node}: {reason:?} is due, at {:?}", now.mono));

        self.settle(node)?;
        self.machines.fired(node, now.mono, self.due(node))
    }

    fn deliver(&mut self, payload: &Payload, to_start: u32) -> Check {
        let Some(node) = node_at(payload.transmit.to.addr) else { return Ok(()) };
        if node.index() >= self.processes.len() {
            return Ok(());
        }

        // A restart breaks a stream, but a datagram reaches the new process.
        let is_stream = payload.transmit.plane == Plane::Stream;
        let process = &self.processes[node];
        let is_there = process.machine.is_some() && (!is_stream || process.starts == to_start);
        if !is_there {
            return if is_stream { self.fail(payload) } else { Ok(()) };
        }

        let Some(bytes) =
            &self.mutation.input(node, SimTime::ZERO, payload.peer.id, &payload.bytes)
        else {
            return Ok(());
        };
        let process = &mut self.processes[node];
        let now = process.now();
        let Some(machine) = &mut process.machine else { return Ok(()) };

        if is_stream {
            machine.handle_stream(now, payload.peer, bytes);
        } else {
            machine.handle_datagram(now, payload.peer.addr, bytes);
        }

        let stats = machine.stats();
        self.machines.counted(node, &stats)?;
        self.settle(node)
    }

    /// Notifies the sender of a stream payload that delivery failed, if that process still runs.
    fn fail(&mut self, payload: &Payload) -> Check {
        let process = &mut self.processes[payload.from];
        let now = process.now();
        if process.starts != payload.generation {
            return Ok(());
        }

        let Some(machine) = process.machine.as_mut() else { return Ok(()) };
        machine.handle_stream_failed(now, payload.transmit.to);
        self.settle(payload.from)
    }

    /// Drains the output of the state machine of `node`, as a driver does after every input, and
    /// passes it to the oracles.
    fn settle(&mut self, node: HostId) -> Check {
        let mut polls = 0;
        let mut touched = Vec::new();
        self.show_own(node)?;

        while polls <= POLLS_MAX {
            polls += 1;
            let process = &mut self.processes[node];
            let now = process.now();
            let starts = process.starts;
            let Some(machine) = &mut process.machine else { return Ok(()) };

            let mut bytes = Vec::new();
            if let Some(transmit) = machine.poll_transmit(now, &mut bytes) {
                let peer = StreamPeer {
                    id: id(node),
                    epoch: machine.local().epoch,
                    addr: first_addr(node),
                };
                self.machines.sent(node, now.mono, transmit.plane, bytes.len())?;

                let receiver = node_at(transmit.to.addr);
                let there = receiver.and_then(|to| self.processes.get(to.index()));
                let to_start = there.map_or(0, |process| process.starts);
                let payload = Payload {
                    from: node,
                    generation: starts,
                    peer,
                    transmit,
                    sent_at: SimTime::ZERO,
                    number: 0,
                    bytes,
                    digest: 0,
                };
                self.flight.push((payload, to_start));
            } else if let Some(event) = machine.poll_event() {
                self.hear(node, now, &event, &mut touched)?;
            } else if let Some(addr) = machine.poll_dial() {
                self.dial(node, addr);
            } else if machine.poll_lookup() {
                let seeds: Vec<_> = self.hosts().map(first_addr).collect();
                if let Some(machine) = &mut self.processes[node].machine {
                    machine.handle_seeds(now, &seeds);
                }
            } else {
                break;
            }
        }

        self.machines.drained(node, polls)?;
        self.look(node, &touched)?;
        self.processes[node].digest = None;
        Ok(())
    }

    /// Passes the node's own member record to the oracles if its view has changed. They need it
    /// early, because a new incarnation may be reported before the step that began it is over.
    fn show_own(&mut self, node: HostId) -> Check {
        let process = &mut self.processes[node];
        let Some(machine) = &process.machine else { return Ok(()) };
        if machine.version() == process.own_version {
            return Ok(());
        }
        process.own_version = machine.version();

        let local = machine.local();
        let has_left = machine.has_left();
        let word = OwnState::new(has_left, &machine.stats());
        self.oracles.views.local(node, &local, has_left)?;
        self.oracles.views.life(node, &local, word)
    }

    fn hear(&mut self, node: HostId, now: Now, event: &Event, touched: &mut Vec<HostId>) -> Check {
        let altered = self.mutation.event(node, SimTime::ZERO, event);
        for event in altered.as_deref().unwrap_or(std::slice::from_ref(event)) {
            self.record(|| format!("    {node} emits {event:?}"));
            self.oracles.views.event(node, event)?;
            self.suspicions.event(node, now.mono, event)?;
            if let Some(kind) = event_index(event) {
                self.emitted[kind] += 1;
            }

            let Some((subject, member)) = self.oracles.subject(event) else { continue };
            touched.push(subject);
            self.check_refusal(subject, member)?;
            if member.state == State::Suspect {
                self.suspected.insert((subject, member.epoch.get(), member.incarnation.get()));
            }
        }
        Ok(())
    }

    /// Passes the whole view of `node` to the oracles, and its records of the `touched` members.
    fn look(&mut self, node: HostId, touched: &[HostId]) -> Check {
        self.show_own(node)?;
        let Some(machine) = &self.processes[node].machine else { return Ok(()) };
        for &subject in touched {
            self.oracles.views.check_lookup(node, subject, machine.get(id(subject)).as_ref())?;
        }
        self.machines.is_aware(node, machine.awareness(), machine.config().awareness_max)?;
        self.oracles.views.snapshot(node, machine.snapshot().members(), machine.live_count())
    }

    /// Returns whether no payload is in flight, and every running node sees exactly the other
    /// running nodes, alive and in their current epoch and incarnation.
    pub(super) fn is_converged(&self) -> bool {
        let up: Vec<(HostId, &Membership)> = self
            .hosts()
            .zip(&self.processes)
            .filter_map(|(node, process)| Some((node, process.machine.as_ref()?)))
            .collect();
        self.flight.is_empty() && self.oracles.unconverged(SimTime::ZERO, &up).is_none()
    }

    /// Returns the highest reading of any node's clock.
    pub(super) fn latest(&self) -> SimTime {
        self.processes.iter().map(|process| process.at).max().unwrap_or(SimTime::ZERO)
    }

    /// Runs the cluster without faults until it converges: payloads arrive in order, and the
    /// earliest timer fires first. Fails if that takes more than `within`.
    pub(super) fn heals(&mut self, within: Duration) -> Check {
        self.crashes_left = 0;
        self.restarts_left = 0;

        let until = self.latest() + within;
        while !self.is_converged() {
            ensure(self.latest() <= until, Oracle::Convergence, || {
                "nothing is lost or late any more, and not all see all".to_owned()
            })?;
            let Some(&act) = self.acts().first() else { break };
            self.act(act)?;
        }
        Ok(())
    }

    /// Returns a hash of all state that can affect later steps: the state machines' `Debug` output,
    /// their clocks, the payloads in flight (ordered only within a stream), the remaining crashes
    /// and restarts, and the oracles' state.
    pub(super) fn digest(&mut self) -> u128 {
        let mut all = Digest::default();
        for process in &mut self.processes {
            let digest = process.digest();
            all.add(&format_args!("{} {} {digest:?}", process.at.as_nanos(), process.starts));
        }

        let flight = self.flight_digest();
        let Self { crashes_left, restarts_left, suspected, suspicions, machines, .. } = self;
        let views = &self.oracles.views;
        let mutation = &self.mutation;
        all.add(&format_args!(
            "{flight:?} {crashes_left} {restarts_left} {suspected:?} {mutation:?}"
        ));
        all.add(&format_args!("{views:?} {suspicions:?} {machines:?}"));
        all.add(&format_args!("{:?}", self.notices));
        all.value()
    }

    /// Returns a hash of the payloads in flight. It is a sum of their hashes, so their order counts
    /// only through each payload's place in its stream.
    fn flight_digest(&self) -> [u64; 2] {
        let mut sum = [0_u64; 2];
        for (at, (payload, to_start)) in self.flight.iter().enumerate() {
            let earlier = self.flight[..at].iter();
            let before = earlier.filter(|(other, _)| is_same_stream(other, payload)).count();

            let Payload { from, generation, transmit, peer, bytes, .. } = payload;
            let mut one = Digest::default();
            one.add(&format_args!(
                "{from} {generation} {to_start} {before} {transmit:?} {peer:?} {bytes:?}"
            ));
            sum[0] = sum[0].wrapping_add(one.0[0]);
            sum[1] = sum[1].wrapping_add(one.0[1]);
        }
        sum
    }

    fn record(&mut self, line: impl FnOnce() -> String) {
        if self.is_tracing {
            self.lines.push(line());
        }
    }
}

impl Process {
    fn digest(&mut self) -> [u64; 2] {
        let Self { machine, digest, .. } = self;
        *digest.get_or_insert_with(|| {
            let mut fresh = Digest::default();
            fresh.add(&format_args!("{machine:?}"));
            fresh.0
        })
    }
}

fn is_same_stream(one: &Payload, other: &Payload) -> bool {
    let of = |payload: &Payload| (payload.from, payload.transmit.to.addr);
    let is_stream = |payload: &Payload| payload.transmit.plane == Plane::Stream;
    is_stream(one) && is_stream(other) && of(one) == of(other)
}
