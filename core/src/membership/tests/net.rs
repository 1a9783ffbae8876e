//! A hand-driven network of machines: virtual time, real wire bytes, no sockets and no sleeping.
//!
//! One event queue holds the payloads in transit, and the nodes are polled for their timers. Tests
//! inject loss, one-way cuts and stalls. The seed determines the whole run.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::net::{IpAddr, Ipv4Addr, SocketAddr};
use core::time::Duration;

use crate::clock::SharedHlc;
use crate::id::{Epoch, NodeId};
use crate::membership::{
    Cause, Certified, Config, Destination, Dialed, Event, Local, Member, Membership, Metadata,
    Plane, StreamEnd, StreamPeer,
};
use crate::rng::Rng;
use crate::time::{Instant, Now, WallTime};

/// Wall time at the start of every run: 2023-11-14.
pub(crate) const WALL_START: WallTime = WallTime::from_nanos(1_700_000_000_000_000_000);

pub(crate) struct Host {
    pub(crate) machine: Membership,
    pub(crate) addr: SocketAddr,
    pub(crate) is_up: bool,
    /// The end of a stall. Until then the node fires no timers, and its input is queued.
    pub(crate) stalled_until: Instant,
    waiting: VecDeque<Payload>,
    pub(crate) events: Vec<(Instant, Event)>,
    /// The members that result from applying all events to an empty map.
    pub(crate) folded: BTreeMap<NodeId, Member>,
    pub(crate) seeds: Vec<SocketAddr>,
    /// When its machine wanted the addresses of its seeds.
    pub(crate) lookups: Vec<Instant>,
    pub(crate) bytes_sent: u64,
    pub(crate) datagrams_sent: u64,
    timer_at: Option<Instant>,
}

#[derive(Clone)]
struct Payload {
    from: usize,
    to: SocketAddr,
    /// The recipient of a stream payload. A stream does not survive its recipient's restart.
    to_id: Option<NodeId>,
    plane: Plane,
    bytes: Vec<u8>,
}

/// A connection event for a node.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Notice {
    /// The connection to this peer was reset without a go-away.
    Lost(StreamPeer),
    /// The connection to this peer was closed in an orderly way, but without a go-away.
    Closed(StreamPeer),
    /// The result of a dial to this address.
    Dialed(SocketAddr, Dialed),
}

pub(crate) struct Net {
    pub(crate) now: Instant,
    pub(crate) hosts: Vec<Host>,
    by_addr: BTreeMap<SocketAddr, usize>,
    queue: BTreeMap<(Instant, u64), Payload>,
    timers: BTreeSet<(Instant, usize)>,
    notices: BTreeMap<(Instant, u64), (usize, Notice)>,
    sent_count: u64,
    rng: Rng,
    pub(crate) loss_percent: u32,
    /// The time that is added to each payload's usual 0.5 to 2 ms.
    pub(crate) delay: Duration,
    /// Pairs (from, to) that no datagram and no stream crosses.
    pub(crate) cut: BTreeSet<(usize, usize)>,
    pub(crate) no_datagrams: bool,
    /// Hosts to and from which no stream crosses.
    pub(crate) without_streams: BTreeSet<usize>,
    /// Which members authenticate their connections with certificates.
    certified: Certified,
    /// Addresses of vanished hosts, which do not refuse connections.
    pub(crate) silent: BTreeSet<SocketAddr>,
    /// Pairs (from, to) between which a firewall rejects new connections.
    pub(crate) rejected: BTreeSet<(usize, usize)>,
    /// Addresses at which a proxy accepts connections, even if the node is down.
    pub(crate) proxied: BTreeSet<SocketAddr>,
    /// Hosts that have no descriptor left to dial with.
    pub(crate) exhausted: BTreeSet<usize>,
    /// Hosts whose dials take 300 ms.
    pub(crate) slow_diallers: BTreeSet<usize>,
    /// Data centres of hosts that are not in `eu`.
    pub(crate) centers: BTreeMap<usize, &'static str>,
    /// Addresses to which a dial never completes.
    pub(crate) swallowed: BTreeSet<SocketAddr>,
    /// Hosts that ignore the short request of §4.7.3.
    pub(crate) old: BTreeSet<usize>,
    /// Hosts that send their datagrams from another address than they listen at, and are reached at
    /// both.
    pub(crate) sources: BTreeMap<usize, SocketAddr>,
    /// Nodes that are reachable only over the connections that they have opened.
    behind: BTreeMap<NodeId, usize>,
    pub(crate) config: Config,
    /// Whether every event is checked against the snapshot. It is on by default.
    pub(crate) checks_folds: bool,
    /// What was sent, for tests that look at the wire.
    pub(crate) tap: Option<Vec<(usize, Plane, Vec<u8>)>>,
    /// The destinations of the payloads on the stream plane.
    pub(crate) tap_to: Option<Vec<SocketAddr>>,
}

