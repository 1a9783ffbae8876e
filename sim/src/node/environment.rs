//! [`Environment`]: the time, the hosts and the network, on which sockets, timers and disks act.
//!
//! Each of those is a type with its own state. Its methods take the environment, and leave their
//! effects there: events, wake-ups, and records.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, SocketAddr};
use std::task::Waker;
use std::time::Duration;

use chinwag::protocol::rng::mix;
use chinwag::protocol::time::Now;

use super::events::{HostEvent, Port, Step};
use super::host::HostState;
use super::triggers::Triggers;
use crate::base::choices::{Choices, Key, Odds, Site};
use crate::base::clock::HostClock;
use crate::base::host::HostId;
use crate::base::queue::Queue;
use crate::base::time::SimTime;
use crate::base::trace::TraceHash;
use crate::base::trace::record::{RecordKind, Trace};
use crate::checker::counters::RunCounters;
use crate::fault::{Cue, Trigger};
use crate::network::Network;

/// The part of a simulation that all other parts use.
pub(crate) struct Environment {
    /// The *true time*: the time since the start, free of any host's clock error.
    pub(crate) now: SimTime,
    pub(super) queue: Queue<HostEvent>,
    /// The steps that are due, queued until the cluster executes them.
    pub(super) steps: VecDeque<Step>,
    /// The wakers to fire once the state's lock is released.
    pub(super) wakers: Vec<Waker>,
    pub(crate) hosts: Vec<HostState>,
    pub(crate) network: Network,
    pub(crate) random: Random,
    pub(crate) recorder: Recorder,
    pub(super) triggers: Triggers,
    last_id: u64,
}

/// The source of all random decisions of a run.
pub(crate) struct Random {
    pub(super) seed: u64,
    pub(crate) choices: Box<dyn Choices>,
    /// The number of choices so far, for each purpose and pair.
    asked: BTreeMap<(Site, u32, u32), u32>,
}

/// The record of all that happens in a run.
#[derive(Default)]
pub(crate) struct Recorder {
    pub(crate) hash: TraceHash,
    pub(crate) trace: Trace,
    /// The run's statistics. `events` counts task polls and handled queue events.
    pub(crate) counters: RunCounters,
    /// The number of datagrams and stream writes sent so far.
    payloads: u64,
    /// The highest reading of any host's wall clock so far, in microseconds.
    wall_max: u64,
}

/// An act of a socket, with its tag in the trace hash.
#[derive(Clone, Copy)]
pub(super) enum Hashed {
    DatagramArrives = 0x14,
    DatagramIsRead = 0x15,
    DatagramIsSent = 0x17,
    Dial = 0x18,
    Write = 0x19,
    PacketArrives = 0x1a,
}

impl Environment {
    pub(super) fn new(hosts: usize, seed: u64, choices: Box<dyn Choices>) -> Self {
        Self {
            now: SimTime::ZERO,
            queue: Queue::default(),
            steps: VecDeque::new(),
            wakers: Vec::new(),
            hosts: (0..hosts).map(|_| HostState::new()).collect(),
            network: Network::new(hosts),
            random: Random { seed, choices, asked: BTreeMap::new() },
            recorder: Recorder::default(),
            triggers: Triggers::default(),
            last_id: 0,
        }
    }

    pub(crate) fn host(&self, host: HostId) -> &HostState {
        &self.hosts[host]
    }

    pub(crate) fn host_mut(&mut self, host: HostId) -> &mut HostState {
        &mut self.hosts[host]
    }

    /// Returns a number for a timer or a connection, which no other one has.
    pub(super) const fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    // ---- time ----

    /// Returns the current reading of the clocks of `host`, or the true time for `None`.
    pub(crate) fn now_of(&self, host: Option<HostId>) -> Now {
        self.clock_of(host).read(self.now)
    }

    pub(super) fn clock_of(&self, host: Option<HostId>) -> HostClock {
        host.map_or(HostClock::right(), |host| self.host(host).clock)
    }

    /// Updates and returns the highest reading of any host's wall clock so far, in microseconds.
    pub(super) fn wall_max(&mut self) -> u64 {
        let readings = self.hosts.iter().map(|host| host.clock.read(self.now).wall.as_micros());
        self.recorder.wall_max = readings.fold(self.recorder.wall_max, u64::max);
        self.recorder.wall_max
    }

    /// Schedules `step` for true time `at`, or for now if `at` is in the past.
    pub(super) fn schedule(&mut self, at: SimTime, step: Step) {
        self.queue.push(at.max(self.now), HostEvent::Step(step));
    }

    // ---- processes ----

    /// Blocks the thread of the process on `host` for `time` after the current poll.
    pub(super) fn stall(&mut self, host: HostId, time: Duration) {
        let now = self.now;
        let until = now + time;
        self.queue.push(until, HostEvent::StallEnds);

        let host = self.host_mut(host);
        if host.stalled_until < now {
            host.stalled_since = now;
        }
        host.stalled_until = until.max(host.stalled_until);
        // Count it as a pause, which excuses missed deadlines.
        host.pauses_begun += 1;
    }

