//! §5.9.8: unsent calls move. §5.9.4: the orderly close.

use super::*;

const SECOND: Duration = Duration::from_secs(1);

fn one_slot() -> Config {
    Config { in_flight_max: 1, ..Config::default() }
}

/// A pair whose first end keeps its unsent calls. It is not connected yet.
fn dialing(config: Config) -> Pair {
    let mut pair = Pair::with(config, Config::default());
    pair.a.keep_unsent();
    pair
}

fn established(config: Config) -> Pair {
    let mut pair = dialing(config);
    pair.pump();
    events(&mut pair.a);
    events(&mut pair.b);
    pair
}

fn stream(body: &[u8]) -> Request<'_> {
    Request { shape: Shape::BIDIRECTIONAL, ..request(body) }
}

/// Answers every call of the first end, and returns their bodies in order.
fn serve(pair: &mut Pair) -> Vec<Bytes> {
    let mut bodies = Vec::new();
    loop {
        pair.pump();
        let before = bodies.len();
        for event in events(&mut pair.b) {
            if let Event::Request { id, body, .. } = event {
                pair.b.respond(pair.now, id, Ok(Body::EMPTY)).expect("open");
                bodies.push(body);
            }
        }
        if bodies.len() == before {
            return bodies;
        }
    }
}

/// §5.9.8.
#[test]
fn waiting_calls_go_first_on_the_next_connection() {
    let endings: [fn(&mut Connection, Now); 4] = [
        Connection::give_way,
        Connection::go_away,
        Connection::handle_closed,
        Connection::handle_peer_gone,
    ];
    for end in endings {
        let mut old = established(one_slot());
        let mut next = dialing(one_slot());
        let (running, _) = old.call(b"running");
        let calls =
            [b"1", b"2", b"3"].map(|body| old.a.request(old.now, request(body)).expect("taken"));
        end(&mut old.a, old.now);
        assert!(old.a.cancel(old.now, calls[1]), "a call that is set aside can be cancelled");
        next.a.request(next.now, request(b"later")).expect("taken");
        assert!(old.a.wants_dial(old.now));
        let moved = old.a.move_unsent(old.now, &mut next.a).expect("it takes calls");
        assert!(moved.iter().map(|&(old, _)| old).eq([calls[0], calls[2]]) && !old.a.has_unsent());
        assert_eq!(serve(&mut next), ["1", "3", "later"]);
        assert!(responses(events(&mut old.a)).iter().all(|(call, _)| *call == running));
        nothing_is_held(&mut next.a);
    }
}

/// §5.9.8.
#[test]
fn a_moved_call_keeps_its_deadline() {
    let mut old = established(one_slot());
    let mut next = dialing(one_slot());
    old.call(b"running");
    old.a.request(old.now, within(2 * SECOND, b"")).expect("taken");
    old.a.give_way(old.now);
    old.a.move_unsent(later(old.now, SECOND), &mut next.a).expect("it takes calls");
    assert_eq!(next.a.poll_timeout(), Some(old.now.mono + 2 * SECOND));
}

/// §5.9.8.
#[test]
fn only_calls_from_a_connection_that_worked_outlast_failed_dials() {
    let drain = Config::default().drain_timeout;
    for (is_leaving, is_balanced, timeout, after, outlasts) in [
        (false, false, None, SECOND, true),
        (false, false, None, drain, false),
        (false, false, Some(2 * drain), drain, true),
        (true, false, None, SECOND, false),
        (false, true, None, SECOND, false),
    ] {
        let mut old = established(one_slot());
        let mut dial = dialing(one_slot());
        old.call(b"running");
        let call = old.a.request(old.now, Request { deadline: timeout, ..request(b"") });
        if is_balanced {
            old.a.fail_with_dials(call.expect("taken"));
        }
        if is_leaving {
            old.b.go_away(old.now);
            old.pump();
        }
        old.a.handle_closed(old.now);
        old.a.move_unsent(old.now, &mut dial.a).expect("it takes calls");
        let fresh = dial.a.request(dial.now, request(b"")).expect("taken");
        let now = later(dial.now, after);
        dial.a.handle_closed(now);
        assert_eq!(dial.a.wants_dial(now), outlasts);
        let moved = dial.a.move_unsent(now, &mut dialing(one_slot()).a).expect("it takes calls");
        assert_eq!(moved.len(), usize::from(outlasts));
        let failed = dial.a.fail_unsent();
        assert!(failed.iter().any(|(call, _)| *call == fresh));
        assert!(failed.iter().all(|(_, it)| it.code == Code::Unavailable && it.never_sent()));
    }
}

