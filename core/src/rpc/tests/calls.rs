//! §5.4, §5.5, §5.6.

use core::assert_matches;

use super::*;
use crate::rpc::wire::frame::NO_TIMEOUT;

#[test]
fn a_call_goes_there_and_back_both_ways_at_once() {
    let mut pair = Pair::connected();
    let from_a = pair.a.request(pair.now, request(b"ping")).expect("taken");
    let from_b = pair.b.request(pair.now, request(b"pong")).expect("taken");
    assert_eq!(from_a, from_b, "each side counts its own calls");
    pair.pump();
    let at_b = inbound_ids(&events(&mut pair.b))[0];
    let at_a = inbound_ids(&events(&mut pair.a))[0];
    pair.b.respond(pair.now, at_b, Ok(b"to a".into())).expect("open");
    pair.a.respond(pair.now, at_a, Err(Status::new(Code::AppError, "no"))).expect("open");
    pair.pump();
    assert_eq!(response(&mut pair.a), (from_a, Ok("to a".into())));
    let status = status(&mut pair.b);
    assert!(status.code == Code::AppError && status.message == "no" && status.may_have_run());
}

/// §5.4.1.
#[test]
fn ids_take_turns_over_64_slots_and_raise_their_generation() {
    let mut pair = Pair::connected();
    let mut seen = Vec::new();
    for _ in 0..200 {
        let (call, inbound) = pair.call(b"x");
        pair.b.respond(pair.now, inbound, Ok(Body::EMPTY)).expect("open");
        pair.pump();
        assert_eq!(response(&mut pair.a).0, call);
        seen.push(inbound);
    }
    let slots: Vec<usize> = seen.iter().map(|id| id.slot()).collect();
    assert_eq!(slots[..64], (0..64).collect::<Vec<_>>());
    assert_eq!(slots[64..128], slots[..64], "oldest first");
    let mut numbers: Vec<u32> = seen.iter().map(|id| id.call).collect();
    numbers.sort_unstable();
    numbers.dedup();
    assert_eq!(numbers.len(), 200);
}

/// §5.4.2.
#[test]
fn a_response_to_no_open_call_is_dropped_and_counted() {
    let mut connection = beside_a_hand_written_peer(Config::default());
    let call = connection.request(start(), request(b"x")).expect("taken");
    let answer = |id: u32, len: usize| {
        frame(FrameHeader::new(Kind::Response, id), &extension(0, NO_TIMEOUT), &vec![b'y'; len])
    };
    let number = connection.number_of(call).expect("begun");
    let stale = number ^ (1 << 14);
    for (id, len) in
        [(stale, 1), (number + 1, 1), (stale, 9_000), (number, 1), (number, 1), (number, 9_000)]
    {
        deliver(&mut connection, start(), &answer(id, len), usize::MAX);
    }
    assert_eq!(response(&mut connection), (call, Ok("y".into())));
    assert_eq!(connection.stats().late_replies, 5);
}

/// §5.4.3.
#[test]
fn cancel_is_felt_and_nothing_is_sent_back() {
    let mut pair = Pair::connected();
    let (call, inbound) = pair.call(b"x");
    assert!(pair.a.cancel(pair.now, call));
    assert!(!pair.a.cancel(pair.now, call));
    pair.pump();
    assert_matches!(&events(&mut pair.b)[..], [Event::Cancelled(id)] if *id == inbound);
    assert_eq!(pair.b.respond(pair.now, inbound, Ok(Body::EMPTY)), Err(RespondError::Ended));
    assert_eq!(pair.b_to_a(), 0);
    assert!(events(&mut pair.a).is_empty());
    assert_eq!((pair.a.calls_open(), pair.b.inbound_open()), (0, 0));
}

