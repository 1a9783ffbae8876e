//! Replicas that leave, die and are forgotten (PROTOCOL.md §6.8.4, §6.8.6).

use std::assert_matches;

use chinwag::Consistency::{All, Quorum};
use chinwag_sim::{check, secs};
use chinwag_store::ReplicaState::{Away, Left, Ready, Removed};
use chinwag_store::{ForgetError, Storage, WriteError};
use chinwag_tests::cases::{case, check_cases};

use crate::cluster::quick;
use crate::deployment::{Deployment, End, id_of};

#[test]
fn the_last_replica_of_a_shutdown_is_no_quorum() {
    check(0..2, |world| async move {
        let deployment = Deployment::with_idle(&world, 3, 3, |it| it).await;
        let (store, keyspace) = (deployment.store(2), deployment.keyspace(2));
        deployment.stop(0, End::Leave, None).await;
        deployment.sees(2, 1).await;
        keyspace.put(1, "by two", Quorum).await.expect("two are left");
        deployment.stop(1, End::Leave, None).await;
        world.run_for(secs(5)).await;
        let refused = keyspace.put(2, "alone", Quorum).await.expect_err("one of three");
        assert_matches!(refused, WriteError::Select(_), "{refused}");
        assert!(refused.to_string().contains("`Store::forget`"), "{refused}");
        assert_eq!(store.missing(), [id_of(0), id_of(1)]);
        assert!(store.roster().into_values().eq([Left, Left, Ready]));

        // The voters that left still count after a restart. Only `forget` removes them.
        deployment.stop(2, End::Crash, Some(secs(1))).await;
        world.run_for(secs(8)).await;
        deployment.keyspace(2).put(2, "alone", Quorum).await.expect_err("one of three");
        for missing in deployment.store(2).missing() {
            deployment.keyspace(2).put(2, "alone", Quorum).await.expect_err("a voter is missing");
            deployment.store(2).forget(missing).await.expect("it has left");
        }
        deployment.keyspace(2).put(2, "alone", Quorum).await.expect("it is all there is");
        assert!(deployment.store(2).is_ready());
    });
}

#[test]
#[ignore = "slow"]
fn replicas_that_died_over_the_years_do_not_count() {
    check(0..1, |world| async move {
        let deployment =
            Deployment::with_idle(&world, 6, 3, |it| quick(it).forget_after(secs(10))).await;
        deployment.keyspace(0).put_many([(1, "kept"), (2, "deleted")], All).await.expect("all");
        for host in 0..3 {
            deployment.stop(host, End::Crash, None).await;
            deployment.sees(host + 1, 1).await;
            deployment.add(host + 3).await;
            deployment.caught_up(host + 3).await;
            world.run_for(secs(15)).await;
        }
        assert!(
            deployment
                .store(5)
                .roster()
                .into_values()
                .eq([Removed, Removed, Removed, Ready, Ready, Ready])
        );
        deployment.keyspace(5).delete(2, All).await.expect("three of three");
        deployment
            .until(secs(10), "it is purged", || deployment.store(5).stats().tombstones == 0)
            .await;
        deployment.stop(3, End::Crash, None).await;
        assert!(deployment.keyspace(5).get(1, Quorum).await.expect("two of three").is_some());
    });
}

/// Host 5 replaces host 1. Host 0 is down either while host 1 leaves, or while host 5 catches up.
#[test]
#[ignore = "slow"]
fn a_replica_that_misses_a_replacement_learns_of_it_at_once() {
    for misses_leave in [true, false] {
        check(0..2, |world| async move {
            let deployment = Deployment::with_idle(&world, 6, 5, |it| it).await;
            if misses_leave {
                deployment.stop(0, End::Crash, Some(secs(4))).await;
            }
            deployment.stop(1, End::Leave, None).await;
            world.run_for(secs(1)).await;
            if !misses_leave {
                deployment.stop(0, End::Crash, Some(secs(3))).await;
            }
            deployment.add(5).await;
            for host in [5, 0] {
                deployment.caught_up(host).await;
            }
            world.run_for(secs(1)).await;
            for host in [0, 2, 3, 4, 5] {
                assert_eq!(deployment.store(host).roster()[&id_of(1)], Removed, "at host {host}");
            }
        });
    }
}

