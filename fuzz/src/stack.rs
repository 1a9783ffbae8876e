//! Target `stack`: three `Stack`s whose drivers and users do anything, in any order.
//!
//! At the end all nodes leave, with careful drivers. Each must then exit in time, with every call
//! and flush ended once and every socket closed. No driver may be woken again and again at one
//! instant. One-way messages must begin once and in order, or be reported as lost.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::ops::Range;
use std::time::Duration;

use chinwag_core::membership::{Certified, Config, Dialed};
use chinwag_core::rpc::{self, Fingerprint, MailboxId, Request, Shape};
use chinwag_core::stack::{Call, Event, FlushId, Output, SocketId, Stack};
use chinwag_core::time::{Instant, Now, WallTime};

use crate::input::Input;
use crate::log;

const NODES: usize = 3;
/// The most steps of one run.
const STEPS_MAX: usize = 400;
/// More rounds than careful drivers need at one instant.
const ROUNDS_MAX: usize = 10_000;
/// Each request and chunk is a prefix of this.
static BODY: [u8; 70_000] = [7; 70_000];
const MAILBOXES: [MailboxId; 2] = [MailboxId::SHARED, MailboxId::of_service("fuzz")];

/// The sender, the receiver and the mailbox of one-way messages.
type Channel = (u64, u64, MailboxId);

/// Counts of the events in one run, so that a test can check that its inputs reach the rules.
#[derive(Clone, Copy, Debug, Default)]
pub struct Reached {
    /// Calls that were answered.
    pub answers: u32,
    /// Calls that failed after they had begun.
    pub failures: u32,
    /// Chunks that were delivered.
    pub chunks: u32,
    /// One-way messages that were delivered.
    pub messages: u32,
    /// Reports of lost messages.
    pub losses: u32,
    /// Flushes that succeeded.
    pub flushes: u32,
}

/// The fate of the messages of one channel, which are numbered from 0.
#[derive(Default)]
struct Messages {
    sent: u64,
    begun: BTreeSet<u64>,
    lost: u64,
    /// The value of `sent` at the latest flush.
    flushed: u64,
}

struct World {
    now: Now,
    nodes: [Node; NODES],
    datagrams: VecDeque<(usize, SocketAddr, Vec<u8>)>,
    /// Whether a stream has carried bytes that its peer did not write.
    is_corrupt: bool,
    channels: BTreeMap<Channel, Messages>,
    reached: Reached,
}

struct Node {
    stack: Stack,
    has_exited: bool,
    sockets: BTreeMap<SocketId, Socket>,
    /// The open calls of this node, with the lengths of their bodies.
    calls: BTreeMap<Call, usize>,
    /// The requests that the user has neither answered nor seen cancelled.
    requests: BTreeMap<Call, bytes::Bytes>,
    /// The open flushes, each with the messages since the flush before it.
    flushes: BTreeMap<FlushId, (Channel, Range<u64>)>,
    paused: BTreeSet<Call>,
    /// All handles that the user has ever had.
    handles: Vec<Call>,
    unverified: BTreeSet<SocketId>,
    closed: BTreeSet<SocketId>,
}

#[derive(Clone, Copy)]
enum Socket {
    Dialing(SocketAddr),
    Connected(usize, SocketId),
    /// The stream has no other end.
    Loose,
}

/// Runs the steps that `data` encodes.
///
/// # Panics
/// If a rule is broken.
pub fn run(data: &[u8]) -> Reached {
    let mut input = Input::new(data);
    let mut world = World::new(input.bit());
    world.drive_carefully(Duration::from_millis(u64::from(input.u8()) * 4));
    for _ in 0..STEPS_MAX {
        if !input.is_empty() {
            world.step(&mut input);
        }
    }

    world.nodes.iter_mut().for_each(|node| node.stack.leave(world.now));
    world.drive_carefully(rpc::Config::default().drain_timeout + Duration::from_secs(1));
    assert!(world.nodes.iter().all(|node| node.has_exited), "every leave ends in time");
    for Messages { sent, begun, lost, .. } in world.channels.values() {
        let is_accounted = begun.len() as u64 + lost >= *sent && lost <= sent;
        assert!(world.is_corrupt || is_accounted, "no message is lost silently");
    }
    world.reached
}

fn addr(node: usize) -> SocketAddr {
    ([10, 0, 0, 1 + u8::try_from(node).expect("there are few nodes")], 7_000).into()
}

fn node_at(to: SocketAddr) -> Option<usize> {
    (0..NODES).find(|&node| addr(node) == to)
}

