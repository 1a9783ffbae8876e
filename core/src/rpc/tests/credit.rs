//! §5.12, §5.7.7: credit, and the bounds on the memory that a peer can occupy.

use core::assert_matches;

use super::halves::{Half, WINDOW, data, first, fragment, grant};
use super::*;
use crate::rpc::connection::Phase;
use crate::rpc::types::sizes::charge_of;
use crate::rpc::wire::frame::{FLAG_ABORT, NO_TIMEOUT};

fn tight() -> Config {
    Config {
        message_len_max: 200_000,
        request_budget: 512 * 1024,
        stream_reserve_max: 256 * 1024,
        stream_pool_max: 256 * 1024,
        stream_window: 64 * 1024,
        stream_window_max: 64 * 1024,
        response_window: 64 * 1024,
        answers_out_max: 256 * 1024,
        ..Config::default()
    }
}

fn ends(heard: &[Event]) -> bool {
    matches!(heard.last(), Some(Event::Closed(CloseReason::Protocol(_))))
}

fn deep(depth: u8, body: &[u8]) -> Request<'_> {
    Request { depth, ..request(body) }
}

/// §5.12.8.
#[test]
fn bad_grants_end_the_connection_and_the_largest_is_no_overflow() {
    let window = u64::from(WINDOW);
    let cases = [
        (vec![grant(1, 0, 0, window - 1)], true),
        (vec![grant(1, 0, 0, 1 << 40), grant(1, 0, 0, (1 << 40) - 1)], true),
        (vec![grant(0, 0, 1, 1 << 40)], true),
        (vec![grant(0, 0, 2, 1 << 40)], true),
        (vec![grant(0, 0, 3, 7)], true),
        (vec![grant(0, 0, 4, u64::MAX)], true),
        (vec![frame(FrameHeader::new(Kind::Credit, 1), &[], &[1; 7])], true),
        (vec![frame(FrameHeader::new(Kind::Credit, 1), &[], &[1; 9_000])], true),
        (vec![grant(1, 0, 0, u64::MAX), grant(0, 0, 3, u64::MAX)], false),
        (vec![grant(1, 0, 0, window); 50], false),
        (vec![grant(77, 0, 0, 1), grant(77, 2, 0, 1)], false),
    ];
    for (case, (frames, is_bad)) in cases.iter().enumerate() {
        let mut half = Half::open(false, Shape::BIDIRECTIONAL);
        let heard = half.hear(&frames.concat());
        assert_eq!(ends(&heard), *is_bad, "case {case}: {heard:?}");
        if !is_bad {
            // Even with unlimited credit, `outbound_len_max` bounds the send queue.
            while half.end.send(start(), half.of, (&[0; 60_000]).into(), &[]).is_ok() {}
            assert!(half.end.queued_len() <= Config::default().outbound_len_max + 100_000);
        }
    }
}

/// §5.12.6.
#[test]
fn chunks_without_credit_end_the_connection() {
    let floods: [(&str, Vec<u8>, u32); 4] = [
        ("chunks", data(1, 0, &[0; 1_000]), charge_of(1_000)),
        ("empty chunks", data(1, 0, &[]), charge_of(0)),
        ("large chunks", data(1, 0, &[0; 9_000]), charge_of(9_000)),
        (
            "chunks in fragments",
            [first(Kind::Data, 1, 0, 0, 32, &[]), fragment(0, 0, &[0; 32])].concat(),
            charge_of(32),
        ),
    ];
    for (what, frame, charge) in floods {
        let mut half = Half::open(false, Shape::BIDIRECTIONAL);
        let mut heard = Vec::new();
        for at in 0..WINDOW / charge {
            heard = half.hear(&frame);
            assert_matches!(heard[..], [Event::Chunk { .. }], "{what} {at}");
        }
        heard.extend(half.hear(&frame));
        assert!(ends(&heard), "{what}");
    }
}

/// §5.12.5.
#[test]
fn a_chunk_is_no_longer_than_its_call_declares() {
    let mut half = Half::open(false, Shape::BIDIRECTIONAL);
    let len = 64 * 1024 + 1;
    let len_max = 64 * 1024;
    let long = vec![0; len];
    let sent = half.end.send(start(), half.of, long[..].into(), &[]);
    assert_eq!(sent, Err(StreamError::TooLarge { len, len_max }));
    assert_eq!(half.end.send(start(), half.of, long[1..].into(), &[]), Ok(()));
    assert!(ends(&half.hear(&data(1, 0, &long))));
    let mut half = Half::open(false, Shape::BIDIRECTIONAL);
    assert_eq!(half.hear(&data(1, 0, &long[1..])).len(), 1, "its reserve holds the largest");

    // Both ends refuse a stream whose `chunk_len_max` exceeds `message_len_max`.
    let mut pair = Pair::connected_with(Config::default(), tight());
    let large = Request { shape: Shape::BIDIRECTIONAL, chunk_len_max: 200_001, ..request(b"x") };
    let expected = RequestError::ChunkTooLarge { len: 200_001, len_max: 200_000 };
    assert_eq!(pair.a.request(pair.now, large), Err(expected));
    let mut end = beside_a_hand_written_peer(tight());
    let mut ext = extension(0, NO_TIMEOUT);
    ext.extend_from_slice(&[0; 3]);
    ext.extend_from_slice(&200_001u32.to_le_bytes());
    let flags = Shape::CLIENT_STREAMING.flags();
    let header = FrameHeader { flags, ..FrameHeader::new(Kind::Request, 1) };
    deliver(&mut end, start(), &frame(header, &ext, b"x"), usize::MAX);
    assert!(events(&mut end).is_empty());
    assert_eq!(parse(&drain(&mut end, start()))[0].0.code, Code::TooLarge.get());
}