    /// Returns the length of a stall of `host` that ends exactly now, or 0. Input that its tasks
    /// see now may have arrived that long ago.
    pub(super) fn stalled_for(&self, host: HostId) -> Duration {
        let host = self.host(host);
        if host.stalled_until == self.now {
            self.now.since(host.stalled_since)
        } else {
            Duration::ZERO
        }
    }

    /// Returns whether some process has been asked to terminate, and has not ended. Background
    /// faults are limited meanwhile, because they must not be the reason why a shutdown fails.
    pub(super) fn is_any_terminating(&self) -> bool {
        self.hosts.iter().any(|host| host.signals.must_terminate())
    }

    /// Counts a `cue` of `host`. If that fires a trigger, returns it with the number of its fault,
    /// which the cluster takes up after the current poll.
    pub(super) fn cue(&mut self, host: HostId, cue: Cue) -> Option<(usize, Trigger)> {
        let (number, trigger) = self.triggers.count(self.now, host, cue)?;
        self.steps.push_back(Step::Fire(number));
        Some((number, trigger))
    }

    // ---- randomness ----

    /// Draws the next random choice for the purpose `site` and the pair `host`, `whom`. Each such
    /// triple has its own sequence of choices.
    pub(crate) fn choose(&mut self, site: Site, host: HostId, whom: u32, odds: Odds) -> u32 {
        let who = host.get();
        let asked = self.random.asked.entry((site, who, whom)).or_default();
        *asked += 1;
        self.random.choices.choose(Key { site, who, whom, nth: *asked }, odds)
    }

    /// Returns a new random seed for the current process of `host`. Each call gives another one.
    pub(super) fn seed_of(&mut self, host: HostId) -> u64 {
        let state = self.host_mut(host);
        state.seeds_taken += 1;

        let process = u64::from(state.process);
        let place = u64::from(host) << 48 | process << 24 | u64::from(state.seeds_taken);
        mix(self.random.seed ^ mix(place))
    }

    // ---- records ----

    /// Writes a record of `host` into the trace, if one is kept.
    pub(super) fn record(
        &mut self,
        host: impl Into<Option<HostId>>,
        what: impl FnOnce() -> RecordKind,
    ) {
        self.recorder.trace.record(self.now, host, what);
    }

    pub(super) fn record_clock(&mut self, host: HostId) {
        let clock = self.host(host).clock;
        let now = self.now;
        self.record(host, || RecordKind::clock(&clock, now));
    }

    /// Adds an act of `host` to the trace hash. `detail` tells it from other acts of its kind.
    pub(super) fn hash(&mut self, act: Hashed, host: HostId, detail: u64) {
        self.recorder.hash.add(self.now, (act as u64) << 32 | u64::from(host), detail);
    }

    /// Returns the id in the trace of a datagram or a stream write that is sent now.
    pub(super) const fn next_payload_id(&mut self) -> u64 {
        self.recorder.payloads += 1;
        self.recorder.payloads
    }

    // ---- addresses ----

    /// Returns the address that a socket on `host` gets when it binds `wanted`. Port 0 picks a free
    /// port. Fails if the IP address is not the host's, or the port is taken.
    pub(super) fn bind(
        &mut self,
        host: HostId,
        wanted: SocketAddr,
        is_taken: impl Fn(Port) -> bool,
    ) -> io::Result<SocketAddr> {
        let is_ours = wanted.ip().is_unspecified()
            || wanted.ip().is_loopback()
            || self.network.addresses.owner(wanted) == Some(host);
        if !is_ours {
            return Err(ErrorKind::AddrNotAvailable.into());
        }

        let mut port = wanted.port();
        while port == 0 {
            let next = self.host_mut(host).take_port();
            if !is_taken((host, next)) {
                port = next;
            }
        }

        if is_taken((host, port)) {
            return Err(ErrorKind::AddrInUse.into());
        }
        Ok(SocketAddr::new(wanted.ip(), port))
    }

    /// Returns the host that address `to` leads to from `host`. Loopback leads to `host` itself.
    pub(super) fn host_at(&self, host: HostId, to: SocketAddr) -> Option<HostId> {
        if to.ip().is_loopback() || to.ip().is_unspecified() {
            return Some(host);
        }
        self.network.addresses.host_at(self.now, to)
    }

    /// Returns the source address of packets that a socket bound at `bound` on `host` sends to
    /// `to`.
    pub(super) fn source(&mut self, host: HostId, bound: SocketAddr, to: SocketAddr) -> SocketAddr {
        if to.ip().is_loopback() {
            return SocketAddr::new(Ipv4Addr::LOCALHOST.into(), bound.port());
        }

        let book = &self.network.addresses;
        let home = if bound.ip().is_unspecified() { book.home(host, bound.port()) } else { bound };
        self.network.source(self.now, host, home)
    }
}

/// Returns whether a socket that is bound at `bound` gets the packets for its host and port that
/// are sent to `to`. One on loopback gets no external traffic, and the other way round.
pub(super) fn receives(bound: SocketAddr, to: SocketAddr) -> bool {
    bound.ip().is_unspecified() || bound.ip().is_loopback() == to.ip().is_loopback()
}