/// §5.4.3.
#[test]
fn a_response_that_crosses_a_cancel_or_a_deadline_is_late() {
    for is_cancel in [true, false] {
        let mut pair = Pair::connected();
        let call = pair.a.request(pair.now, within(10 * MS, b"x")).expect("taken");
        pair.pump();
        let inbound = inbound_ids(&events(&mut pair.b))[0];
        pair.b.respond(pair.now, inbound, Ok(Body::EMPTY)).expect("open");
        if is_cancel {
            assert!(pair.a.cancel(pair.now, call));
        } else {
            pair.pass(10 * MS);
            assert_eq!(status(&mut pair.a).code, Code::DeadlineExceeded);
        }
        pair.pump();
        assert!(events(&mut pair.a).is_empty());
        assert_eq!(pair.a.stats().late_replies, 1);
        assert_eq!(pair.b.stats().late_cancels, 1, "§5.4.4");
    }
}

/// §5.4.4.
#[test]
fn a_cancel_of_no_open_call_is_counted() {
    let mut connection = beside_a_hand_written_peer(Config::default());
    deliver(&mut connection, start(), &bare(Kind::Cancel, 77), usize::MAX);
    deliver(&mut connection, start(), &raw_request(1, NO_TIMEOUT, b"x"), usize::MAX);
    deliver(&mut connection, start(), &bare(Kind::Cancel, 1 | 5 << 14), usize::MAX);
    assert_eq!(connection.stats().late_cancels, 2);
    assert_eq!(connection.inbound_open(), 1, "another generation's cancel is not this call's");
}

/// §5.4.5.
#[test]
fn a_taken_or_forbidden_slot_is_answered_overloaded() {
    let mut connection =
        beside_a_hand_written_peer(Config { in_flight_max: 4, ..Config::default() });
    for call in [3, 4, 3 | 1 << 14, u32::MAX] {
        for len in [1, 9_000] {
            deliver(
                &mut connection,
                start(),
                &raw_request(call, NO_TIMEOUT, &vec![1; len]),
                usize::MAX,
            );
        }
    }
    assert_eq!(inbound_ids(&events(&mut connection)).len(), 1);
    let answers = written_without_reports(&mut connection);
    assert_eq!(answers.len(), 7);
    for (header, ..) in answers {
        assert_eq!((header.code, header.flags), (Code::Overloaded.get(), 1));
    }
    assert_eq!((connection.stats().refused, connection.is_closed()), (7, false));
}

/// §5.4.6.
#[test]
fn no_time_left_means_no_event() {
    let mut connection = beside_a_hand_written_peer(Config::default());
    for len in [1, 9_000] {
        deliver(&mut connection, start(), &raw_request(1, 0, &vec![1; len]), usize::MAX);
    }
    assert!(events(&mut connection).is_empty());
    for (header, ..) in written_without_reports(&mut connection) {
        assert_eq!((header.code, header.flags), (Code::DeadlineExceeded.get(), 1));
    }
    assert_eq!(connection.stats().refused, 2);

    let call = connection.request(start(), within(Duration::ZERO, b"x")).expect("taken");
    let (ended, result) = response(&mut connection);
    let status = result.expect_err("expired");
    assert!(ended == call && status.code == Code::DeadlineExceeded && status.never_sent());
    assert!(drain(&mut connection, start()).is_empty());
}

/// §5.4.7.
#[test]
fn a_deadline_ends_the_call_at_both_ends() {
    let mut pair = Pair::connected();
    pair.a.request(pair.now, within(10 * MS, b"x")).expect("taken");
    pair.pump();
    let inbound = inbound_ids(&events(&mut pair.b))[0];
    assert_eq!(pair.a.poll_timeout(), Some(pair.now.mono + 10 * MS));
    assert_eq!(pair.b.poll_timeout(), Some(pair.now.mono + 10 * MS));
    pair.pass(9 * MS);
    assert!(events(&mut pair.a).is_empty() && events(&mut pair.b).is_empty());
    pair.pass(MS);
    let at_a = status(&mut pair.a);
    assert!(at_a.code == Code::DeadlineExceeded && at_a.may_have_run() && !at_a.never_sent());
    assert_matches!(&events(&mut pair.b)[..], [Event::Cancelled(id)] if *id == inbound);
    pair.pump();
    assert!(events(&mut pair.a).is_empty() && events(&mut pair.b).is_empty(), "§5.4.8: once");
    assert_eq!(pair.b.respond(pair.now, inbound, Ok(Body::EMPTY)), Err(RespondError::Ended));
}

