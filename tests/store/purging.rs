//! Purges while replicas die and are replaced (PROTOCOL.md §6.5, §6.10).

use std::assert_matches;
use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use chinwag::Config;
use chinwag::Consistency::{All, None as Local, One, Quorum};
use chinwag_sim::fault::{Fault, Quality};
use chinwag_sim::{World, check, millis, secs};
use chinwag_store::ReplicaState::{Away, Joining, Left, Ready, Removed};
use chinwag_store::{StoreExtension, Version, WriteError};
use chinwag_tests::cases::{check_cases, in_turn};
use futures_lite::future::poll_once;

use crate::cluster::id;
use crate::departures::{MINUTE, leave, narrow, seldom_comparing, two_sites, write};
use crate::deployment::{Deployment, End, Shape, id_of};
use crate::keeping::{purges, purging_soon};

const FORGET_AFTER: Duration = secs(300);

fn forgetting_soon(extension: StoreExtension) -> StoreExtension {
    purging_soon(extension).forget_after(FORGET_AFTER)
}

/// Kills the replica on `dead`, and adds one on `new` once `witness` has seen that.
async fn replace(deployment: &Deployment, dead: u32, new: u32, witness: u32) {
    deployment.down([dead], End::Crash).await;
    deployment.sees(witness, 1).await;
    deployment.up([new]).await;
    deployment.ready([new]).await;
}

#[test]
fn gauges_show_that_purges_have_stopped() {
    check(0..1, |world| async move {
        let shape = Shape { configure: purging_soon, ..Shape::new(3, 3) };
        let deployment = Deployment::start(&world, shape).await;
        let gauges = || {
            let stats = world.node(1).expect("it runs").stats();
            ["hand_overs_pending", "tombstone_age_seconds", "purge_overdue_seconds"]
                .map(|name| stats.extension(&format!("chinwag_store_{name}")).expect(name))
        };
        deployment.down([2], End::Crash).await;
        deployment.sees(0, 1).await;
        assert!(!purges(&deployment, 0).await);
        assert_matches!(gauges(), [1, 14, 9] | [1, 15, 10]);
        deployment.store(0).forget(id(2)).await.expect("it is dead");
        deployment.until(secs(5), "the gauges fall", || gauges() == [0; 3]).await;
    });
}

/// At the faster pace, every replica that has received a confirmation dies before the purge.
#[test]
#[ignore = "slow"]
fn tombstones_are_purged_although_some_replica_is_always_pending() {
    for (pace, deaths, restarts) in [(215, 4, false), (215, 4, true), (50, 14, false)] {
        check(0..1, |world| async move {
            let shape = Shape { configure: forgetting_soon, ..Shape::new(3, 3 + deaths) };
            let (deployment, mut deletes) = (Deployment::start(&world, shape).await, Vec::new());
            for dead in 0..deaths {
                let (next, voters) = (world.now() + secs(pace), dead + 1..dead + 4);
                replace(&deployment, dead, dead + 3, dead + 1).await;
                for host in voters.clone().filter(|_| restarts) {
                    deployment.down([host], End::Leave).await;
                    deployment.up([host]).await;
                    deployment.ready([host]).await;
                }
                keep_deleting(&deployment, voters, next, &mut deletes).await;
            }
        });
    }
}

/// Deletes a key every 5 s, and checks the age of the oldest tombstone on `voters`. `deletes` has
/// the version and the time of each delete.
async fn keep_deleting(
    deployment: &Deployment,
    voters: Range<u32>,
    until: Duration,
    deletes: &mut Vec<(Version, Duration)>,
) {
    let (world, keyspace) = (&deployment.world, deployment.keyspace(voters.start));
    while world.now() < until {
        let deleted = keyspace.delete(deletes.len() as u64, Quorum).await;
        deletes.push((deleted.expect("a majority votes").version, world.now()));
        world.run_for(secs(5)).await;
        let oldest = voters.clone().flat_map(|it| deployment.tombstones(it)).min();
        let (_, since) = deletes.iter().find(|it| Some(it.0) == oldest).expect("one waits");
        assert!(world.now() - *since < FORGET_AFTER * 5 / 4, "a tombstone of {since:?} stays");
    }
}