/// Makes `end` ignore its peer's request budget.
fn send_whatever_the_budget(end: &mut Connection) {
    let Phase::Open(peer) = &mut end.phase else { panic!("connected") };
    peer.request_budget = u32::MAX;
}

/// §5.12.3.
#[test]
fn a_burst_of_large_requests_waits_at_the_caller_and_small_ones_pass_it() {
    // The caller uses depth 0's half of the budget. Eight of these bodies fit.
    let mut pair = Pair::connected_with(tight(), Config { request_budget: 2 << 20, ..tight() });
    let body = vec![1; 120_000];
    for _ in 0..20 {
        pair.a.request(pair.now, request(&body)).expect("taken");
    }
    assert_eq!((pair.a.calls_open(), pair.a.calls.begun_count()), (20, 8));
    let deeper = pair.a.request(pair.now, deep(1, &body)).expect("taken");
    assert!(pair.a.number_of(deeper).is_some(), "it may use more");
    let small = pair.a.request(pair.now, request(b"small")).expect("taken");
    assert!(pair.a.number_of(small).is_some(), "it waits behind no large one");
    let mut answered = 0;
    while pair.a.calls_open() > 0 {
        pair.pump();
        for id in inbound_ids(&events(&mut pair.b)) {
            pair.b.respond(pair.now, id, Ok(Body::EMPTY)).expect("open");
        }
        pair.pump();
        for (_, result) in responses(events(&mut pair.a)) {
            result.expect("none is refused");
            answered += 1;
        }
    }
    assert_eq!(answered, 22);

    // A request that exceeds the caller's share of the budget is sent alone.
    let mut pair = Pair::connected_with(tight(), tight());
    let Phase::Open(peer) = &mut pair.a.phase else { panic!("connected") };
    peer.request_budget = 200_000;
    for expected in [true, false] {
        let call = pair.a.request(pair.now, request(&body)).expect("taken");
        assert_eq!(pair.a.number_of(call).is_some(), expected);
    }
    // The second request waits for the first to end, without a timeout.
    assert_eq!(pair.a.pending.next_at(), None);
    pair.pump();
    let id = inbound_ids(&events(&mut pair.b))[0];
    pair.b.respond(pair.now, id, Ok(Body::EMPTY)).expect("open");
    pair.pump();
    assert_eq!(inbound_ids(&events(&mut pair.b)).len(), 1);
}

/// §5.12.3. Handlers may keep their requests for ever, so the receiver refuses a request that does
/// not fit.
#[test]
fn a_request_beyond_the_sum_of_all_depths_is_refused() {
    let mut pair = Pair::connected_with(tight(), tight());
    send_whatever_the_budget(&mut pair.a);
    let body = vec![1; 120_000];
    let mut kept = Vec::new();
    // The 512 KiB and seven largest messages hold 16 of these bodies, whatever their depths.
    for (depth, fits) in [(0, 16), (1, 0), (9, 0)] {
        for _ in 0..fits {
            pair.a.request(pair.now, deep(depth, &body)).expect("taken");
        }
        let beyond = pair.a.request(pair.now, deep(depth, &body)).expect("taken");
        pair.pump();
        let mut at_b = events(&mut pair.b);
        assert!(at_b.iter().all(|event| {
            matches!(event, Event::Request { depth: heard, .. } if *heard == depth)
        }));
        assert_eq!(at_b.len(), fits, "depth {depth}");
        kept.append(&mut at_b);
        let (call, result) = response(&mut pair.a);
        let status = result.expect_err("refused");
        assert_eq!((call, status.code, status.may_have_run()), (beyond, Code::Overloaded, false));
    }
    // A small call still passes. A large one-way message is dropped.
    pair.call(b"small");
    pair.a.try_one_way(pair.now, request(&body)).expect("taken");
    pair.pump();
    assert!(events(&mut pair.b).is_empty());
    assert_eq!(pair.b.stats().one_way_dropped, 1);
    // An answered request frees its budget only when it is dropped.
    let ids = inbound_ids(&kept);
    for id in ids {
        pair.b.respond(pair.now, id, Ok(Body::EMPTY)).expect("open");
    }
    assert_eq!(pair.b.requests_held(), 16 * charge_of(120_000) as usize, "whoever holds them");
    kept.clear();
    assert_eq!(pair.b.requests_held(), 0);
    pair.pump();
    pair.call(&body);
}

