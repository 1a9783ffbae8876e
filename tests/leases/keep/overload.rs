//! Checkpoints that cannot keep up delay no load, and fill no disk.

use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use chinwag::Consistency;
use chinwag_sim::fault::Quality;
use chinwag_sim::{World, check, millis, secs};
use chinwag_store::Store;
use chinwag_tests::cases::{case, check_cases};
use tokio::sync::Semaphore;

use super::deployment::{Deployment, Host, Replicas};
use super::programs::{in_store, in_table};
use super::rig::Add;
use super::table::Table;

/// Changes each of `keys` once a second, for `time` seconds.
async fn change(world: &World, deployment: &Deployment<Add>, keys: &[String], time: u32) {
    for _ in 0..time {
        deployment.add(keys, 1);
        world.run_for(secs(1)).await;
    }
}

/// Kills the last host, and goes on changing `keys`. Returns the time until all are served again.
async fn fail_over(world: &World, deployment: &Deployment<Add>, keys: &[String]) -> Duration {
    world.now_goes_wrong().kill(2);
    let began = world.now();
    loop {
        world.run_for(millis(250)).await;
        if deployment.add(keys, 1).len() == keys.len() || world.now() > began + secs(60) {
            return world.now() - began;
        }
    }
}

/// Returns the bytes of all checkpoints in the local replica of `store`.
async fn stored_len(store: &Store) -> usize {
    let keyspace = store.keyspace("chinwag.checkpoints.1").expect("a name");
    let mut start = Bound::Unbounded;
    let mut len = 0;
    loop {
        let page = keyspace.scan((start, Bound::Unbounded), 100).await.expect("read");
        len += page.items.iter().flat_map(|(_, it)| &it.value).map(|it| it.len()).sum::<usize>();
        let Some(next) = page.next else { return len };
        start = Bound::Excluded(next);
    }
}

#[test]
#[ignore = "slow"]
fn large_slots_on_thin_links_take_turns_and_load_first() {
    check(0..1, |world| async move {
        let program = in_store(96, 300_000, secs(1));
        let deployment = Deployment::new(&world, (3, Replicas::InMemory), program).await;
        let keys = deployment.keys(96);
        world.now_goes_wrong().links(Quality { bandwidth: Some(600_000), ..Quality::default() });
        change(&world, &deployment, &keys, 40).await;

        let len = stored_len(&deployment.host(0).store()).await;
        let took = fail_over(&world, &deployment, &keys).await;
        assert!(len < 40_000_000, "the store has {len} bytes, for states of 29 MB");
        assert!(took < secs(30), "the slots are unserved for {took:?}");
        assert!(!deployment.add(&keys, 0).contains(&1), "a slot has never been saved");
    });
}

#[test]
#[ignore = "slow"]
fn failed_saves_leave_a_bounded_amount_in_the_store() {
    check(0..1, |world| async move {
        let program = in_store(3, 600_000, secs(1));
        let deployment = Deployment::new(&world, (3, Replicas::InMemory), program).await;
        let keys = deployment.keys(3);
        change(&world, &deployment, &keys, 2).await;

        // No part arrives within the store's timeout.
        world.now_goes_wrong().links(Quality { bandwidth: Some(40_000), ..Quality::default() });
        change(&world, &deployment, &keys, 120).await;
        for host in 0..3 {
            let len = stored_len(&deployment.host(host).store()).await;
            assert!(len < 3 * 1_300_000, "host {host} has {len} bytes, for states of 1.8 MB");
        }
    });
}

#[test]
#[ignore = "slow"]
fn slots_that_share_four_connections_load_soon_after_a_kill() {
    check(0..1, |world| async move {
        let table = Table::default();
        let program = in_table(300, &table, secs(1));
        let deployment = Deployment::new(&world, (3, Replicas::None), program).await;
        let keys = deployment.keys(300);
        table.rows().pool = Some(Arc::new(Semaphore::new(4)));
        table.rows().delay = millis(100);
        table.rows().load_delay = millis(50);
        change(&world, &deployment, &keys, 90).await;

        let saved = table.rows().saved.len();
        let failed = deployment.metric(0, "chinwag_leases_saves_failed_total");
        let age = deployment.metric(0, "chinwag_leases_unsaved_seconds");
        let took = fail_over(&world, &deployment, &keys).await;
        assert_eq!((saved, failed), (300, 0));
        assert!(age < 15, "a change is unsaved for {age} s");
        assert!(took < secs(8), "the slots are unserved for {took:?}");
    });
}

#[test]
#[ignore = "slow"]
fn a_distant_database_saves_many_slots_in_each_interval() {
    let cases = [case("160 ms", [0], millis(160)), case("it slows to 900 ms", [1], millis(900))];
    check_cases(0..2, &cases, |world, delay| async move {
        let table = Table::default();
        let program = in_table(500, &table, secs(1));
        let deployment = Deployment::new(&world, (1, Replicas::None), program).await;
        let keys = deployment.keys(500);
        change(&world, &deployment, &keys, 2).await;
        table.rows().delay = delay;
        change(&world, &deployment, &keys, 12).await;

        let before = table.rows().saves;
        change(&world, &deployment, &keys, 4).await;
        let saves = table.rows().saves - before;
        assert!(saves >= 1_800, "{saves} of 2,000 saves were made");
    });
}

#[test]
#[ignore = "slow"]
fn a_healthy_database_whose_times_vary_saves_many_slots_in_each_interval() {
    check(0..2, |world| async move {
        let table = Table::default();
        table.rows().delay = millis(20);
        table.rows().jitter = millis(680);
        let program = in_table(200, &table, secs(1));
        let deployment = Deployment::new(&world, (1, Replicas::None), program).await;
        let keys = deployment.keys(200);
        change(&world, &deployment, &keys, 10).await;

        let before = table.rows().saves;
        change(&world, &deployment, &keys, 10).await;
        let saves = table.rows().saves - before;
        assert!(saves >= 1_700, "{saves} of 2,000 saves were made");
    });
}

#[test]
fn saves_that_hang_block_no_others() {
    check(0..1, |world| async move {
        let table = Table::default();
        let program = in_table(64, &table, secs(1));
        let deployment = Deployment::new(&world, (1, Replicas::None), program).await;
        table.rows().hanging.extend(0..16);

        change(&world, &deployment, &deployment.keys(64), 2).await;
        assert_eq!(table.rows().saved.len(), 48);
    });
}

#[test]
#[ignore = "slow"]
fn a_load_does_not_wait_for_other_keyspaces() {
    check(0..1, |world| async move {
        let counters = in_store(16, 0, secs(1));
        let program = move |host: &Host| {
            for number in 0..100 {
                let keyspace = host.store().keyspace(&format!("busy {number}"))?;
                let runtime = host.node.runtime();
                host.node.spawn(async move {
                    runtime.sleep(secs(10)).await;
                    for round in 0..u64::MAX {
                        let value = round.to_le_bytes().to_vec();
                        _ = keyspace.put(runtime.id().get(), value, Consistency::None).await;
                        runtime.sleep(millis(200)).await;
                    }
                });
            }
            counters(host)
        };
        let deployment = Deployment::new(&world, (3, Replicas::InMemory), program).await;
        let keys = deployment.keys(16);
        world.now_goes_wrong().delay(millis(80), millis(0));
        change(&world, &deployment, &keys, 3).await;

        let took = fail_over(&world, &deployment, &keys).await;
        assert!(took < secs(7), "the slots are unserved for {took:?}");
    });
}
