//! How calls fail: cancellation, deadlines, peers that die or cannot be reached, and refusals.

use std::assert_matches;
use std::future::poll_fn;
use std::pin::pin;

use chinwag::message;
use chinwag::server::{CallInfo, Interceptor, Role};
use chinwag_sim::fault::Fault;
use chinwag_tests::cases::{check_cases, in_turn};
use futures_util::future::{Either, select};

use super::*;

/// Polls `calls` until `count` handlers wait. Panics if the calls end first.
async fn until_waiting(world: &World, worker: &Worker, count: usize, calls: impl Future + Unpin) {
    let begun = pin!(async {
        while worker.seen().waiting < count {
            world.run_for(millis(1)).await;
        }
    });
    assert!(matches!(select(calls, begun).await, Either::Right(_)), "no handler answers");
}

/// One way takes at least 40 ms. The first calls end normally, so that the later ones reuse a slot.
#[test]
fn dropping_a_call_cancels_its_handler_within_a_round_trip() {
    let cases = in_turn("earlier calls", [0, 3]);
    check_cases(0..20, &cases, |world, earlier_calls| async move {
        let (nodes, worker) = cluster(&world, 2).await;
        world.now_goes_wrong().delay(millis(40), Duration::ZERO);
        world.run_for(secs(1)).await;
        let client = nodes[0].client::<Worker>(2).without_timeout();
        for _ in 0..earlier_calls {
            call(client.clone(), waiting(100)).await.expect("answered");
        }
        for round in 1..=5 {
            until_waiting(&world, &worker, 1, pin!(call(client.clone(), waiting(ENDLESS)))).await;
            let dropped = world.now();
            world.run_for(secs(1)).await;
            let cancellations = worker.seen().cancellations.clone();
            assert_eq!(cancellations.len(), round);
            let took = cancellations[round - 1] - dropped;
            assert!((millis(40)..=millis(80)).contains(&took), "cancelled after {took:?}");
        }
        call(client, waiting(100)).await.expect("the slot is free again");
    });
}

#[test]
fn dropped_calls_that_were_not_sent_start_no_handler() {
    check(0..2, |world| async move {
        let (nodes, worker) = cluster_with(&world, 2, encrypted).await;
        let client = nodes[0].client::<Worker>(2);
        let mut calls: Vec<_> =
            (0..2_000).map(|_| Box::pin(call(client.clone(), waiting(3_000)))).collect();
        assert!(calls.iter_mut().all(|call| call.now_or_never().is_none()));
        world.run_for(secs(1)).await;
        let begun = worker.begun(0).len();
        assert!(begun < 1_024, "{begun} have found a slot");
        drop(calls);
        world.run_for(secs(1)).await;
        assert_eq!(worker.begun(0).len(), begun);
    });
}

/// Starts `count` calls from node 1 to node 3, and then `fault`. Returns the code of each call, and
/// the time from the first poll at which `is_known` held until that call's end.
async fn fail_calls(
    (world, nodes, worker): (&World, &[Node], &Worker),
    count: usize,
    fault: impl FnOnce(),
    is_known: impl Fn() -> bool,
) -> Vec<(Code, Option<Duration>)> {
    let (client, known) = (nodes[0].client(3).without_timeout(), std::cell::Cell::new(None));
    let ends = async || {
        let mut call = pin!(call(client.clone(), waiting(ENDLESS)));
        let watched = poll_fn(|cx| {
            known.set(known.get().or_else(|| is_known().then(|| world.now())));
            call.as_mut().poll(cx)
        });
        let status = watched.await.expect_err("no handler answers");
        assert!(status.may_have_run(), "{status}");
        (status.code, known.get().map(|known| world.now() - known))
    };
    let mut calls = join_all((0..count).map(|_| ends()));
    until_waiting(world, worker, count, &mut calls).await;
    fault();
    let ends = calls.await;
    assert_eq!(worker.begun(0).len(), count, "each call has run once");
    ends
}

