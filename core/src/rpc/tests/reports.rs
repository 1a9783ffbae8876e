//! §5.6.8, §5.12.11: reports of room, which release large requests, and which carry the receipts of
//! one-way messages.

use super::*;
use crate::rpc::channel::{Carrier, Channel, Lost, MailboxId, Message};
use crate::rpc::flow::reports::TOTALS_LEN;
use crate::rpc::types::sizes::charge_of;
use crate::rpc::wire::frame::NO_TIMEOUT;

fn tight() -> Config {
    Config { message_len_max: 100_000, request_budget: 500_000, ..Config::default() }
}

fn pair_of(config: Config) -> Pair {
    Pair::connected_with(config.clone(), config)
}

fn reporting() -> Pair {
    pair_of(tight())
}

#[test]
fn a_report_waits_for_the_write_of_the_answers_but_goes_alone_at_once() {
    let mut pair = reporting();
    let (_, first) = pair.call(&[7; 8_300]);
    pair.call(&[7; 8_300]);
    pair.call(&[7; 8_300]);
    assert!(pair.b.is_grant_due());
    assert_eq!(pair.b.flush(), Flush::Now);
    pair.b.respond(pair.now, first, Ok(Body::EMPTY)).expect("open");
    assert_eq!(pair.b.flush(), Flush::AfterTurn);
}

/// A channel of A to B, a bare connection.
struct Mail {
    pair: Pair,
    channel: Channel,
}

impl Mail {
    fn new() -> Self {
        let mut pair = Pair::new();
        let clock = Arc::new(SharedHlc::new(Duration::from_millis(500)));
        let (machine, receiver) =
            Connection::new(Side::Acceptor, Arc::default(), hello(2), clock, start());
        pair.b = End { machine, receiver };
        pair.pump();
        drop((events(&mut pair.a), events(&mut pair.b)));

        let mut channel = Channel::new(&Config::default(), MailboxId::of_service("echo"), 500);
        channel.attach(pair.now.mono, &mut pair.a);
        Self { pair, channel }
    }

    fn queue(&mut self, len: usize) {
        let body = vec![0; len];
        let Request { service, method, fingerprint, headers, .. } = request(&[]);
        let name = MethodName { service, method, fingerprint };
        let message = Message { name, headers, body: body.into(), attachments: Vec::new() };
        self.channel.queue(self.pair.now.mono, message);
    }

    /// Lets the channel send what fits, and reads the receipts.
    fn exchange(&mut self) {
        let Self { pair, channel } = self;
        channel.pump(pair.now, &mut Carrier::Connection(&mut pair.a));
        pair.pump();
        channel.hear(pair.now.mono, &mut pair.a);
    }
}

fn room(totals: [u64; 3]) -> Vec<u8> {
    frame(FrameHeader::new(Kind::Room, 0), &[], totals.map(u64::to_le_bytes).as_flattened())
}

/// §5.6.8.
#[test]
fn a_bare_connection_refuses_messages_of_any_size_and_their_sender_learns_it() {
    let mut mail = Mail::new();
    for len in [4, 200_000, 9_000, 8_000].repeat(75) {
        mail.queue(len);
    }
    for _ in 0..300 {
        mail.exchange();
    }

    let refused = Lost { code: Some(Code::UnknownService), ..Lost::new(300, Loss::Dropped) };
    assert_eq!((mail.channel.settled(), mail.channel.poll_loss()), (800, Some(refused)));
    assert!(events(&mut mail.pair.b).is_empty());
    assert!(!mail.pair.a.has_one_ways() && !mail.pair.b.has_one_ways());
    nothing_is_held(&mut mail.pair.b);
    mail.pair.call(b"calls pass");
}

/// §5.9.2.
#[test]
fn a_slow_receiver_prolongs_the_drain() {
    let mut pair = pair_of(Config::default());
    (0..30).for_each(|_| pair.a.try_one_way(pair.now, request(&[0; 8_000])).expect("room"));
    pair.a.go_away(pair.now);
    for _ in 0..30 {
        pair.pump();
        assert!(!pair.a.is_closed() && !pair.b.is_closed());
        pair.pass(Duration::from_secs(4));
        pair.b.settle_one_ways(pair.now, 1);
    }
    pair.pump();
    assert_eq!(
        [closed(&mut pair.a), closed(&mut pair.b)],
        [const { Some(CloseReason::Drained) }; 2]
    );
}

