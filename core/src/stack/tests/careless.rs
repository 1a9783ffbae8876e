//! One stack, whose driver calls it in unlucky orders, and whose peer is a bare connection.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::assert_matches;
use core::time::Duration;

use super::net::{Net, Setup, addr, id, request};
use super::{millis, secs};
use crate::clock::{DRIFT_MAX_DEFAULT, SharedHlc};
use crate::endpoint::{CONNECTIONS_MAX, NoConnection};
use crate::id::Epoch;
use crate::membership::{Certified, Config, Dialed, EVENTS_MAX};
use crate::rpc::{
    self, Body, Connection, Hello, Receiver, Request, Shape, Side, StreamRef, Transmit,
};
use crate::stack::{Event, Output, SocketId, Stack};
use crate::time::{Instant, Now, WallTime};

struct Bench {
    now: Now,
    stack: Stack,
}

/// The far end of a stream that the stack has accepted.
struct Peer {
    socket: SocketId,
    connection: Connection,
    receiver: Receiver,
}

impl Bench {
    fn new() -> Self {
        let now = Now { mono: Instant::ZERO, wall: WallTime::from_nanos(1_700_000_000 << 30) };
        let mut bench = Self { now, stack: Stack::new(0, addr(0), Config::lan(), 1, now).unwrap() };
        bench.wait(millis(1));
        bench
    }

    fn outputs(&mut self) -> Vec<Output> {
        core::iter::from_fn(|| self.stack.poll_output(self.now)).collect()
    }

    fn events(&mut self) -> Vec<Event> {
        let event = |output| if let Output::Event(event) = output { Some(event) } else { None };
        self.outputs().into_iter().filter_map(event).collect()
    }

    /// Lets `time` pass, and returns the output meanwhile.
    fn wait(&mut self, time: Duration) -> Vec<Output> {
        let end = self.now.mono + time;
        let mut outputs = Vec::new();
        while let Some(at) = self.stack.poll_timeout().filter(|at| *at <= end) {
            self.now.mono = at;
            self.stack.handle_timeout(self.now);
            outputs.extend(self.outputs());
        }
        self.now.mono = end;
        outputs
    }

    /// Accepts a stream from node 1 of `cluster`, which gets the stack's hello.
    fn accept(&mut self, cluster: &str) -> Peer {
        let socket = self.stack.handle_accepted(self.now, addr(1)).unwrap();
        let epoch = Epoch::at(self.now.wall);
        let hello =
            Hello { cluster: cluster.into(), id: id(1), epoch, addr: addr(1), is_guest: false };
        let clock = Arc::new(SharedHlc::new(DRIFT_MAX_DEFAULT));
        let (mut connection, receiver) =
            Connection::new(Side::Dialer, Arc::default(), hello, clock, self.now);
        connection.carry_channels(7);
        Peer { socket, connection, receiver }
    }

    /// Returns a peer that has the stack's hello, and has sent nothing.
    fn greeted(&mut self) -> Peer {
        let mut peer = self.accept(&Config::lan().cluster);
        self.outputs();
        self.write(&mut peer);
        peer
    }

    /// Returns a peer that has exchanged hellos with the stack, and has the token of its record.
    fn connected(&mut self) -> Peer {
        let mut peer = self.greeted();
        self.read(&mut peer);
        self.outputs();
        self.write(&mut peer);
        peer
    }

    fn write(&mut self, peer: &mut Peer) {
        let Some(unsent) = self.stack.unsent(peer.socket) else { return };
        let bytes: Vec<u8> = unsent.slices().flatten().copied().collect();
        self.stack.handle_written(self.now, peer.socket, bytes.len());
        for byte in bytes {
            peer.receiver.buffer()[0] = byte;
            peer.connection.handle_received(self.now, &mut peer.receiver, 1);
        }
    }

    /// Passes everything that `peer` has queued to the stack, in one call.
    fn read(&mut self, peer: &mut Peer) {
        let mut out = Transmit::new();
        let mut bytes = Vec::new();
        while peer.connection.poll_transmit(self.now, &mut out) > 0 {
            out.slices().for_each(|slice| bytes.extend_from_slice(slice));
            out.clear();
        }
        self.stack.handle_received(self.now, peer.socket, &bytes);
    }

    fn dial(&mut self) -> SocketId {
        self.stack.handle_seeds(self.now, &[addr(1)]);
        let dial = |output| if let Output::Dial(socket, _) = output { Some(socket) } else { None };
        self.wait(secs(1)).into_iter().find_map(dial).expect("the seed is dialled")
    }
}

fn closes(outputs: &[Output], socket: SocketId) -> usize {
    outputs.iter().filter(|output| matches!(output, Output::Close(id) if *id == socket)).count()
}

