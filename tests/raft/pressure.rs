//! Pressure without any fault, on Raft and on the store. The cluster must slow down and keep
//! working.

mod cluster;
mod heap;
mod plan;

use std::time::Duration;

use chinwag::extension::NodeExt;
use chinwag_sim::{World, check, millis, secs};
use chinwag_tests::cases::check_cases;
use chinwag_tests::seeds;
use futures_lite::future::{or, zip};
use futures_util::future::join_all;

use self::cluster::Cluster;
use self::plan::{GivingUp, Part, Plan, Pressure, Route};
use crate::group::{VOTERS, founders};

#[test]
#[ignore = "slow"]
fn a_cluster_under_pressure_slows_down_and_keeps_working() {
    check_cases(seeds!(quick: 2, whole: 9), &founders(), |world, voters| async move {
        apply(&world, Plan::draw(world.seed(), voters), secs(10)).await;
    });
}

#[test]
#[ignore = "slow"]
fn of_30_writes_a_second_16_succeed_if_apply_manages_20() {
    for (route, giving_up) in
        [(Route::Node(0), GivingUp::ByCancelling), (Route::Service, GivingUp::ByDeadline)]
    {
        check(0..1, move |world| async move {
            let pressure = Pressure::Overload { percent: 150 };
            let plan =
                Plan { part: Part::Raft, pressure, rate: 20, route, giving_up, voters: &VOTERS };
            let successes = apply(&world, plan, secs(5)).await;
            assert!(successes >= 16 * 65, "{successes} under {plan:?}");
        });
    }
}

#[test]
#[ignore = "slow"]
fn needs_refuses_no_call_while_all_syncs_are_slow() {
    for part in [Part::Raft, Part::Store] {
        check(0..1, move |world| async move {
            let pressure = Pressure::SlowSyncs(millis(1_500));
            let giving_up = GivingUp::ByDeadline;
            let plan = Plan {
                part,
                pressure,
                rate: 25,
                route: Route::Service,
                giving_up,
                voters: &VOTERS,
            };
            assert_eq!(apply(&world, plan, secs(10)).await, plan.writes());
        });
    }
}

/// Applies the pressure of `plan`, and checks the cluster meanwhile and `recovery` afterwards.
/// Returns the number of writes that have succeeded.
async fn apply(world: &World, plan: Plan, recovery: Duration) -> u32 {
    let cluster = Cluster::start(world, plan).await;
    cluster.slow_down().await;
    let load = async {
        let write = async |number| {
            world.run_for(plan.duration() * number / plan.writes()).await;
            cluster.write(number, plan.patience()).await
        };
        let results = join_all((0..plan.writes()).map(write)).await;
        let successes: u32 = results.iter().map(|it| u32::from(it.is_ok())).sum();
        let error = results.into_iter().find_map(Result::err);
        assert!(
            successes >= plan.successes_min(),
            "only {successes} succeed under {plan:?}: {error:?}"
        );
        successes
    };
    let afterwards = async {
        world.run_for(plan.duration() + recovery).await;
        for number in 0..6 {
            let written = cluster.write(number, secs(1)).await;
            assert_eq!(written, Ok(()), "it has not recovered from {plan:?}");
        }
        for node in &cluster.nodes {
            assert!(node.readiness().is_ready(), "{:?} after {plan:?}", node.readiness());
        }
    };
    let watch = async {
        let heap_before = heap::len();
        loop {
            world.run_for(millis(250)).await;
            assert_no_voter_is_missing(&cluster, plan);
            assert_eq!(cluster.lost_leases(), 0, "leases were lost under {plan:?}");
            let growth = heap::len() - heap_before;
            assert!(
                growth < plan.heap_growth_max(),
                "the heap has grown by {growth} under {plan:?}"
            );
        }
    };
    or(zip(load, afterwards), watch).await.0
}

fn assert_no_voter_is_missing(cluster: &Cluster, plan: Plan) {
    for node in &cluster.nodes {
        for (name, part) in node.parts().all() {
            let status = node.runtime().enter(|| part.status()).expect("it runs");
            // A replica that is no voter names itself.
            let missing =
                Vec::from_iter(status.voters.iter().flat_map(|ids| ids & &status.missing));
            assert!(missing.is_empty(), "{name} misses the voters {missing:?} under {plan:?}");
        }
    }
}