/// §5.5.3. A request that is queued behind a slow reader can still leave and run after its
/// deadline, so its status must not say that it was never sent.
#[test]
fn a_queued_request_whose_deadline_passes_may_still_run() {
    let mut pair = Pair::connected();
    let call = pair.a.request(pair.now, within(10 * MS, b"x")).expect("taken");
    pair.a.handle_timeout(later(pair.now, 10 * MS));
    let (ended, result) = response(&mut pair.a);
    let status = result.expect_err("expired");
    assert!(ended == call && status.code == Code::DeadlineExceeded);
    assert!(status.may_have_run() && !status.never_sent());
    pair.pump();
    let at_b = events(&mut pair.b);
    assert_matches!(
        &at_b[..],
        [Event::Request { .. }, Event::Cancelled(_)],
        "it does run: {at_b:?}"
    );
}

#[test]
fn deadlines_of_ended_calls_are_not_kept() {
    let mut pair = Pair::connected();
    // This call has the earliest deadline, so the entries of cancelled calls never reach the front.
    pair.a.request(pair.now, within(MS, b"first")).expect("taken");
    for _ in 0..2_000 {
        let call = pair.a.request(pair.now, within(Duration::from_mins(1), b"x")).expect("taken");
        assert!(pair.a.cancel(pair.now, call));
    }
    assert!(pair.a.deadlines.held() < 100, "{}", pair.a.deadlines.held());
    assert_eq!(pair.a.poll_timeout(), Some(pair.now.mono + MS));
}

#[test]
fn deadlines_of_answered_calls_are_not_kept() {
    let mut pair = Pair::connected();
    for _ in 0..200 {
        pair.a.request(pair.now, within(Duration::from_mins(1), b"x")).expect("taken");
        pair.pump();
        let id = inbound_ids(&events(&mut pair.b))[0];
        pair.b.respond(pair.now, id, Ok(Body::EMPTY)).expect("open");
    }
    assert!(pair.b.deadlines.held() < 100, "{}", pair.b.deadlines.held());
}

/// Dropping a user's bytes runs user code, so the machine returns them for the driver to drop.
#[test]
fn what_a_cancelled_call_held_is_given_out() {
    let mut pair = Pair::new();
    let bytes = Bytes::from(vec![0; 20_000]);
    let attachments = [bytes.clone()];
    let request = Request { attachments: &attachments, ..request(b"x") };
    let call = pair.a.request(pair.now, request).expect("taken");
    drop(attachments);
    assert!(pair.a.cancel(pair.now, call));
    assert!(!bytes.is_unique(), "it is still there");
    drop(pair.a.take_trash());
    assert!(bytes.is_unique());
}

/// §5.5.1.
#[test]
fn codes_round_trip_and_unknown_ones_stay_numbers() {
    for raw in 1..=300 {
        assert_eq!(Code::from_raw(raw).get(), raw);
    }
    assert_eq!(Code::from_raw(300), Code::Other(300));
    let codes = [
        Code::AppError,
        Code::UnknownService,
        Code::UnknownMethod,
        Code::SchemaMismatch,
        Code::Overloaded,
        Code::Internal,
        Code::Other(900),
    ];
    for code in codes {
        let mut pair = Pair::connected();
        let (_, inbound) = pair.call(b"x");
        pair.b.respond(pair.now, inbound, Err(Status::new(code, "why"))).expect("open");
        pair.pump();
        assert_eq!(status(&mut pair.a), Status::new(code, "why"));
    }
    let ran = |code| Status::new(code, "").may_have_run();
    assert!(!ran(Code::UnknownService) && !ran(Code::UnknownMethod) && !ran(Code::SchemaMismatch));
    assert!(ran(Code::AppError) && ran(Code::Internal));
}

