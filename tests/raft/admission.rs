//! Replicas with empty logs: new groups, late starters and lost disks.

use std::sync::atomic::Ordering::SeqCst;

use chinwag::Node;
use chinwag_openraft::{RedbLog, Replicated, Settings};
use chinwag_sim::{check, millis, secs};
use chinwag_tests::cases::{case, check_cases, in_turn};

use crate::group::{Group, VOTERS, drop_entries, id, limit_batches, restart_empty};
use crate::machine::{Map, put};

#[test]
#[ignore = "slow"]
fn a_follower_and_then_the_leader_catch_up_after_losing_their_disks() {
    let cases = [case("from a snapshot", [0], 5), case("from the log", [1], 5_000)];
    check_cases(0..2, &cases, |world, snapshot_every| async move {
        let settings = Settings::default().snapshot_every(snapshot_every);
        let group = Group::start(&world, 3, settings).await;
        let [leader, one, other] = group.hosts().await;
        for key in 0..8 {
            group.on(other).write(put(&key.to_string(), "kept")).await.expect("written");
        }
        for host in [one, leader] {
            restart_empty(&world, host).await;
            world.run_for(secs(3)).await;
            assert_eq!(group.map(host).get("0").as_deref(), Some("kept"));
        }
        world.now_goes_wrong().kill(other);
        world.run_for(secs(1)).await;
        group.on(one).write(put("a", "1")).await.expect("both of them vote again");
    });
}

/// The write is on the leader and on one follower. That follower loses its disk and the leader is
/// killed, so neither running replica has the write.
#[test]
#[ignore = "slow"]
fn a_replica_that_has_lost_its_disk_elects_no_leader_that_lacks_a_write() {
    check(0..2, |world| async move {
        let (group, [leader, emptied, late]) = Group::formed(&world).await;
        world.now_goes_wrong().kill(late);
        world.run_for(millis(10)).await;
        group.on(leader).write(put("a", "1")).await.expect("two of three");
        world.now_goes_wrong().kill(leader);
        restart_empty(&world, emptied).await;
        world.start(late).await;
        world.run_for(secs(1)).await;
        let refused = group.on(late).read("a".into()).await.expect_err("it would miss the write");
        assert!(refused.message.contains("since its own is empty; 1 did"), "{refused}");
        world.start(leader).await;
        let read = group.on(late).timeout(secs(30)).read("a".into()).await;
        assert_eq!(read.expect("all are back").as_deref(), Some("1"));
    });
}

/// Only the leader and one follower have a write. That follower loses its disk, and is admitted
/// again just before the leader dies, but has copied nothing yet.
#[test]
#[ignore = "slow"]
fn an_admitted_replica_elects_no_leader_below_its_floor() {
    check(0..1, |world| async move {
        let (group, [leader, emptied, late]) = Group::formed(&world).await;
        world.now_goes_wrong().partition([leader], [late]);
        group.on(leader).write(put("a", "1")).await.expect("two of three");
        restart_empty(&world, emptied).await;
        drop_entries(&world, leader, emptied);
        world.run_for(secs(2)).await;
        world.now_goes_wrong().kill(leader);
        world.run_for(secs(1)).await;
        assert_eq!(group.map(emptied).get("a"), None, "it has copied already");
        let refused = group.on(late).read("a".into()).await.expect_err("it would miss the write");
        assert!(!refused.message.contains("waits for"), "it was not admitted: {refused}");
    });
}

/// Only the old leader has the entry that begins to remove a voter. The others elect a leader and
/// take a write. Then one of them loses its disk, and reaches only the old leader.
#[test]
#[ignore = "slow"]
fn an_uncommitted_change_of_one_voter_admits_no_replica_that_has_lost_a_write() {
    check(0..1, |world| async move {
        let (group, [old, emptied, removed]) = Group::formed(&world).await;
        // A change first commits an entry for its new replicas, even if it has none.
        let limit = |host| limit_batches(&world.node(host).expect("it runs"), 1);
        let limits = [emptied, removed].map(limit);
        let changed = group.on(old).timeout(secs(1)).set_voters([id(old), id(emptied)]).await;
        assert!(changed.expect_err("no follower gets the entry").may_have_run());

        world.now_goes_wrong().lasting(secs(4)).partition([old], [emptied, removed]);
        world.run_for(secs(1)).await;
        limits.iter().for_each(|remaining| remaining.store(u32::MAX, SeqCst));
        world.run_for(secs(2)).await;
        group.on(removed).timeout(millis(500)).write(put("a", "1")).await.expect("two of three");

        world.now_goes_wrong().kill(removed);
        restart_empty(&world, emptied).await;
        let read = group.on(old).timeout(secs(15)).read("a".into()).await;
        read.expect_err("it would miss the write");

        world.start(removed).await;
        let read = group.on(old).timeout(secs(30)).read("a".into()).await;
        assert_eq!(read.expect("all are back").as_deref(), Some("1"));
    });
}

