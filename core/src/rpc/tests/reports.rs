//! §5.6, §5.12.11: one-way messages and large requests between two sides that report their room.

use super::*;
use crate::rpc::flow::reports::Report;
use crate::rpc::types::config::MAILBOX_WINDOW;
use crate::rpc::types::sizes::charge_of;
use crate::rpc::wire::frame::NO_TIMEOUT;

fn tight() -> Config {
    Config { message_len_max: 100_000, request_budget: 500_000, ..Config::default() }
}

/// Returns a connected pair. `reports` selects the ends that report their free capacity.
fn pair_of(config: Config, reports: [bool; 2]) -> Pair {
    let mut pair = Pair::with(config.clone(), config);
    for (end, reports) in [&mut pair.a, &mut pair.b].into_iter().zip(reports) {
        if reports {
            end.report_room();
        }
    }
    pair.pump();
    drop((events(&mut pair.a), events(&mut pair.b)));
    pair
}

fn reporting() -> Pair {
    pair_of(tight(), [true; 2])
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

fn numbered(number: u32, len: usize) -> Vec<u8> {
    let mut body = number.to_le_bytes().to_vec();
    body.resize(len, 0);
    body
}

/// The one-way messages that have come to B.
fn arrived(pair: &mut Pair) -> Vec<Bytes> {
    pair.pump();
    let body = |event| if let Event::OneWay { body, .. } = event { Some(body) } else { None };
    events(&mut pair.b).into_iter().filter_map(body).collect()
}

/// B begins all messages until none comes. Returns their numbers.
fn begin_all(pair: &mut Pair) -> Vec<u32> {
    let mut numbers = Vec::new();
    while let bodies @ [_, ..] = &arrived(pair)[..] {
        pair.b.settle_one_ways(pair.now, bodies.len() as u64, 0);
        numbers.extend(bodies.iter().map(|it| u32::from_le_bytes(it[..4].try_into().expect("4"))));
    }
    numbers
}

fn room(totals: [u64; 3]) -> Vec<u8> {
    frame(FrameHeader::new(Kind::Room, 0), &[], totals.map(u64::to_le_bytes).as_flattened())
}

#[test]
#[ignore = "slow"]
fn s5_6_1_messages_of_any_size_arrive_in_order_whoever_reports() {
    for reports in [[true, true], [true, false], [false, true], [false, false]] {
        let mut pair = pair_of(Config::default(), reports);
        for number in 0..300 {
            let len = [4, 200_000, 9_000, 8_000][number as usize % 4];
            pair.a.one_way(pair.now, request(&numbered(number, len))).expect("accepted");
        }
        assert!(begin_all(&mut pair).into_iter().eq(0..300), "{reports:?}");
        let MailboxProgress { settled, lost, loss, .. } = pair.a.mailbox();
        let expected =
            if reports == [true; 2] { (0, None) } else { (300, Some(Loss::Unconfirmed)) };
        assert_eq!((settled, (lost, loss)), (300, expected));
        assert_eq!(pair.a.stats().unknown_frames + pair.b.stats().unknown_frames, 0);
        nothing_is_held(&mut pair.b);
    }
}

#[test]
fn s5_6_2_no_more_than_a_window_is_sent_until_messages_begin() {
    let mut pair = pair_of(Config::default(), [true; 2]);
    for number in 0..2_000 {
        pair.a.one_way(pair.now, request(&numbered(number, 896))).expect("accepted");
    }
    assert_eq!(arrived(&mut pair).len(), MAILBOX_WINDOW / 1_024);
    pair.call(b"calls pass");
    pair.b.settle_one_ways(pair.now, 7, 3);
    assert_eq!(arrived(&mut pair).len(), 10);
    let MailboxProgress { accepted, sent, settled, lost, loss, .. } = pair.a.mailbox();
    assert_eq!((accepted, sent, settled, lost, loss), (2_000, 1_034, 10, 3, Some(Loss::Dropped)));
    pair.a.handle_closed(pair.now);
    let MailboxProgress { sent, settled, lost, .. } = pair.a.mailbox();
    assert_eq!((sent, settled, lost), (1_034, 2_000, 1_993));
}

#[test]
fn s5_6_2_the_queue_is_bounded_for_senders_that_do_not_wait() {
    let mut pair = reporting();
    let body = [0; 99_000];
    pair.a.pause_one_ways();
    let awaited: Vec<u64> =
        (0..20).map(|_| pair.a.await_one_way(pair.now, request(&body)).expect("waits")).collect();
    (0..4).for_each(|_| pair.a.one_way(pair.now, request(&body)).expect("accepted"));
    assert!(pair.a.detach_one_way(awaited[0]) && !pair.a.detach_one_way(awaited[1]));
    assert_eq!(pair.a.one_way(pair.now, request(&body)), Err(RequestError::Full));
    assert!(pair.a.withdraw_one_way(pair.now, awaited[5]));
    assert!(!pair.a.withdraw_one_way(pair.now, awaited[5]) && arrived(&mut pair).is_empty());
    pair.a.resume_one_ways(pair.now);
    assert_eq!(begin_all(&mut pair).len(), 23);
    assert_eq!((pair.a.mailbox().lost, pair.a.has_one_ways()), (0, false));
}

#[test]
fn s5_6_2_an_awaited_message_is_withdrawn_from_a_peer_without_reports() {
    let mut pair = Pair::new();
    pair.a.report_room();
    pair.a.await_one_way(pair.now, request(b"awaited")).expect("waits");
    pair.a.one_way(pair.now, request(b"accepted")).expect("accepted");
    assert_eq!(arrived(&mut pair), [&b"accepted"[..]]);
}

#[test]
fn s5_9_1_the_go_away_follows_the_queue_and_a_slow_receiver_prolongs_the_drain() {
    let mut pair = pair_of(Config::default(), [true; 2]);
    (0..300).for_each(|_| pair.a.one_way(pair.now, request(&[0; 8_000])).expect("accepted"));
    pair.a.go_away(pair.now);
    let mut count = 0;
    for _ in 0..30 {
        count += arrived(&mut pair).len();
        assert!(!pair.a.is_closed() && !pair.b.is_closed());
        pair.pass(Duration::from_secs(4));
        pair.b.settle_one_ways(pair.now, 10, 0);
    }
    pair.pump();
    assert_eq!((count, pair.a.mailbox().lost), (300, 0));
    assert_eq!(
        [closed(&mut pair.a), closed(&mut pair.b)],
        [const { Some(CloseReason::Drained) }; 2]
    );
}

#[test]
fn s5_9_6_what_waits_for_a_peer_that_is_shut_out_is_not_sent() {
    let mut pair = pair_of(Config::default(), [true; 2]);
    (0..200).for_each(|_| pair.a.one_way(pair.now, request(&[0; 8_064])).expect("accepted"));
    pair.a.give_way(pair.now);
    pair.a.shut_out(pair.now);
    assert_eq!((begin_all(&mut pair).len(), pair.a.mailbox().lost), (128, 72));
    assert_eq!(closed(&mut pair.a), Some(CloseReason::Drained));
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
    let mut pair = pair_of(Config { transmit_len_max: 20_000, ..tight() }, [true; 2]);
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
        for reports in [true, false] {
            let mut pair = pair_of(tight(), [true, reports]);
            for len in [9_000, 1] {
                pair.a.one_way(pair.now, request(&vec![0; len])).expect("accepted");
            }
            pair.a_to_b();
            deliver(&mut pair.a, pair.now, &frames.concat(), usize::MAX);
            let is_ended = matches!(closed(&mut pair.a), Some(CloseReason::Protocol(_)));
            assert_eq!(is_ended, is_bad && reports, "{frames:?}");
        }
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
