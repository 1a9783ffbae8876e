//! [`Net`]: stacks on a network in memory. Each driver wakes only for input or for its deadline.
//!
//! Reads and writes are short. A socket that is dropped with unread input, or gets input
//! afterwards, resets its stream, which destroys everything that the peer has not read.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem::take;
use core::net::SocketAddr;
use core::time::Duration;

use bytes::Bytes;

use crate::clock::{DRIFT_MAX_DEFAULT, SharedHlc, Timestamp};
use crate::endpoint::Endpoint;
use crate::id::{Epoch, NodeId};
use crate::membership::{self, Config, Dialed, Local, Metadata};
use crate::rng::Rng;
use crate::rpc::channel::MailboxId;
use crate::rpc::{self, Body, Fingerprint, Request, Status};
use crate::seal::Seal;
use crate::seal::tests::RustCrypto;
use crate::stack::{Call, Event, Output, PeerRequest, SocketId, Stack};
use crate::time::{Instant, Now, WallTime};

/// The bytes that a stream buffers in each direction.
const PIPE_LEN: usize = 48 * 1024;
/// The time that a driver's turn takes.
const TURN: Duration = Duration::from_micros(50);
/// More turns without a sleep than any test needs.
const TURNS_MAX: u32 = 200_000;

pub(super) struct Net {
    pub(super) now: Now,
    pub(super) rng: Rng,
    pub(super) hosts: Vec<Host>,
    pub(super) setup: Setup,
}

#[derive(Clone, Default)]
pub(super) struct Setup {
    pub(super) is_sealed: bool,
    pub(super) is_certified: bool,
    pub(super) rpc: rpc::Config,
}

pub(super) struct Host {
    pub(super) stack: Stack<RustCrypto>,
    pub(super) is_running: bool,
    pub(super) has_exited: bool,
    /// The time until which the driver is busy with something else.
    pub(super) busy_until: Instant,
    /// Whether requests are echoed at once. If not, they are kept in `requests`.
    pub(super) echoes: bool,
    /// The member to which one-way messages are passed on.
    pub(super) forwards_to: Option<NodeId>,
    /// The id in this host's certificate.
    pub(super) certificate: NodeId,
    pub(super) requests: Vec<(Call, PeerRequest)>,
    pub(super) responses: BTreeMap<Call, Result<Bytes, Status>>,
    pub(super) news: Vec<membership::Event>,
    pub(super) others: Vec<Event>,
    pub(super) sockets: BTreeMap<SocketId, End>,
    has_input: bool,
    datagrams: Vec<(SocketAddr, Vec<u8>)>,
    dials: Vec<(SocketId, usize)>,
    /// The dialler's ends of the streams that wait to be accepted.
    backlog: Vec<(usize, SocketId)>,
}

/// One end of a stream.
#[derive(Default)]
pub(super) struct End {
    /// The other end, once it is accepted.
    pub(super) far: Option<(usize, SocketId)>,
    /// Whether the network delivers nothing to this end.
    pub(super) is_stalled: bool,
    unread: VecDeque<u8>,
    has_fin: bool,
    is_reset: bool,
    is_shut_down: bool,
    /// Whether the driver has seen the end of the stream.
    is_over: bool,
}

pub(super) fn addr(host: usize) -> SocketAddr {
    ([10, 0, 0, u8::try_from(host + 1).expect("few hosts")], 7_000).into()
}

fn host_at(addr: SocketAddr) -> usize {
    let SocketAddr::V4(addr) = addr else { panic!("all hosts have IPv4") };
    usize::from(addr.ip().octets()[3]) - 1
}

pub(super) const fn id(host: usize) -> NodeId {
    NodeId::new(host as u64)
}

pub(super) fn request(body: &[u8]) -> Request<'_> {
    Request::new("test", "echo", Fingerprint::new(1), Body::Borrowed(body))
}

impl Net {
    /// Starts `count` nodes, whose seeds are the first two. None has run yet.
    pub(super) fn new(seed: u64, count: usize, setup: Setup) -> Self {
        let now = Now { mono: Instant::ZERO, wall: WallTime::from_nanos(1_700_000_000 << 30) };
        let mut net = Self { now, rng: Rng::new(seed), hosts: Vec::new(), setup };
        for host in 0..count {
            let started = net.boot(host);
            net.hosts.push(started);
        }
        net
    }