pub(crate) fn secs(count: u64) -> Duration {
    Duration::from_secs(count)
}

pub(crate) fn millis(count: u64) -> Duration {
    Duration::from_millis(count)
}

pub(crate) fn addr(host: usize) -> SocketAddr {
    let [_, _, high, low] = u32::try_from(host).unwrap().to_be_bytes();
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 0, high, low)), 7_000)
}

/// Whether another run of the member has taken its place.
pub(crate) fn is_superseded(member: &Member) -> bool {
    member.death.as_ref().is_some_and(|death| death.cause == Cause::Superseded)
}

pub(crate) fn id(host: usize) -> NodeId {
    NodeId::new(host as u64 + 1)
}

impl Net {
    pub(crate) fn new(seed: u64, config: Config) -> Self {
        Self {
            now: Instant::from_nanos(1_000_000_000),
            hosts: Vec::new(),
            by_addr: BTreeMap::new(),
            queue: BTreeMap::new(),
            timers: BTreeSet::new(),
            notices: BTreeMap::new(),
            sent_count: 0,
            rng: Rng::new(seed),
            loss_percent: 0,
            delay: Duration::ZERO,
            cut: BTreeSet::new(),
            no_datagrams: false,
            without_streams: BTreeSet::new(),
            certified: Certified::Nobody,
            silent: BTreeSet::new(),
            rejected: BTreeSet::new(),
            proxied: BTreeSet::new(),
            slow_diallers: BTreeSet::new(),
            exhausted: BTreeSet::new(),
            centers: BTreeMap::new(),
            swallowed: BTreeSet::new(),
            old: BTreeSet::new(),
            sources: BTreeMap::new(),
            behind: BTreeMap::new(),
            config,
            checks_folds: true,
            tap: None,
            tap_to: None,
        }
    }

    /// `count` nodes that know the first one as their seed and have converged.
    pub(crate) fn converged(seed: u64, config: Config, count: usize) -> Self {
        let mut net = Self::new(seed, config);
        for host in 0..count {
            net.start(host, &[0]);
        }
        assert!(net.run_until(secs(60), Net::is_converged), "{count} nodes converge");
        net
    }

    pub(crate) fn clock(&self) -> Now {
        Now { mono: self.now, wall: WALL_START + self.now.since(Instant::ZERO) }
    }

    /// Sets `certified` on all current and future nodes.
    pub(crate) fn set_certified(&mut self, certified: Certified) {
        self.certified = certified;
        self.hosts.iter_mut().for_each(|host| host.machine.set_certified(certified));
    }

    /// Starts node `host` at its usual address, or again after a crash.
    pub(crate) fn start(&mut self, host: usize, seeds: &[usize]) {
        self.start_as(host, id(host), addr(host), Epoch::at(self.clock().wall), seeds);
    }