/// §5.9.8.
#[test]
fn the_calls_of_a_failed_dial_take_a_connection_that_is_there() {
    let mut dial = dialing(one_slot());
    let mut other = established(one_slot());
    dial.a.request(dial.now, request(b"crossed")).expect("taken");
    dial.a.handle_closed(dial.now);
    dial.a.move_unsent(dial.now, &mut other.a).expect("it takes calls");
    assert_eq!(serve(&mut other), ["crossed"]);
}

/// §5.9.8.
#[test]
fn a_stream_that_is_turned_away_is_repeated_three_times_with_its_end() {
    let mut pair = established(Config::default());
    let call = pair.a.request(pair.now, stream(b"subscribe")).expect("taken");
    pair.a.finish(pair.now, StreamRef::Call(call)).expect("open");
    for _ in 0..3 {
        pair.b.shut_out(pair.now);
        pair.pump();
        assert_eq!(responses(events(&mut pair.a)), []);
        let mut next = established(Config::default());
        assert_eq!(pair.a.move_unsent(pair.now, &mut next.a).map(|it| it.len()), Ok(1));
        pair = next;
    }
    let sent = parse(&drain(&mut pair.a, pair.now));
    assert_eq!(sent.last().map(|(header, ..)| header.kind), Some(Kind::Data), "its end");
    let number = sent.last().expect("its end").0.call;
    let refusal = Status::never_ran(Code::Unavailable, "no");
    pair.b.frame_buffer.refuse(number, Timestamp::default(), &refusal).expect("queued");
    pair.a.give_way(pair.now);
    pair.b_to_a();
    assert_eq!((status(&mut pair.a).code, pair.a.has_unsent()), (Code::Unavailable, false));
}

/// §5.9.8.
#[test]
fn a_stream_is_not_repeated_if_it_has_sent_a_chunk_or_may_have_run() {
    for (has_chunk, has_left) in [(false, false), (true, false), (false, true)] {
        let mut pair = established(Config::default());
        let call = pair.a.request(pair.now, stream(b"")).expect("taken");
        if has_chunk {
            pair.a.send(pair.now, StreamRef::Call(call), Body::EMPTY, &[]).expect("open");
        }
        if has_left {
            pair.pump();
        }
        pair.a.handle_closed(pair.now);
        let is_repeated = !has_chunk && !has_left;
        assert_eq!(pair.a.has_unsent(), is_repeated);
        assert_eq!(responses(events(&mut pair.a)).is_empty(), is_repeated);
    }
}

/// §5.9.4.
#[test]
fn a_drained_stream_stays_open_while_bytes_move_unless_a_side_leaves() {
    // With this keepalive, the drain's time ends before the peer counts as silent.
    let config = Config { keepalive_timeout: 60 * SECOND, ..Config::default() };
    let drain = config.drain_timeout;
    for is_leaving in [false, true] {
        let mut pair = Pair::connected_with(config.clone(), config.clone());
        if is_leaving {
            pair.a.go_away(pair.now);
        }
        pair.a.give_way(pair.now);
        pair.pump();
        assert_eq!(closed(&mut pair.a), Some(CloseReason::Drained));
        assert_eq!(pair.a.poll_closing(pair.now, false), Some(pair.now.mono + drain));
        let until = pair.now.mono + if is_leaving { drain } else { SECOND + drain };
        assert_eq!(pair.a.poll_closing(later(pair.now, SECOND), true), Some(until));
        assert_eq!(pair.a.poll_closing(Now { mono: until, ..pair.now }, false), None);
        assert!(!pair.a.is_closing() && pair.b.is_closing());
        pair.b.handle_peer_gone(pair.now);
        assert_eq!(pair.b.poll_closing(pair.now, true), None);
    }
}

/// §5.8.1.
#[test]
fn a_side_that_only_receives_is_not_silent() {
    let mut pair = Pair::connected();
    let (_, id) = pair.call(b"");
    pair.b.respond(pair.now, id, Ok(Body::Owned(vec![0; 500_000].into()))).expect("open");
    let mut silence = Duration::ZERO;
    // Deliver the answer at 10 kB a second. The server's pings wait behind it.
    for bytes in drain(&mut pair.b, pair.now).chunks(10_000) {
        pair.now = later(pair.now, SECOND);
        deliver(&mut pair.a, pair.now, bytes, usize::MAX);
        pair.a_to_b();
        silence = silence.max(pair.now.mono.since(pair.b.last_received()));
    }
    assert!(silence <= 2 * SECOND, "{silence:?}");
    assert!(response(&mut pair.a).1.is_ok());
}