#[test]
#[ignore = "slow"]
fn writes_and_purges_go_on_if_each_successor_starts_before_the_death_is_seen() {
    let cases = in_turn("a successor after", [secs(0), secs(3)]);
    for preset in [Config::lan, Config::wan] {
        check_cases(0..2, &cases, |world, gap| async move {
            let shape = Shape { configure: forgetting_soon, preset, ..Shape::new(3, 6) };
            let (deployment, mut deletes) = (Deployment::start(&world, shape).await, Vec::new());
            for dead in 0..3 {
                // A partitioned host does not refuse connections, so its death is detected late.
                deployment.split(&[dead], 60 * MINUTE);
                deployment.down([dead], End::Crash).await;
                world.run_for(gap).await;
                deployment.up([dead + 3]).await;
                let next = world.now() + secs(215);
                keep_deleting(&deployment, dead + 1..dead + 4, next, &mut deletes).await;
                assert_eq!(deployment.state(dead + 1, dead), Some(Removed), "it is replaced");
            }
        });
    }
}

/// Each successor is in another data centre, so the dead replica keeps its vote.
#[test]
#[ignore = "slow"]
fn tombstones_are_purged_although_some_voter_is_always_absent() {
    check(0..1, |world| async move {
        let site = |host| if host < 5 { "old" } else { "new" };
        let shape = Shape { configure: forgetting_soon, site, ..Shape::new(5, 8) };
        let (deployment, mut deletes) = (Deployment::start(&world, shape).await, Vec::new());
        for dead in 0..3 {
            deployment.down([dead], End::Crash).await;
            deployment.up([dead + 5]).await;
            let next = world.now() + secs(215);
            keep_deleting(&deployment, dead + 1..dead + 6, next, &mut deletes).await;
            assert_eq!(deployment.state(dead + 1, dead), Some(Away));
        }
    });
}

/// Host 0 is forgotten and still has the deleted documents. The voter on host 1 misses the purge,
/// so its GC watermark is low, and it does not know that host 0 was forgotten. Both restart behind
/// a partition, so they reach each other first.
#[test]
#[ignore = "slow"]
fn an_absent_voter_holds_back_exactly_the_tombstones_that_it_lacks() {
    check(0..2, |world| async move {
        let shape = Shape { configure: forgetting_soon, ..Shape::new(5, 5) };
        let deployment = Deployment::start(&world, shape).await;
        let (keyspace, keys) = (deployment.keyspace(2), ["confirmed", "missed"]);
        keyspace.put_many(keys.map(|key| (key, "x")), All).await.expect("all are there");
        for (host, key) in (0..).zip(keys) {
            deployment.down([host], End::Crash).await;
            keyspace.delete(key, Quorum).await.expect("a majority is live");
            world.run_for(MINUTE).await;
        }
        deployment.store(2).forget(id(0)).await.expect("it is dead");
        world.run_for(secs(10)).await;
        let held = keyspace.documents(keys, Local).await.expect("local");
        deployment.split(&[0, 1], secs(20));
        deployment.up([0, 1]).await;
        world.run_for(2 * MINUTE).await;
        let found = keyspace.get_many(keys, All).await.expect("all are there");
        assert_eq!(found, [None, None], "a deleted key returns");
        assert_eq!(Vec::from_iter(held.iter().map(Option::is_some)), [false, true]);
        assert_eq!((0..5).flat_map(|host| deployment.tombstones(host)).count(), 0);
    });
}

#[test]
#[ignore = "slow"]
fn a_write_from_before_a_receipt_is_refused_after_the_purge() {
    check(0..1, |world| async move {
        let configure = |it| forgetting_soon(it).purge_interval(secs(30));
        let deployment = Deployment::start(&world, Shape { configure, ..Shape::new(5, 5) }).await;
        // The write is stored, but is not sent until it is polled again.
        let writer = deployment.keyspace(1);
        let mut write = Box::pin(writer.put("later", "old", One));
        assert!(poll_once(&mut write).await.is_none());
        deployment.split(&[0], secs(100));
        world.run_for(secs(1)).await;
        deployment.keyspace(2).delete("later", Quorum).await.expect("a majority is live");
        world.run_for(secs(80)).await;
        deployment.split(&[1], secs(102));
        world.run_for(secs(102)).await;
        assert_eq!([1, 2].map(|host| deployment.tombstones(host).count()), [1, 0]);
        deployment.sees(1, 4).await;
        write.await.expect("it is sent again, as the tombstone");
        let stale: u64 = (0..5).map(|host| deployment.store(host).stats().stale).sum();
        assert!(stale > 0, "the old document is taken");
        assert!((0..5).all(|host| deployment.held(host) == 0), "a deleted key returns");
    });
}