    pub(crate) fn start_as(
        &mut self,
        host: usize,
        id: NodeId,
        at: SocketAddr,
        epoch: Epoch,
        seeds: &[usize],
    ) {
        let center = self.centers.get(&host).copied().unwrap_or("eu");
        let metadata = Metadata::new().with("dc", center).unwrap();
        let local = Local { id, epoch, addr: at, metadata };
        let clock = Arc::new(SharedHlc::new(millis(500)));
        let seed = self.rng.next_u64();
        let mut machine =
            Membership::new(self.config.clone(), local, clock, seed, self.clock()).unwrap();
        machine.set_certified(self.certified);
        let seeds = seeds.iter().map(|&seed| addr(seed)).collect::<Vec<_>>();
        let fresh = Host {
            machine,
            addr: at,
            is_up: true,
            stalled_until: Instant::ZERO,
            waiting: VecDeque::new(),
            events: Vec::new(),
            folded: BTreeMap::new(),
            seeds,
            lookups: Vec::new(),
            bytes_sent: 0,
            datagrams_sent: 0,
            timer_at: None,
        };
        if host == self.hosts.len() {
            self.hosts.push(fresh);
        } else {
            self.by_addr.remove(&self.hosts[host].addr);
            self.hosts[host] = fresh;
        }
        self.by_addr.insert(at, host);
        if let Some(&source) = self.sources.get(&host) {
            self.by_addr.insert(source, host);
        }
        let now = self.clock();
        self.hosts[host].machine.join(now);
        self.drain(host);
    }

    /// Starts node `host` at its usual address, but advertises the unreachable address `outer`.
    pub(crate) fn start_behind(&mut self, host: usize, outer: SocketAddr, seeds: &[usize]) {
        self.start_as(host, id(host), outer, Epoch::at(self.clock().wall), seeds);
        self.by_addr.remove(&outer);
        self.behind.insert(id(host), host);
    }

    /// The host gets another address, and keeps the one before or not.
    pub(crate) fn relocate(&mut self, host: usize, to: SocketAddr, keeps_old: bool) {
        if !keeps_old {
            self.by_addr.remove(&self.hosts[host].addr);
        }
        self.hosts[host].addr = to;
        self.by_addr.insert(to, host);
    }

    pub(crate) fn crash(&mut self, host: usize) {
        self.hosts[host].is_up = false;
        self.by_addr.remove(&self.hosts[host].addr);
    }

    /// Kills the process of `host`: its kernel closes its connections, and refuses new ones.
    pub(crate) fn kill(&mut self, host: usize) {
        for other in self.connected_to(host) {
            self.notify(other, Notice::Closed(self.peer(host)));
        }
        self.crash(host);
    }

    /// Returns `host` as the peer of a connection.
    pub(crate) fn peer(&self, host: usize) -> StreamPeer {
        let Member { id, epoch, addr, .. } = self.hosts[host].machine.local();
        StreamPeer { id, epoch, addr }
    }

    /// [`kill`](Self::kill) of a host that has a connection with each other one.
    pub(crate) fn kill_connected(&mut self, host: usize) {
        for other in (0..self.hosts.len()).filter(|&other| other != host) {
            self.notify(other, Notice::Closed(self.peer(host)));
        }
        self.crash(host);
    }

    /// Resets all connections of `host`: its peers learn it, and if `sends_reset` so does the host.
    pub(crate) fn break_connections(&mut self, host: usize, sends_reset: bool) {
        for other in self.connected_to(host) {
            self.notify(other, Notice::Lost(self.peer(host)));
            if sends_reset {
                self.notify(host, Notice::Lost(self.peer(other)));
            }
        }
    }

    /// Returns the running hosts that share a lifeline with `host`, and can reach it.
    fn connected_to(&self, host: usize) -> Vec<usize> {
        let keeps = |from: usize, to: usize| {
            let id = Some(self.peer(to).id);
            self.hosts[from].machine.lifelines().iter().any(|lifeline| lifeline.id == id)
        };
        let is_connected = |&other: &usize| {
            (keeps(host, other) || keeps(other, host))
                && self.hosts[other].is_up
                && !self.is_apart(host, other)
        };
        (0..self.hosts.len()).filter(|&other| other != host).filter(is_connected).collect()
    }

    fn is_apart(&self, a: usize, b: usize) -> bool {
        self.cut.contains(&(a, b)) || self.cut.contains(&(b, a))
    }