/// §5.12.4.
#[test]
fn a_request_is_charged_until_the_last_view_is_dropped_also_after_the_connection() {
    let mut pair = Pair::connected();
    let beside = [Bytes::from(vec![2; 30_000])];
    let with = Request { attachments: &beside, ..request(&[1; 60_000]) };
    pair.a.request(pair.now, with).expect("taken");
    pair.pump();
    let at_b = events(&mut pair.b);
    let [Event::Request { id, body, attachments, .. }] = &at_b[..] else { panic!("{at_b:?}") };
    let body_view = body.slice(5..6);
    let attachment_view = attachments[0].slice(1..2);
    pair.b.respond(pair.now, *id, Ok(Body::EMPTY)).expect("open");
    let budget = pair.b.budgets.requests.clone();
    drop(at_b);
    pair.b.handle_closed(pair.now);
    assert_eq!(budget.held(), charge_of(90_000) as usize);
    drop(body_view);
    assert_eq!(budget.held(), charge_of(90_000) as usize);
    drop((attachment_view, pair));
    assert_eq!(budget.held(), 0);
}

/// §5.12.4.
#[test]
fn a_driver_that_takes_the_charges_decides_when_they_end() {
    let mut pair = Pair::connected();
    pair.b.hand_over_charges();
    pair.a.request(pair.now, request(&[1; 60_000])).expect("taken");
    pair.pump();
    pair.a.request(pair.now, request(b"small")).expect("taken");
    pair.pump();
    pair.a.try_one_way(pair.now, request(&[1; 30_000])).expect("taken");
    pair.pump();

    let at_b = events(&mut pair.b);
    let charges = Vec::from_iter(at_b.iter().map(|event| match event {
        Event::Request { body, attachments, .. } | Event::OneWay { body, attachments, .. } => {
            pair.b.take_charge(body, attachments)
        }
        other => panic!("{other:?}"),
    }));
    let [call, small, message] = charges.try_into().expect("three have arrived");
    assert!(small.is_none());

    let budget = pair.b.budgets.requests.clone();
    drop(call);
    assert_eq!(budget.held(), charge_of(30_000) as usize, "although the bytes are kept");
    pair.b.handle_closed(pair.now);
    drop(at_b);
    assert_eq!(budget.held(), charge_of(30_000) as usize, "although the bytes are dropped");
    drop(message);
    assert_eq!(budget.held(), 0);
}

/// §5.12.3.
#[test]
fn a_refusal_aborts_the_fragments_that_are_left() {
    let slow = Config { transmit_len_max: 20_000, ..Config::default() };
    let mut pair = Pair::connected_with(slow, Config { request_budget: 2 << 20, ..tight() });
    send_whatever_the_budget(&mut pair.a);
    let kept = {
        let mut kept = Vec::new();
        for _ in 0..18 {
            pair.a.request(pair.now, request(&[1; 190_000])).expect("taken");
            pair.pump();
            kept.extend(events(&mut pair.b));
        }
        kept
    };
    assert_eq!(kept.len(), 18);
    let before = pair.sent_by_a.len();
    pair.a.request(pair.now, request(&[1; 190_000])).expect("taken");
    let mut out = Transmit::new();
    pair.a.poll_transmit(pair.now, &mut out);
    deliver(&mut pair.b, pair.now, &write(&mut out), usize::MAX);
    pair.b_to_a();
    assert_eq!(status(&mut pair.a).code, Code::Overloaded);
    pair.pump();
    assert!(pair.sent_by_a.len() - before < 20_000, "the rest stays");
    assert_eq!(pair.a.queued_len(), 0);
    pair.call(b"the lane is free");
}

/// §5.12.2.
#[test]
fn calls_without_room_wait_in_order_and_begin_when_there_is_some() {
    let narrow = Config { in_flight_max: 4, ..Config::default() };
    let mut pair = Pair::connected_with(Config::default(), narrow);
    let calls: Vec<CallId> =
        (0..20u8).map(|at| pair.a.request(pair.now, request(&[at; 10])).expect("taken")).collect();
    assert_eq!(
        (pair.a.calls_open(), pair.a.calls.begun_count()),
        (20, 3),
        "depth 0: three of four"
    );
    let deep_call = pair.a.request(pair.now, deep(1, b"deep")).expect("taken");
    assert!(pair.a.number_of(deep_call).is_some(), "calls of handlers have the last slot");
    let mut order = Vec::new();
    while pair.a.calls_open() > 0 {
        pair.pump();
        for event in events(&mut pair.b) {
            let Event::Request { id, body, .. } = event else { panic!("{event:?}") };
            order.push(body[0]);
            pair.b.respond(pair.now, id, Ok(body.into())).expect("open");
        }
        pair.pump();
        for (call, result) in responses(events(&mut pair.a)) {
            result.unwrap_or_else(|status| panic!("{call:?}: {status}"));
        }
    }
    assert_eq!(order.len(), calls.len() + 1);
    order.retain(|&at| at != b'd');
    assert!(order.is_sorted(), "{order:?}");
}

