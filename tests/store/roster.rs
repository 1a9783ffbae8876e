//! Changes of the replicas after which `Quorum` must still hold (PROTOCOL.md §6.8).

use std::assert_matches;

use chinwag::Bytes;
use chinwag::Consistency::{All, EachQuorum, LocalQuorum, None as Local, Quorum};
use chinwag_sim::fault::{Fault, Quality};
use chinwag_sim::{check, millis, secs};
use chinwag_store::ReplicaState::{Ready, Removed};
use chinwag_store::{RetireError, StoreExtension};
use chinwag_tests::cases::{check_cases, in_turn};
use futures_lite::future::or;
use futures_util::future::join_all;

use crate::cluster::{contents, id};
use crate::deployment::{Deployment, End, Shape};

/// Shortens the purge times and `forget_after`, so that they pass within a test.
fn hurried(extension: StoreExtension) -> StoreExtension {
    extension.purge_interval(secs(1)).purge_after(secs(5)).forget_after(secs(30))
}

/// The first three hosts are in one data centre.
fn two_sites(host: u32) -> &'static str {
    if host < 3 { "near" } else { "far" }
}

/// Writes a document of 1,000 bytes for each of `keys`, at `Quorum`.
async fn write(deployment: &Deployment, host: u32, keys: impl Iterator<Item = u64>) {
    for keys in keys.collect::<Vec<_>>().chunks(500) {
        let documents = keys.iter().map(|key| (*key, Bytes::from(vec![7; 1_000])));
        deployment.keyspace(host).put_many(documents, Quorum).await.expect("a majority is live");
    }
}

async fn reads_and_writes(deployment: &Deployment, hosts: impl IntoIterator<Item = u32>) {
    for host in hosts {
        let keyspace = deployment.keyspace(host);
        keyspace.put("probe", "x", Quorum).await.unwrap_or_else(|why| panic!("{host}: {why}"));
        keyspace.get("probe", Quorum).await.unwrap_or_else(|why| panic!("{host}: {why}"));
    }
}

#[test]
#[ignore = "slow"]
fn a_replica_that_returns_after_hours_brings_no_deleted_key_back() {
    check(0..1, |world| async move {
        let shape = Shape { configure: |it| it.forget_after(secs(3_600)), ..Shape::new(3, 4) };
        let deployment = Deployment::start(&world, shape).await;
        deployment.keyspace(0).put_many([(1, "deleted"), (2, "kept")], All).await.expect("all");
        deployment.down([2], End::Leave).await;
        deployment.keyspace(0).delete(1, Quorum).await.expect("two of three");
        for _ in 0..2 {
            world.run_for(secs(1_900)).await;
        }
        assert_eq!(deployment.store(0).stats().tombstones, 0);
        for host in [3, 2] {
            deployment.up([host]).await;
            deployment.ready([host]).await;
        }
        world.run_for(secs(30)).await;
        for host in 0..4 {
            let found = deployment.keyspace(host).get_many([1, 2], Local).await.expect("local");
            assert_eq!(found, [None, Some("kept".into())], "host {host}");
        }
    });
}

/// The replicas that stay have missed the writes, and get them over a slow link.
#[test]
#[ignore = "slow"]
fn shrinking_loses_no_write_while_a_minority_is_behind() {
    for (from, to, behind) in [(3, 1, 1), (5, 3, 2)] {
        check(0..1, |world| async move {
            let deployment = Deployment::start(&world, Shape::new(from, from)).await;
            deployment.down(0..behind, End::Crash).await;
            write(&deployment, from - 1, 0..3_000).await;
            let quality = Quality { bandwidth: Some(500_000), ..Quality::default() };
            let (all, lagging) = ((0..from).collect(), (0..behind).collect());
            world.now_goes_wrong().fault(Fault::Link { from: all, to: lagging, quality });
            deployment.up(0..behind).await;
            world.run_for(secs(1)).await;
            for host in (to..from).rev() {
                deployment.store(host).retire().await.expect("others stay");
                deployment.down([host], End::Crash).await;
            }
            deployment.down(behind..to, End::Crash).await;
            let keyspace = deployment.keyspace(0);
            for part in 0..3 {
                let found = keyspace.get_many(part * 1_000..(part + 1) * 1_000, Quorum).await;
                assert_eq!(found.expect("a majority is live").iter().flatten().count(), 1_000);
            }
        });
    }
}

