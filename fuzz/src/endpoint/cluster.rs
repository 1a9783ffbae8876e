//! Three endpoints with real connections, sealed or not. Datagrams are lost, streams break and
//! stall, and nodes restart, also at each other's addresses.
//!
//! No call may reach another node than the intended one, no handle may leak, and no deadline may
//! stay in the past. After the faults, every node must see every other one and get an answer from
//! it. The two nodes of a pair may use different connections, if the preferred one broke.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use chinwag::secure::Ring;
use chinwag_core::__driver::TableExt;
use chinwag_core::clock::SharedHlc;
use chinwag_core::endpoint::{Action, Close, ConnectionId, Endpoint, Output, Report};
use chinwag_core::id::{Epoch, NodeId};
use chinwag_core::membership::{Config, Destination, Dialed, Local, Metadata};
use chinwag_core::rpc::{
    self, Body, Connection, Fingerprint, Headers, Receiver, Request, Shape, Sharing, Side, Transmit,
};
use chinwag_core::seal::Seal;
use chinwag_core::time::{Instant, Now, WallTime};

use super::{Reached, addr};
use crate::input::Input;
use crate::log;

const HOSTS: usize = 3;
const STEPS_MAX: usize = 64;
/// The most steps of 100 ms that the cluster may take to heal after the faults.
const CALM_TURNS_MAX: usize = 6_000;
/// The most outputs in a row. An endpoint that gives more counts as looping.
const OUTPUTS_MAX: usize = 1_000;

/// One end of a connection: the index of its host, and its handle there.
type End = (usize, ConnectionId);

struct Stream {
    machine: Connection,
    receiver: Receiver,
    /// The address and the earliest time of a dial that has not been made yet.
    dial: Option<(SocketAddr, Instant)>,
    far: Option<End>,
}

struct Cluster {
    now: Now,
    is_sealed: bool,
    nodes: Vec<Endpoint<Ring>>,
    streams: BTreeMap<End, Stream>,
    /// Hosts whose datagrams are lost, and hosts whose streams stall.
    is_mute: [bool; HOSTS],
    is_stalled: [bool; HOSTS],
    /// The pairs (caller, callee) of hosts for which a call was answered.
    answered: BTreeSet<(usize, usize)>,
    reached: Reached,
}

pub(super) fn run(mut input: Input<'_>) -> Reached {
    let mut cluster = Cluster {
        now: Now { mono: Instant::ZERO, wall: WallTime::from_nanos(1_700_000_000 << 30) },
        is_sealed: input.bit(),
        nodes: Vec::new(),
        streams: BTreeMap::new(),
        is_mute: [false; HOSTS],
        is_stalled: [false; HOSTS],
        answered: BTreeSet::new(),
        reached: Reached::default(),
    };
    cluster.nodes = (0..HOSTS).map(|host| cluster.start(host, (host as u64).into())).collect();
    for _ in 0..STEPS_MAX {
        if !input.is_empty() {
            cluster.step(&mut input);
        }
    }
    (cluster.is_mute, cluster.is_stalled) = ([false; HOSTS], [false; HOSTS]);
    let pairs = [(0, 1), (1, 0), (0, 2), (2, 0), (1, 2), (2, 1)];
    for _ in 0..CALM_TURNS_MAX {
        cluster.answered.clear();
        pairs.into_iter().for_each(|(host, other)| cluster.call(host, other));
        cluster.pass(Duration::from_millis(100));
        if pairs.into_iter().all(|(host, other)| cluster.is_served(host, other)) {
            return cluster.reached;
        }
    }
    panic!("a calm cluster does not heal");
}

impl Cluster {
    fn start(&self, host: usize, id: NodeId) -> Endpoint<Ring> {
        let (config, now) = (Config::lan(), self.now);
        let clock = Arc::new(SharedHlc::new(Duration::from_millis(500)));
        let seal = Seal::new(Ring, &config.cluster, id, &[7; 32], clock.tick(now.wall));
        let (epoch, seed) = (Epoch::at(now.wall), id.get() ^ now.mono.as_nanos());
        let local = Local { id, epoch, addr: addr(host), metadata: Metadata::new() };
        let seal = self.is_sealed.then_some(seal);
        let mut node = Endpoint::new(config, local, seal, clock, seed, now).expect("it is valid");
        node.membership_mut().join(now);
        node
    }

