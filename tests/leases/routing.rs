//! A call finds a holder that is not the first-ranked node, whichever `NotHolder` it gets.

use chinwag_sim::{World, check, millis};
use chinwag_tests::cases::{case, check_cases};
use futures_util::future::join_all;

use crate::hits::{Cluster, Hit, HitsClient, Refusal, keys};

/// Calls for 5 s, in which new nodes rank first for some slots and then get them.
async fn assert_no_call_stalls(world: &World, cluster: &Cluster) {
    let slots = &cluster.slots(0);
    let hit = async |key: String| HitsClient(slots.client(&key)).hit(&Hit(key.clone())).await;

    for round in 1..=10 {
        let began = world.now();
        for runs in join_all(keys(30).into_iter().map(hit)).await {
            assert_eq!(*runs.expect("answered"), round);
        }
        let took = world.now() - began;
        assert!(took < millis(100), "a call has stalled for {took:?}");
        world.run_for(millis(500)).await;
    }
}

#[test]
#[ignore = "slow"]
fn the_restart_of_a_voter_stalls_no_call() {
    let cases = [
        case("the error of `check`", [0], Refusal::OfCheck),
        case("the default", [1], Refusal::Default),
        case("the default, and no hints", [2], Refusal::DefaultWithoutHints),
    ];
    check_cases(0..3, &cases, |world, refusal| async move {
        let cluster = Cluster::start(&world, refusal).await;
        cluster.restart(2).await;
        assert_no_call_stalls(&world, &cluster).await;
    });
}

/// The holder of a slot can rank behind several new nodes.
#[test]
#[ignore = "slow"]
fn four_nodes_that_join_at_once_stall_no_call() {
    let cases = [
        case("the error of `check`", [0], Refusal::OfCheck),
        case("the default", [1], Refusal::Default),
    ];
    check_cases(0..2, &cases, |world, refusal| async move {
        world.spare_hosts(4);
        let cluster = Cluster::start(&world, refusal).await;
        join_all((3..7).map(|host| world.start(host))).await;
        world.run_for(millis(1_000)).await;
        assert_no_call_stalls(&world, &cluster).await;
    });
}

/// A holder that still loads the slot's state refuses a call in this way.
#[test]
fn a_refusal_by_a_distant_holder_costs_one_round_trip() {
    check(0..1, |world| async move {
        let cluster = Cluster::start(&world, Refusal::Default).await;
        let slots = cluster.slots(0);
        let key =
            keys(100).into_iter().find(|key| slots.check(key).is_err()).expect("it is spread");
        world.now_goes_wrong().delay(millis(50), millis(0));
        world.run_for(millis(1)).await;

        for refusals in 1..=3 {
            cluster.ledger.lock().expect("whole").refusals.insert(key.clone(), refusals);
            let began = world.now();
            HitsClient(slots.client(&key)).hit(&Hit(key.clone())).await.expect("answered");

            let took = world.now() - began;
            assert!(took < millis(100) * (refusals + 2), "{refusals} refusals have taken {took:?}");
        }
    });
}