/// Hosts 0 and 1 have missed the writes, and get them over a slow link. Meanwhile other replicas
/// leave and are forgotten. A leave does not wait for the slow link.
#[test]
#[ignore = "slow"]
fn leaving_and_forgetting_loses_no_write_while_a_minority_is_behind() {
    check(0..1, |world| async move {
        let deployment = Deployment::start(&world, Shape::new(5, 5)).await;
        deployment.down(0..2, End::Crash).await;
        write(&deployment, 4, 0..3_000).await;
        let quality = Quality { bandwidth: Some(100_000), ..Quality::default() };
        let slow = Fault::Link { from: vec![2, 3, 4], to: vec![0, 1], quality };
        world.now_goes_wrong().lasting(secs(20)).fault(slow);
        deployment.up(0..2).await;
        for gone in [4, 3] {
            deployment.down([gone], End::Leave).await;
            for host in 0..gone {
                let is_live = || deployment.store(host).replicas().contains(&id(gone as usize));
                deployment.until(secs(30), "the leave is seen", || !is_live()).await;
                deployment.store(host).forget(id(gone as usize)).await.expect("it has left");
            }
        }
        deployment.down([2], End::Crash).await;
        if let Ok(found) = deployment.keyspace(0).get_many(2_000..3_000, Quorum).await {
            assert_eq!(found.iter().flatten().count(), 1_000);
        }
        deployment.up([2]).await;
        deployment.ready(0..3).await;
        assert_eq!(deployment.held(0), 3_000);
    });
}

#[test]
#[ignore = "slow"]
fn of_two_halves_that_start_apart_at_most_one_writes() {
    let cases = in_turn("odd hosts leave after", [0, 40, 80, 120].map(millis));
    check_cases(0..4, &cases, |world, gap| async move {
        let shape = Shape { configure: |it| it.replicas_at_least(3), ..Shape::new(4, 4) };
        let deployment = Deployment::start(&world, shape).await;
        // The halves will be hosts 0 and 1, and hosts 2 and 3. Alternate the leaves, so that each
        // half sees a replica of the other half leave.
        for host in [0, 2, 1, 3] {
            world.at(world.now() + gap * (host % 2)).leave(host);
        }
        deployment.until(secs(30), "all stop", || (0..4).all(|it| world.node(it).is_none())).await;
        deployment.split(&[0, 1], secs(60));
        deployment.up(0..4).await;
        world.run_for(secs(20)).await;
        let one = deployment.keyspace(0).put(1, "x", Quorum).await;
        let other = deployment.keyspace(2).put(1, "y", Quorum).await;
        assert!(one.is_err() || other.is_err(), "{one:?} {other:?}");
        world.run_for(secs(45)).await;
        deployment.ready(0..4).await;
        reads_and_writes(&deployment, 0..4).await;
    });
}

#[test]
#[ignore = "slow"]
fn each_quorum_counts_a_site_that_is_cut_off_after_a_restart() {
    check(0..1, |world| async move {
        let shape = Shape { site: two_sites, ..Shape::new(5, 5) };
        let deployment = Deployment::start(&world, shape).await;
        deployment.keyspace(0).put(1, "x", EachQuorum).await.expect("both sites are there");
        deployment.split(&[3, 4], secs(100));
        world.run_for(secs(30)).await;
        deployment.down([0], End::Crash).await;
        deployment.up([0]).await;
        deployment.ready([0]).await;
        deployment.keyspace(0).put(1, "y", EachQuorum).await.expect_err("one site is away");
        deployment.keyspace(0).put(1, "y", LocalQuorum).await.expect("this site is whole");
    });
}

#[test]
#[ignore = "slow"]
fn a_joining_replica_alone_in_its_site_is_no_local_quorum() {
    check(0..1, |world| async move {
        let shape = Shape { site: two_sites, ..Shape::new(3, 4) };
        let deployment = Deployment::start(&world, shape).await;
        write(&deployment, 0, 0..3_000).await;
        let narrow = Quality { bandwidth: Some(200_000), ..Quality::default() };
        world.now_goes_wrong().links(narrow);
        deployment.up([3]).await;
        world.run_for(secs(1)).await;
        deployment.keyspace(3).get(2_999, LocalQuorum).await.expect_err("it is still copying");
        deployment.ready([3]).await;
        assert!(deployment.keyspace(3).get(2_999, LocalQuorum).await.expect("it votes").is_some());
    });
}

#[test]
#[ignore = "slow"]
fn replicas_in_memory_write_as_soon_as_they_are_ready() {
    let cases = in_turn("replicas", [3, 5]);
    check_cases(0..2, &cases, |world, count| async move {
        let configure = |it: StoreExtension| it.purge_interval(secs(1)).purge_after(secs(2));
        let shape = Shape { configure, ..Shape::new(count, count) };
        let deployment = Deployment::start(&world, shape).await;
        deployment.keyspace(0).put(0, "kept", Quorum).await.expect("all are there");
        for host in 0..count {
            deployment.keyspace(host).delete(1 + u64::from(host), Quorum).await.expect("all");
            deployment.down([host], End::Leave).await;
            deployment.disks.lose(id(host as usize));
            world.run_for(secs(4)).await;
            deployment.up([host]).await;
            deployment.ready([host]).await;
            reads_and_writes(&deployment, 0..count).await;
        }
        assert!(deployment.keyspace(0).get(0, Quorum).await.expect("all are there").is_some());
    });
}