/// §5.12.2.
#[test]
fn a_call_behind_a_shallower_one_waits_no_longer_than_it_may_and_was_never_sent() {
    let narrow = Config { in_flight_max: 1, ..Config::default() };
    let mut pair = Pair::connected_with(Config::default(), narrow);
    let wait = Config::default().room_wait_max;
    let (holds, id) = pair.call(b"holds the slot");
    let first = pair.a.request(pair.now, deep(1, b"first")).expect("taken");
    pair.pass(wait / 2);
    let second = pair.a.request(pair.now, deep(1, b"second")).expect("taken");
    assert_eq!(pair.a.poll_timeout(), Some(pair.now.mono + wait / 2));
    pair.pass(wait / 2);
    let (call, result) = response(&mut pair.a);
    let status = result.expect_err("no room");
    assert_eq!((call, status.code, status.never_sent()), (first, Code::Overloaded, true));
    // The answer frees a slot, so the other queued call begins and its wait cannot time out.
    pair.b.respond(pair.now, id, Ok(Body::EMPTY)).expect("open");
    pair.pump();
    assert_eq!(response(&mut pair.a).0, holds);
    assert_eq!(inbound_ids(&events(&mut pair.b)).len(), 1);
    pair.pass(wait);
    assert!(events(&mut pair.a).is_empty() && pair.a.number_of(second).is_some());
}

/// §5.12.2.
#[test]
fn the_wait_for_room_begins_with_the_peers_hello() {
    let mut pair = Pair::with(Config::default(), Config { in_flight_max: 1, ..Config::default() });
    // Open two streams. The first gets the only slot and never ends, so the second has to wait.
    for _ in 0..2 {
        let endless = Request { shape: Shape::CLIENT_STREAMING, ..request(b"x") };
        pair.a.request(pair.now, endless).expect("taken");
    }
    pair.pass(Duration::from_secs(4));
    assert!(events(&mut pair.a).is_empty(), "it may take that long to connect");
    pair.pump();
    assert_eq!(inbound_ids(&events(&mut pair.b)).len(), 1);
    pair.pass(Config::default().room_wait_max - MS);
    assert_matches!(events(&mut pair.a)[..], [Event::Connected(_)]);
    pair.pass(MS);
    assert_eq!(status(&mut pair.a).code, Code::Overloaded);
}

/// §5.12.2.
#[test]
fn what_waits_for_room_is_bounded_and_given_up_at_once() {
    let few = Config { waiting_calls_max: 20, waiting_len_max: 64 * 1024, ..Config::default() };
    let mut pair = Pair::connected_with(few, Config { in_flight_max: 1, ..Config::default() });
    pair.call(b"holds the slot");
    let waiting: Vec<CallId> =
        (0..10).map(|_| pair.a.request(pair.now, request(b"x")).expect("taken")).collect();
    assert_eq!(pair.a.request(pair.now, request(b"x")), Err(RequestError::Full));
    for &call in &waiting {
        assert!(pair.a.cancel(pair.now, call));
    }
    assert_eq!(pair.a.queued_len(), 0);
    pair.a.request(pair.now, request(&[0; 40_000])).expect("taken");
    assert_eq!(pair.a.request(pair.now, request(&[0; 40_000])), Err(RequestError::Full));
    // Cancelled calls do not accumulate in the queue.
    for _ in 0..10_000 {
        let other = Request { caller: 1, ..request(b"x") };
        let call = pair.a.request(pair.now, other).expect("taken");
        pair.a.cancel(pair.now, call);
    }
    assert!(pair.a.pending.queued() < 200, "{}", pair.a.pending.queued());
    // Closing the connection fails the queued call as never sent.
    pair.a.handle_closed(pair.now);
    let ended = responses(events(&mut pair.a));
    assert_eq!(ended.len(), 2);
    assert!(
        ended[1].1.as_ref().is_err_and(Status::never_sent)
            || ended[0].1.as_ref().is_err_and(Status::never_sent)
    );
}

/// §5.12.5.
#[test]
fn a_stream_is_promised_its_reserve_or_refused() {
    // Each stream reserves a little over 64 KiB, so three fit into 256 KiB.
    let mut pair = Pair::connected_with(Config::default(), tight());
    // The caller ignores the limit in the hello.
    pair.a.reports.peer_reserve_max = u32::MAX;
    let open = |pair: &mut Pair| {
        let shape = Shape::CLIENT_STREAMING;
        let request = Request { shape, chunk_len_max: 0, ..request(b"x") };
        pair.a.request(pair.now, request).expect("taken");
        pair.pump();
        events(&mut pair.b)
    };
    let mut ids = Vec::new();
    for _ in 0..3 {
        ids.extend(inbound_ids(&open(&mut pair)));
    }
    assert_eq!(ids.len(), 3);
    assert!(open(&mut pair).is_empty());
    let refused = status(&mut pair.a);
    assert_eq!((refused.code, refused.may_have_run()), (Code::Overloaded, false));
    // Ending a call frees its reserve.
    pair.b.respond(pair.now, ids[0], Ok(Body::EMPTY)).expect("open");
    pair.pump();
    assert_eq!(open(&mut pair).len(), 1);

    // A download waits until the caller has a reserve for it.
    let mut pair = Pair::connected_with(tight(), Config::default());
    let shape = Shape::SERVER_STREAMING;
    for _ in 0..4 {
        let request = Request { shape, chunk_len_max: 0, ..request(b"x") };
        pair.a.request(pair.now, request).expect("taken");
    }
    pair.pump();
    let ids = inbound_ids(&events(&mut pair.b));
    assert_eq!((ids.len(), pair.a.calls_open()), (3, 4));
    pair.b.respond(pair.now, ids[0], Ok(Body::EMPTY)).expect("open");
    pair.pump();
    assert_eq!(inbound_ids(&events(&mut pair.b)).len(), 1);
}