/// The caller is cut off from its peer's host, so its connection is silent. A third node reports
/// the restart, which the caller accepts once it can ask the peer (`docs/protocol.md` §4.9). The
/// calls end then, or by a reset, and long before the connection times out.
#[test]
#[ignore = "slow"]
fn calls_to_a_peer_end_at_the_moment_its_next_run_is_known() {
    check(0..20, |world| async move {
        let (nodes, worker) = cluster(&world, 3).await;
        let (first, mut start) = (nodes[2].epoch(), Duration::ZERO);
        let restart = || {
            start = world.now();
            world.at(start + millis(100)).lasting(secs(4)).partition([0], [2]);
            let crash = Fault::Crash { node: 2, moves: true, keeps_clock: false };
            world.at(start + millis(200)).lasting(millis(300)).fault(crash);
        };
        let is_known = || nodes[0].members().get(3.into()).is_some_and(|peer| peer.epoch > first);
        for end in fail_calls((&world, &nodes, &worker), 10, restart, is_known).await {
            let is_prompt = matches!(end, (Code::PeerGone, Some(after)) if after <= millis(1));
            assert!(is_prompt || end == (Code::ConnectionLost, None), "{end:?}");
        }
        let took = world.now() - start;
        assert!(took > secs(4) && took < secs(6), "the partition ends after 4 s: {took:?}");
        world.calm().converges_within(secs(60)).await;
    });
}

/// The peer is frozen, so its host resets no connection.
#[test]
#[ignore = "slow"]
fn calls_to_a_peer_end_at_the_moment_it_is_declared_dead_each_once() {
    check(0..10, |world| async move {
        let (nodes, worker) = cluster(&world, 3).await;
        let freeze = || world.now_goes_wrong().lasting(secs(30)).pause(2);
        let is_known = || nodes[0].members().get(3.into()).is_none();
        for end in fail_calls((&world, &nodes, &worker), 300, freeze, is_known).await {
            assert_matches!(end, (Code::PeerGone, Some(after)) if after <= millis(1));
        }
        world.calm().converges_within(secs(60)).await;
    });
}

/// Four members call each other in a chain, and only the first caller has a short timeout. The last
/// two are cut off, so that only the deadline that came with the call can end the last handler.
#[test]
#[ignore = "slow"]
fn a_deadline_goes_through_nested_calls_and_ends_the_last_handler() {
    for via in [Via::Context, Via::Balanced, Via::FanOut] {
        check(0..10, move |world| async move {
            let (nodes, worker) = cluster(&world, 4).await;
            world.now_goes_wrong().delay(millis(40), Duration::ZERO);
            world.run_for(secs(1)).await;
            let (start, plan) = (world.now(), Plan { path: vec![3, 4], via, ..waiting(ENDLESS) });
            world.at(start + secs(1)).lasting(secs(3)).partition([0, 1], [2, 3]);
            let status = call(nodes[0].client(2).timeout(secs(2)), plan).await.expect_err("late");
            assert_eq!(status.code, Code::DeadlineExceeded, "{status}");
            let took = world.now() - start;
            assert!((secs(2)..secs(2) + millis(2)).contains(&took), "ended after {took:?}");
            world.run_for(millis(900)).await;
            let seen = worker.seen();
            assert_eq!((seen.waits.len(), seen.cancellations.len()), (1, 1));
            // Each node counts the remaining time from the arrival of the request.
            let (way, late) = (seen.waits[0] - start, seen.cancellations[0] - start - secs(2));
            assert!(way >= 3 * millis(40) && way < secs(1), "{way:?}");
            assert!(late <= way, "it went on for {late:?}, and the way there took {way:?}");
        });
    }
}

/// Every connection is reset at its first bytes while datagrams pass, so the peer stays alive.
#[test]
#[ignore = "slow"]
fn a_peer_that_cannot_be_reached_is_dialed_less_and_less_often() {
    check(0..10, |world| async move {
        let (nodes, worker) = cluster(&world, 2).await;
        let (before, start) = (nodes[0].stats().dials_failed, world.now());
        let client = nodes[0].client::<Worker>(2).timeout(millis(50));
        let calls = async {
            while world.now() < start + secs(30) {
                let status = call(client.clone(), waiting(ENDLESS)).await.expect_err("no answer");
                assert_ne!(status.code, Code::PeerGone, "{status}");
                world.run_for(millis(1)).await;
            }
        };
        join(reset(&world, secs(30)), calls).await;
        // The backoff is at least 25, 50, .. 800 ms, and then between one and two seconds.
        let failed = nodes[0].stats().dials_failed - before;
        assert!((10..=6 + 30).contains(&failed), "{failed} dials");
        worker.seen().waits.clear();
        let healed = world.now();
        call(client.timeout(secs(4)), waiting(ENDLESS)).await.expect_err("no answer");
        let reached = worker.seen().waits.first().map(|&began| began - healed);
        assert!(reached.is_some_and(|after| after < secs(3)), "reached after {reached:?}");
    });
}

