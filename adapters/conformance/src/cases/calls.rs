//! Calls between nodes, and of a node to itself.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use chinwag::protocol::rpc;
use chinwag::server::Role;
use chinwag::{Code, Node};
use futures_lite::future::{or, zip};

use crate::Host;
use crate::patient_nodes::{cluster, start};
use crate::probe::{CallBack, Echo, Hang, PATIENCE, Panic, Probe, builder, echo, patient, sees};
use crate::tools::{Tally, eventually, sleep_until, spawn};

/// Both nodes dial at once, which may open two connections. Both must keep the same one.
pub async fn many_calls_at_once_from_both_sides_all_end_well(host: &dyn Host) {
    let nodes = cluster(host, 2).await;
    let runtime = host.runtime();
    let calls = (0..200).map(|_| {
        let one = nodes[0].0.clone();
        let two = nodes[1].0.clone();
        spawn(&*runtime, async move { (echo(&one, 2).await, echo(&two, 1).await) })
    });
    for call in calls.collect::<Vec<_>>() {
        assert_eq!(call.await, (Ok((1, 2)), Ok((2, 1))));
    }
    eventually(&*runtime, || nodes.iter().all(|(node, _)| node.stats().connections == 1)).await;
    assert_eq!(echo(&nodes[0].0, 2).await, Ok((1, 2)));
    assert_eq!(echo(&nodes[1].0, 1).await, Ok((2, 1)));
    assert_eq!(nodes.iter().map(|(node, _)| node.stats().connections).sum::<usize>(), 2);
}

/// Messages within the size limit arrive whole. A message over the limit fails only its own call.
pub async fn large_messages_arrive_whole(host: &dyn Host) {
    let nodes = cluster(host, 2).await;
    let text = "x".repeat(3_000_000);
    for peer in [1, 2] {
        let client = nodes[0].0.client::<Probe>(peer).timeout(PATIENCE);
        let reply = client.call(&Echo { text: text.clone() }).await;
        assert!(reply.expect("answered").text == *text);
        let too_large = Echo { text: "x".repeat(17 << 20) };
        let echo = Echo { text: String::new() };
        let attached = (0..17).fold(client.request::<Echo>(&echo), |call, _| call.attach(vec![1]));
        let headed = client.clone().header("key", &[1; 9_000]).expect("a header");
        let ended = [
            client.call(&too_large).await.map(drop),
            attached.send().await.map(drop),
            headed.call(&echo).await.map(drop),
            client.one_way(&too_large),
        ];
        for (case, result) in ended.into_iter().enumerate() {
            let status = result.expect_err("over the limit");
            assert_eq!(
                (status.code, status.may_have_run()),
                (Code::TooLarge, false),
                "{peer} {case}"
            );
        }
    }
}

/// The handler never starts, for both local and remote calls.
pub async fn a_deadline_that_has_passed_runs_nothing(host: &dyn Host) {
    let nodes = cluster(host, 2).await;
    for peer in [1, 2] {
        let client = nodes[0].0.client::<Probe>(peer).timeout(Duration::ZERO);
        let status = client.call(&Hang).await.expect_err("too late");
        assert_eq!((status.code, status.may_have_run()), (Code::DeadlineExceeded, false), "{peer}");
        // A handler of that call would have begun before this one returns.
        assert_eq!(echo(&nodes[0].0, peer).await, Ok((1, peer)));
    }
    for (_, probe) in &nodes {
        assert_eq!(probe.begun.count(), 0);
    }
}

/// The handler calls its caller over the same connection before it replies.
pub async fn a_handler_calls_its_caller_back(host: &dyn Host) {
    let nodes = cluster(host, 2).await;
    let reply =
        nodes[0].0.client::<Probe>(2).timeout(PATIENCE).call(&CallBack).await.expect("answered");
    assert_eq!(*reply, *"back from 1");
}

/// The handler panics at its first poll, in the connection's task, or later in its own task.
pub async fn a_panicking_handler_fails_its_call_alone(host: &dyn Host) {
    let nodes = cluster(host, 2).await;
    for peer in [1, 2] {
        for before_waiting in [true, false] {
            let client = nodes[0].0.client::<Probe>(peer).timeout(PATIENCE);
            let status = client.call(&Panic { before_waiting }).await.expect_err("panics");
            assert_eq!(status.code, Code::Internal, "{status}");
        }
        assert_eq!(echo(&nodes[0].0, peer).await, Ok((1, peer)));
    }
}

/// Covers local and remote handlers. The call has no deadline, so only the drop can end it.
pub async fn dropping_a_call_drops_its_handler(host: &dyn Host) {
    let nodes = cluster(host, 2).await;
    let runtime = host.runtime();
    for peer in [1, 2] {
        let probe = &nodes[peer - 1].1;
        let client = nodes[0].0.client::<Probe>(peer as u64).without_timeout();
        let call = async {
            panic!("it hangs, but {:?}", client.call(&Hang).await.map(drop));
        };
        or(call, probe.begun.reaches(1)).await;
        let late = async {
            sleep_until(&*runtime, runtime.now().mono + PATIENCE).await;
            panic!("the handler at node {peer} outlives its call");
        };
        or(probe.dropped.reaches(1), late).await;
    }
}

/// Checks that a deadline ends a call for both the caller and the handler.
pub async fn a_deadline_ends_the_call_and_its_handler(host: &dyn Host) {
    let nodes = cluster(host, 2).await;
    assert_eq!(echo(&nodes[0].0, 2).await, Ok((1, 2)));
    for peer in [1, 2] {
        let client = nodes[0].0.client::<Probe>(peer).timeout(Duration::from_millis(50));
        let status = client.call(&Hang).await.expect_err("never answered");
        assert_eq!(status.code, Code::DeadlineExceeded);
    }
    // Node 2's handler may not have begun at all: then there is none to drop.
    let probe = &nodes[1].1;
    probe.dropped.reaches(probe.begun.count()).await;
}