impl World {
    fn new(is_certified: bool) -> Self {
        let now = Now { mono: Instant::ZERO, wall: WallTime::from_nanos(1_700_000_000 << 30) };
        let nodes = std::array::from_fn(|node| {
            let id = node as u64;
            let mut stack = Stack::new(id, addr(node), Config::lan(), id, now).expect("valid");
            if is_certified {
                stack.membership_mut().set_certified(Certified::All);
            }
            Node {
                stack,
                has_exited: false,
                sockets: BTreeMap::new(),
                calls: BTreeMap::new(),
                requests: BTreeMap::new(),
                flushes: BTreeMap::new(),
                paused: BTreeSet::new(),
                handles: Vec::new(),
                unverified: BTreeSet::new(),
                closed: BTreeSet::new(),
            }
        });
        Self {
            now,
            nodes,
            datagrams: VecDeque::new(),
            is_corrupt: false,
            channels: BTreeMap::new(),
            reached: Reached::default(),
        }
    }

    fn step(&mut self, input: &mut Input<'_>) {
        let now = self.now;
        let at = input.below(NODES);
        let node = &mut self.nodes[at];
        // Mostly a socket that is open, and otherwise one that is closed or unknown.
        let choice = input.below(8);
        let socket = node.sockets.keys().nth(choice % 4).copied();
        let socket = socket.unwrap_or(SocketId(choice as u64));
        let kind = input.below(29);
        log(|| format!("{:?}: step {kind} on node {at}, {socket:?}", now.mono));

        match kind {
            0 => self.pass(Duration::from_millis(input.one_of(&[1, 60, 600, 6_000, 61_000]))),
            1 => node.stack.handle_timeout(now),
            2 => _ = self.follow_output(at),
            3 | 4 => while self.follow_output(at) {},
            5 => _ = self.deliver_datagram(),
            6 => _ = self.datagrams.pop_front(),
            7 => _ = self.connect(at, socket),
            8 => {
                let dialed = input.one_of(&[Dialed::Connected, Dialed::Refused, Dialed::Failed]);
                if dialed == Dialed::Connected && node.closed.contains(&socket) {
                    node.sockets.entry(socket).or_insert(Socket::Loose);
                }
                node.stack.handle_dialed(now, socket, dialed);
            }
            9 | 10 => _ = self.write(at, socket, input.one_of(&[1, 17, 5_000, usize::MAX])),
            11 => node.stack.handle_end_of_stream(now, socket),
            12 => node.stack.handle_error(now, socket),
            13 => {
                self.is_corrupt = true;
                match input.bit() {
                    true => node.stack.handle_received(now, socket, &input.u64().to_le_bytes()),
                    false => node.stack.handle_written(now, socket, input.u8().into()),
                }
            }
            14 => node.stack.handle_verified(now, socket, input.below(4) > 0),
            15 => {
                let accepted = node.stack.handle_accepted(now, addr(NODES));
                node.sockets.extend(accepted.map(|socket| (socket, Socket::Loose)));
            }
            16 => self.drive_carefully(Duration::from_millis(input.one_of(&[0, 0, 300]))),
            17 if choice == 0 => node.stack.leave(now),
            17 if choice == 1 => _ = node.stack.membership_mut().evict(now, 2.into()),
            17..=19 => node.call(now, input),
            20..=24 => node.use_handle(now, input),
            _ => self.use_channel(at, input),
        }
    }

    /// Sends one-way messages, each with its mailbox and number, or flushes them.
    fn use_channel(&mut self, at: usize, input: &mut Input<'_>) {
        let node = &mut self.nodes[at];
        let to = input.below(NODES + 1) as u64;
        let mailbox = input.below(MAILBOXES.len());
        let channel = (at as u64, to, MAILBOXES[mailbox]);
        let messages = self.channels.entry(channel).or_default();

        for _ in 0..input.one_of(&[0, 1, 1, 5]) {
            let mut body = [mailbox as u64, messages.sent].map(u64::to_le_bytes).concat();
            body.resize(input.one_of(&[16, 9_000, BODY.len()]), 0);
            let request = Request::new("fuzz", "note", Fingerprint::new(1), body.into());
            match node.stack.one_way(self.now, to, MAILBOXES[mailbox], request) {
                Ok(()) => messages.sent += 1,
                Err(status) => assert!(status.never_sent(), "{status}"),
            }
        }

        if input.bit()
            && let Ok(flush) = node.stack.flush(self.now, to, MAILBOXES[mailbox])
        {
            let covered = messages.flushed..messages.sent;
            messages.flushed = messages.sent;
            assert!(!node.has_exited, "no flush begins after the exit");
            assert!(node.flushes.insert(flush, (channel, covered)).is_none(), "a new handle");
        }
    }