#[test]
fn a_forgotten_replica_joins_again_without_the_keys_that_were_purged() {
    check(0..1, |world| async move {
        let shape = Shape { configure: purging_soon, ..Shape::new(3, 3) };
        let deployment = Deployment::start(&world, shape).await;
        assert!(purges(&deployment, 0).await);
        deployment.keyspace(0).put("later", "x", All).await.expect("all are there");
        leave(&deployment, 2, 0).await;
        deployment.store(0).forget(id(2)).await.expect("it has left");
        assert!(purges(&deployment, 0).await);
        deployment.up([2]).await;
        deployment.until(MINUTE, "it votes again", || deployment.is_ready(2)).await;
        let found = deployment.keyspace(2).get("later", All).await.expect("all are there");
        assert_eq!(found, None, "a deleted key returns");
    });
}

/// The second replica to return drops its purged documents by comparing with the first. It has no
/// exchange with the other site.
#[test]
#[ignore = "slow"]
fn the_forgotten_replicas_of_a_site_join_again_at_once() {
    let cases = in_turn("the second start after", (0..8).map(|step| millis(100 * step)));
    check_cases(0..8, &cases, |world, gap| async move {
        let configure = |it| seldom_comparing(purging_soon(it));
        let shape = Shape { site: two_sites, configure, ..Shape::new(5, 5) };
        let deployment = Deployment::start(&world, shape).await;
        for host in [4, 3] {
            leave(&deployment, host, 0).await;
        }
        deployment.store(0).forget(id(3)).await.expect("it has left");
        assert!(purges(&deployment, 0).await);
        deployment.up([3]).await;
        world.run_for(gap).await;
        deployment.up([4]).await;
        deployment.until(secs(5), "both vote", || (3..5).all(|it| deployment.is_ready(it))).await;
    });
}

/// The tombstone of "late" is older than one that host 1 has confirmed, but host 1 never had it.
#[test]
#[ignore = "slow"]
fn a_pending_replica_holds_back_exactly_the_tombstones_that_it_lacks() {
    check(0..2, |world| async move {
        let shape = Shape { configure: forgetting_soon, ..Shape::new(3, 5) };
        let deployment = Deployment::start(&world, shape).await;
        let (keyspace, keys) = (deployment.keyspace(2), ["late", "confirmed", "missed"]);
        keyspace.put_many(keys.map(|key| (key, "x")), All).await.expect("all are there");
        cut_off(&deployment, 0).await;
        deployment.keyspace(0).delete("late", Local).await.expect("local");
        replace(&deployment, 0, 3, 2).await;
        keyspace.delete("confirmed", All).await.expect("all are there");
        world.run_for(MINUTE).await;
        cut_off(&deployment, 1).await;
        deployment.keyspace(1).put("only here", "x", Local).await.expect("local");
        replace(&deployment, 1, 4, 2).await;
        keyspace.delete("missed", All).await.expect("all are there");
        deployment.up([0]).await;
        world.run_for(MINUTE).await;
        let held = keyspace.documents(keys, Local).await.expect("local");
        deployment.up([1]).await;
        world.run_for(MINUTE).await;
        let found = keyspace.get_many(keys, All).await.expect("all are there");
        assert_eq!(found, [None, None, None], "a deleted key returns");
        assert_eq!(Vec::from_iter(held.iter().map(Option::is_some)), [true, false, true]);
        assert_eq!(
            (keyspace.len().await.expect("it has a copy"), deployment.tombstones(2).count()),
            (1, 0)
        );
    });
}

async fn cut_off(deployment: &Deployment, host: u32) {
    deployment.split(&[host], secs(30));
    deployment.world.run_for(millis(1)).await;
}

/// Starts three voters, and a fourth replica that has copied only the key "later" so far.
async fn with_a_copying_replica(world: &World) -> Deployment {
    let shape = Shape { configure: purging_soon, ..Shape::new(3, 4) };
    let deployment = Deployment::start(world, shape).await;
    write(&deployment, 0, 1_000, All).await;
    let first = deployment.store(0).keyspace("a").expect("a name");
    first.put("later", "x", All).await.expect("all are there");
    world.now_goes_wrong().lasting(secs(20)).fault(narrow(&[0, 1, 2], &[3], 50_000));
    deployment.up([3]).await;
    world.run_for(secs(5)).await;
    assert_eq!((deployment.state(0, 3), deployment.store(3).stats().documents), (Some(Joining), 1));
    deployment
}