/// §5.5.1.
#[test]
fn a_failure_that_claims_to_be_code_0_stays_a_failure() {
    let mut pair = Pair::connected();
    let (_, inbound) = pair.call(b"x");
    pair.b.respond(pair.now, inbound, Err(Status::new(Code::Other(0), "odd"))).expect("open");
    pair.pump();
    assert_eq!(status(&mut pair.a).code, Code::Internal);
}

/// §5.5.2.
#[test]
fn messages_are_cut_and_repaired() {
    let mut pair = Pair::connected();
    // The prefix shifts the two-byte characters, so the length limit falls between two characters
    // in one case, and inside a character in the other.
    for start in ["", "x"] {
        let (_, inbound) = pair.call(b"x");
        let long = format!("{start}{}", "ä".repeat(1_000));
        let cut = format!("… (cut, {} bytes in all)", long.len());
        let kept = "ä".repeat((1_024 - cut.len() - start.len()) / 2);
        pair.b.respond(pair.now, inbound, Err(Status::new(Code::AppError, long))).expect("open");
        pair.pump();
        assert_eq!(status(&mut pair.a).message, format!("{start}{kept}{cut}"));
    }

    let mut connection = beside_a_hand_written_peer(Config::default());
    connection.request(start(), request(b"x")).expect("taken");
    let header = FrameHeader { code: 1, ..FrameHeader::new(Kind::Response, FIRST) };
    deliver(&mut connection, start(), &frame(header, &[], &[0xff; 5_000]), usize::MAX);
    assert!(status(&mut connection).message.len() <= 3 * 1_024);
}

/// §5.6, §5.6.1, §5.6.7
#[test]
fn one_way_and_gossip_arrive_small_before_large_and_want_nothing_back() {
    let mut pair = Pair::connected();
    pair.a.try_one_way(pair.now, request(b"first")).expect("taken");
    pair.a.gossip(pair.now, &[7; 100_000]).expect("taken");
    pair.a.try_one_way(pair.now, request(&[8; 20_000])).expect("taken");
    pair.a.gossip(pair.now, b"").expect("taken");
    pair.a_to_b();
    let at_b = events(&mut pair.b);
    let [
        Event::OneWay { body, .. },
        Event::Gossip(big),
        Event::Gossip(empty),
        Event::OneWay { body: large, .. },
    ] = &at_b[..]
    else {
        panic!("{at_b:?}")
    };
    assert_eq!(*body, b"first"[..]);
    assert!(big.len() == 100_000 && large.len() == 20_000 && empty.is_empty());
    assert_eq!(pair.b_to_a(), 0);
}

#[test]
fn what_is_queued_says_when_to_write() {
    let mut pair = Pair::connected();
    assert_eq!(pair.a.flush(), Flush::Nothing);
    let (_, lone) = pair.call(b"x");
    let mut more = Vec::new();
    for _ in 0..9 {
        more.push(pair.call(b"x").1);
    }
    pair.b.respond(pair.now, lone, Ok(Body::EMPTY)).expect("open");
    assert_eq!(pair.b.flush(), Flush::AfterTurn, "nine more answers may be about to come");
    for id in more {
        pair.b.respond(pair.now, id, Ok(Body::EMPTY)).expect("open");
    }
    assert_eq!(pair.b.flush(), Flush::Now);
    drain(&mut pair.b, pair.now);
    assert_eq!(pair.b.flush(), Flush::Nothing);
}

#[test]
fn events_are_not_taken_into_a_queue_that_still_has_some() {
    let mut pair = Pair::new();
    pair.pump();
    let mut queue = [Event::GoAway].into();
    pair.a.take_events(&mut queue);
    assert_matches!(queue.front(), Some(Event::GoAway));
    assert_matches!(events(&mut pair.a)[..], [Event::Connected(_)]);
}