/// §5.12.5. A reserve is freed only when its stream has ended and all of its chunks are released.
#[test]
fn chunks_that_nobody_takes_keep_their_reserve() {
    let mut pair = Pair::connected();
    let (ours, _, id) = pair.open(Shape::CLIENT_STREAMING);
    pair.a.send(pair.now, ours, (&[1; 50_000]).into(), &[]).expect("room");
    pair.pump();
    let kept = events(&mut pair.b);
    pair.b.respond(pair.now, id, Ok(Body::EMPTY)).expect("open");
    assert!(pair.b.streams.reserves.held() > 0);
    drop(kept);
    assert_eq!(pair.b.streams.reserves.held(), 0);
}

/// §5.12.6.
#[test]
fn a_window_that_is_not_read_grows_into_half_of_the_pool() {
    // Each window grows to at most a quarter of 256 KiB. Of those 64 KiB, 47 KiB exceed the
    // reserve.
    let mut pair = Pair::connected_with(Config::default(), tight());
    let shape = Shape::CLIENT_STREAMING;
    let mut windows = Vec::new();
    for _ in 0..8 {
        let request = Request { shape, chunk_len_max: 1_000, ..request(b"x") };
        let call = pair.a.request(pair.now, request).expect("taken");
        pair.pump();
        let id = inbound_ids(&events(&mut pair.b))[0];
        while pair.a.send(pair.now, StreamRef::Call(call), (&[1; 1_000]).into(), &[]).is_ok() {}
        pair.pump();
        let reader = pair.b.streams.reader(StreamRef::Inbound(id)).expect("open");
        windows.push(reader.inflow.window());
    }
    let large = 64 * 1024;
    let small = 16 * 1024;
    assert_eq!(windows, [large, large, small, small, small, small, small, small]);
}

/// §5.12.7.
#[test]
fn answers_that_nobody_takes_are_kept_while_the_node_has_memory() {
    // Four answers of the largest size fit the connection, and three more fit the node's budget.
    let node = Budget::new(700_000);
    let mut pair = Pair::with(tight(), Config::default());
    pair.a.draw_on(&node);
    pair.pump();
    drop(events(&mut pair.a));
    let fetch = |pair: &mut Pair| {
        let (_, id) = pair.call(b"much, please");
        pair.b.respond(pair.now, id, Ok(vec![1; 200_000].into())).expect("open");
        pair.pump();
        pair.pass(Duration::from_secs(4));
        let Some(Event::Response { result, held, .. }) = events(&mut pair.a).pop() else {
            panic!()
        };
        result.map(|_| held)
    };
    let mut kept: Vec<Held> = (0..7).map(|_| fetch(&mut pair).expect("kept")).collect();
    assert_eq!(fetch(&mut pair).err(), Some(Status::untaken()));
    assert_eq!((pair.a.stats().answers_dropped, node.held()), (1, 0), "requests keep their budget");
    pair.a.release(pair.now, kept.remove(0));
    kept.push(fetch(&mut pair).expect("there is room again"));
    drop(kept);
    assert_eq!(node.overflow().map(|overflow| overflow.held()), Some(0));
    nothing_is_held(&mut pair.a);
}

/// §5.12.7.
#[test]
fn answers_that_wait_draw_on_the_overflow_until_they_leave() {
    let node = Budget::new(300_000);
    let overflow = node.overflow().expect("a node has one");
    let mut pair = Pair::with(Config::default(), tight());
    pair.b.draw_on(&node);
    pair.pump();
    let calls = [(); 6].map(|()| pair.call(b"x"));
    let answered = calls.map(|(_, id)| {
        let answered = pair.b.respond(pair.now, id, Ok(vec![1; 100_000].into()));
        (answered.is_ok(), pair.b.are_answers_behind(Priority::Normal))
    });
    let kept = (true, false);
    let behind = (true, true);
    assert_eq!(answered, [kept, kept, behind, behind, behind, (false, true)]);
    assert!(overflow.held() > 200_000);
    pair.pump();
    assert_eq!((overflow.held(), pair.b.are_answers_behind(Priority::Normal)), (0, false));
}

/// §5.7.4.
#[test]
fn what_a_callee_keeps_of_answers_that_wait_is_bounded() {
    let config = Config { answers_out_max: 100_000, ..Config::default() };
    let mut pair = Pair::connected_with(Config::default(), config);
    let ids: Vec<InboundId> = (0..4).map(|_| pair.call(b"x").1).collect();
    let answer = |pair: &mut Pair, id| pair.b.respond(pair.now, id, Ok(vec![1; 40_000].into()));
    assert_eq!(answer(&mut pair, ids[0]), Ok(()));
    assert_eq!(answer(&mut pair, ids[1]), Ok(()));
    assert_eq!(answer(&mut pair, ids[2]), Err(RespondError::Full));
    assert_eq!(pair.b.respond(pair.now, ids[3], Ok(b"small".into())), Ok(()));
    pair.pump();
    let failed: Vec<Status> =
        responses(events(&mut pair.a)).into_iter().filter_map(|(_, result)| result.err()).collect();
    let [status] = &failed[..] else { panic!("{failed:?}") };
    assert!(status.code == Code::Overloaded && status.may_have_run());
}