#[test]
#[ignore = "slow"]
fn the_voters_found_the_group_in_any_order_once_all_have_started() {
    let cases =
        in_turn("order", [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]]);
    check_cases(0..6, &cases, |world, [first, second, last]| async move {
        let nodes = world.cluster(3, |_: &Node| Ok::<(), String>(())).await;
        let start = async |host: usize| {
            let log = RedbLog::in_memory();
            Replicated::start(&nodes[host], VOTERS, log, Map::default()).await.expect("it starts")
        };
        let handle = start(first).await;
        start(second).await;

        let early = handle.timeout(secs(5)).write(put("a", "1")).await.expect_err("two of three");
        let missing = format!("the voters {{{}}} to start", last + 1);
        assert!(!early.may_have_run() && early.message.contains(&missing), "{early}");
        let reason = nodes[second].ready(millis(1)).await.expect_err("no group").to_string();
        assert!(reason.contains(&missing), "{reason}");

        start(last).await;
        handle.timeout(secs(2)).write(put("a", "1")).await.expect("all have started");
    });
}

#[test]
#[ignore = "slow"]
fn a_group_outlives_a_leader_that_is_killed_at_its_first_write() {
    check(0..4, |world| async move {
        let nodes = world.cluster(3, |_: &Node| Ok::<(), String>(())).await;
        let mut handles = Vec::new();
        for node in &nodes {
            world.run_for(millis(world.choose(3_000).into())).await;
            let started = Replicated::start(node, VOTERS, RedbLog::in_memory(), Map::default());
            handles.push(started.await.expect("starts"));
        }
        world.run_for(millis(20)).await;
        handles[0].write(put("a", "1")).await.expect("written");
        let leader = crate::group::host(handles[0].report().await.expect("a leader").leader);
        world.now_goes_wrong().kill(leader);
        world.run_for(millis(10)).await;
        let read = handles[(leader as usize + 1) % 3].read("a".into()).await;
        assert_eq!(read.expect("two of three").as_deref(), Some("1"));
    });
}

#[test]
fn replicas_that_may_not_found_a_group_wait_for_the_existing_one() {
    check(0..1, |world| async move {
        let nodes = world.cluster(2, |_: &Node| Ok::<(), String>(())).await;
        let start = |host: usize, settings| {
            Replicated::start_with(
                &nodes[host],
                VOTERS,
                RedbLog::in_memory(),
                Map::default(),
                settings,
            )
        };
        start(0, Settings::default().may_found(false)).await.expect("starts");
        let handle = start(1, Settings::default()).await.expect("starts");
        let refused = handle.timeout(secs(4)).report().await.expect_err("no group");
        assert!(refused.message.contains("`may_found` is off"), "{refused}");
        assert!(refused.message.contains("node 1 may not found one"), "{refused}");
    });
}

#[test]
fn voters_that_name_different_groups_found_none_and_say_so() {
    check(0..1, |world| async move {
        let nodes = world.cluster(2, |_: &Node| Ok::<(), String>(())).await;
        let start = |host: usize, voters: Vec<u64>| {
            Replicated::start(&nodes[host], voters, RedbLog::in_memory(), Map::default())
        };
        let handle = start(0, vec![1, 2]).await.expect("starts");
        start(1, vec![1, 2, 3]).await.expect("starts");
        let refused = handle.timeout(secs(5)).report().await.expect_err("no group");
        assert!(refused.message.contains("voters {1, 2}, and not {1, 2, 3}"), "{refused}");
    });
}
