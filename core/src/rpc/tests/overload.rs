//! §5.12.12, and the other protections against overload.

mod load;

use self::load::{Arrivals, Load, TIMEOUT};
use super::*;
use crate::rng::Rng;

const SECOND: Duration = Duration::from_secs(1);

/// A batch of calls of one second with the default limits, 2,000 at a time.
fn batch() -> Load {
    Load { arrivals: Arrivals::Closed(2_000), in_flight_max: 16_384, ..Load::default() }
}

/// 130 % of what a line of 1 MB/s carries, in requests and answers of these sizes.
fn thin_line(request_len: usize, answer_len: usize) -> Load {
    let arrivals = Arrivals::Open(13);
    let takes = MS * 10;
    let bandwidth = Some(1_000_000);
    Load { arrivals, takes, bandwidth, request_len, answer_len, ..batch() }
}

/// §5.12.12.
#[test]
#[ignore = "slow"]
fn a_pause_fails_only_the_calls_of_a_batch_that_it_has_delayed() {
    let pause = SECOND * 10..SECOND * 13;
    let run = Load { pause: pause.clone(), ..batch() }.run(0, 40);
    assert!(run.failed().count() > 0 && run.successes_a_second(20..40) >= 760);
    assert_eq!(run.failed().find(|call| call.made_at > pause.end), None);
}

/// §5.12.12.
#[test]
#[ignore = "slow"]
fn items_that_hang_fail_no_other_item_of_their_batch() {
    for at_a_time in [2_000, 2_600] {
        let arrivals = Arrivals::Closed(at_a_time);
        let run = Load { arrivals, hanging_per_mille: 40, ..batch() }.run(0, 30);
        assert!(run.failed().count() > 500);
        assert_eq!(run.failed().find(|call| !call.hangs), None, "{at_a_time} at a time");
    }
}

/// §5.12.12. In the first case, all handlers hang at first, so old calls queue up. In the second,
/// handlers become three times slower, so a load that the peer could serve becomes an overload.
#[test]
fn successes_return_after_handlers_have_hung_or_become_slower() {
    let hanging =
        Load { arrivals: Arrivals::Open(62), hanging_per_mille: 1_000, ..Load::default() };
    let batch = Load { arrivals: Arrivals::Closed(150), ..Load::default() };
    for (load, takes) in [(hanging, SECOND), (batch, SECOND * 3)] {
        let mut run = load.run(0, 8);
        run.load = Load { takes, hanging_per_mille: 0, ..load };
        run.go_on(42);
        let successes = run.successes(20..50);
        let most = run.load.capacity(3_000);
        assert!(successes * 10 >= most * 9, "{successes} of {most} with {takes:?}");
    }
}

/// §5.12.12.
#[test]
#[ignore = "slow"]
fn a_timeout_around_the_call_is_learned() {
    for outer in [2, 3, 5] {
        let timeout = Some(SECOND * 10);
        let outer_timeout = Some(SECOND * outer);
        let load = Load { arrivals: Arrivals::Open(1_000), timeout, outer_timeout, ..batch() };
        let successes = load.run(0, 40).successes_a_second(20..40);
        assert!(successes >= 768 * 9 / 10, "{successes} a second with {outer} s");
    }
}

/// §5.12.12.
#[test]
#[ignore = "slow"]
fn an_overloaded_line_carries_messages_that_arrive_in_time() {
    for (request_len, answer_len) in [(100_000, 0), (0, 100_000)] {
        let successes = thin_line(request_len, answer_len).run(0, 50).successes_a_second(30..50);
        assert!(successes >= 9, "{successes} a second with {request_len} and {answer_len} bytes");
    }
}

/// §5.12.12.
#[test]
#[ignore = "slow"]
fn a_service_that_hangs_has_no_call_of_another_refused() {
    let load = Load { arrivals: Arrivals::Open(400), hanging_per_mille: 750, takes: MS, ..batch() };
    let run = Load { hangs_in_other_service: true, ..load }.run(0, 30);
    assert!(run.failed().count() > 5_000);
    assert_eq!(run.failed().find(|call| !call.hangs), None);
}