#[test]
fn the_deadline_has_come_while_there_may_be_output() {
    let mut bench = Bench::new();
    assert!(bench.stack.poll_timeout().is_none_or(|at| at > bench.now.mono));
    bench.stack.handle_timeout(bench.now);
    assert!(bench.stack.poll_timeout().is_none_or(|at| at > bench.now.mono), "an early call");
    bench.stack.leave(bench.now);
    assert_eq!(bench.stack.poll_timeout(), Some(bench.now.mono));
}

/// §5.1.6.
#[test]
fn a_peer_that_says_nothing_is_closed_and_delays_no_leave() {
    let mut bench = Bench::new();
    let silent = bench.greeted();
    assert_eq!(closes(&bench.wait(millis(4_999)), silent.socket), 0);
    assert_eq!(closes(&bench.wait(millis(1)), silent.socket), 1);

    let silent = bench.greeted();
    bench.stack.leave(bench.now);
    let outputs = bench.wait(millis(500));
    assert_matches!(outputs[..], [.., Output::Close(id), Output::Exit] if id == silent.socket);
    assert_eq!(bench.stack.handle_accepted(bench.now, addr(1)), Err(NoConnection::Closed));
}

#[test]
fn input_for_a_closed_or_unknown_socket_is_ignored() {
    let mut bench = Bench::new();
    let closed = bench.greeted().socket;
    bench.stack.handle_error(bench.now, closed);
    assert_eq!(closes(&bench.outputs(), closed), 1);

    let Bench { now, stack } = &mut bench;
    for socket in [closed, SocketId(77), SocketId(78), SocketId(u64::MAX)] {
        stack.handle_received(*now, socket, b"late");
        stack.handle_written(*now, socket, 4);
        stack.handle_end_of_stream(*now, socket);
        stack.handle_error(*now, socket);
        stack.handle_verified(*now, socket, true);
        stack.handle_dialed(*now, socket, Dialed::Refused);
        assert!(stack.unsent(socket).is_none() && stack.poll_output(*now).is_none());
    }
}

#[test]
fn a_dial_that_connects_too_late_is_closed_again() {
    let mut bench = Bench::new();
    let socket = bench.dial();
    assert_eq!(closes(&bench.wait(secs(5)), socket), 1);
    bench.stack.handle_dialed(bench.now, socket, Dialed::Connected);
    assert_eq!(closes(&bench.outputs(), socket), 1);
}

#[test]
fn only_the_first_outcome_of_a_dial_counts() {
    let mut bench = Bench::new();
    let socket = bench.dial();
    assert!(bench.stack.unsent(socket).is_none(), "nothing is written during the dial");
    bench.stack.handle_dialed(bench.now, socket, Dialed::Connected);
    bench.stack.handle_dialed(bench.now, socket, Dialed::Refused);
    assert_matches!(bench.outputs()[..], [Output::Write(id)] if id == socket);
}

#[test]
fn a_write_is_repeated_only_after_progress() {
    let mut bench = Bench::new();
    let socket = bench.accept("any").socket;
    assert_matches!(bench.outputs()[..], [Output::Write(_)]);
    let len = bench.stack.unsent(socket).unwrap().len();

    bench.stack.handle_written(bench.now, socket, 0);
    assert!(bench.outputs().is_empty());
    bench.stack.handle_written(bench.now, socket, 1);
    assert_matches!(bench.outputs()[..], [Output::Write(_)]);
    assert_eq!(bench.stack.unsent(socket).unwrap().len(), len - 1);
}

/// §5.1.5.
#[test]
fn a_peer_of_another_cluster_gets_the_hello_before_the_close() {
    let mut bench = Bench::new();
    let mut peer = bench.accept("another");
    bench.read(&mut peer);
    while !matches!(bench.stack.poll_output(bench.now).expect("a write"), Output::Write(_)) {}
    bench.write(&mut peer);

    assert_eq!(closes(&bench.outputs(), peer.socket), 1);
    let reason = peer.connection.poll_event();
    assert_matches!(reason, Some(rpc::Event::Closed(rpc::CloseReason::ForeignCluster { .. })));
}