    fn notify(&mut self, host: usize, notice: Notice) {
        let takes = Duration::from_nanos(500_000 + self.rng.below_u64(1_500_000));
        // A dial that nobody answers is given up.
        let is_failed = matches!(notice, Notice::Dialed(_, Dialed::Failed));
        let is_slow = matches!(notice, Notice::Dialed(..)) && self.slow_diallers.contains(&host);
        let takes = if is_slow { millis(300) } else { takes };
        let takes = if is_failed { secs(1) } else { takes };
        self.sent_count += 1;
        self.notices.insert((self.now + takes, self.sent_count), (host, notice));
    }

    /// Returns the result of a dial from `host` to `to`.
    fn dial(&self, host: usize, to: SocketAddr) -> Dialed {
        let there = self.by_addr.get(&to).copied();
        if self.exhausted.contains(&host) || self.silent.contains(&to) {
            return Dialed::Failed;
        }
        match there {
            Some(there) if self.rejected.contains(&(host, there)) => Dialed::Refused,
            Some(there) if self.is_apart(host, there) => Dialed::Failed,
            Some(_) => Dialed::Connected,
            None if self.proxied.contains(&to) => Dialed::Connected,
            None => Dialed::Refused,
        }
    }

    fn take_notice(&mut self, (host, notice): (usize, Notice)) {
        if !self.hosts[host].is_up {
            return;
        }
        self.with(host, |machine, now| match notice {
            Notice::Lost(peer) => machine.handle_closed(now, peer, StreamEnd::Broken),
            Notice::Closed(peer) => machine.handle_closed(now, peer, StreamEnd::Orderly),
            Notice::Dialed(addr, dialed) => machine.handle_dialed(now, addr, dialed),
        });
    }

    pub(crate) fn stall(&mut self, host: usize, span: Duration) {
        self.hosts[host].stalled_until = self.now + span;
        self.rearm(host);
    }

    /// Cuts every link between the two groups, both ways.
    pub(crate) fn partition(&mut self, a: &[usize], b: &[usize]) {
        for &one in a {
            for &other in b {
                self.cut.insert((one, other));
                self.cut.insert((other, one));
            }
        }
    }

    pub(crate) fn with<R>(
        &mut self,
        host: usize,
        verb: impl FnOnce(&mut Membership, Now) -> R,
    ) -> R {
        let now = self.clock();
        let result = verb(&mut self.hosts[host].machine, now);
        self.drain(host);
        result
    }

    /// Puts raw bytes into `host` as a datagram from `from`.
    pub(crate) fn inject(&mut self, host: usize, from: SocketAddr, bytes: &[u8]) {
        self.with(host, |machine, now| machine.handle_datagram(now, from, bytes));
    }

    pub(crate) fn run_for(&mut self, span: Duration) {
        let end = self.now + span;
        self.run_until_instant(end, |_| false);
        self.now = end;
    }

    /// Runs until `done`, which is checked at most once per simulated millisecond. Returns `false`
    /// if `span` ends first.
    pub(crate) fn run_until(&mut self, span: Duration, done: impl Fn(&Net) -> bool) -> bool {
        let end = self.now + span;
        self.run_until_instant(end, done)
    }

    fn run_until_instant(&mut self, end: Instant, done: impl Fn(&Net) -> bool) -> bool {
        let mut looked_at = Instant::ZERO;
        loop {
            if self.now.since(looked_at) >= millis(10) {
                looked_at = self.now;
                if done(self) {
                    return true;
                }
            }
            let payload_at = self.queue.first_key_value().map(|(&(at, _), _)| at);
            let timer_at = self.timers.first().map(|&(at, _)| at);
            let notice_at = self.notices.first_key_value().map(|(&(at, _), _)| at);
            let Some(next) = [payload_at, timer_at, notice_at]
                .into_iter()
                .flatten()
                .min()
                .filter(|&next| next <= end)
            else {
                self.now = end;
                return done(self);
            };
            self.now = self.now.max(next);
            if notice_at == Some(next) {
                let (_, notice) = self.notices.pop_first().unwrap();
                self.take_notice(notice);
            } else if payload_at == Some(next) {
                let (_, payload) = self.queue.pop_first().unwrap();
                self.deliver(payload);
            } else {
                let (_, host) = self.timers.pop_first().unwrap();
                self.hosts[host].timer_at = None;
                self.fire(host);
            }
        }
    }