#[test]
#[ignore = "slow"]
fn a_new_replica_that_dies_while_it_copies_stops_purges_only_if_it_took_a_write() {
    for writes in [false, true] {
        check(0..1, |world| async move {
            let deployment = with_a_copying_replica(&world).await;
            deployment.down([3], End::Crash).await;
            deployment.up([3]).await;
            world.run_for(secs(3)).await;
            if writes {
                deployment.keyspace(3).put("later", "x", Local).await.expect("local");
                world.run_for(secs(1)).await;
            }
            deployment.down([3], End::Crash).await;
            deployment.sees(0, 2).await;
            let first = deployment.store(0).keyspace("a").expect("a name");
            first.delete("later", All).await.expect("all voters are there");
            assert_eq!(purges(&deployment, 0).await, !writes);
            assert_eq!(deployment.may_delete_disk(3), !writes);
            deployment.up([3]).await;
            deployment.ready([3]).await;
            world.run_for(secs(30)).await;
            assert_eq!([0, 3].map(|host| deployment.store(host).stats().documents), [1_000; 2]);
        });
    }
}

#[test]
#[ignore = "slow"]
fn a_failed_write_of_a_new_replica_undoes_no_later_delete() {
    check(0..1, |world| async move {
        let deployment = with_a_copying_replica(&world).await;
        deployment.split(&[3], MINUTE);
        world.run_for(millis(1)).await;
        deployment.keyspace(3).put("later", "x", Quorum).await.expect_err("it is cut off");
        deployment.sees(0, 2).await;
        assert!(purges(&deployment, 0).await);
        world.run_for(MINUTE).await;
        deployment.ready([3]).await;
        let found = deployment.keyspace(0).get("later", All).await.expect("all are there");
        assert_eq!(found, None, "a deleted key returns");
    });
}

#[test]
#[ignore = "slow"]
fn a_copying_replica_that_is_cut_off_stores_no_write_below_quorum() {
    for (level, restarts) in [(Local, false), (One, false), (Local, true)] {
        check(0..1, |world| async move {
            let deployment = with_a_copying_replica(&world).await;
            deployment.split(&[3], secs(100));
            world.run_for(millis(1)).await;
            if restarts {
                deployment.down([3], End::Crash).await;
                deployment.up([3]).await;
                world.run_for(secs(1)).await;
            }
            let written = deployment.keyspace(3).put("later", "x", level).await;
            world.run_for(secs(10)).await;
            assert!(purges(&deployment, 0).await);
            world.run_for(secs(90)).await;
            deployment.ready([3]).await;
            let found = deployment.keyspace(0).get("later", All).await.expect("all are there");
            assert_eq!(found, None, "a deleted key returns");
            assert_matches!(written, Err(WriteError::Select(_)));
        });
    }
}

#[test]
#[ignore = "slow"]
fn a_copying_replica_that_a_voter_knows_goes_on_writing_while_it_is_cut_off() {
    check(0..1, |world| async move {
        let deployment = with_a_copying_replica(&world).await;
        deployment.keyspace(3).put("first", "x", Local).await.expect("a voter is reachable");
        deployment.split(&[3], MINUTE);
        deployment.sees(3, 0).await;
        deployment.keyspace(3).put("later", "x", Local).await.expect("local");
        assert!(!purges(&deployment, 0).await);
    });
}

#[test]
#[ignore = "slow"]
fn new_replicas_that_first_saw_only_each_other_stop_no_purge() {
    check(0..2, |world| async move {
        let shape = Shape { configure: purging_soon, ..Shape::new(3, 5) };
        let deployment = Deployment::start(&world, shape).await;
        write(&deployment, 0, 1_000, All).await;
        deployment.forbid_founding();
        deployment.split(&[3, 4], secs(10));
        world.now_goes_wrong().fault(narrow(&[0, 1, 2], &[3, 4], 20_000));
        deployment.up([3, 4]).await;
        deployment.sees(3, 1).await;
        deployment.sees(0, 4).await;
        world.run_for(secs(5)).await;
        assert_eq!([3, 4].map(|host| deployment.state(0, host)), [Some(Joining); 2]);
        deployment.down([3, 4], End::Crash).await;
        deployment.sees(0, 2).await;
        assert!(purges(&deployment, 0).await);
    });
}

