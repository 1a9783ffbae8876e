//! §5.6.8, §5.12.11: reports of room, which release large requests, and which acknowledge one-way
//! messages by count if a side offers no channels.

use super::*;
use crate::rpc::channel::{Carrier, Channel, Lost, MailboxId, Message};
use crate::rpc::flow::reports::Report;
use crate::rpc::types::config::MAILBOX_WINDOW;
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

/// A channel of A, which offers channels, to B, which offers none.
struct Mail {
    pair: Pair,
    channel: Channel,
}

impl Mail {
    fn new() -> Self {
        let mut pair = Pair::new();
        pair.a.offer_channels(1);
        pair.pump();
        drop((events(&mut pair.a), events(&mut pair.b)));
        assert!(!pair.a.has_channels() && pair.a.takes_channels());

        let mut channel = Channel::new(&Config::default(), MailboxId::of_service("echo"), 500);
        channel.attach(pair.now.mono, &mut pair.a);
        Self { pair, channel }
    }

    /// Queues a message of `len` bytes that begins with `number`.
    fn queue(&mut self, number: u32, len: usize) {
        let mut body = number.to_le_bytes().to_vec();
        body.resize(len, 0);
        let Request { service, method, fingerprint, headers, .. } = request(&[]);
        let name = MethodName { service, method, fingerprint };
        let message = Message { name, headers, body: body.into(), attachments: Vec::new() };
        self.channel.queue(self.pair.now.mono, message);
    }

    /// Lets the channel send what fits, and returns the numbers that have come to B.
    fn arrived(&mut self) -> Vec<u32> {
        let Self { pair, channel } = self;
        pair.pump();
        channel.hear(pair.now.mono, &mut pair.a);
        channel.pump(pair.now, &mut Carrier::Connection(&mut pair.a));
        pair.pump();

        let number = |event| match event {
            Event::OneWay { body, .. } => body.first_chunk().copied().map(u32::from_le_bytes),
            _ => None,
        };
        events(&mut pair.b).into_iter().filter_map(number).collect()
    }
}

fn room(totals: [u64; 3]) -> Vec<u8> {
    frame(FrameHeader::new(Kind::Room, 0), &[], totals.map(u64::to_le_bytes).as_flattened())
}

#[test]
fn s5_6_8_messages_of_any_size_reach_a_peer_without_channels_in_order() {
    let mut mail = Mail::new();
    for number in 0..300 {
        mail.queue(number, [4, 200_000, 9_000, 8_000][number as usize % 4]);
    }

    let mut numbers = Vec::new();
    while let batch @ [_, ..] = &mail.arrived()[..] {
        mail.pair.b.settle_one_ways(mail.pair.now, batch.len() as u64, 0);
        numbers.extend_from_slice(batch);
    }
    assert!(numbers.into_iter().eq(0..300));
    assert_eq!((mail.channel.settled(), mail.channel.poll_loss()), (800, None));
    assert!(!mail.pair.a.has_one_ways() && !mail.pair.b.has_one_ways());
    nothing_is_held(&mut mail.pair.b);
}

#[test]
fn s5_6_8_a_count_settles_the_oldest_messages_and_a_drop_is_a_loss() {
    let mut mail = Mail::new();
    (0..20).for_each(|number| mail.queue(number, 896));
    assert_eq!(mail.arrived().len(), 20);

    mail.pair.b.settle_one_ways(mail.pair.now, 7, 3);
    assert!(mail.arrived().is_empty(), "nothing is repeated");
    assert_eq!(mail.channel.settled(), 510);
    assert_eq!(mail.channel.poll_loss(), Some(Lost::new(3, Loss::Dropped)));
}

#[test]
fn s5_6_8_no_more_than_a_window_is_sent_until_messages_begin() {
    let mut pair = pair_of(Config::default());
    let fill = |pair: &mut Pair| {
        let mut count = 0;
        while pair.a.try_one_way(pair.now, request(&[0; 896])).is_ok() {
            count += 1;
        }
        count
    };
    assert_eq!(fill(&mut pair), MAILBOX_WINDOW / 1_024);
    pair.call(b"calls pass");

    pair.b.settle_one_ways(pair.now, 7, 3);
    pair.pump();
    assert_eq!(fill(&mut pair), 10);
}

#[test]
fn s5_9_2_a_slow_receiver_prolongs_the_drain() {
    let mut pair = pair_of(Config::default());
    (0..30).for_each(|_| pair.a.try_one_way(pair.now, request(&[0; 8_000])).expect("room"));
    pair.a.go_away(pair.now);
    for _ in 0..30 {
        pair.pump();
        assert!(!pair.a.is_closed() && !pair.b.is_closed());
        pair.pass(Duration::from_secs(4));
        pair.b.settle_one_ways(pair.now, 1, 0);
    }
    pair.pump();
    assert_eq!(
        [closed(&mut pair.a), closed(&mut pair.b)],
        [const { Some(CloseReason::Drained) }; 2]
    );
}

#[test]
fn s5_12_3_a_request_waits_until_the_peer_has_released_room_and_asks_for_it() {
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

#[test]
fn s5_12_11_requests_that_are_given_up_or_refused_are_released() {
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

#[test]
fn s5_12_11_a_report_that_cannot_be_true_ends_the_connection() {
    let charge = u64::from(charge_of(9_000));
    let short = frame(FrameHeader::new(Kind::Room, 0), &[], &[0; Report::LEN - 1]);
    let longer = frame(FrameHeader::new(Kind::Room, 0), &[], &[0; Report::LEN + 8]);
    for (frames, is_bad) in [
        (vec![room([charge, 2, 2]), room([charge, 2, 2])], false),
        (vec![longer], false),
        (vec![short], true),
        (vec![room([charge + 1, 0, 0])], true),
        (vec![room([0, 3, 0])], true),
        (vec![room([0, 1, 2])], true),
        (vec![room([0, 0, 1])], true),
        (vec![room([u64::MAX; 3])], true),
        (vec![room([charge, 1, 0]), room([charge - 1, 1, 0])], true),
        (vec![room([0, 1, 0]), room([0, 0, 0])], true),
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

#[test]
fn s5_7_7_a_peer_that_ignores_the_reports_is_refused_at_the_bound() {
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
