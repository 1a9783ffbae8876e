//! Unsent calls move to the next link (`docs/protocol.md` §5.9.8).

use std::future::poll_fn;

use super::*;
use crate::base::limits::BACKOFF_MAX;

/// Returns a pair, its link, and a call that occupies the link's only call slot. The first node
/// knows the second as a member.
fn full() -> (Pair, Arc<Link>, Call) {
    let one_slot = rpc::Config { in_flight_max: 1, ..rpc::Config::default() };
    let pair = Pair::new([rpc::Config::default(), one_slot]);
    hold(&pair.sides[0].links, &Member::new(NodeId::new(2), Epoch::new(1), addr(2)));
    let link = pair.connect();
    let running = pair.begin(&link, b"hold").expect("it has room");
    pair.runtime.run();
    pair.seen();
    (pair, link, running)
}

/// Lets the dial that is under way succeed, or fail.
fn answer_dial(pair: &Pair, is_accepted: bool) {
    pair.runtime.run();
    pair.runtime.advance(BACKOFF_MAX);
    pair.runtime.run();
    let stream = lock(&pair.runtime.dialed).pop().expect("it was dialled");
    if is_accepted {
        pair.sides[1].links.accept(pair.runtime.now(), Box::new(stream));
    } else {
        drop(stream);
    }
    pair.runtime.run();
}

#[test]
fn calls_move_through_failed_dials_although_nobody_polls_them() {
    let (pair, link, _running) = full();
    let [first, dropped, last] =
        [b"echo 1", b"echo 2", b"echo 3"].map(|body| pair.begin(&link, body).expect("taken"));
    link.give_way(pair.runtime.now());
    pair.runtime.run();
    let failed = Arc::downgrade(&pair.sides[0].links.find(NodeId::new(2)).expect("a dial"));
    answer_dial(&pair, false);
    assert!(failed.upgrade().is_none(), "the calls keep no link that they have passed");
    drop(dropped);
    answer_dial(&pair, true);
    assert_eq!(pair.seen(), ["request echo 1", "request echo 3"]);
    for (call, body) in [(last, "echo 3"), (first, "echo 1")] {
        assert_eq!(pair.runtime.block_on(call).1.result, Ok(body.into()));
    }
}

#[test]
fn both_ends_of_a_moved_stream_follow_it() {
    let (pair, link, _running) = full();
    let port = Arc::<Port>::default();
    let request = request(b"", Shape::BIDIRECTIONAL);
    let begun = link
        .begin(pair.runtime.now(), |it| it.request(pair.runtime.now(), request), Some(&port), None)
        .expect("taken");
    let call = Call::new(link.clone(), begun);
    let ours = RemoteEnd::of_call(&call, port);
    // A guest does this when it loses the member that it follows.
    pair.sides[0].links.table(chinwag_core::endpoint::Table::forget_runs);
    link.give_way(pair.runtime.now());
    answer_dial(&pair, true);
    let theirs = lock(&pair.sides[1].answerer.ends).pop().expect("it is open");
    // The chunks exceed the flow-control window, so sending stalls unless credit is returned on the
    // new link.
    let chunk = Bytes::from(vec![7; 60_000]);
    for (from, to) in [(&ours, &theirs), (&theirs, &ours)].repeat(10) {
        assert_eq!(pair.runtime.block_on(poll_fn(|cx| from.poll_send(cx, &chunk, &[]))), Ok(()));
        let arrival = pair.runtime.block_on(poll_fn(|cx| to.port.incoming.poll_take(cx)));
        to.release(arrival.expect("not the end").expect("not a failure").held);
    }
    ours.cancel(Status::new(Code::Cancelled, "it is dropped"));
    assert_eq!(pair.runtime.block_on(call).1.error(), Some(Code::Cancelled));
    pair.runtime.run();
    assert_eq!(pair.seen(), ["request ", "cancelled"]);
}
