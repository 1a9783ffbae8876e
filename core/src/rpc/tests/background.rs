//! §5.16: background calls yield to the others of their connection.

use core::assert_matches;

use super::*;
use crate::rpc::wire::frame::FLAG_BACKGROUND;

const BACKGROUND: Sharing = Sharing { priority: Priority::Background, is_isolated: false };

fn sharing(priority: Priority) -> Sharing {
    Sharing { priority, ..Sharing::default() }
}

/// Returns the priorities of the requests that have arrived at the second end.
fn arrived(pair: &mut Pair) -> Vec<Priority> {
    pair.pump();
    inbound_ids(&events(&mut pair.b)).into_iter().map(InboundId::priority).collect()
}

fn count(priorities: &[Priority], wanted: Priority) -> usize {
    priorities.iter().filter(|&&priority| priority == wanted).count()
}

/// §5.16.1.
#[test]
fn the_priority_is_a_flag_of_the_request() {
    let mut pair = Pair::connected();
    pair.call(b"defines the method");
    pair.a.request(pair.now, Request { sharing: BACKGROUND, ..request(b"repair") }).expect("taken");
    pair.a.request(pair.now, request(b"user")).expect("taken");

    let bytes = drain(&mut pair.a, pair.now);
    let flags: Vec<u8> = parse(&bytes).iter().map(|(header, ..)| header.flags).collect();
    assert_eq!(flags, [FLAG_BACKGROUND, 0]);

    deliver(&mut pair.b, pair.now, &bytes, usize::MAX);
    assert_eq!(arrived(&mut pair), [Priority::Background, Priority::Normal]);
}

/// Both priorities upload as fast as they may. Returns the background's share of the bytes.
fn background_share(normal_len: usize, background_len: usize) -> f64 {
    let mut pair = Pair::connected();
    let mut uploads = Vec::new();
    for (priority, len) in [(Priority::Normal, normal_len), (Priority::Background, background_len)]
    {
        for _ in 0..3 {
            let upload = Request { shape: Shape::CLIENT_STREAMING, ..request(b"") };
            let call = pair
                .a
                .request(pair.now, Request { sharing: sharing(priority), ..upload })
                .expect("taken");
            uploads.push((StreamRef::Call(call), Bytes::from(vec![0; len])));
        }
    }
    pair.pump();

    let mut total = 0;
    let mut in_background = 0;
    while total < 40 << 20 {
        for (stream, chunk) in &uploads {
            while pair.a.send(pair.now, *stream, Body::Owned(chunk.clone()), &[]).is_ok() {}
        }
        let mut out = Transmit::new();
        pair.a.poll_transmit(pair.now, &mut out);
        deliver(&mut pair.b, pair.now, &write(&mut out), usize::MAX);

        for event in events(&mut pair.b) {
            let Event::Chunk { stream: StreamRef::Inbound(id), body, held, .. } = event else {
                continue;
            };
            total += body.len();
            if id.priority() == Priority::Background {
                in_background += body.len();
            }
            pair.b.release(pair.now, held);
        }
        pair.b_to_a();
        drop(events(&mut pair.a));
    }
    in_background as f64 / total as f64
}

/// §5.16.2.
#[test]
fn background_chunks_get_an_eighth_whatever_their_size() {
    const LENS: [usize; 3] = [4_000, 64 << 10, 300_000];

    for normal_len in LENS {
        for background_len in LENS {
            let share = background_share(normal_len, background_len);
            assert!((0.11..0.14).contains(&share), "{background_len} beside {normal_len}: {share}");
        }
    }
}

/// §5.16.3.
#[test]
fn background_messages_take_one_lane_and_leave_the_others() {
    let mut pair = Pair::connected();
    let body = vec![0; 1 << 20];
    for priority in [Priority::Background, Priority::Normal] {
        for _ in 0..3 {
            pair.a
                .request(pair.now, Request { sharing: sharing(priority), ..request(&body) })
                .expect("taken");
        }
    }

    let frames = parse(&drain(&mut pair.a, pair.now));
    let heads = frames.iter().map(|(header, ..)| *header).filter(|header| header.is_fragmented());
    let (in_background, normal): (Vec<_>, Vec<_>) =
        heads.partition(|header| Priority::of(header.flags) == Priority::Background);
    let lanes = |heads: &[FrameHeader]| Vec::from_iter(heads.iter().map(|header| header.lane()));

    assert_eq!(lanes(&in_background), [3, 3, 3]);
    // The third normal lane is kept for shorter messages.
    assert_matches!(lanes(&normal)[..], [0, 1, 0 | 1], "{normal:?}");
}