#[test]
#[ignore = "slow"]
fn a_deployment_of_five_rolls_three_times_with_new_ids() {
    check(0..1, |world| async move {
        let deployment = Deployment::start(&world, Shape::new(5, 20)).await;
        deployment.keyspace(0).put(1, "kept", Quorum).await.expect("all are there");
        for first in [0, 5, 10] {
            for old in [first..first + 2, first + 2..first + 4, first + 4..first + 5] {
                let new = old.start + 5..old.end + 5;
                deployment.up(new.clone()).await;
                deployment.ready(new.clone()).await;
                deployment.down(old, End::Leave).await;
                reads_and_writes(&deployment, new).await;
            }
        }
        assert_eq!(deployment.store(19).missing(), []);
        deployment.down([15, 16], End::Crash).await;
        assert!(deployment.keyspace(19).get(1, Quorum).await.expect("three of five").is_some());
    });
}

#[test]
#[ignore = "slow"]
fn replicas_that_die_while_they_copy_never_count() {
    check(0..1, |world| async move {
        let deployment = Deployment::start(&world, Shape::new(3, 6)).await;
        write(&deployment, 0, 0..3_000).await;
        let quality = Quality { bandwidth: Some(200_000), ..Quality::default() };
        world.now_goes_wrong().fault(Fault::Link {
            from: vec![0, 1, 2],
            to: vec![3, 4, 5],
            quality,
        });
        deployment.up(3..6).await;
        world.run_for(secs(3)).await;
        deployment.down(3..6, End::Crash).await;
        world.run_for(secs(30)).await;
        reads_and_writes(&deployment, 0..3).await;
        deployment.keyspace(0).put(1, "x", All).await.expect("three of three");
    });
}

#[test]
#[ignore = "slow"]
fn three_replicas_grow_to_seven_and_shrink_to_three_at_once() {
    check(0..3, |world| async move {
        let deployment = Deployment::start(&world, Shape::new(3, 7)).await;
        deployment.up(3..7).await;
        deployment.ready(3..7).await;
        deployment.down(3..7, End::Leave).await;
        reads_and_writes(&deployment, 0..3).await;
        deployment.down([2], End::Crash).await;
        reads_and_writes(&deployment, 0..2).await;
    });
}

/// No process runs for as long as `forget_after`, which is 30 s.
#[test]
#[ignore = "slow"]
fn a_dead_host_is_removed_although_the_others_restart_often() {
    check(0..1, |world| async move {
        let shape = Shape { configure: hurried, ..Shape::new(3, 3) };
        let deployment = Deployment::start(&world, shape).await;
        deployment.down([2], End::Crash).await;
        deployment.keyspace(0).delete(1, Quorum).await.expect("two of three");
        for _ in 0..5 {
            world.run_for(secs(10)).await;
            deployment.down(0..2, End::Crash).await;
            deployment.up(0..2).await;
            deployment.ready(0..2).await;
        }
        world.run_for(secs(5)).await;
        assert_eq!((deployment.state(0, 1), deployment.state(0, 2)), (Some(Ready), Some(Removed)));
        assert!(contents(&deployment.disks.of(id(0))).is_empty(), "the tombstone is purged");
    });
}

#[test]
#[ignore = "slow"]
fn a_returning_replica_receives_what_it_missed_once() {
    check(0..2, |world| async move {
        let deployment = Deployment::start(&world, Shape::new(5, 5)).await;
        write(&deployment, 0, 0..1_000).await;
        world.run_for(secs(1)).await;
        deployment.down([4], [End::Crash, End::Leave][world.choose(2) as usize]).await;
        write(&deployment, 0, 1_000..3_000).await;
        world.run_for(secs(30)).await;
        world.now_goes_wrong().links(Quality { bandwidth: Some(1_000_000), ..Quality::default() });
        deployment.up([4]).await;
        deployment.ready([4]).await;
        world.run_for(secs(20)).await;
        let (stats, missed) = (deployment.store(4).stats(), 2_000 * 1_008);
        println!("it missed {missed} bytes, and received {}", stats.bytes_in);
        assert!(stats.documents == 3_000 && stats.bytes_in * 2 <= missed * 3, "{stats:?}");
    });
}