    fn id(&self, host: usize) -> NodeId {
        self.nodes[host].membership().local().id
    }

    fn step(&mut self, input: &mut Input<'_>) {
        let (kind, host, other) = (input.below(10), input.below(HOSTS), input.below(HOSTS));
        log(|| format!("{:?} {kind}: hosts {host} and {other}", self.now.mono));
        match kind {
            0 => self.is_mute[host] ^= true,
            1 => self.is_stalled[host] ^= true,
            2 => {
                let nth = input.below(self.streams.len().max(1));
                let stream = self.streams.values_mut().nth(nth);
                stream.into_iter().for_each(|it| it.machine.handle_closed(self.now));
            }
            3 => {
                self.pass(Duration::from_millis(2));
                let ids = [self.id(other), self.id(host)];
                for (host, id) in [host, other].into_iter().zip(ids) {
                    self.streams.retain(|end, _| end.0 != host);
                    self.unplug();
                    self.nodes[host] = self.start(host, id);
                }
            }
            4 | 5 => self.call(host, other),
            6 => self.turn(host),
            _ => {
                let time = Duration::from_millis(input.one_of(&[1, 50, 400]));
                (0..=input.below(8)).for_each(|_| self.pass(time));
            }
        }
    }

    /// Unlinks each stream whose other end is gone, before a new endpoint reuses that end's handle.
    fn unplug(&mut self) {
        let ends: Vec<End> = self.streams.keys().copied().collect();
        for stream in self.streams.values_mut() {
            stream.far.take_if(|far| !ends.contains(far));
        }
    }

    fn pass(&mut self, time: Duration) {
        self.now = Now { mono: self.now.mono + time, wall: self.now.wall + time };
        (0..2 * HOSTS).for_each(|turn| self.turn(turn % HOSTS));
    }

    /// Makes the node on `host` call the present node of `other`, at the address in the caller's
    /// view.
    fn call(&mut self, host: usize, other: usize) {
        let (now, id) = (self.now, self.id(other));
        let Some(member) = self.nodes[host].membership().get(id).filter(|_| host != other) else {
            return;
        };
        let connection = self.nodes[host].connect(now, Destination::new(member.addr, Some(id)));
        self.give_out(host);
        let body = id.get().to_le_bytes();
        let request = Request {
            service: "service",
            method: "method",
            fingerprint: Fingerprint::new(1),
            headers: Headers::new(),
            deadline: Some(Duration::from_secs(1)),
            body: Body::Borrowed(&body),
            attachments: &[],
            shape: Shape::UNARY,
            chunk_len_max: 0,
            depth: 0,
            caller: 0,
            sharing: Sharing::default(),
        };
        let stream = self.streams.get_mut(&(host, connection.expect("there is room")));
        // The request may fail, because the connection may have closed meanwhile.
        _ = stream.expect("a handle has its connection").machine.request(now, request);
    }

    /// Returns whether `host` sees the present process on `other` as live, and has had an answer
    /// from it.
    fn is_served(&self, host: usize, other: usize) -> bool {
        let theirs = self.nodes[other].membership().local();
        let seen = self.nodes[host].membership().get(theirs.id);
        seen.is_some_and(|seen| seen.epoch == theirs.epoch && seen.state.is_live())
            && self.answered.contains(&(host, other))
    }

    fn turn(&mut self, host: usize) {
        let (now, id) = (self.now, self.id(host));
        let node = &mut self.nodes[host];
        for (end, Stream { machine, far, .. }) in
            self.streams.iter_mut().filter(|it| it.0.0 == host)
        {
            machine.handle_timeout(now);
            while let Some(event) = machine.poll_event() {
                node.handle_connection(now, end.1, &event);
                if let rpc::Event::Request { id: call, body, .. } = event {
                    assert_eq!(body[..], id.get().to_le_bytes(), "the call is for another node");
                    _ = machine.respond(now, call, Ok(Body::Borrowed(b"")));
                } else if let rpc::Event::Response { result: Ok(_), .. } = event {
                    self.reached.answers += 1;
                    self.answered.extend(far.map(|far| (host, far.0)));
                }
            }
        }
        self.streams.retain(|end, it| end.0 != host || !it.machine.is_closed());
        node.handle_timeout(now, |id| Some(self.streams[&(host, id)].machine.last_received()));
        if node.poll_lookup() {
            node.handle_report(now, Report::Seeds((0..HOSTS).map(addr).collect()));
        }
        self.unplug();
        self.give_out(host);
        let ends: Vec<End> = self.streams.keys().filter(|end| end.0 == host).copied().collect();
        let node = &mut self.nodes[host];
        assert_eq!(node.table(|table| table.len()), ends.len(), "a handle has leaked");
        node.handle_timeout(now, |_| None);
        assert!(node.poll_timeout().is_none_or(|at| at > now.mono), "a driver would spin");
        if !self.is_stalled[host] {
            ends.into_iter().for_each(|end| self.carry(end));
        }
    }

