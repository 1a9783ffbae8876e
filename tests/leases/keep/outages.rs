//! Slots whose store is unready on a node, or whose condition fails.

use chinwag::Consistency;
use chinwag_sim::fault::{DiskFault, Fault, Quality};
use chinwag_sim::{World, check, millis, secs};
use chinwag_tests::cases::{case, check_cases};

use super::deployment::{Deployment, Host, Replicas};
use super::programs::in_store;
use super::rig::{Add, empty, shards};

const SLOTS: u32 = 12;

/// Adds 1 to all `keys` twice a second for `time` seconds. Returns the number of refusals.
async fn refusals(
    world: &World,
    deployment: &Deployment<Add>,
    keys: &[String],
    time: u32,
) -> usize {
    let mut refusals = 0;
    for _ in 0..time * 2 {
        refusals += keys.len() - deployment.add(keys, 1).len();
        world.run_for(millis(500)).await;
    }
    refusals
}

#[test]
#[ignore = "slow"]
fn a_node_with_a_broken_disk_gives_its_slots_away_until_it_recovers() {
    let cases = [
        case("it hangs", [0], DiskFault::SlowSyncs(secs(3_600))),
        case("it is full", [1], DiskFault::Full),
    ];
    check_cases(0..2, &cases, |world, fault| async move {
        let program = in_store(SLOTS, 2_000, secs(1));
        let deployment = Deployment::new(&world, (3, Replicas::OnDisk), program).await;
        let keys = deployment.keys(SLOTS);
        let share = deployment.held(2);

        world.now_goes_wrong().lasting(secs(30)).disk(2, fault);
        let refused = refusals(&world, &deployment, &keys, 25).await;
        assert!(deployment.unready(2).is_some_and(|why| why.contains("store")));
        assert_eq!(deployment.held(2), 0);
        assert!(refused as u64 <= share, "{refused} calls were refused");
        assert!(deployment.metric(0, "chinwag_leases_unsaved_seconds") <= 2);

        world.run_for(secs(20)).await;
        assert_eq!(deployment.held(2), share);
        assert!(deployment.add(&keys, 0).iter().all(|sum| *sum >= 49), "a move has lost counts");
    });
}

#[test]
#[ignore = "slow"]
fn slots_are_served_while_the_store_is_unready_on_all_nodes() {
    check(0..1, |world| async move {
        let program = in_store(SLOTS, 2_000, secs(1));
        let deployment = Deployment::new(&world, (3, Replicas::OnDisk), program).await;
        let keys = deployment.keys(SLOTS);

        for host in 0..3 {
            world.at(world.now() + secs(host.into())).disk(host, DiskFault::Full);
        }
        let refused = refusals(&world, &deployment, &keys, 25).await;
        assert!((0..3).all(|host| deployment.unready(host).is_some() && deployment.held(host) > 0));
        assert!(refused <= keys.len(), "{refused} calls were refused");

        // A leaver still finds an heir.
        let sums = deployment.add(&keys, 0);
        assert_eq!(deployment.stop(&[2], secs(0)).await, [""; 0]);
        assert_eq!(deployment.add(&keys, 0), sums);
    });
}

#[test]
#[ignore = "slow"]
fn a_node_that_restarts_empty_takes_no_slot_while_it_copies() {
    check(0..1, |world| async move {
        let program = in_store(SLOTS, 0, secs(1));
        let deployment = Deployment::new(&world, (3, Replicas::InMemory), program).await;
        let keys = deployment.keys(SLOTS);
        let files = deployment.host(0).store().keyspace("files").expect("a name");
        for key in 0..60_u64 {
            files.put(key, vec![7; 100_000], Consistency::All).await.expect("written");
        }
        assert_eq!(deployment.count_at(&keys, 1, 1).await, keys.len());
        world.run_for(secs(2)).await;

        let quality = Quality { bandwidth: Some(200_000), ..Quality::default() };
        world.now_goes_wrong().fault(Fault::Link { from: vec![0, 1], to: vec![2], quality });
        world.now_goes_wrong().kill(2);
        world.run_for(secs(1)).await;
        deployment.start(&[2]).await;

        let took = deployment.until_served(&keys).await;
        assert!(took < secs(7), "the slots are unserved for {took:?}");
        world.run_for(secs(15)).await;
        assert!(!deployment.host(2).store().is_ready());
        assert_eq!(deployment.held(2), 0);

        world.run_for(secs(40)).await;
        assert!(deployment.held(2) > 0);
        assert_eq!(deployment.count_at(&keys, 0, 1).await, keys.len());
    });
}

#[test]
#[ignore = "slow"]
fn states_outlast_a_condition_that_fails_on_all_nodes() {
    let cases = [
        case("15 s", [0], (secs(15), secs(0))),
        case("just beyond the hand-over's deadline", [1], (millis(10_200), secs(0))),
        case("one node recovers first", [2], (secs(40), secs(12))),
    ];
    check_cases(0..3, &cases, |world, (outage, skew)| async move {
        let program = |host: &Host| {
            let condition = host.node.condition("database");
            condition.set_ready();
            let add = shards(host.spread(SLOTS)?.needs(["database"])?.keep(empty)?);
            Ok((add, condition))
        };
        let deployment = Deployment::new(&world, (3, Replicas::None), program).await;
        let keys = deployment.keys(SLOTS);
        let add = |amount| {
            let programs = deployment.running();
            let sum_of = |key: &String| programs.iter().find_map(|(add, _)| add(key, amount).ok());
            Vec::from_iter(keys.iter().filter_map(sum_of))
        };
        assert_eq!(add(1), [1; SLOTS as usize]);

        deployment.running().iter().for_each(|(_, condition)| condition.set_waiting("it is down"));
        world.run_for(outage).await;
        assert_eq!(add(0).len(), 0);

        for (_, condition) in deployment.running() {
            condition.set_ready();
            world.run_for(skew).await;
        }
        world.run_for(secs(8)).await;
        assert_eq!(add(0), [1; SLOTS as usize]);
    });
}

#[test]
#[ignore = "slow"]
fn a_reserved_state_is_not_used_after_another_lease_has_begun() {
    check(0..1, |world| async move {
        let program = |host: &Host| {
            let condition = host.node.condition("database");
            condition.set_ready();
            let kept = host.spread(1)?.needs(["database"])?.keep(empty::<u64>)?;
            Ok((kept, condition))
        };
        let deployment = Deployment::new(&world, (3, Replicas::None), program).await;
        let holder = (0..3).find(|host| deployment.held(*host) > 0).expect("one holds it");
        let others = Vec::from_iter((0..3).filter(|host| *host != holder));
        let set = |value| {
            let replace = |state: &mut u64| std::mem::replace(state, value);
            deployment.running().iter().find_map(|(kept, _)| kept.with("", replace).ok())
        };
        assert_eq!(set(1), Some(0));

        deployment.running().iter().for_each(|(_, condition)| condition.set_waiting("it is down"));
        world.run_for(secs(12)).await;
        world.now_goes_wrong().lasting(secs(14)).partition([holder], others.clone());
        others.iter().for_each(|host| deployment.on(*host).1.set_ready());
        world.run_for(secs(12)).await;
        assert_eq!(set(2), Some(0));

        deployment.on(holder).1.set_ready();
        world.run_for(secs(30)).await;
        assert_eq!(set(3), Some(2));
    });
}