/// §5.7.4. Requests that wait for a slot, and answers that wait for credit, block neither chunks
/// nor gossip.
#[test]
fn what_waits_for_room_does_not_count_against_what_waits_for_the_socket() {
    let small = Config { outbound_len_max: 64 * 1024, ..Config::default() };
    let narrow = Config { in_flight_max: 2, response_window: 16 * 1024, ..small.clone() };
    let mut pair = Pair::connected_with(narrow.clone(), narrow);
    // Act as a caller that limits answers by a credit window.
    pair.a.answers.has_granted = true;
    let (ours, theirs, _) = pair.open(Shape::BIDIRECTIONAL);
    for _ in 0..5 {
        pair.a.request(pair.now, request(&[1; 40_000])).expect("taken");
    }
    pair.pump();
    // The second answer exceeds `outbound_len_max`, and waits until the first is released.
    for size in [20_000, 70_000] {
        let id = inbound_ids(&events(&mut pair.b))[0];
        pair.b.respond(pair.now, id, Ok(vec![1; size].into())).expect("open");
        pair.pump();
    }
    let kept = events(&mut pair.a);
    assert!(pair.a.queued_len() > 64 * 1024 && pair.b.queued_len() > 64 * 1024);
    for (side, of) in [(&mut pair.a, ours), (&mut pair.b, theirs)] {
        assert_eq!(side.send(pair.now, of, b"x".into(), &[]), Ok(()));
        assert_eq!(side.gossip(pair.now, b"g"), Ok(()));
        assert_eq!(side.try_one_way(pair.now, request(b"o")), Ok(()));
    }
    drop(kept);
}

/// §5.7.4.
#[test]
fn a_stream_may_always_have_one_chunk_waiting() {
    let small = Config { outbound_len_max: 64 * 1024, ..Config::default() };
    let mut pair = Pair::connected_with(small, Config::default());
    let shape = Shape::CLIENT_STREAMING;
    let [one, other] = [(); 2].map(|()| pair.open(shape).0);
    pair.a.request(pair.now, request(&[1; 100_000])).expect("taken");
    for of in [one, other] {
        assert_eq!(pair.a.send(pair.now, of, (&[2; 9_000]).into(), &[]), Ok(()));
        assert_eq!(
            pair.a.send(pair.now, of, (&[2; 9_000]).into(), &[]),
            Err(StreamError::Blocked),
            "one"
        );
    }
    let waits = pair.a.request(pair.now, request(&[3; 9_000])).expect("taken");
    assert_eq!(pair.a.number_of(waits), None, "large calls wait until less waits for the socket");
    let small = pair.a.request(pair.now, request(b"x")).expect("taken");
    assert!(pair.a.number_of(small).is_some(), "small ones do not");
    assert_eq!(pair.a.try_one_way(pair.now, request(b"x")), Ok(()));
    pair.pump();
    assert!(pair.a.number_of(waits).is_some());
    let emitted = events(&mut pair.a);
    assert_matches!(emitted[..], [Event::Sendable(a), Event::Sendable(b)] if [a, b] == [one, other]);
}

/// §5.12.6.
#[test]
fn what_is_late_or_aborted_is_not_charged() {
    let mut half = Half::open(false, Shape::BIDIRECTIONAL);
    half.end_call();
    let ext = extension(0, NO_TIMEOUT);
    for _ in 0..2_000 {
        let mut bytes = data(1, 0, &[0; 9_000]);
        bytes.extend(data(1, 0, &[0; 10]));
        bytes.extend(first(Kind::Data, 1, 0, 0, 500, &[]));
        bytes.extend(fragment(0, FLAG_ABORT, &[]));
        bytes.extend(first(Kind::Request, 9, 0, 0, 9_000, &ext));
        bytes.extend(fragment(0, FLAG_ABORT, &[]));
        bytes.extend(frame(FrameHeader::new(Kind::Response, 5), &ext, &[0; 9_000]));
        bytes.extend(raw_request(20_000, NO_TIMEOUT, &[0; 9_000]));
        assert!(half.hear(&bytes).is_empty());
        drain(&mut half.end, start());
    }
    nothing_is_held(&mut half.end);
}

/// §5.12.8.
#[test]
fn grants_are_few_and_a_peer_that_does_not_read_gets_none() {
    let mut half = Half::open(false, Shape::CLIENT_STREAMING);
    let mut sent = 0;
    loop {
        let heard = half.hear(&data(1, 0, &[0; 5_000]));
        let [Event::Chunk { .. }] = &heard[..] else { break };
        sent += 1;
        for event in heard {
            if let Event::Chunk { held, .. } = event {
                half.end.release(start(), held);
            }
        }
        assert!(half.end.queued_len() < 200, "nothing piles up");
    }
    assert!(half.end.is_closed(), "it went on without a grant");
    assert_eq!(sent, WINDOW / charge_of(5_000));
}