    /// Returns `count` nodes that know each other.
    pub(super) fn joined(seed: u64, count: usize, setup: Setup) -> Self {
        let mut net = Self::new(seed, count, setup);
        assert!(net.run_until(Duration::from_mins(1), Self::has_converged), "seed {seed}");
        net.run_for(Duration::from_secs(1));
        net
    }

    pub(super) fn boot(&mut self, host: usize) -> Host {
        let now = self.now;
        let config = Config::lan();
        let started = Timestamp::at(now.wall);
        let seal =
            || Seal::new(RustCrypto::default(), &config.cluster, id(host), &[7; 32], started);
        let seal = self.setup.is_sealed.then(seal);

        let epoch = Epoch::at(now.wall);
        let local = Local { id: id(host), epoch, addr: addr(host), metadata: Metadata::new() };
        let clock = Arc::new(SharedHlc::new(DRIFT_MAX_DEFAULT));
        let endpoint = Endpoint::new(config, local, seal, clock, self.rng.next_u64(), now).unwrap();
        let mut stack = Stack::with_endpoint(endpoint, self.setup.rpc.clone(), now).unwrap();
        if self.setup.is_certified {
            stack.membership_mut().set_certified(membership::Certified::All);
        }

        Host {
            stack,
            is_running: true,
            has_exited: false,
            busy_until: Instant::ZERO,
            echoes: true,
            forwards_to: None,
            certificate: id(host),
            requests: Vec::new(),
            responses: BTreeMap::new(),
            news: Vec::new(),
            others: Vec::new(),
            sockets: BTreeMap::new(),
            has_input: false,
            datagrams: Vec::new(),
            dials: Vec::new(),
            backlog: Vec::new(),
        }
    }

    /// Returns whether each running node lists exactly the other running ones.
    pub(super) fn has_converged(&self) -> bool {
        let running = || (0..self.hosts.len()).filter(|&host| self.hosts[host].is_running);
        running().all(|host| {
            let membership = self.hosts[host].stack.membership();
            let lists = |other: usize| {
                let epoch = self.hosts[other].stack.membership().local().epoch;
                let member = membership.get(id(other));
                member.is_some_and(|member| member.state.is_live() && member.epoch == epoch)
            };
            membership.live_count() + 1 == running().count() && running().all(lists)
        })
    }

    pub(super) fn call(&mut self, from: usize, to: usize, request: Request<'_>) -> Call {
        self.hosts[from].stack.call(self.now, id(to), request).expect("the call begins")
    }

    /// Waits for the response to a call of `host`.
    pub(super) fn response(&mut self, host: usize, call: Call) -> Result<Bytes, Status> {
        let has_ended = |net: &Self| net.hosts[host].responses.contains_key(&call);
        assert!(self.run_until(Duration::from_mins(1), has_ended), "{call:?} never ends");
        self.hosts[host].responses[&call].clone()
    }

    /// Echoes the requests that `host` has kept.
    pub(super) fn answer(&mut self, host: usize) {
        let Host { stack, requests, .. } = &mut self.hosts[host];
        for (call, request) in take(requests) {
            _ = stack.respond(self.now, call, Ok(request.body.into()));
        }
    }

    /// Breaks every connection of `host`.
    pub(super) fn break_connections(&mut self, host: usize) {
        for socket in self.hosts[host].sockets.keys().copied().collect::<Vec<_>>() {
            self.hosts[host].stack.handle_error(self.now, socket);
        }
    }

    /// Ends the process of `host`, whose kernel closes its sockets.
    pub(super) fn kill(&mut self, host: usize) {
        self.hosts[host].is_running = false;
        for socket in self.hosts[host].sockets.keys().copied().collect::<Vec<_>>() {
            self.close(host, socket);
        }
        for dialler in take(&mut self.hosts[host].backlog) {
            self.change_end(dialler, |end| end.is_reset = true);
        }
    }

    pub(super) fn run_for(&mut self, time: Duration) {
        self.run_until(time, |_| false);
    }

