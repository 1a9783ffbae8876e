//! Which connections end, and when.

use chinwag_core::endpoint::Report;

use chinwag_core::__driver::endpoint::{EARLY_ENDS_FREE, WORKED_AFTER};

use super::*;
use crate::base::limits::{BACKOFF_MAX, IDLE_MAX};

/// Returns the destination at which the first node of a `Pair` dials the second.
fn second() -> Destination {
    Destination::new(addr(2), Some(NodeId::new(2)))
}

/// §4.15.1.
#[test]
fn a_lifeline_stays_however_long_it_is_idle() {
    let pair = Pair::default();
    pair.connect();
    let links = &pair.sides[0].links;
    for (wanted, count) in [(&[second()][..], 1), (&[], 0)] {
        assert!(links.table(|it| it.keep(pair.runtime.now().mono, wanted)), "all are connected");
        // Advance the time in steps, so that keepalives are answered.
        for _ in 0..2 * IDLE_MAX.as_secs() {
            pair.runtime.advance(Duration::from_secs(1));
            pair.runtime.run();
        }
        assert_eq!(links.len(), count, "of {} lifelines", wanted.len());
    }
}

/// §5.9.5. Gossip for a leaving member, such as the ack of its leave, stays queued until its hello
/// arrives.
#[test]
fn what_waits_for_a_peer_that_has_left_is_written_before_the_go_away() {
    let pair = Pair::default();
    let [near, far] = pair.sides.each_ref().map(|side| &side.links);
    let now = pair.runtime.now();
    let link = near.find_or_dial(now, second()).expect("a link");
    link.gossip(now, b"acknowledged").expect("it waits");
    publish(near, &membership::Event::Left(Member::new(NodeId::new(2), Epoch::new(1), addr(2))));
    pair.runtime.run();
    let stream = lock(&pair.runtime.dialed).pop().expect("it was dialled");
    far.accept(now, Box::new(stream));
    pair.runtime.run();
    assert_eq!(
        far.node
            .inbox
            .take()
            .reports
            .concat()
            .iter()
            .filter(|it| matches!(it, Report::Gossip(..)))
            .count(),
        1
    );
    assert_eq!((near.len(), far.len()), (0, 0), "both have gone away, at once");
    assert!(
        !near.node.inbox.take().reports.concat().contains(&Report::Undelivered(second())),
        "the gossip has arrived"
    );
}

/// A handler may have given its stream to another task. That task would wait for ever if the stream
/// did not fail.
#[test]
fn the_streams_of_handlers_fail_with_their_connection() {
    let pair =
        Pair::new([(); 2].map(|()| rpc::Config { in_flight_max: 1, ..rpc::Config::default() }));
    let link = pair.connect();
    // Both streams use the connection's only call slot, so the second displaces the first.
    let streams = [(); 2].map(|()| (pair.open(&link).2.stream, Arc::<Port>::default()));
    let mut ports = Ports::default();
    streams.iter().for_each(|(of, port)| ports.open(*of, port.clone()));
    ports.end_theirs(&mut Vec::new());
    for (_, port) in streams {
        let end = pair.runtime.block_on(std::future::poll_fn(|cx| port.incoming.poll_take(cx)));
        assert_eq!(end.and_then(Result::err).map(|status| status.code), Some(Code::ConnectionLost));
    }
}

#[test]
fn a_flush_that_fails_ends_the_connection() {
    let pair = Pair::default();
    let [near, far] = pair.sides.each_ref().map(|side| &side.links);
    near.find_or_dial(pair.runtime.now(), second()).expect("a link");
    pair.runtime.run();
    let mut stream = lock(&pair.runtime.dialed).pop().expect("it was dialled");
    stream.fails_flush = true;
    far.accept(pair.runtime.now(), Box::new(stream));
    pair.runtime.run();
    assert_eq!((near.len(), far.len()), (0, 0));
}

/// §4.9.5.
#[test]
fn a_run_that_is_gone_keeps_no_other_run_out() {
    let pair = Pair::default();
    let links = &pair.sides[0].links;
    let gone = Member::new(NodeId::new(2), Epoch::new(9), addr(2));
    hold(links, &gone);
    publish(links, &membership::Event::Left(gone));
    assert!(pair.call(&pair.connect(), b"echo").result.is_ok());
}

/// §5.9.7.
#[test]
fn connections_that_end_before_they_have_worked_back_off() {
    for (end, is_called) in [(Link::peer_gone as fn(&Link, Now), true), (Link::go_away, false)] {
        let pair = Pair::default();
        let backs_off = || {
            pair.sides[1].links.all().iter().for_each(|link| end(link, pair.runtime.now()));
            pair.runtime.run();
            pair.sides[0].links.is_backing_off(pair.runtime.now(), second())
        };
        for early_end in (0..=EARLY_ENDS_FREE).chain(0..=EARLY_ENDS_FREE) {
            pair.connect();
            assert_eq!(backs_off(), early_end == EARLY_ENDS_FREE);
            if early_end < EARLY_ENDS_FREE {
                continue;
            }
            pair.runtime.advance(BACKOFF_MAX);
            let link = pair.connect();
            if is_called {
                assert!(pair.call(&link, b"echo").result.is_ok());
            } else {
                pair.runtime.advance(WORKED_AFTER);
            }
            assert!(!backs_off(), "one that has worked ends the count");
        }
    }
}

/// §5.13.5.
#[test]
fn a_connection_without_a_hello_goes_away_after_it() {
    let pair = Pair::default();
    let [near, far] = pair.sides.each_ref().map(|side| &side.links);
    let link = near.find_or_dial(pair.runtime.now(), second()).expect("a link");
    let call = pair.begin(&link, b"echo").expect("it waits");
    link.go_away(pair.runtime.now());
    pair.runtime.run();
    let stream = lock(&pair.runtime.dialed).pop().expect("it was dialled");
    far.accept(pair.runtime.now(), Box::new(stream));
    assert!(pair.runtime.block_on(call).1.result.is_ok(), "what waited for the hello goes first");
    pair.runtime.run();
    assert_eq!((near.len(), far.len()), (0, 0));
}

/// Another thread may retire a link just before the endpoint polls the table.
#[test]
fn the_endpoint_finds_no_action_in_the_table_after_a_link_has_retired() {
    use chinwag_core::endpoint::{Access, Table};

    let pair = Pair::default();
    pair.connect().retire();
    let links = &pair.sides[0].links;
    let mut table = crate::link::table::SharedTable(links.clone());
    assert_eq!(table.with(Table::poll_action), None);
    assert!(links.find(NodeId::new(2)).is_none());
}