/// §5.7.1.
#[test]
fn an_answer_is_too_large_wherever_it_comes_from() {
    check(0..1, |world| async move {
        let (nodes, _) = cluster_with(&world, 2, encrypted).await;
        // The handler of a long request runs in a task, that of a short local one in place.
        for (peer, len) in [(1, 0), (1, 40_000), (2, 0)] {
            let answer = call(nodes[0].client(peer), answering(17 * MIB).padded(len)).await;
            let status = answer.expect_err("too large");
            assert_eq!((status.code, status.may_have_run()), (Code::TooLarge, true));
        }
    });
}

/// §5.7.1. The call waits for the peer's hello, which has the limit.
#[test]
fn a_first_call_that_is_too_large_for_its_peer_names_its_length() {
    check(0..1, |world| async move {
        let limits = |it: Builder<_>, host| if host == 1 { it.rpc(small_limits()) } else { it };
        let (nodes, _) = disconnected_pair(&world, limits).await;
        let job = Job(Plan::default().padded(MIB));
        let len = rkyv::to_bytes::<rkyv::rancor::Error>(&job).expect("encoded").len();
        let status = nodes[0].client::<Worker>(2).call(&job).await.expect_err("too large");
        assert_eq!(status.code, Code::TooLarge);
        assert!(status.message.contains(&format!("has {len} bytes, and node 2")), "{status}");
    });
}

/// An interceptor that refuses every call, with itself as the error.
#[message(app_error = "denied")]
#[derive(Debug, PartialEq)]
struct Denied(u32);

impl std::fmt::Display for Denied {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "denied by rule {}", self.0)
    }
}

impl Interceptor for Denied {
    fn before(&self, _: &mut CallInfo) -> Result<(), Status> {
        Err(Self(self.0).into())
    }
}

#[test]
fn the_typed_error_of_an_interceptor_reaches_the_caller() {
    check(0..1, |world| async move {
        let (nodes, _) = cluster_with(&world, 2, encrypted).await;
        for (role, rule) in [(Role::Inbound, 7), (Role::Outbound, 8)] {
            nodes.iter().for_each(|node| node.add_interceptor(role, Denied(rule)));
            for client in [1, 2].map(|peer| nodes[0].client::<Worker>(peer)) {
                let stream = async { client.open(&Download(waiting(0))).await?.reply().await };
                let chunk =
                    async { client.open(&Download(waiting(0))).await?.next().await.transpose() };
                let (stream, chunk) = (stream.await.map(drop), chunk.await.map(drop));
                for result in [stream, chunk, call(client, Plan::default()).await] {
                    let status = result.expect_err("refused");
                    assert_eq!(status.app_error(), Some(Denied(rule)));
                    assert!(!status.may_have_run(), "{status}");
                }
            }
        }
    });
}

#[test]
fn flush_reports_that_an_interceptor_refused_a_message_for_a_long_handler() {
    check(0..2, |world| async move {
        let (nodes, worker) = cluster_with(&world, 2, encrypted).await;
        nodes[1].add_interceptor(Role::Inbound, Denied(0));
        for mut client in nodes.iter().map(|node| WorkerClient(node.client(2).sender())) {
            client.long().await.expect("accepted");
            client.0.flush().await.expect_err("it was refused");
        }
        worker.assert_begun(0, 0);
    });
}

#[test]
fn a_stream_that_ends_at_the_default_timeout_names_the_remedy() {
    check(0..1, |world| async move {
        let (nodes, _) = cluster(&world, 2).await;
        for client in [1, 2].map(|peer| nodes[0].client::<Worker>(peer)) {
            for (client, is_named) in [(client.clone(), true), (client.timeout(secs(5)), false)] {
                let mut call = client.open(&Download(waiting(60_000))).await.expect("opened");
                let status = call.next().await.expect("it fails").expect_err("it is late");
                assert_eq!(status.code, Code::DeadlineExceeded);
                assert_eq!(status.message.contains("`without_timeout`"), is_named, "{status}");
            }
        }
    });
}