    /// Runs the drivers until `is_done`, for at most `time`. Returns whether it is done.
    pub(super) fn run_until(&mut self, time: Duration, is_done: impl Fn(&Self) -> bool) -> bool {
        let end = self.now.mono + time;
        let mut turns = 0;
        while !is_done(self) {
            // Of the drivers that are due, any may run first.
            let first = self.rng.index(self.hosts.len());
            let hosts = (first..self.hosts.len()).chain(0..first);
            let wakes = hosts.filter_map(|host| Some((self.wakes_at(host)?, host)));
            let Some((at, host)) = wakes.min_by_key(|&(at, _)| at).filter(|&(at, _)| at < end)
            else {
                self.advance_to(end);
                return false;
            };

            turns = if at > self.now.mono { 0 } else { turns + 1 };
            assert!(turns < TURNS_MAX, "the driver of node {host} spins");
            self.advance_to(at + TURN);
            self.turn(host);
        }
        true
    }

    fn wakes_at(&self, host: usize) -> Option<Instant> {
        let Host { stack, is_running, has_input, busy_until, .. } = &self.hosts[host];
        let at = if *has_input { self.now.mono } else { stack.poll_timeout()? };
        is_running.then_some(at.max(*busy_until).max(self.now.mono))
    }

    fn advance_to(&mut self, at: Instant) {
        let passed = at.since(self.now.mono);
        self.now = Now { mono: self.now.mono + passed, wall: self.now.wall + passed };
    }

    // ---- the driver ----

    fn turn(&mut self, host: usize) {
        let now = self.now;
        self.hosts[host].has_input = false;
        for (from, mut datagram) in take(&mut self.hosts[host].datagrams) {
            _ = self.hosts[host].stack.handle_datagram(now, from, &mut datagram);
        }
        for (socket, to) in take(&mut self.hosts[host].dials) {
            self.connect(host, socket, to);
        }
        for dialler in take(&mut self.hosts[host].backlog) {
            self.accept(host, dialler);
        }
        for socket in self.hosts[host].sockets.keys().copied().collect::<Vec<_>>() {
            self.read(host, socket);
            self.write(host, socket);
        }

        self.hosts[host].stack.handle_timeout(now);
        while let Some(output) = self.hosts[host].stack.poll_output(now) {
            assert!(self.hosts[host].is_running, "{output:?} follows the exit");
            self.follow(host, output);
        }
    }

    fn follow(&mut self, host: usize, output: Output) {
        let now = self.now;
        let own = &mut self.hosts[host];
        match output {
            Output::Datagram(to, datagram) => {
                if let Some(receiver) = self.hosts.get_mut(host_at(to)) {
                    receiver.datagrams.push((addr(host), datagram));
                    receiver.has_input = true;
                }
            }
            Output::Dial(socket, to) => {
                assert!(own.sockets.insert(socket, End::default()).is_none(), "a new handle");
                own.dials.push((socket, host_at(to)));
                own.has_input = true;
            }
            Output::Write(socket) => self.write(host, socket),
            Output::Shutdown(socket) => {
                assert!(own.stack.unsent(socket).is_none(), "all is written first");
                let end = own.sockets.get_mut(&socket).expect("an open socket");
                end.is_shut_down = true;
                end.far.map(|far| self.change_end(far, |end| end.has_fin = true));
            }
            Output::Close(socket) => self.close(host, socket),
            Output::LookUp => own.stack.handle_seeds(now, &[addr(0), addr(1)]),
            Output::Random => {
                let random = [(); 4].map(|()| self.rng.next_u64().to_le_bytes());
                own.stack.handle_random(now, random.as_flattened().try_into().unwrap());
            }
            Output::Verify(socket, claimed) => {
                let (far, _) = own.sockets[&socket].far.expect("it has sent a hello");
                let is_genuine = self.hosts[far].certificate == claimed;
                self.hosts[host].stack.handle_verified(now, socket, is_genuine);
            }
            Output::Event(event) => own.handle_event(now, event),
            Output::Exit => {
                assert!(own.sockets.is_empty(), "every socket is closed before the exit");
                own.has_exited = true;
                self.kill(host);
            }
        }
    }

    // ---- TCP ----

    fn connect(&mut self, host: usize, socket: SocketId, to: usize) {
        if !self.hosts[host].sockets.contains_key(&socket) {
            return;
        }

        let listener = self.hosts.get_mut(to).filter(|listener| listener.is_running);
        let dialed = listener.map_or(Dialed::Refused, |listener| {
            listener.backlog.push((host, socket));
            listener.has_input = true;
            Dialed::Connected
        });
        self.hosts[host].stack.handle_dialed(self.now, socket, dialed);
    }