/// §5.12.12.
#[test]
#[ignore = "slow"]
fn successes_stay_near_capacity_under_overload() {
    for takes in [200, 1_000, 3_000, 4_000].map(|it| MS * it) {
        for per_cent in [130, 1_000] {
            let load = Load { takes, ..Load::default() };
            let arrivals = Arrivals::Open(load.capacity(per_cent));
            let run = Load { arrivals, ..load.clone() }.run(0, 48);
            let successes = run.successes(24..48);
            let most = load.capacity(2_400);
            assert!(successes * 100 >= most * 95, "{successes} of {most}, {takes:?}, {per_cent} %");
            let refusal = run.refusal.expect("the excess is refused");
            assert!(refusal.never_sent() && refusal.message.contains("`in_flight_max`"));
        }
    }
}

/// §5.12.12. The seed draws an open or a closed loop, the kind of timeout, a pause, items that
/// hang, and slots or a thin line as the bottleneck. Long after the pause, an overload must leave
/// 80 % of the capacity, and a load that fits must fail no healthy call.
#[test]
#[ignore = "slow"]
fn any_load_gets_the_capacity_and_a_load_that_fits_loses_nothing() {
    for seed in 0..60 {
        let mut rng = Rng::new(seed);
        let seconds = [3, 5, 8][rng.index(3)];
        let limit = SECOND * seconds;
        let is_line = rng.below(4) == 0;
        let mut load = match is_line {
            true if rng.below(2) == 0 => thin_line(30_000 << rng.below(3), 0),
            true => thin_line(0, 30_000 << rng.below(3)),
            false => Load { takes: limit / (4 << rng.below(3)), ..Load::default() },
        };
        (load.timeout, load.outer_timeout) = match rng.below(4) {
            0 => (None, Some(limit)),
            1 => (Some(SECOND * 10), Some(limit)),
            _ => (Some(limit), None),
        };
        load.spread_per_cent = [0, 10, 50][rng.index(3)];
        load.hanging_per_mille = [0, 0, 10, 40][rng.index(4)];
        let pause_at = MS * (2_000 + rng.below(15_000));
        load.pause = pause_at..pause_at + MS * [0, 1_000, 3_000][rng.index(3)];
        let capacity = load.capacity(100);
        let fits = rng.below(2) == 0;
        // By Little's law, a closed loop's calls take this many per cent of their time limit.
        let closed = |per_cent: u32| Arrivals::Closed(load.capacity(per_cent * seconds));
        load.arrivals = match (fits, rng.below(2)) {
            (true, 0) => Arrivals::Open(capacity / 2),
            (true, _) => closed(50),
            (false, 0) => Arrivals::Open(load.capacity([130, 300][rng.index(2)])),
            (false, _) => closed(150),
        };
        let run = load.run(seed, 80);
        if fits {
            let late = run.failed().find(|call| !call.hangs && call.made_at > SECOND * 30);
            assert_eq!(late, None, "seed {seed}: {load:?}");
        } else {
            let successes = run.successes(40..80);
            let most = load.healthy_capacity(limit, 40);
            assert!(successes * 10 >= most * 8, "seed {seed}: {successes} of {most}, {load:?}");
        }
    }
}

/// §5.12.12.
#[test]
fn a_burst_that_fits_is_untouched_also_after_an_overload() {
    let load = Load { takes: MS * 400, ..Load::default() };
    let mut run = Load { arrivals: Arrivals::Open(load.capacity(300)), ..load }.run(0, 10);
    run.finish();
    run.calls.clear();
    (0..11 * 48).for_each(|_| run.call(Some(TIMEOUT)));
    (0..48).for_each(|_| run.call(Some(SECOND)));
    run.finish();
    assert_eq!(run.failed().count(), 48, "misses of short calls say nothing of longer ones");
}

/// §5.12.12. The first calls are cancelled after a second, which looks like a timeout. The later
/// ones are not.
#[test]
fn a_call_that_is_passed_over_and_not_cancelled_succeeds() {
    let load = Load { takes: MS * 400, timeout: None, ..Load::default() };
    let arrivals = Arrivals::Open(load.capacity(200));
    let mut run = Load { arrivals, outer_timeout: Some(SECOND), ..load }.run(0, 6);
    assert!(run.successes(4..6) > 200);
    run.load.outer_timeout = None;
    run.go_on(2);
    run.finish();
    assert_eq!(run.failed().find(|call| call.made_at > SECOND * 6), None);
    assert_eq!(run.pair.a.pending.overload().allocated(), 0);
}