#[test]
#[ignore = "slow"]
fn hosts_are_replaced_in_quick_succession() {
    let cases = [
        case("the old host leaves first", [0], true),
        case("the new host joins first", [1], false),
    ];
    check_cases(0..2, &cases, |world, leaves_first| async move {
        let deployment = Deployment::with_idle(&world, 8, 3, |it| it).await;
        deployment.keyspace(0).put(1, "kept", Quorum).await.expect("all are there");
        for host in 0..5 {
            let leave = async || {
                deployment.stop(host, End::Leave, None).await;
                world.run_for(secs(1)).await;
            };
            let add = async || {
                deployment.add(host + 3).await;
                deployment.caught_up(host + 3).await;
            };
            if leaves_first {
                (leave().await, add().await)
            } else {
                (add().await, leave().await)
            };
            for at in host + 1..=host + 3 {
                deployment.keyspace(at).put(2, "x", Quorum).await.expect("three are live");
            }
        }
        deployment.stop(5, End::Crash, None).await;
        for at in [6, 7] {
            assert!(deployment.keyspace(at).get(1, Quorum).await.expect("two of three").is_some());
        }
    });
}

#[test]
#[ignore = "slow"]
fn a_forgotten_replica_counts_nowhere_until_it_is_back() {
    check(0..1, |world| async move {
        let deployment = Deployment::with_idle(&world, 3, 3, quick).await;
        let store = deployment.store(0);
        for host in [0, 1] {
            assert_matches!(store.forget(id_of(host)).await, Err(ForgetError::Live(_)));
        }
        assert_matches!(store.forget(99).await, Err(ForgetError::Unknown(_)));
        deployment.stop(2, End::Crash, Some(secs(30))).await;
        deployment.sees(0, 1).await;
        assert_eq!(store.roster()[&id_of(2)], Away);
        deployment.keyspace(0).delete(1, All).await.expect_err("one is away");
        for _twice in 0..2 {
            store.forget(id_of(2)).await.expect("it is away");
        }
        deployment.keyspace(0).delete(1, All).await.expect("two of two");
        let follows = || deployment.store(1).roster()[&id_of(2)] == Removed;
        deployment.until(secs(5), "the other one follows", follows).await;
        deployment.until(secs(5), "it is purged", || store.stats().tombstones == 0).await;
        deployment.caught_up(2).await;
        deployment.stop(2, End::Crash, None).await;
        deployment.sees(0, 1).await;
        assert_eq!(store.missing(), [id_of(2)]);
        store.clone().close().await;
        assert_matches!(store.forget(id_of(2)).await, Err(ForgetError::Closed));
    });
}

/// The mark `roster`, with the flags of each replica last.
#[derive(rkyv::Archive, rkyv::Serialize, Default)]
struct Roster {
    members: Vec<(u64, u64, u64, u8)>,
    rest: (u64, u64),
    own: (u64, u64),
    cleansed: u64,
    floor: u64,
}

/// The test saves a roster with two leaves, as a release without removals writes it.
#[test]
fn the_leavers_of_an_upgraded_roster_are_removed() {
    let cases =
        [case("the first upgrade", [0], false), case("an upgrade after a rollback", [1], true)];
    check_cases(0..2, &cases, |world, has_run| async move {
        let deployment = Deployment::with_idle(&world, 1, 0, |it| it).await;
        if has_run {
            deployment.add(0).await.close().await;
        }
        let roster = Roster { members: vec![(7, 0, 0, 1), (8, 0, 0, 1)], ..Roster::default() };
        let mark = rkyv::to_bytes::<rkyv::rancor::Error>(&roster).expect("numbers").to_vec();
        deployment.disks.of(id_of(0)).save_mark("roster", mark.into()).await.expect("infallible");
        deployment.fill(0, "k", 1, 1).await;
        deployment.add(0).await;
        assert!(deployment.caught_up(0).await.roster().into_values().eq([Ready, Removed, Removed]));
        assert!(deployment.keyspace(0).get(0, Quorum).await.expect("it is all there is").is_some());
    });
}