    fn accept(&mut self, host: usize, dialler: (usize, SocketId)) {
        let Ok(socket) = self.hosts[host].stack.handle_accepted(self.now, addr(dialler.0)) else {
            self.change_end(dialler, |end| end.is_reset = true);
            return;
        };

        let is_open = self.change_end(dialler, |end| end.far = Some((host, socket)));
        let end = End { far: Some(dialler), has_fin: !is_open, ..End::default() };
        assert!(self.hosts[host].sockets.insert(socket, end).is_none(), "a new handle");
    }

    fn short_len(&mut self) -> usize {
        let len_max = [16, 1_500, PIPE_LEN, PIPE_LEN][self.rng.index(4)];
        1 + self.rng.index(len_max)
    }

    fn read(&mut self, host: usize, socket: SocketId) {
        let end = &self.hosts[host].sockets[&socket];
        let is_quiet = end.unread.is_empty() && !end.has_fin && !end.is_reset;
        if is_quiet || end.is_stalled || end.is_over {
            return;
        }

        let len = self.short_len();
        let Host { stack, sockets, has_input, .. } = &mut self.hosts[host];
        let end = sockets.get_mut(&socket).unwrap();
        end.is_over = end.is_reset || end.unread.is_empty();
        if end.is_reset {
            return stack.handle_error(self.now, socket);
        }
        if end.unread.is_empty() {
            return stack.handle_end_of_stream(self.now, socket);
        }

        let (unread, _) = end.unread.as_slices();
        let len = len.min(unread.len());
        stack.handle_received(self.now, socket, &unread[..len]);
        end.unread.drain(..len);
        *has_input |= !end.unread.is_empty() || end.has_fin;

        // The writer's socket has become writable.
        if let Some((far, far_socket)) = end.far {
            self.hosts[far].has_input |= self.hosts[far].stack.unsent(far_socket).is_some();
        }
    }

    fn write(&mut self, host: usize, socket: SocketId) {
        let end = &self.hosts[host].sockets[&socket];
        let (Some(far), Some(_)) = (end.far, self.hosts[host].stack.unsent(socket)) else { return };
        assert!(!end.is_shut_down, "nothing is written after the shutdown");

        let far_end = self.hosts[far.0].sockets.get(&far.1);
        let Some(far_end) = far_end.filter(|end| end.far == Some((host, socket))) else {
            self.change_end((host, socket), |end| end.is_reset = true);
            return;
        };

        let room = (PIPE_LEN - far_end.unread.len()).min(self.short_len());
        let mut bytes = Vec::new();
        for slice in self.hosts[host].stack.unsent(socket).unwrap().slices() {
            bytes.extend_from_slice(&slice[..slice.len().min(room - bytes.len())]);
        }
        if !bytes.is_empty() {
            self.hosts[host].stack.handle_written(self.now, socket, bytes.len());
            self.change_end(far, |end| end.unread.extend(&bytes));
        }
    }

    fn close(&mut self, host: usize, socket: SocketId) {
        let end = self.hosts[host].sockets.remove(&socket).expect("each socket is closed once");
        let Some(far) = end.far else { return };

        // A restarted process uses the same handles again.
        let far_end = self.hosts[far.0].sockets.get(&far.1);
        if far_end.is_some_and(|far_end| far_end.far == Some((host, socket))) {
            self.change_end(far, |far_end| {
                far_end.has_fin = true;
                far_end.is_reset |= !end.unread.is_empty();
            });
        }
    }

    /// Changes one end of a stream, and wakes its driver. Returns whether that end is open.
    pub(super) fn change_end(
        &mut self,
        (host, socket): (usize, SocketId),
        change: impl FnOnce(&mut End),
    ) -> bool {
        let Host { sockets, has_input, .. } = &mut self.hosts[host];
        *has_input = true;
        sockets.get_mut(&socket).map(change).is_some()
    }
}

impl Host {
    fn handle_event(&mut self, now: Now, event: Event) {
        match event {
            Event::Membership(event) => self.news.push(event),
            Event::Request(call, request) if self.echoes => {
                _ = self.stack.respond(now, call, Ok(request.body.into()));
            }
            Event::Request(call, request) => self.requests.push((call, request)),
            Event::Response { call, result, .. } => {
                assert!(self.responses.insert(call, result).is_none(), "{call:?} ends once");
            }
            event => {
                if let (Event::OneWay(message), Some(to)) = (&event, self.forwards_to) {
                    self.stack.one_way(now, to, MailboxId::SHARED, request(&message.body)).unwrap();
                }
                self.others.push(event);
            }
        }
    }
}