    fn give_out(&mut self, host: usize) {
        let (now, mut buf) = (self.now, Vec::new());
        while let Some(event) = self.nodes[host].poll_event() {
            log(|| format!("  {host}: {event:?}"));
        }
        for _ in 0..OUTPUTS_MAX {
            let node = &mut self.nodes[host];
            let Some(output) = node.poll_output(now, &mut buf) else { return };
            if let Output::Action(action) = &output {
                log(|| format!("  {host}: {action:?}"));
            }
            match output {
                Output::Datagram(_) if self.is_mute[host] => {}
                Output::Datagram(to) => {
                    assert!(buf.len() <= Config::lan().datagram_len_max);
                    assert_eq!(buf[0] >= 0x80, self.is_sealed, "all are sealed, or none");
                    _ = self.nodes[host_of(to)].handle_datagram(now, addr(host), &mut buf);
                }
                Output::Gossip(id, to) => {
                    let stream = self.streams.get_mut(&(host, id)).expect("its dial comes first");
                    if stream.machine.gossip(now, &buf).is_err() {
                        node.handle_report(now, Report::Undelivered(to));
                    }
                }
                Output::Action(Action::Dial { id, to, not_before, .. }) => {
                    self.open((host, id), Side::Dialer).dial = Some((to.addr, not_before));
                }
                Output::Action(Action::Close(id, how)) => {
                    self.reached.superseded += u32::from(how == Close::Superseded);
                    self.reached.wrong_peers += u32::from(matches!(how, Close::WrongPeer(_)));
                    self.streams.entry((host, id)).and_modify(|it| how.apply(now, &mut it.machine));
                }
                Output::Action(Action::Route(..)) => {}
                Output::Probe(to) => node.handle_report(now, Report::Probed(to, Dialed::Connected)),
                Output::Random => node.handle_report(now, Report::Random([1; 32])),
                Output::Unsealed => panic!("randomness was given"),
            }
        }
        panic!("the outputs do not end");
    }

    fn open(&mut self, end: End, side: Side) -> &mut Stream {
        let membership = self.nodes[end.0].membership();
        let (machine, receiver) = membership.connection(side, Arc::default(), self.now);
        assert!(!self.streams.contains_key(&end), "a handle is used twice");
        self.streams.entry(end).or_insert(Stream { machine, receiver, dial: None, far: None })
    }

    /// Dials if that is due, and delivers the connection's output to its other end.
    fn carry(&mut self, end: End) {
        let (now, mut stream) = (self.now, self.streams.remove(&end).expect("it is open"));
        if let Some((to, _)) = stream.dial.take_if(|(_, at)| *at <= now.mono) {
            let id = self.nodes[host_of(to)].handle_accepted(now, addr(end.0), |_| None);
            let far = (host_of(to), id.expect("there is room"));
            self.open(far, Side::Acceptor).far = Some(end);
            stream.far = Some(far);
            log(|| format!("  {end:?} is connected to {far:?}"));
        }
        if let Some(far) = stream.far.and_then(|far| self.streams.get_mut(&far)) {
            let mut out = Transmit::new();
            stream.machine.poll_transmit(now, &mut out);
            for mut bytes in out.slices() {
                while !bytes.is_empty() && !far.machine.is_closed() {
                    let len = std::io::Read::read(&mut bytes, far.receiver.buffer());
                    far.machine.handle_received(now, &mut far.receiver, len.expect("a slice"));
                }
            }
        } else if stream.dial.is_none() {
            stream.machine.handle_closed(now);
        }
        self.streams.insert(end, stream);
    }
}

fn host_of(at: SocketAddr) -> usize {
    (0..HOSTS).find(|host| addr(*host) == at).expect("only hosts are addressed")
}