/// Checks that one-way messages reach local and remote handlers.
pub async fn one_way_messages_are_handled(host: &dyn Host) {
    let nodes = cluster(host, 2).await;
    for peer in [1, 2] {
        nodes[0].0.client::<Probe>(peer as u64).one_way(&Hang).expect("queued");
        nodes[peer - 1].1.begun.reaches(1).await;
    }
}

/// A call to an unknown member fails without using the network.
pub async fn nobody_there_is_known_at_once(host: &dyn Host) {
    let nodes = cluster(host, 1).await;
    let status = echo(&nodes[0].0, 9).await.expect_err("no such member");
    assert_eq!((status.code, status.never_sent()), (Code::Unavailable, true));
}

/// Pending calls fail when the peer shuts down, even if they have no deadline.
pub async fn pending_calls_end_when_the_peer_does(host: &dyn Host) {
    let nodes = cluster(host, 2).await;
    let client = nodes[0].0.client::<Probe>(2).without_timeout();
    let ends = async {
        nodes[1].1.begun.reaches(1).await;
        nodes[1].0.shutdown().await;
    };
    let status = zip(client.call(&Hang), ends).await.0.expect_err("nobody answers");
    assert_matches!(
        status.code,
        Code::ConnectionLost | Code::PeerGone | Code::Unavailable,
        "{status}"
    );
    nodes[1].1.dropped.reaches(1).await;
}

/// Timestamps follow the order of a call, even if the caller's clock is ahead.
pub async fn a_stamp_after_a_call_is_later_than_one_before_it(host: &dyn Host) {
    let nodes = cluster(host, 2).await;
    let before = nodes[0].0.clock().now_at(nodes[0].0.now().wall + Duration::from_millis(200));
    assert_eq!(echo(&nodes[0].0, 2).await, Ok((1, 2)));
    assert!(nodes[1].0.clock().now() > before, "the call carried the stamp");
    assert!(nodes[1].0.clock().now_coarse() > before);
}

/// Starts a node that accepts `in_flight_max` concurrent calls per connection.
async fn start_narrow(host: &dyn Host, id: u64, seeds: &[&Node], in_flight_max: u32) -> Node {
    let seeds = seeds.iter().map(|node| node.advertised_addr().to_string());
    let narrow = rpc::Config { in_flight_max, ..rpc::Config::default() };
    let node = builder(host, id).cluster("test").config(patient()).seeds(seeds);
    node.rpc(narrow).start_on(host.runtime()).await.expect("starts")
}

/// Calls beyond the peer's limit wait in order, until they run or their deadline passes.
pub async fn calls_wait_for_room_until_their_deadlines(host: &dyn Host) {
    let one = start(host, 1, &[]).await;
    let two = start_narrow(host, 2, &[&one], 4).await;
    let probe = Probe::default();
    two.add_service(probe.clone()).expect("added");
    sees(&one, 1).await;
    let runtime = host.runtime();

    let many = (0..300).map(|_| {
        let one = one.clone();
        spawn(&*runtime, async move { echo(&one, 2).await })
    });
    for call in many.collect::<Vec<_>>() {
        assert_eq!(call.await, Ok((1, 2)));
    }

    let client = one.client::<Probe>(2).timeout(PATIENCE);
    let hanging = (0..3).map(|_| {
        let client = client.clone();
        let stop = Arc::new(Tally::default());
        let stopped = stop.clone();
        let call = async move {
            or(async { drop(client.call(&Hang).await) }, stopped.reaches(1)).await;
        };
        (stop, spawn(&*runtime, call))
    });
    let hanging: Vec<_> = hanging.collect();
    probe.begun.reaches(3).await;
    let hurried = one.client::<Probe>(2).timeout(Duration::from_millis(50));
    let late = hurried.call(&Echo { text: String::new() }).await.expect_err("no room");
    assert_eq!((late.code, late.never_sent()), (Code::DeadlineExceeded, true), "{late}");

    // A queued call without a deadline runs once a hanging call is cancelled.
    let waits = one.client::<Probe>(2).without_timeout();
    let at_last = Echo { text: "at last".into() };
    let waiting = waits.call(&at_last);
    let frees = async {
        eventually(&*runtime, || {
            let stats = one.stats();
            stats.method(Role::Outbound, "probe", "echo").is_some_and(|echo| echo.in_flight == 1)
        })
        .await;
        hanging[0].0.add();
    };
    let (echoed, ()) = zip(waiting, frees).await;
    assert_eq!(echoed.expect("answered").text, "at last");
    hanging.iter().for_each(|(stop, _)| stop.add());
    for (_, call) in hanging {
        call.await;
    }
    probe.dropped.reaches(3).await;
}

/// A slot can be reused before the previous call's result is read. Each call must still get its own
/// result.
pub async fn a_slot_that_is_used_again_keeps_calls_apart(host: &dyn Host) {
    let one = start(host, 1, &[]).await;
    let two = start_narrow(host, 2, &[&one], 1).await;
    two.add_service(Probe::default()).expect("added");
    sees(&one, 1).await;
    assert_eq!(echo(&one, 2).await, Ok((1, 2)));
    for _ in 0..50 {
        // The first call expires at once, and the second reuses the only slot in the same poll.
        let late = one.client::<Probe>(2).timeout(Duration::ZERO);
        let ended = async { late.call(&Echo { text: String::new() }).await.map(drop) };
        let (late, echoed) = zip(ended, echo(&one, 2)).await;
        assert_eq!(late.expect_err("no time").code, Code::DeadlineExceeded);
        assert_eq!(echoed, Ok((1, 2)));
    }
}