/// §5.14.3.
#[test]
fn nothing_is_handled_before_the_id_is_verified_and_nothing_is_lost() {
    for is_genuine in [Some(true), Some(false), None] {
        let mut bench = Bench::new();
        bench.stack.membership_mut().set_certified(Certified::All);
        let mut peer = bench.greeted();
        peer.connection.gossip(bench.now, b"gossip").unwrap();
        // The stack sends its token only to a verified peer, so this one makes a token up.
        peer.connection.channels.hear(&[0; 8]).unwrap();
        peer.connection.try_one_way(bench.now, request(b"message")).unwrap();
        peer.connection.request(bench.now, request(b"call")).unwrap();
        bench.read(&mut peer);
        bench.stack.handle_end_of_stream(bench.now, peer.socket);

        let outputs = bench.outputs();
        assert_matches!(outputs[..], [Output::Verify(_, claimed)] if claimed == id(1));
        assert_eq!(bench.stack.membership().stats().streams_in, 0);

        if let Some(is_genuine) = is_genuine {
            bench.stack.handle_verified(bench.now, peer.socket, is_genuine);
        }
        let outputs = bench.wait(secs(5));
        let is_from_peer = |output: &&Output| {
            matches!(output, Output::Event(Event::Request(..) | Event::OneWay(_)))
        };
        let handled = outputs.iter().filter(is_from_peer).count() as u64
            + bench.stack.membership().stats().streams_in;
        assert_eq!(handled, if is_genuine == Some(true) { 3 } else { 0 });
        assert_eq!(closes(&outputs, peer.socket), 1);
    }
}

/// §5.6.9.
#[test]
fn one_way_messages_are_confirmed_only_once_they_are_polled() {
    let mut bench = Bench::new();
    let mut peer = bench.connected();
    for _ in 0..100 {
        peer.connection.try_one_way(bench.now, request(b"")).unwrap();
    }

    bench.read(&mut peer);
    bench.write(&mut peer);
    assert!(peer.connection.has_one_ways());

    assert_eq!(bench.events().len(), 100);
    bench.write(&mut peer);
    assert!(!peer.connection.has_one_ways());
}

/// §5.8.1.
#[test]
fn a_stack_that_only_reads_sends_heartbeats() {
    let mut bench = Bench::new();
    let mut peer = bench.connected();

    bench.wait(secs(2));
    peer.connection.request(bench.now, request(&[0; 5_000])).unwrap();
    bench.read(&mut peer);
    bench.outputs();
    assert!(bench.stack.unsent(peer.socket).is_some());
}

/// §5.9.5.
#[test]
fn the_user_gets_no_chunk_of_an_upload_that_a_leave_refuses() {
    for is_leaving in [false, true] {
        let mut bench = Bench::new();
        let mut peer = bench.greeted();
        let upload = Request { shape: Shape::CLIENT_STREAMING, ..request(b"") };
        let stream = StreamRef::Call(peer.connection.request(bench.now, upload).unwrap());
        peer.connection.send(bench.now, stream, b"chunk".into(), &[]).unwrap();
        peer.connection.finish(bench.now, stream).unwrap();

        if is_leaving {
            bench.stack.leave(bench.now);
        }
        bench.read(&mut peer);
        let mut events = bench.events();
        events.retain(|event| !matches!(event, Event::Membership(_)));
        assert_eq!(events.len(), if is_leaving { 0 } else { 3 }, "{events:?}");
    }
}

#[test]
fn events_that_are_never_polled_are_bounded_and_none_is_lost() {
    let mut bench = Bench::new();
    let peers = [(); 2].map(|()| bench.greeted());
    for mut peer in peers {
        for _ in 0..10_000 {
            peer.connection.request(bench.now, request(b"")).unwrap();
        }
        bench.read(&mut peer);
    }
    assert_eq!(bench.stack.router.inbox.len(), EVENTS_MAX);

    let events = bench.events();
    assert_eq!(events.len(), 20_000);
    for event in events {
        let Event::Request(call, _) = event else { panic!("{event:?}") };
        bench.stack.respond(bench.now, call, Ok(Body::EMPTY)).unwrap();
    }
}

#[test]
fn sockets_whose_close_is_never_polled_are_bounded() {
    let Bench { now, mut stack } = Bench::new();
    for _ in 0..CONNECTIONS_MAX {
        let socket = stack.handle_accepted(now, addr(1)).unwrap();
        stack.handle_error(now, socket);
    }
    assert_eq!(stack.handle_accepted(now, addr(1)), Err(NoConnection::TooMany));

    while stack.poll_output(now).is_some() {}
    assert!(stack.handle_accepted(now, addr(1)).is_ok());
}

#[test]
fn a_datagram_waits_for_random_bytes_that_come_late() {
    let mut net = Net::new(0, 2, Setup { is_sealed: true, ..Setup::default() });
    assert!(net.run_until(secs(1), |net| net.hosts[1].stack.membership().is_joined()));

    // A seal asks for new random bytes after a step of the wall clock.
    let now = Now { wall: net.now.wall + secs(3_600), ..net.now };
    let stack = &mut net.hosts[1].stack;
    stack.membership_mut().send_to(id(0), "hello".into()).unwrap();

    let outputs: Vec<_> = core::iter::from_fn(|| stack.poll_output(now)).collect();
    assert!(outputs.iter().any(|output| matches!(output, Output::Random)), "{outputs:?}");
    stack.handle_random(now, &[3; 32]);
    assert_matches!(stack.poll_output(now), Some(Output::Datagram(..)));
}