/// §5.12.6.
#[test]
fn windows_grow_to_their_limit_on_a_long_fast_path_and_not_on_a_short_one() {
    let roomy = Config {
        stream_pool_max: 4 << 20,
        stream_window: 32 * 1024,
        stream_window_max: 256 * 1024,
        ..Config::default()
    };
    for (round_trip, is_growing) in [(50 * MS, true), (Duration::ZERO, false)] {
        let mut pair = Pair::connected_with(Config::default(), roomy.clone());
        let shape = Shape::CLIENT_STREAMING;
        let request = Request { shape, chunk_len_max: 4_000, ..request(b"x") };
        let ours = StreamRef::Call(pair.a.request(pair.now, request).expect("taken"));
        pair.pump();
        events(&mut pair.b);
        let mut most = 0;
        for _ in 0..200 {
            let mut sent = 0;
            while pair.a.send(pair.now, ours, (&[1; 4_000]).into(), &[]).is_ok() {
                sent += 1;
            }
            most = most.max(sent * charge_of(4_000));
            pair.now = later(pair.now, round_trip / 2);
            pair.a_to_b();
            for event in events(&mut pair.b) {
                if let Event::Chunk { held, .. } = event {
                    pair.b.release(pair.now, held);
                }
            }
            // With a short round trip, the consumer is the bottleneck.
            pair.now =
                later(pair.now, round_trip / 2 + if is_growing { Duration::ZERO } else { MS });
            pair.b_to_a();
            events(&mut pair.a);
        }
        let limit = if is_growing { roomy.stream_window_max } else { roomy.stream_window };
        assert!(most <= limit && most > limit - 2 * charge_of(4_000), "{most} of {limit}");
    }
}

#[test]
#[ignore = "slow"]
fn a_slow_consumer_blocks_its_own_stream_and_no_other() {
    let mut pair = Pair::connected();
    let open = |pair: &mut Pair| {
        let shape = Shape::CLIENT_STREAMING;
        let request = Request { shape, chunk_len_max: 0, ..request(b"x") };
        let call = pair.a.request(pair.now, request).expect("taken");
        pair.pump();
        events(&mut pair.b);
        StreamRef::Call(call)
    };
    let slow: Vec<StreamRef> = (0..100).map(|_| open(&mut pair)).collect();
    let mut kept = Vec::new();
    for _ in 0..3 {
        for &of in &slow {
            while pair.a.send(pair.now, of, (&[1; 10_000]).into(), &[]).is_ok() {}
        }
        pair.pump();
        kept.extend(events(&mut pair.b));
    }
    assert!(kept.len() > 100 * 6, "they are full");
    let fast = open(&mut pair);
    let mut got = 0;
    for _ in 0..400 {
        while pair.a.send(pair.now, fast, (&[2; 10_000]).into(), &[]).is_ok() {}
        pair.pump();
        for event in events(&mut pair.b) {
            let Event::Chunk { body, held, .. } = event else { panic!("{event:?}") };
            assert_eq!(body[0], 2);
            pair.b.release(pair.now, held);
            got += body.len();
        }
    }
    assert!(got > 20_000_000, "{got}");
    for &of in &slow {
        let sent = pair.a.send(pair.now, of, (&[1; 10_000]).into(), &[]);
        assert_eq!(sent, Err(StreamError::Blocked));
    }
    let (_, id) = pair.call(&[3; 100_000]);
    pair.b.respond(pair.now, id, Ok(Body::EMPTY)).expect("calls go on");
}

/// §5.12.9.
#[test]
fn connections_of_one_node_share_its_budget() {
    let node = Budget::new(300_000);
    let mut peers = [(); 2].map(|()| {
        let mut end = connection(1, Config::default());
        end.draw_on(&node);
        let greeting = hello(2).encode(&Config::default(), 0);
        deliver(&mut end, start(), &greeting, usize::MAX);
        deliver(&mut end, start(), &intern(0, "echo", "say"), usize::MAX);
        events(&mut end);
        drain(&mut end, start());
        end
    });
    let mut kept = Vec::new();
    let mut hear = |end: &mut End, call| {
        deliver(end, start(), &raw_request(call, NO_TIMEOUT, &[1; 100_000]), usize::MAX);
        let heard = events(end);
        let is_taken = !heard.is_empty();
        kept.extend(heard);
        is_taken
    };
    assert!(hear(&mut peers[0], 1), "depth 0 has half of it");
    assert!(!hear(&mut peers[1], 1), "which the other has used up");
    assert_eq!(node.held(), charge_of(100_000) as usize);
    kept.clear();
    assert_eq!(node.held(), 0);
    deliver(&mut peers[1], start(), &raw_request(2, NO_TIMEOUT, &[1; 100_000]), usize::MAX);
    assert_eq!(events(&mut peers[1]).len(), 1);
}