/// The replica dies one round trip later in each run, until it votes. Its successor completes any
/// ballot that it has left unfinished.
#[test]
#[ignore = "slow"]
fn a_replica_that_dies_while_it_joins_stops_purges_only_if_it_was_about_to_vote() {
    let (has_voted, waits) = (&AtomicBool::new(false), &Mutex::new(Vec::new()));
    for life in (1..).map(|step| millis(200 * step)).take_while(|_| !has_voted.load(Relaxed)) {
        assert!(life < secs(15), "the replica never votes");
        check(0..1, |world| async move {
            let shape = Shape { configure: purging_soon, ..Shape::new(3, 5) };
            let deployment = Deployment::start(&world, shape).await;
            let quality = Quality { delay: millis(200), ..Quality::default() };
            world.now_goes_wrong().fault(Fault::Link { from: vec![0, 1, 2], to: vec![3], quality });
            deployment.up([3]).await;
            world.run_for(life).await;
            has_voted.store(deployment.state(3, 3) == Some(Ready), Relaxed);
            deployment.down([3], End::Crash).await;
            world.run_for(secs(20)).await;
            if !purges(&deployment, 0).await {
                waits.lock().expect("whole").push(life);
                assert_eq!(deployment.store(0).pending_hand_overs(), [id(3)]);
                deployment.store(0).forget(id(3)).await.expect("it is dead");
            }
            deployment.up([4]).await;
            deployment.ready([4]).await;
            assert!(purges(&deployment, 0).await, "with a successor, after a life of {life:?}");
        });
        let first = waits.lock().expect("whole").first().copied().unwrap_or(life);
        assert!(life - first <= millis(400), "purges wait after a life of {first:?}");
    }
    assert!(!waits.lock().expect("whole").is_empty(), "no purge waits for a voter");
}

#[test]
#[ignore = "slow"]
fn a_voter_that_dies_while_its_successor_copies_is_replaced() {
    for dead in 0..3 {
        check(0..1, |world| async move {
            let deployment = with_a_copying_replica(&world).await;
            // The copy ends soon after the link has recovered, and before the death is seen.
            world.run_for(secs(13)).await;
            assert_eq!(deployment.state(3, 3), Some(Joining));
            deployment.down([dead], End::Crash).await;
            deployment.ready([3]).await;
            assert_eq!(deployment.state(3, dead), Some(Removed));
        });
    }
}

#[test]
#[ignore = "slow"]
fn the_disk_of_a_leaver_may_go_only_after_its_hand_over() {
    check(0..2, |world| async move {
        let deployment =
            Deployment::start(&world, Shape { preset: Config::wan, ..Shape::new(4, 4) }).await;
        deployment.split(&[3], 2 * MINUTE);
        world.run_for(millis(1)).await;
        write(&deployment, 3, 5, Local).await;
        deployment.down([3], End::Leave).await;
        assert!(!deployment.within(2 * MINUTE, || deployment.may_delete_disk(3)).await);
        deployment.up([3]).await;
        deployment.ready([3]).await;
        deployment.down([3], End::Leave).await;
        deployment.until(MINUTE, "the disk may go", || deployment.may_delete_disk(3)).await;
        assert_eq!(deployment.held(0), 5);
    });
}

#[test]
#[ignore = "slow"]
fn no_replica_stays_pending_after_a_forget_was_lost_with_the_majority() {
    check(0..2, |world| async move {
        let shape = Shape { configure: purging_soon, ..Shape::new(3, 4) };
        let deployment = Deployment::start(&world, shape).await;
        replace(&deployment, 2, 3, 0).await;
        cut_off(&deployment, 0).await;
        deployment.store(1).forget(id(2)).await.expect("it is dead");
        deployment.down([1, 3], End::Crash).await;
        deployment.sees(0, 0).await;
        let survivor = deployment.store(0);
        for id in [survivor.missing(), survivor.pending_hand_overs()].concat() {
            survivor.forget(id).await.expect("it is dead");
        }
        assert_eq!(survivor.pending_hand_overs(), []);
        assert!(purges(&deployment, 0).await);
    });
}

#[test]
#[ignore = "slow"]
fn a_host_is_replaced_that_has_left_and_died_soon_after_its_restart() {
    for life in [1, 10, 60, 500] {
        check(0..2, |world| async move {
            let shape = Shape { configure: purging_soon, ..Shape::new(3, 4) };
            let deployment = Deployment::start(&world, shape).await;
            leave(&deployment, 2, 0).await;
            deployment.up([2]).await;
            world.run_for(millis(life)).await;
            deployment.down([2], End::Crash).await;
            let is_absent = || matches!(deployment.state(0, 2), Some(Away | Left));
            deployment.until(MINUTE, "it is absent", is_absent).await;
            deployment.up([3]).await;
            deployment.ready([3]).await;
            deployment.store(0).forget(id_of(2)).await.expect("it is dead");
            assert!(purges(&deployment, 0).await);
            assert_eq!(
                (deployment.state(0, 3), deployment.store(0).missing()),
                (Some(Ready), vec![])
            );
        });
    }
}