    fn fire(&mut self, host: usize) {
        if !self.hosts[host].is_up {
            return;
        }
        let now = self.clock();
        // A node that wakes from a stall fires its timers before it reads what has waited.
        self.hosts[host].machine.handle_timeout(now);
        self.drain(host);
        while let Some(payload) = self.hosts[host].waiting.pop_front() {
            self.deliver(payload);
        }
    }

    fn deliver(&mut self, mut payload: Payload) {
        if self.swallowed.contains(&payload.to) {
            return;
        }
        let connected = payload.to_id.filter(|_| payload.plane == Plane::Stream);
        let connected = connected.and_then(|id| self.behind.get(&id));
        let reached = connected.or_else(|| self.by_addr.get(&payload.to));
        let Some(&host) = reached.filter(|_| !self.is_cut(&payload)) else {
            if payload.plane == Plane::Stream && self.hosts[payload.from].is_up {
                let to = Destination::new(payload.to, payload.to_id);
                // The host of an ended process refuses connections, unless the link to it is cut.
                let is_refused =
                    !self.by_addr.contains_key(&payload.to) && !self.silent.contains(&payload.to);
                self.with(payload.from, |machine, now| {
                    machine.handle_stream_failed(now, to);
                    if is_refused {
                        machine.handle_refused(now, to.addr);
                    }
                });
            }
            return;
        };
        if self.hosts[host].stalled_until > self.now {
            self.hosts[host].waiting.push_back(payload);
            return;
        }
        if self.old.contains(&host)
            && let Some(kind @ 17) = payload.bytes.get_mut(crate::wire::datagram::HEADER_LEN)
        {
            *kind = u8::MAX;
        }
        let from = &self.hosts[payload.from];
        let from_addr = from.addr;
        let speaker = from.machine.local();
        let source = self.sources.get(&payload.from).copied().unwrap_or(from_addr);
        let now = self.clock();
        let machine = &mut self.hosts[host].machine;
        match payload.plane {
            Plane::Datagram => machine.handle_datagram(now, source, &payload.bytes),
            Plane::Stream => {
                let peer = StreamPeer { id: speaker.id, epoch: speaker.epoch, addr: from_addr };
                machine.handle_stream(now, peer, &payload.bytes);
            }
        }
        self.drain(host);
    }

    fn is_cut(&self, payload: &Payload) -> bool {
        let Some(&to) = self.by_addr.get(&payload.to) else { return false };
        let lacks_streams =
            [payload.from, to].iter().any(|host| self.without_streams.contains(host));
        self.cut.contains(&(payload.from, to)) || lacks_streams && payload.plane == Plane::Stream
    }

    /// Does what a driver does after every input.
    fn drain(&mut self, host: usize) {
        let now = self.clock();
        let mut buf = Vec::new();
        while let Some(transmit) = self.hosts[host].machine.poll_transmit(now, &mut buf) {
            self.carry(host, transmit.to, transmit.plane, &buf);
        }
        while let Some(event) = self.hosts[host].machine.poll_event() {
            self.fold(host, &event);
            self.hosts[host].events.push((self.now, event));
        }
        if self.checks_folds {
            self.check_fold(host);
        }
        while let Some(addr) = self.hosts[host].machine.poll_dial() {
            let dialed = self.dial(host, addr);
            self.notify(host, Notice::Dialed(addr, dialed));
        }
        if self.hosts[host].machine.poll_lookup() {
            self.hosts[host].lookups.push(self.now);
            let seeds = self.hosts[host].seeds.clone();
            self.with(host, |machine, now| machine.handle_seeds(now, &seeds));
        }
        self.rearm(host);
    }