/// §5.7.7.
#[test]
fn what_a_peer_can_make_a_node_hold_is_bounded() {
    let config = Config { in_flight_max: 8, events_max: 32, ..tight() };
    let bound = config.held_max();
    let mut most = 0;
    for seed in 0..60 {
        let mut rng = crate::rng::Rng::new(seed);
        let mut connection = beside_a_hand_written_peer(config.clone());
        let mut kept = Vec::new();
        let mut out = Transmit::new();
        // The peer must obey the protocol, or the connection would close. It tracks the bytes left
        // on each lane and the chunks of each call. Calls in even slots are streams.
        let mut left = [0usize; 4];
        let mut chunks = [0; 8];
        for round in 0..600u32 {
            let call = rng.below(8);
            let lane = u8::try_from(rng.below(4)).expect("small");
            let at = usize::from(lane);
            let len = [0, 10, 8_000, 20_000, 60_000, 190_000][rng.index(6)];
            let shape = if call.is_multiple_of(2) { Shape::BIDIRECTIONAL } else { Shape::UNARY };
            let code = u16::try_from(rng.below(3)).expect("small");
            let flags = shape.flags();
            let ext = extension(0, NO_TIMEOUT);
            let bytes = match rng.below(6) {
                0 | 1 => frame(
                    FrameHeader { flags, code, ..FrameHeader::new(Kind::Request, call) },
                    &ext,
                    &vec![0; len],
                ),
                2 => frame(FrameHeader::new(Kind::OneWay, 0), &ext, &vec![0; len]),
                3 if call.is_multiple_of(2) && chunks[call as usize] < 7 => {
                    chunks[call as usize] += 1;
                    data(call, 0, &[0; 8_000])
                }
                _ if left[at] == 0 => {
                    left[at] = 150_000;
                    first(Kind::OneWay, 0, 0, lane, 150_000, &ext)
                }
                _ => {
                    let len = left[at].min(16 * (1 + rng.index(1_000)));
                    left[at] -= len;
                    fragment(lane, 0, &vec![0; len])
                }
            };
            deliver(&mut connection, start(), &bytes, usize::MAX);
            kept.extend(events(&mut connection));
            // The application releases nothing. The output is written only occasionally.
            if round % 50 == 0 {
                connection.poll_transmit(start(), &mut out);
                write(&mut out);
            }
            if connection.is_closed() {
                break;
            }
        }
        let len = |event: &Event| match event {
            Event::Request { body, .. }
            | Event::OneWay { body, .. }
            | Event::Chunk { body, .. } => body.len() + 256,
            _ => 256,
        };
        let held: usize = kept.iter().map(len).sum::<usize>() + connection.receiver.held_len();
        assert!(held <= bound, "seed {seed}: {held} of {bound}");
        most = most.max(held);
    }
    assert!(most > 500_000, "the peers reach something: {most}");
}

/// §5.7.7. A hand-written peer fills every buffer. Memory use must end just below `held_max`.
#[test]
fn the_worst_peer_fills_what_it_can_and_no_more() {
    let config = Config { in_flight_max: 16, events_max: 64, ..tight() };
    let bound = config.held_max();
    let mut end = beside_a_hand_written_peer(config.clone());
    let ext = extension(0, NO_TIMEOUT);
    let mut kept = Vec::new();
    let mut hear = |end: &mut End, bytes: &[u8]| {
        deliver(end, start(), bytes, usize::MAX);
        kept.extend(events(end));
        assert!(!end.is_closed(), "it keeps to the rules");
        drain(end, start());
    };
    // The peer fills stream windows, uses the whole budget with deep requests, sends one-way
    // messages, and leaves an incomplete message on each lane.
    for call in 0..3 {
        let flags = Shape::CLIENT_STREAMING.flags();
        let header = FrameHeader { flags, ..FrameHeader::new(Kind::Request, call) };
        hear(&mut end, &frame(header, &ext, b"x"));
        hear(&mut end, &data(call, 0, &vec![0; 64 * 1024]));
    }
    for call in 3..16 {
        let header = FrameHeader { code: 2, ..FrameHeader::new(Kind::Request, call) };
        hear(&mut end, &frame(header, &ext, &vec![0; 200_000]));
    }
    for _ in 0..200 {
        hear(&mut end, &frame(FrameHeader::new(Kind::OneWay, 0), &ext, &[0; 8_000]));
    }
    let budget = config.requests_held_max();
    assert!(end.requests_held() <= budget && end.requests_held() > budget - 210_000);
    let len = |event: &Event| match event {
        Event::Request { body, .. } | Event::OneWay { body, .. } | Event::Chunk { body, .. } => {
            body.len() + 256
        }
        _ => 256,
    };
    let held: usize = kept.iter().map(len).sum::<usize>() + end.receiver.held_len();
    assert!(held <= bound + 200 * 8_300 && held > budget, "{held} of {bound}");
}

/// §5.12.7: an answer that waits for credit is not part of `socket_len`, and is dropped when its
/// call ends.
#[test]
fn answers_of_calls_that_have_ended_count_no_more() {
    let narrow = Config { response_window: 16_384, ..Config::default() };
    let mut pair = Pair::connected_with(narrow, Config::default());
    // Act as a caller that limits answers by a credit window.
    pair.a.answers.has_granted = true;
    let calls = [(); 3].map(|()| pair.call(b"much, please"));
    for (_, inbound) in calls {
        pair.b.respond(pair.now, inbound, Ok(vec![0; 12_000].into())).expect("open");
    }
    pair.pump();
    assert!(pair.b.queued_len() > 0, "there is no credit for the last one");
    assert_eq!(pair.b.scheduler.socket_len(Priority::Normal), 0);
    assert!(pair.a.cancel(pair.now, calls[2].0));
    pair.pump();
    assert_eq!((pair.b.queued_len(), pair.b.scheduler.socket_len(Priority::Normal)), (0, 0));
}