/// §5.16.4.
#[test]
fn background_calls_leave_slots_and_budget_free() {
    struct Case {
        name: &'static str,
        config: Config,
        len: usize,
        /// The normal calls that begin at once, beside the background calls.
        normal_count: usize,
    }
    let small_budget =
        Config { message_len_max: 200_000, request_budget: 2_100_000, ..Config::default() };
    let cases = [
        Case {
            name: "slots",
            config: Config { in_flight_max: 64, ..Config::default() },
            len: 10,
            normal_count: 24,
        },
        Case { name: "budget", config: small_budget, len: 100_000, normal_count: 5 },
    ];

    for Case { name, config, len, normal_count } in cases {
        let mut pair = Pair::with(Config::default(), config);
        pair.b.hand_over_charges();
        pair.pump();

        let body = vec![0; len];
        for priority in [Priority::Background, Priority::Normal] {
            for _ in 0..100 {
                pair.a
                    .request(pair.now, Request { sharing: sharing(priority), ..request(&body) })
                    .expect("taken");
            }
        }

        let begun = arrived(&mut pair);
        let counts = [Priority::Background, Priority::Normal].map(|wanted| count(&begun, wanted));
        assert_eq!(counts, [normal_count; 2], "{name}");
    }
}

/// §5.16.4.
#[test]
fn a_stream_that_waits_only_for_endless_background_streams_is_refused() {
    let few_slots = Config { in_flight_max: 16, ..Config::default() };
    let wait_max = few_slots.room_wait_max;

    for (deadline, refused_count) in [(None, 2), (Some(60_000 * MS), 0)] {
        let mut pair = Pair::connected_with(Config::default(), few_slots.clone());
        for _ in 0..8 {
            let upload = Request { shape: Shape::CLIENT_STREAMING, deadline, ..request(b"") };
            pair.a.request(pair.now, Request { sharing: BACKGROUND, ..upload }).expect("taken");
        }
        assert_eq!(arrived(&mut pair).len(), 6, "half of the slots for streams");

        pair.pass(wait_max);
        let ended = responses(events(&mut pair.a));
        assert_eq!(ended.len(), refused_count, "{deadline:?}");
        for (_, result) in ended {
            let status = result.expect_err("it is refused");
            assert!(status.never_sent() && status.message.contains("background"), "{status}");
        }
    }
}

/// §5.16.4.
#[test]
fn answers_are_behind_for_each_priority_alone() {
    let config = Config { answers_out_max: 100_000, ..Config::default() };
    let mut pair = Pair::with(Config::default(), config);
    pair.b.draw_on(&Budget::new(1 << 20));
    pair.a.request(pair.now, Request { sharing: BACKGROUND, ..request(b"repair") }).expect("taken");
    pair.pump();

    let id = inbound_ids(&events(&mut pair.b))[0];
    pair.b.respond(pair.now, id, Ok(vec![0; 200_000][..].into())).expect("open");

    assert!(pair.b.are_answers_behind(Priority::Background));
    assert!(!pair.b.are_answers_behind(Priority::Normal));
}

/// §5.16.5. Background calls take 900 ms. A normal call with 500 ms left begins all the same.
#[test]
fn slow_background_calls_refuse_no_other_call() {
    let mut pair =
        Pair::connected_with(Config::default(), Config { in_flight_max: 1, ..Config::default() });
    let answer_after = |pair: &mut Pair, time| {
        pair.pump();
        let id = inbound_ids(&events(&mut pair.b))[0];
        pair.pass(time);
        pair.b.respond(pair.now, id, Ok(Body::EMPTY)).expect("open");
        id.priority()
    };
    for _ in 0..8 {
        pair.a
            .request(pair.now, Request { sharing: BACKGROUND, ..request(b"repair") })
            .expect("taken");
    }
    for _ in 0..3 {
        answer_after(&mut pair, 900 * MS);
    }

    pair.pump();
    pair.a.request(pair.now, within(1_400 * MS, b"user")).expect("taken");
    assert_eq!(answer_after(&mut pair, 900 * MS), Priority::Background);
    assert_eq!(answer_after(&mut pair, MS), Priority::Normal);
}
