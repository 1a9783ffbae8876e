//! §5.12.2, §5.12.5: queued calls begin as soon as capacity is freed, without any further input or
//! timer.

use core::assert_matches;

use super::*;

/// Returns a streaming request whose reserve is so large that only one fits in these tests.
fn stream(shape: Shape) -> Request<'static> {
    Request { shape, chunk_len_max: 40_000, ..request(b"stream") }
}

fn for_one_stream() -> Pair {
    let config = Config { stream_reserve_max: 64 * 1024, ..Config::default() };
    Pair::connected_with(config, Config::default())
}

/// §5.12.5.
#[test]
fn a_stream_begins_when_the_last_chunk_of_one_that_has_ended_is_taken() {
    let mut pair = for_one_stream();
    pair.a.request(pair.now, stream(Shape::SERVER_STREAMING)).expect("taken");
    pair.pump();
    let id = inbound_ids(&events(&mut pair.b))[0];
    pair.b.send(pair.now, StreamRef::Inbound(id), (&[1; 100]).into(), &[]).expect("room");
    pair.b.respond(pair.now, id, Ok(Body::EMPTY)).expect("open");
    pair.pump();
    let mut heard = events(&mut pair.a);
    assert_matches!(heard[..], [Event::Chunk { .. }, Event::Response { .. }], "{heard:?}");

    pair.a.request(pair.now, stream(Shape::SERVER_STREAMING)).expect("taken");
    pair.pump();
    assert!(events(&mut pair.b).is_empty(), "the chunk has its room");
    let Event::Chunk { held, .. } = heard.remove(0) else { panic!("it was one") };
    pair.a.release(pair.now, held);
    pair.pump();
    assert_eq!(inbound_ids(&events(&mut pair.b)).len(), 1);
}

/// §5.12.5.
#[test]
fn a_stream_does_not_wait_for_those_of_the_peer() {
    let mut pair = for_one_stream();
    pair.b.request(pair.now, stream(Shape::CLIENT_STREAMING)).expect("taken");
    pair.pump();
    assert_eq!(inbound_ids(&events(&mut pair.a)).len(), 1);
    pair.a.request(pair.now, stream(Shape::SERVER_STREAMING)).expect("taken");
    pair.pump();
    assert_eq!(inbound_ids(&events(&mut pair.b)).len(), 1);
}

/// §5.12.2.
#[test]
fn a_large_call_begins_when_the_peer_gives_up_the_answers_before_it() {
    let config = Config { outbound_len_max: 64 * 1024, ..Config::default() };
    let mut pair = Pair::connected_with(config, Config::default());
    // The first large call of a depth waits for no lane.
    pair.call(&[3; 20_000]);
    let calls = [(); 3].map(|()| pair.b.request(pair.now, request(b"x")).expect("taken"));
    pair.pump();
    for id in inbound_ids(&events(&mut pair.a)) {
        pair.a.respond(pair.now, id, Ok((&[2; 60_000]).into())).expect("open");
    }
    pair.a.request(pair.now, request(&[3; 20_000])).expect("taken");
    assert_eq!(pair.a.calls.begun_count(), 1, "the answers have every lane");
    for call in calls {
        assert!(pair.b.cancel(pair.now, call));
    }
    // The cancels arrive before any of the answers is written.
    pair.b_to_a();
    pair.pump();
    assert_eq!(inbound_ids(&events(&mut pair.b)).len(), 1);
}

/// §5.11.5. A stream without credit is checked again when credit arrives, and not after every
/// write.
#[test]
fn streams_without_credit_do_not_wait_for_the_socket() {
    let mut pair = Pair::connected();
    let open = |pair: &mut Pair| {
        let call = pair.a.request(pair.now, stream(Shape::CLIENT_STREAMING)).expect("taken");
        pair.pump();
        StreamRef::Call(call)
    };
    let streams: Vec<StreamRef> = (0..50).map(|_| open(&mut pair)).collect();
    let mut kept = Vec::new();
    for &of in &streams {
        while pair.a.send(pair.now, of, (&[1; 40_000]).into(), &[]).is_ok() {
            pair.pump();
            kept.extend(events(&mut pair.b));
        }
    }
    assert_eq!(pair.a.streams.blocked.len(), 0);
    events(&mut pair.a);
    for event in kept {
        if let Event::Chunk { held, .. } = event {
            pair.b.release(pair.now, held);
        }
    }
    pair.pump();
    let emitted = events(&mut pair.a);
    let is_reported = |of: &StreamRef| {
        emitted.iter().any(|event| matches!(event, Event::Sendable(it) if it == of))
    };
    assert!(streams.iter().all(is_reported), "{emitted:?}");
}

/// Fills the window of a new stream, and leaves the last chunk unwritten. Returns the stream and
/// the peer's events.
fn fill(pair: &mut Pair) -> (StreamRef, Vec<Event>) {
    let chunk = || Body::from(&[1; 9_000]);
    let mut other = Pair::connected();
    let (stream, ..) = other.open(Shape::CLIENT_STREAMING);
    let fits = |_: &usize| other.a.send(other.now, stream, chunk(), &[]).is_ok();
    let count = (0..).take_while(fits).count();

    let (stream, ..) = pair.open(Shape::CLIENT_STREAMING);
    let mut got = Vec::new();
    for _ in 0..count {
        pair.pump();
        got.extend(events(&mut pair.b));
        pair.a.send(pair.now, stream, chunk(), &[]).expect("it fits");
    }
    assert_eq!(pair.a.send(pair.now, stream, chunk(), &[]), Err(StreamError::Blocked));
    (stream, got)
}

/// §5.11.5. If credit arrives while the send queue is full, the sender is notified only once that
/// queue drains.
#[test]
fn a_stream_that_gets_credit_waits_for_the_socket() {
    let small = Config { outbound_len_max: 64 * 1024, ..Config::default() };
    let mut pair = Pair::connected_with(small, Config::default());
    let (stream, got) = fill(&mut pair);
    pair.a.request(pair.now, request(&[0; 100_000])).expect("taken");
    for event in got {
        if let Event::Chunk { held, .. } = event {
            pair.b.release(pair.now, held);
        }
    }
    pair.b_to_a();
    assert!(events(&mut pair.a).is_empty(), "the socket is behind");
    pair.pump();
    assert_matches!(events(&mut pair.a)[..], [Event::Sendable(of)] if of == stream);
}

/// §5.11.5. A blocked sender is notified when its stream is finished. It would otherwise wait for
/// ever.
#[test]
fn who_waits_to_send_hears_that_the_stream_is_finished() {
    let mut pair = Pair::connected();
    let (stream, _) = fill(&mut pair);
    assert!(events(&mut pair.a).is_empty());
    pair.a.finish(pair.now, stream).expect("open");
    assert_matches!(events(&mut pair.a)[..], [Event::Sendable(of)] if of == stream);
}