#[test]
#[ignore = "slow"]
fn a_new_replica_copies_from_its_own_site() {
    check(0..3, |world| async move {
        let shape = Shape { site: two_sites, ..Shape::new(4, 5) };
        let deployment = Deployment::start(&world, shape).await;
        write(&deployment, 0, 0..1_000).await;
        world.run_for(secs(2)).await;
        let far = || (0..3).map(|host| deployment.store(host).stats().bytes_out).sum::<u64>();
        let before = far();
        deployment.up([4]).await;
        deployment.ready([4]).await;
        assert!(far() - before < 100_000, "{} bytes", far() - before);
        assert_eq!(deployment.held(4), 1_000);
    });
}

#[test]
#[ignore = "slow"]
fn all_replicas_but_the_last_retire_at_once() {
    check(0..4, |world| async move {
        let deployment = Deployment::start(&world, Shape::new(5, 5)).await;
        let retire = async |host| {
            deployment
                .keyspace(host)
                .put(u64::from(host), "only here", Local)
                .await
                .expect("local");
            deployment.store(host).retire().await
        };
        let results = join_all((0..5).map(retire)).await;
        let stayed: Vec<_> =
            (0..).zip(results).filter_map(|(at, it)| Some((at, it.err()?))).collect();
        let [(last, RetireError::Last)] = stayed[..] else { panic!("{stayed:?}") };
        assert_eq!((0..5).filter(|host| deployment.running(*host).is_some()).count(), 1);
        let found = deployment.keyspace(last).get_many(0..5, Quorum).await;
        assert_eq!(found.expect("it is the only voter").iter().flatten().count(), 5);
    });
}

#[test]
fn retiring_waits_for_a_majority_and_can_be_given_up() {
    check(0..1, |world| async move {
        let deployment = Deployment::start(&world, Shape::new(3, 3)).await;
        deployment.down([2], End::Crash).await;
        world.run_for(secs(20)).await;
        let store = deployment.store(0);
        let retired =
            async { panic!("two voters would be left, one dead: {:?}", store.retire().await) };
        or(retired, world.run_for(secs(30))).await;
        deployment.up([2]).await;
        world.run_for(secs(10)).await;
        assert_eq!(deployment.state(1, 0), Some(Ready));
        store.retire().await.expect("both others are live");
        assert_matches!(store.retire().await, Err(RetireError::Closed));
        deployment.down([0], End::Crash).await;
        deployment.up([0]).await;
        deployment.ready([0]).await;
    });
}

/// PROTOCOL.md §6.8.7.
#[test]
#[ignore = "slow"]
fn two_stores_that_were_founded_apart_merge_and_lose_nothing() {
    check(0..2, |world| async move {
        let shape = Shape { configure: hurried, ..Shape::new(3, 5) };
        let deployment = Deployment::start(&world, shape).await;
        deployment.split(&[3], secs(30));
        deployment.up([3]).await;
        deployment.ready([3]).await;
        for host in [3, 0] {
            deployment.keyspace(host).put(u64::from(host), "kept", Quorum).await.expect("a store");
            deployment.keyspace(host).delete(9, Quorum).await.expect("a store");
        }
        world.run_for(secs(80)).await;
        for host in 0..4 {
            assert_eq!((deployment.state(host, 3), deployment.held(host)), (Some(Ready), 2));
        }
    });
}

/// `forget` is not called on the other live voters. They must still catch up under each new roster.
#[test]
#[ignore = "slow"]
fn forgetting_a_majority_on_one_replica_brings_quorum_back() {
    for (count, live) in [(5, 2), (7, 3), (4, 2), (3, 1)] {
        check(0..1, |world| async move {
            let deployment = Deployment::start(&world, Shape::new(count, count)).await;
            deployment.keyspace(0).put(1, "kept", All).await.expect("all are there");
            deployment.down(live..count, End::Crash).await;
            let store = deployment.store(0);
            let are_dead = || store.missing().len() == (count - live) as usize;
            deployment.until(secs(120), "the deaths are seen", are_dead).await;
            world.run_for(secs(10)).await;
            for missing in store.missing() {
                store.forget(missing).await.expect("it is dead");
            }
            assert_eq!(store.missing(), []);
            assert!(deployment.keyspace(0).get(1, Quorum).await.expect("all are live").is_some());
        });
    }
}

#[test]
#[ignore = "slow"]
fn leavers_wait_for_replicas_that_are_joining() {
    check(0..4, |world| async move {
        let deployment = Deployment::start(&world, Shape::new(3, 6)).await;
        write(&deployment, 0, 0..100).await;
        deployment.up(3..6).await;
        let are_seen = || (0..3).all(|host| deployment.store(host).replicas().len() == 5);
        deployment.until(secs(10), "the new replicas are seen", are_seen).await;
        deployment.down(0..3, End::Leave).await;
        deployment.ready(3..6).await;
        let found = deployment.keyspace(5).get_many(0..100, Quorum).await;
        assert_eq!(found.expect("three of three").iter().flatten().count(), 100);
    });
}