    fn handle_event(&mut self, at: usize, event: Event) {
        let node = &mut self.nodes[at];
        match event {
            Event::OneWay(message) if !self.is_corrupt => {
                let (words, _) = message.body.as_chunks::<8>();
                let mailbox = MAILBOXES[usize::from(words[0][0])];
                let number = u64::from_le_bytes(words[1]);
                let channel = (message.from.get(), at as u64, mailbox);

                let messages = self.channels.get_mut(&channel).expect("it was sent");
                assert!(number < messages.sent, "a refused message is not sent");
                assert!(messages.begun.last() < Some(&number), "once and in order");
                messages.begun.insert(number);
                self.reached.messages += 1;
            }
            Event::MessagesLost { to, mailbox, lost, .. } => {
                let messages = self.channels.get_mut(&(at as u64, to.get(), mailbox));
                messages.expect("it was sent").lost += lost.count;
                self.reached.losses += 1;
            }
            Event::Flushed(flush, result) => {
                let (channel, mut covered) = node.flushes.remove(&flush).expect("it ends once");
                let have_begun =
                    covered.all(|number| self.channels[&channel].begun.contains(&number));
                assert!(self.is_corrupt || have_begun || result.is_err(), "a flush reports losses");
                self.reached.flushes += u32::from(result.is_ok());
            }
            event => node.handle_event(event, self.is_corrupt, &mut self.reached),
        }
    }

    fn pass(&mut self, time: Duration) {
        self.now = Now { mono: self.now.mono + time, wall: self.now.wall + time };
    }

    /// Runs all drivers as the rustdoc asks, for `time`. Their users answer every request.
    fn drive_carefully(&mut self, time: Duration) {
        let end = self.now.mono + time;
        loop {
            let has_settled = (0..ROUNDS_MAX).any(|_| !self.round());
            assert!(has_settled, "the drivers never sleep");

            let next = self.nodes.iter().filter_map(|node| node.stack.poll_timeout()).min();
            let Some(next) = next.filter(|next| *next <= end) else { return };
            self.pass(next.since(self.now.mono));
        }
    }

    /// Gives each driver one turn. Returns whether another one is due at once.
    fn round(&mut self) -> bool {
        let now = self.now;
        let mut has_moved = false;
        for at in 0..NODES {
            while self.deliver_datagram() {}
            for socket in self.nodes[at].sockets.keys().copied().collect::<Vec<_>>() {
                has_moved |= self.connect(at, socket) || self.write(at, socket, usize::MAX);
            }

            let node = &mut self.nodes[at];
            for socket in std::mem::take(&mut node.unverified) {
                node.stack.handle_verified(now, socket, true);
            }
            for (call, body) in std::mem::take(&mut node.requests) {
                _ = node.stack.respond(now, call, Ok(body.into()));
            }

            node.stack.handle_timeout(now);
            while self.follow_output(at) {
                has_moved = true;
            }
        }

        let is_due = |node: &Node| node.stack.poll_timeout().is_some_and(|at| at <= now.mono);
        has_moved || self.nodes.iter().any(is_due)
    }

    /// Polls one output, and returns whether there was one. Dials and writes are left for later.
    fn follow_output(&mut self, at: usize) -> bool {
        let now = self.now;
        let node = &mut self.nodes[at];
        let Some(output) = node.stack.poll_output(now) else { return false };
        log(|| format!("  node {at}: {output:?}").chars().take(200).collect());
        assert!(!node.has_exited, "no output follows the exit");

        match output {
            Output::Datagram(to, datagram) => self.datagrams.push_back((at, to, datagram)),
            Output::Dial(socket, to) => {
                assert!(!node.closed.contains(&socket), "a new handle");
                assert!(node.sockets.insert(socket, Socket::Dialing(to)).is_none(), "a new handle");
            }
            Output::Write(socket) => {
                assert!(node.sockets.contains_key(&socket) && node.stack.unsent(socket).is_some());
            }
            Output::Shutdown(socket) => {
                assert!(node.stack.unsent(socket).is_none(), "all is written first");
                let known = node.sockets[&socket];
                self.end_far_side(known);
            }
            Output::Close(socket) => {
                // A driver that reports a dial that it was never asked for can get this for
                // nothing.
                node.closed.insert(socket);
                if let Some(known) = node.sockets.remove(&socket) {
                    self.end_far_side(known);
                }
            }
            Output::LookUp => node.stack.handle_seeds(now, &[addr(0), addr(1)]),
            Output::Random => panic!("only a seal needs random bytes"),
            Output::Verify(socket, _) => _ = node.unverified.insert(socket),
            Output::Event(event) => self.handle_event(at, event),
            Output::Exit => {
                assert!(node.calls.is_empty(), "every call ends before the exit");
                assert!(node.flushes.is_empty(), "every flush ends before the exit");
                assert!(node.requests.is_empty(), "every request ends before the exit");
                assert!(node.sockets.is_empty(), "every socket is closed before the exit");
                node.has_exited = true;
            }
        }
        true
    }

