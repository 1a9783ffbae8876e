//! One connection whose peer has shown a guest's certificate, and sends any frames.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use chinwag_core::__driver::ConnectionExt;
use chinwag_core::__driver::rpc::GuestBudget;
use chinwag_core::clock::{SharedHlc, Timestamp};
use chinwag_core::id::{Epoch, NodeId};
use chinwag_core::rpc::{
    Body, CloseReason, Config, Connection, Event, Fingerprint, Hello, Receiver, Request, Side,
    Transmit,
};
use chinwag_core::time::{Instant, Now, WallTime};

/// The kinds of frames that a guest may send: `Request`, `OneWay`, `Response`, `Cancel`, `Intern`,
/// `Ping`, `Pong`, `GoAway`, `Data`, `Fragment`, `Credit` and `Room`.
const OPEN: [u8; 12] = [1, 2, 3, 4, 5, 7, 8, 9, 16, 17, 18, 19];
/// The other kinds: `Gossip`.
const CLOSED: [u8; 1] = [6];

const NOW: Now = Now { mono: Instant::ZERO, wall: WallTime::from_nanos(1_700_000_000_000_000_000) };
const DRIFT_MAX: Duration = Duration::from_millis(500);

struct End {
    machine: Connection,
    receiver: Receiver,
    clock: Arc<SharedHlc>,
}

impl End {
    /// Returns an end whose hello says that it is a member.
    fn new(side: Side, config: &Config) -> Self {
        let hello = Hello {
            cluster: "demo".into(),
            id: NodeId::new(side as u64),
            epoch: Epoch::at(NOW.wall),
            addr: ([10, 0, 0, 1], 7_000).into(),
            is_guest: false,
        };
        let clock = Arc::new(SharedHlc::new(DRIFT_MAX));
        let (machine, receiver) =
            Connection::new(side, Arc::new(config.clone()), hello, clock.clone(), NOW);
        Self { machine, receiver, clock }
    }

    fn receive(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let buffer = self.receiver.buffer();
            let (taken, rest) = bytes.split_at(bytes.len().min(buffer.len()));
            buffer[..taken.len()].copy_from_slice(taken);
            self.machine.handle_received(NOW, &mut self.receiver, taken.len());
            bytes = rest;
        }
    }

    fn send_to(&mut self, other: &mut Self) {
        let mut out = Transmit::new();
        while self.machine.poll_transmit(NOW, &mut out) > 0 {
            while !out.is_empty() {
                let bytes = Vec::from_iter(out.slices()).concat();
                out.advance(bytes.len());
                other.receive(&bytes);
            }
        }
    }

    fn events(&mut self) -> Vec<Event> {
        let mut events = Default::default();
        self.machine.take_events(&mut events);
        events.into()
    }

    fn call(&mut self) {
        let request = Request::new("shop", "list", Fingerprint::new(1), Body::EMPTY);
        self.machine.request(NOW, request).expect("it has room");
    }
}

/// Returns the ends of a peer and of a node, which confines that peer if it has a `budget`.
fn connect(config: &Config, budget: Option<&GuestBudget>) -> (End, End) {
    let mut peer = End::new(Side::Dialer, config);
    let mut node = End::new(Side::Acceptor, config);
    if let Some(budget) = budget {
        node.machine.confine_guest(budget);
    }
    peer.send_to(&mut node);
    node.send_to(&mut peer);

    let [Event::Connected(hello)] = &node.events()[..] else { panic!("the hello is accepted") };
    assert_eq!(hello.is_guest, budget.is_some(), "the certificate outranks the hello");
    (peer, node)
}

fn budget(config: &Config) -> GuestBudget {
    GuestBudget::new(16 << 20, config)
}

#[test]
fn every_kind_of_frame_is_declared_open_or_closed() {
    let config = Config::default();
    let budget = budget(&config);
    let mut open = Vec::new();
    let mut closed = Vec::new();

    for kind in 0..=u8::MAX {
        let mut empty_frame = [0; 16];
        empty_frame[8] = kind;
        let [of_member, of_guest] = [None, Some(&budget)].map(|budget| {
            let (_, mut node) = connect(&config, budget);
            node.receive(&empty_frame);
            (node.machine.stats(), format!("{:?}", node.events()))
        });

        if of_member.0.unknown_frames > 0 {
            assert_eq!(of_guest.1, "[]", "kind {kind} is skipped");
        } else if of_guest == of_member {
            open.push(kind);
        } else {
            assert_eq!(of_guest.1, "[]", "kind {kind} is skipped");
            closed.push(kind);
        }
    }
    assert_eq!((&open[..], &closed[..]), (&OPEN[..], &CLOSED[..]));
}

/// At the whole of `drift_max`, a member whose clock is a little behind would refuse the node.
#[test]
fn a_guest_moves_the_clock_by_at_most_half_of_the_drift() {
    let config = Config::default();
    for (ahead_millis, is_taken) in [(240, true), (260, false), (499, false)] {
        let (mut guest, mut node) = connect(&config, Some(&budget(&config)));
        let stamp = Timestamp::at(NOW.wall + Duration::from_millis(ahead_millis));
        guest.clock.observe(NOW.wall, stamp).expect("it is within the drift");
        guest.call();
        guest.send_to(&mut node);

        assert_matches!(node.events()[..], [Event::Request { .. }]);
        assert_eq!(node.clock.last() > stamp, is_taken, "{ahead_millis} ms");
    }
}

#[test]
fn guests_that_read_no_answers_share_one_limit_for_them() {
    let config =
        Config { answers_out_max: 1 << 20, outbound_len_max: 256 << 10, ..Config::default() };
    let budget = budget(&config);
    let ask = |count| {
        let (mut guest, mut node) = connect(&config, Some(&budget));
        (0..count).for_each(|_| guest.call());
        guest.send_to(&mut node);
        for event in node.events() {
            let Event::Request { id, .. } = event else { continue };
            node.machine.respond(NOW, id, Ok(Body::Borrowed(&[0; 8_000]))).expect("it is open");
        }

        let events = node.events();
        let is_closed = matches!(events.last(), Some(Event::Closed(CloseReason::Overrun)));
        (!is_closed).then_some(node)
    };

    // Each has a megabyte queued, of which a quarter is free. The limit is 4 MiB.
    let mut kept = Vec::from_iter((0..20).filter_map(|_| ask(128)));
    assert_eq!(kept.len(), 5);
    assert!(ask(30).is_some(), "a guest with few unread answers is not affected");

    kept.pop();
    assert!(ask(128).is_some(), "a connection that has ended frees its part");
}

#[test]
fn a_large_answer_beyond_the_limit_of_all_guests_fails_alone() {
    let config = Config { answers_out_max: 1 << 20, ..Config::default() };
    let budget = budget(&config);
    let answer = vec![0; 900 << 10];

    let mut kept = Vec::new();
    let mut outcomes = Vec::new();
    for _ in 0..40 {
        let (mut guest, mut node) = connect(&config, Some(&budget));
        guest.call();
        guest.send_to(&mut node);
        let [Event::Request { id, .. }] = node.events()[..] else { panic!("the call arrives") };
        outcomes.push(node.machine.respond(NOW, id, Ok(Body::Borrowed(&answer))).is_ok());

        assert!(node.events().is_empty(), "the connection stays open");
        kept.push(node);
    }
    assert_eq!(outcomes.iter().filter(|is_queued| **is_queued).count(), 4, "4 MiB have room");
}