    fn carry(&mut self, from: usize, to: Destination, plane: Plane, bytes: &[u8]) {
        let sender = &mut self.hosts[from];
        sender.bytes_sent += bytes.len() as u64;
        sender.datagrams_sent += u64::from(plane == Plane::Datagram);
        if let Some(tap) = &mut self.tap {
            tap.push((from, plane, bytes.to_vec()));
        }
        if let Some(tap) = self.tap_to.as_mut().filter(|_| plane == Plane::Stream) {
            tap.push(to.addr);
        }
        let is_lost = self.rng.below(100) < self.loss_percent;
        let latency = Duration::from_nanos(500_000 + self.rng.below_u64(1_500_000));
        if plane == Plane::Datagram && (is_lost || self.no_datagrams) {
            return;
        }
        // Loss only delays a stream's payload. The first payload also waits for the handshake.
        let latency = match plane {
            Plane::Datagram => latency,
            Plane::Stream if is_lost => latency * 2 + millis(200),
            Plane::Stream => latency * 2,
        };
        self.sent_count += 1;
        let payload = Payload { from, to: to.addr, to_id: to.id, plane, bytes: bytes.to_vec() };
        self.queue.insert((self.now + latency + self.delay, self.sent_count), payload);
    }

    fn rearm(&mut self, host: usize) {
        let subject = &mut self.hosts[host];
        if let Some(at) = subject.timer_at.take() {
            self.timers.remove(&(at, host));
        }
        let wanted = subject.machine.poll_timeout().filter(|_| subject.is_up);
        let is_stalled = subject.stalled_until > self.now;
        let at = if is_stalled { Some(subject.stalled_until) } else { wanted };
        if let Some(at) = at {
            subject.timer_at = Some(at);
            self.timers.insert((at, host));
        }
    }

    fn fold(&mut self, host: usize, event: &Event) {
        let folded = &mut self.hosts[host].folded;
        let Some(member) = event.member() else { return };
        match event {
            Event::Died(_) | Event::Left(_) => folded.remove(&member.id),
            _ => folded.insert(member.id, member.clone()),
        };
    }

    /// Checks that the events add up to the snapshot, and that the digest matches a recomputed one.
    fn check_fold(&self, host: usize) {
        let host = &self.hosts[host];
        let snapshot = host.machine.snapshot();
        assert!(snapshot.members().iter().eq(host.folded.values()), "events fold to the snapshot");
        assert_eq!(snapshot.members().len(), host.machine.live_count());
        let digest = host.machine.claims.table().digest_from_scratch();
        assert_eq!(
            *host.machine.claims.table().digest(),
            digest,
            "the digest is kept as members change"
        );
    }

    /// Every node that is up sees exactly the nodes that are up, alive.
    pub(crate) fn is_converged(&self) -> bool {
        let up = self.hosts.iter().filter(|host| host.is_up && !host.machine.has_left()).count();
        self.hosts.iter().filter(|host| host.is_up && !host.machine.has_left()).all(|host| {
            host.machine.live_count() == up - 1
                && host.machine.claims.table().iter().skip(1).all(|(slot, record)| {
                    record.state != crate::membership::State::Suspect
                        && (!record.state.is_live()
                            || self.by_addr.contains_key(&host.machine.claims.table().addr(slot)))
                })
        })
    }

    /// What `observer` emitted about `subject`, by name.
    pub(crate) fn emitted(&self, observer: usize, subject: usize) -> Vec<&'static str> {
        let about = |event: &Event| match event {
            Event::Updated(_) => None,
            Event::Conflict { id, .. } => Some((event.name(), *id)),
            // §4.14: a new run has replaced the member's old one.
            Event::Died(member) if is_superseded(member) => Some(("superseded", member.id)),
            event => event.member().map(|member| (event.name(), member.id)),
        };
        let events = self.hosts[observer].events.iter().filter_map(|(_, event)| about(event));
        events.filter(|&(_, who)| who == id(subject)).map(|(name, _)| name).collect()
    }

    pub(crate) fn count_emitted(&self, name: &str) -> usize {
        let pairs = (0..self.hosts.len()).flat_map(|a| (0..self.hosts.len()).map(move |b| (a, b)));
        pairs
            .map(|(a, b)| self.emitted(a, b).iter().filter(|&&emitted| emitted == name).count())
            .sum()
    }
}