    fn deliver_datagram(&mut self) -> bool {
        let Some((from, to, mut datagram)) = self.datagrams.pop_front() else { return false };
        if let Some(to) = node_at(to) {
            _ = self.nodes[to].stack.handle_datagram(self.now, addr(from), &mut datagram);
        }
        true
    }

    /// Completes the dial of `socket`. Returns whether it was dialling.
    fn connect(&mut self, at: usize, socket: SocketId) -> bool {
        let Some(&Socket::Dialing(to)) = self.nodes[at].sockets.get(&socket) else { return false };
        let far = node_at(to).and_then(|far| {
            let accepted = self.nodes[far].stack.handle_accepted(self.now, addr(at)).ok()?;
            self.nodes[far].sockets.insert(accepted, Socket::Connected(at, socket));
            Some(Socket::Connected(far, accepted))
        });

        let dialed = if far.is_some() { Dialed::Connected } else { Dialed::Refused };
        self.nodes[at].sockets.insert(socket, far.unwrap_or(Socket::Loose));
        self.nodes[at].stack.handle_dialed(self.now, socket, dialed);
        true
    }

    /// Moves at most `len_max` bytes to the other end of `socket`. Returns whether there were any.
    fn write(&mut self, at: usize, socket: SocketId, len_max: usize) -> bool {
        let node = &mut self.nodes[at];
        let Some(&Socket::Connected(far, far_socket)) = node.sockets.get(&socket) else {
            return false;
        };
        let Some(unsent) = node.stack.unsent(socket) else { return false };

        let mut bytes = unsent.slices().collect::<Vec<_>>().concat();
        bytes.truncate(len_max);
        node.stack.handle_written(self.now, socket, bytes.len());
        self.nodes[far].stack.handle_received(self.now, far_socket, &bytes);
        true
    }

    fn end_far_side(&mut self, socket: Socket) {
        if let Socket::Connected(far, far_socket) = socket {
            self.nodes[far].stack.handle_end_of_stream(self.now, far_socket);
        }
    }
}

impl Node {
    fn call(&mut self, now: Now, input: &mut Input<'_>) {
        let body = &BODY[..input.one_of(&[0, 40, 9_000, BODY.len()])];
        let shape = Shape { streams_in: input.bit(), streams_out: input.below(4) == 0 };
        let deadline = input.one_of(&[None, Some(0), Some(5), Some(100)]).map(Duration::from_secs);
        let depth = input.one_of(&[0, 1]);
        let request = Request::new("fuzz", "echo", Fingerprint::new(1), body.into());

        let to = input.below(NODES + 1) as u64;
        match self.stack.call(now, to, Request { shape, deadline, depth, ..request }) {
            Ok(call) => {
                assert!(!self.has_exited && !self.handles.contains(&call), "a new handle");
                self.calls.insert(call, body.len());
                self.handles.push(call);
            }
            Err(status) => assert!(status.never_sent(), "{status}"),
        }
    }

    /// Uses one of the latest handles, whose call may have either direction, and may have ended.
    fn use_handle(&mut self, now: Now, input: &mut Input<'_>) {
        let Some(&call) = self.handles.iter().rev().nth(input.below(4)) else { return };
        match input.below(9) {
            0 | 1 => match self.requests.remove(&call) {
                Some(body) => _ = self.stack.respond(now, call, Ok(body.into())),
                None => assert!(self.stack.respond(now, call, Ok(b"".into())).is_err()),
            },
            2 if self.stack.cancel(now, call) => assert!(self.calls.remove(&call).is_some()),
            // A cancel that comes too late ends a pause, so that the response follows.
            2 => _ = self.paused.remove(&call),
            3 => _ = self.stack.finish(now, call),
            4 => {
                self.stack.pause(call);
                self.paused.insert(call);
            }
            5 => {
                self.stack.resume(call);
                self.paused.remove(&call);
            }
            _ => _ = self.stack.send(now, call, BODY[..input.one_of(&[1, 30_000])].into()),
        }
    }

    fn handle_event(&mut self, event: Event, is_corrupt: bool, reached: &mut Reached) {
        match event {
            Event::Request(call, request) => {
                assert!(self.requests.insert(call, request.body).is_none(), "a new handle");
                self.handles.push(call);
            }
            Event::Cancelled(call) => _ = self.requests.remove(&call),
            Event::Response { call, result, .. } => {
                let len = self.calls.remove(&call).expect("a call ends once");
                reached.answers += u32::from(result.is_ok());
                reached.failures += u32::from(result.is_err());
                assert!(is_corrupt || result.ok().is_none_or(|body| body == BODY[..len]));
            }
            Event::Chunk { call, .. } => {
                let is_open = self.calls.contains_key(&call) || self.requests.contains_key(&call);
                let is_held = is_open && self.paused.contains(&call);
                assert!(!is_held || self.stack.membership().has_left(), "a pause holds chunks");
                reached.chunks += 1;
            }
            _ => {}
        }
    }
}