/// §5.12.3.
#[test]
fn a_request_waits_until_the_peer_has_released_room_and_asks_for_it() {
    let mut pair = reporting();
    let body = [0; 100_000];
    let calls = [(); 3].map(|()| pair.a.request(pair.now, request(&body)).expect("taken"));
    pair.pump();
    let held = events(&mut pair.b);
    assert_eq!((held.len(), pair.a.number_of(calls[2])), (2, None));
    for _ in 0..100 {
        pair.pass(100 * MS);
        pair.pump();
    }
    assert!(events(&mut pair.a).is_empty(), "it waits for calls that will end");
    drop(held);
    pair.pass(100 * MS);
    assert!(pair.a_to_b() > 0, "it asks");
    pair.pump();
    assert_eq!(inbound_ids(&events(&mut pair.b)).len(), 1, "the other calls are still open");
}

/// §5.12.11.
#[test]
fn requests_that_are_given_up_or_refused_are_released() {
    let mut pair = pair_of(Config { transmit_len_max: 20_000, ..tight() });
    let body = [0; 100_000];
    for writes in [0, 1, 9] {
        let call = pair.a.request(pair.now, request(&body)).expect("taken");
        for _ in 0..writes {
            let mut out = Transmit::new();
            pair.a.poll_transmit(pair.now, &mut out);
            deliver(&mut pair.b, pair.now, &write(&mut out), usize::MAX);
        }
        assert!(pair.a.cancel(pair.now, call));
        pair.pump();
        drop(events(&mut pair.b));
        pair.pump();
        assert_eq!(pair.a.reports.held(), 0, "after {writes} writes");
    }
    pair.a.request(pair.now, within(MS, &body)).expect("taken");
    pair.now = later(pair.now, 2 * MS);
    pair.pump();
    assert_eq!((status(&mut pair.a).code, pair.a.reports.held()), (Code::DeadlineExceeded, 0));
}

/// §5.12.11.
#[test]
fn a_report_that_cannot_be_true_ends_the_connection() {
    let charge = u64::from(charge_of(9_000));
    let short = frame(FrameHeader::new(Kind::Room, 0), &[], &[0; TOTALS_LEN - 1]);
    let longer = frame(FrameHeader::new(Kind::Room, 0), &[], &[0; TOTALS_LEN + 7]);
    for (frames, is_bad) in [
        (vec![room([charge, 0, 0]), room([charge, 0, 0])], false),
        (vec![longer], false),
        (vec![short], true),
        (vec![room([charge + 1, 0, 0])], true),
        (vec![room([u64::MAX; 3])], true),
        (vec![room([charge, 0, 0]), room([charge - 1, 0, 0])], true),
    ] {
        let mut pair = reporting();
        for len in [9_000, 1] {
            pair.a.try_one_way(pair.now, request(&vec![0; len])).expect("accepted");
        }
        pair.a_to_b();
        deliver(&mut pair.a, pair.now, &frames.concat(), usize::MAX);
        let is_ended = matches!(closed(&mut pair.a), Some(CloseReason::Protocol(_)));
        assert_eq!(is_ended, is_bad, "{frames:?}");
    }
}

/// §5.7.7.
#[test]
fn a_peer_that_ignores_the_reports_is_refused_at_the_bound() {
    let mut pair = reporting();
    let body = vec![0; 100_000];
    let (_, id) = pair.call(b"names the method");
    pair.b.respond(pair.now, id, Ok(Body::EMPTY)).expect("open");
    for call in 0..40 {
        deliver(&mut pair.b, pair.now, &raw_request(call, NO_TIMEOUT, &body), usize::MAX);
    }
    let held = events(&mut pair.b);
    assert_eq!((held.len(), pair.b.stats().refused), (4 + 7, 40 - 11));
    assert!(pair.b.requests_held() <= tight().requests_held_max());
}