/// §5.12.12. A busy driver can read an answer before it runs a timer that is due. Each expired call
/// then gets the free slot in turn, and fails without being sent.
#[test]
fn calls_that_expire_before_their_timer_runs_leave_no_record() {
    let one_slot = Config { in_flight_max: 1, ..Config::default() };
    let mut pair = Pair::connected_with(Config::default(), one_slot);
    let (_, running) = pair.call(b"holds the slot");
    for _ in 0..100 {
        pair.a.request(pair.now, within(SECOND, b"")).expect("taken");
    }
    pair.now = later(pair.now, SECOND);
    pair.b.respond(pair.now, running, Ok(Body::EMPTY)).expect("it is open");
    pair.pump();
    assert_eq!(responses(events(&mut pair.a)).len(), 101);
    assert_eq!(pair.a.pending.overload().allocated(), 0);
}

/// §5.12.12. Calls are answered, cancelled or expire, in any order, and the caller's timers run
/// late.
#[test]
fn no_order_of_endings_leaves_a_record() {
    for seed in 0..50 {
        let mut rng = Rng::new(seed);
        let few_slots = Config { in_flight_max: 1 + rng.below(4), ..Config::default() };
        let mut pair = Pair::connected_with(Config::default(), few_slots);
        let mut calls = Vec::new();
        for _ in 0..200 {
            let timeout = MS * (1 + rng.below(100));
            calls.push(pair.a.request(pair.now, within(timeout, b"")).expect("taken"));
            pair.now = later(pair.now, MS * rng.below(10));
            match rng.below(4) {
                0 => pair.a.handle_timeout(pair.now),
                1 => _ = pair.a.cancel(pair.now, calls[rng.index(calls.len())]),
                2 => pair.pump(),
                _ => {
                    for id in inbound_ids(&events(&mut pair.b)) {
                        // Ignore the error, because the caller may have cancelled the call.
                        _ = pair.b.respond(pair.now, id, Ok(Body::EMPTY));
                    }
                }
            }
        }
        pair.pass(SECOND);
        assert_eq!(pair.a.calls_open(), 0, "seed {seed}");
        assert_eq!(pair.a.pending.overload().allocated(), 0, "seed {seed}");
    }
}

/// §5.12.2.
#[test]
fn cancelling_a_batch_starts_none_of_its_waiting_calls() {
    let mut pair = Pair::connected();
    let mut call = || pair.a.request(pair.now, within(TIMEOUT, b"")).expect("taken");
    let batch = (0..2_000).map(|_| call()).collect::<Vec<_>>();
    let _kept = call();
    pair.pump();
    assert_eq!(inbound_ids(&events(&mut pair.b)).len(), 768);
    for call in batch {
        assert!(pair.a.cancel(pair.now, call));
    }
    pair.pump();
    assert_eq!(inbound_ids(&events(&mut pair.b)).len(), 1, "the call that was kept");
}

/// §5.12.2.
#[test]
fn patient_calls_have_their_own_slots_unless_either_end_sets_a_limit() {
    for (own, peers, patient, brief) in
        [(16_384, 16_384, 11_520, 768), (16_384, 1_024, 768, 0), (2_048, 16_384, 1_536, 0)]
    {
        let config =
            |in_flight_max| Config { in_flight_max, events_max: 1 << 20, ..Config::default() };
        let mut pair = Pair::connected_with(config(own), config(peers));
        for (seconds, begun) in [(11, patient), (10, brief)] {
            for _ in 0..begun + 10 {
                pair.a.request(pair.now, within(Duration::from_secs(seconds), b"")).expect("taken");
            }
            pair.pump();
            assert_eq!(
                inbound_ids(&events(&mut pair.b)).len(),
                begun,
                "{own}, {peers}, {seconds} s"
            );
        }
    }
}
