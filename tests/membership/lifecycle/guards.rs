//! Work guards, and the order of the last acts of a leave.

use std::assert_matches;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chinwag::Consistency;
use chinwag_share::Item;
use chinwag_sim::{World, check, millis, secs};
use chinwag_tests::life::desk::{Peer, PeerClient};
use chinwag_tests::life::lock;
use chinwag_tests::log::Log;
use futures_util::future::join;

use super::cluster::{bare, time_of_leave, with_extensions};

/// The work that a leave has besides a flush.
#[derive(Clone, Copy)]
enum Stuck {
    Nothing,
    Handler,
    Guard,
}

/// Has a node leave whose flush takes a second, and then publishes and writes. Checks that both
/// arrive, and returns the time of the leave.
async fn leave_with_flush(world: World, stuck: Stuck) -> Duration {
    let (nodes, parts) = with_extensions(&world, 3, Duration::ZERO).await;
    let [stayer, leaver] = [0, 2].map(|host| parts.get(host).expect("it runs"));
    let mut flushes = stayer.topics.subscribe::<u64>("flush").await.expect("subscribed");
    let (guard, runtime) = (nodes[2].work_guard("flush").expect("in time"), nodes[2].runtime());
    nodes[2].spawn(async move {
        guard.drained().await;
        runtime.sleep(secs(1)).await;
        leaver.topics.publish("flush", &7_u64).await.expect("the topics still work");
        leaver.documents.put("last", "1", Consistency::None).await.expect("kept");
    });
    nodes[2].add_service(Peer).expect("added");
    let peer = PeerClient(nodes[0].client(3).without_timeout());
    let _held = match stuck {
        Stuck::Nothing => (None, None),
        Stuck::Handler => (Some(peer.subscribe().await.expect("it opens")), None),
        Stuck::Guard => (None, Some(nodes[2].work_guard("stuck"))),
    };
    world.run_for(millis(100)).await;
    let took = time_of_leave(&world, &nodes[2]).await;
    world.shut_down(2).await;
    assert_matches!(flushes.try_next(), Some(Item::Message { body, .. }) if *body == 7);
    let read = stayer.documents.get("last", Consistency::Quorum).await.expect("read");
    assert_eq!(read, Some("1".into()));
    took
}

#[test]
#[ignore = "slow"]
fn a_flush_after_the_drain_still_publishes_and_is_handed_over() {
    check(0..1, |world| async move {
        assert_eq!(leave_with_flush(world, Stuck::Nothing).await.as_secs(), 1);
    });
}

#[test]
#[ignore = "slow"]
fn stuck_work_leaves_time_for_the_last_acts() {
    for stuck in [Stuck::Handler, Stuck::Guard] {
        check(0..1, |world| async move {
            assert_eq!(leave_with_flush(world, stuck).await.as_secs(), 30);
        });
    }
}

#[test]
fn a_work_guard_holds_the_leave_and_one_that_awaits_the_drain_acts_last() {
    check(0..1, |world| async move {
        let (nodes, order) = (bare(&world, 2).await, Arc::new(Mutex::new(Vec::new())));
        for (name, is_last) in [("last", true), ("slow", false)] {
            let guard = nodes[1].work_guard(name).expect("in time");
            let (node, order) = (nodes[1].clone(), order.clone());
            nodes[1].spawn(async move {
                guard.leaving().await;
                if is_last {
                    guard.drained().await;
                } else {
                    node.sleep(secs(8)).await;
                }
                PeerClient(node.client(1)).ping().await.expect("the node still calls");
                lock(&order).push(name);
            });
        }
        let announced = async {
            let start = world.now();
            nodes[0].wait_for(|view| view.live() == 1, secs(10)).await.expect("it has left");
            world.now() - start
        };
        let (took, announced) = join(time_of_leave(&world, &nodes[1]), announced).await;
        assert_eq!((announced.as_secs(), took.as_secs()), (5, 8));
        assert_eq!(*lock(&order), ["slow", "last"]);
        assert!(nodes[1].work_guard("late").is_err());
    });
}

#[test]
fn the_last_of_two_leavers_does_not_warn_that_it_is_alone() {
    check(0..1, |world| async move {
        let (warnings, nodes) = (Log::warnings(), bare(&world, 2).await);
        let guard = nodes[1].work_guard("slow").expect("in time");
        let first = async {
            world.run_for(secs(1)).await;
            time_of_leave(&world, &nodes[0]).await;
            world.shut_down(0).await;
            world.run_for(secs(10)).await;
            drop(guard);
        };
        join(first, time_of_leave(&world, &nodes[1])).await;
        assert_eq!(warnings.of(2, ""), [""; 0]);
    });
}

#[test]
fn a_work_guard_that_is_never_dropped_is_named_after_the_drain_timeout() {
    check(0..1, |world| async move {
        let (warnings, nodes) = (Log::warnings(), bare(&world, 2).await);
        let _stuck = nodes[1].work_guard("stuck");
        assert_eq!(time_of_leave(&world, &nodes[1]).await.as_secs(), 30);
        let lines = warnings.of(2, "guards");
        assert_matches!(&lines[..], [it] if it.contains(r#"held: "stuck""#), "{lines:?}");
    });
}
