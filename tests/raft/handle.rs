//! `Replicated`: where it works, what it refuses, and how its replica ends.

use std::assert_matches;
use std::pin::pin;
use std::task::{Context, Waker};
use std::time::Duration;

use chinwag::{Code, Guest, Node};
use chinwag_openraft::{RedbLog, ReplicaError, Replicated, Settings};
use chinwag_sim::fault::DiskFault;
use chinwag_sim::{check, millis, secs};
use chinwag_tests::cases::{check_cases, in_turn};
use futures_util::future::join_all;

use crate::group::{FILE, Group, VOTERS};
use crate::machine::{Command, Map, Route, put};

#[test]
fn nodes_that_do_not_vote_and_guests_write_and_read() {
    check(0..1, |world| async move {
        let group = Group::start(&world, 4, Settings::default()).await;
        let node = world.node(3).expect("it runs");
        let guest = Guest::builder([node.advertised_addr().to_string()]);
        let guest = guest.connect_on(world.runtime(3)).await.expect("connects");
        // The client is given a wrong list of voters, and the guest an empty one.
        let handles =
            [group.on(3), Replicated::client(&node, [9]), Replicated::guest(&guest, [0_u64; 0])];
        let mut earlier = None;
        for (handle, value) in handles.iter().zip(["1", "2", "3"]) {
            assert_eq!(handle.write(put("a", value)).await.expect("written"), earlier);
            earlier = handle.read("a".into()).await.expect("read");
            assert_eq!(earlier.as_deref(), Some(value));
        }
        assert_eq!(group.map(3).get("a"), None, "only voters hold a copy");
    });
}

#[test]
#[ignore = "slow"]
fn all_voters_are_replaced_while_a_client_writes() {
    check(0..2, |world| async move {
        let group = Group::start(&world, 5, Settings::default()).await;
        group.on(0).write(put("a", "1")).await.expect("written");
        world.run_for(secs(1)).await;
        let missing = group.on(0).timeout(secs(2)).set_voters([1, 2, 9]).await.expect_err("no 9");
        assert!(!missing.may_have_run() && missing.message.contains("{9}"), "{missing}");
        let none = group.on(0).set_voters([0_u64; 0]).await.expect_err("no voter");
        assert!(none.message.contains("at least one voter"), "{none}");
        let report = group.on(0).report().await.expect("a leader");
        assert!(report.voters.iter().eq(&VOTERS) && report.behind.keys().eq(&VOTERS), "{report:?}");

        let writer = group.writer(3, millis(100));
        group.on(1).set_voters([4, 5]).await.expect("changed");
        writer.assert_undisturbed(&world).await;
        for host in 0..3 {
            group.on(host).stop().await;
        }
        let client = Replicated::<Map>::client(&world.node(0).expect("it runs"), VOTERS);
        group.on(4).timeout(millis(100)).report().await.expect("its own log names the voters");
        client.timeout(secs(1)).report().await.expect("it soon asks other members");
        (0..3).for_each(|host| world.now_goes_wrong().kill(host));
        world.restart(4).await;
        world.run_for(secs(1)).await;
        assert_eq!(group.on(4).read("a".into()).await.expect("read").as_deref(), Some("1"));
        assert!(group.on(4).report().await.expect("a leader").voters.iter().eq(&[4, 5]));
    });
}

#[test]
#[ignore = "slow"]
fn a_command_that_would_not_reach_the_followers_is_refused() {
    check(0..1, |world| async move {
        let (group, [leader, one, _]) = Group::formed(&world).await;
        let route = Route::To { addr: ([10, 0, 0, 1], 80).into() };
        group.on(one).write(Command::Route(route)).await.expect("CBOR carries it");
        let mut refused = 0;
        for host in [leader, one] {
            let lossy = group.on(host).write(Command::Lossy { field: 1 }).await.expect_err("lossy");
            assert!(!lossy.may_have_run() && lossy.message.contains("field"), "{lossy}");
        }
        // Binary search for the greatest nesting depth that is accepted.
        let (mut accepted, mut too_deep) = (0, 300);
        while accepted + 1 < too_deep {
            let depth = (accepted + too_deep) / 2;
            let nest = |inner, _| Command::Nested(Some(Box::new(inner)));
            match group.on(one).write((0..depth).fold(Command::Nested(None), nest)).await {
                Ok(_) => accepted = depth,
                Err(status) => {
                    assert!(!status.may_have_run(), "at a depth of {depth}: {status}");
                    (too_deep, refused) = (depth, refused + 1);
                }
            }
        }
        assert!(accepted > 20 && refused > 0, "{accepted}");
        let large = group.on(one).write(put("a", &"x".repeat(17 << 20))).await.expect_err("large");
        assert!(large.code == Code::TooLarge && !large.may_have_run(), "{large}");
        group.on(one).write(put("a", "1")).await.expect("the group goes on");
        world.run_for(secs(1)).await;
        assert_eq!(group.map(one).get("route").as_deref(), Some("10.0.0.1:80"));
    });
}

#[test]
fn a_replica_whose_disk_is_full_says_so_and_the_others_go_on() {
    check(0..1, |world| async move {
        let (group, [leader, one, _]) = Group::formed(&world).await;
        world.now_goes_wrong().disk(leader, DiskFault::Full);
        world.run_for(millis(1)).await;
        let _may_fail = group.on(one).write(put("a", &"x".repeat(100_000))).await;
        let end = group.on(leader).stopped().await.to_string();
        assert!(end.contains(FILE) && end.contains("disk is full"), "{end}");
        let stopped = world.now();
        group.on(leader).write(put("b", "1")).await.expect("the handle finds the next leader");
        assert!(world.now() - stopped < millis(200), "{:?}", world.now() - stopped);
        let report = group.on(one).report().await.expect("a leader");
        assert!(report.ready.len() == 2 && !report.ready.contains(&(u64::from(leader) + 1)));
    });
}

#[test]
fn a_replica_stops_and_starts_again_on_its_node() {
    check(0..1, |world| async move {
        let (group, [leader, host, _]) = Group::formed(&world).await;
        let node = world.node(host).expect("it runs");
        let open = |host| RedbLog::open_simulated(&world.disk(host), FILE);
        let start = |log, map, settings| Replicated::start_with(&node, VOTERS, log, map, settings);
        let refusal =
            async |log, settings| start(log, Map::default(), settings).await.expect_err("no");

        assert!(open(host).expect_err("it is open").to_string().contains("in use"));
        let twice = refusal(RedbLog::in_memory(), Settings::default()).await;
        assert_matches!(twice, ReplicaError::Service(_), "{twice}");
        let invalid = Settings::default().election_timeout(Duration::ZERO);
        assert!(
            refusal(RedbLog::in_memory(), invalid).await.to_string().contains("election_timeout")
        );

        group.on(host).stop().await;
        assert_matches!(group.on(host).stopped().await, ReplicaError::Stopped);
        group.on(host).write(put("a", "1")).await.expect("two of three");
        group.on(leader).stop().await;
        let foreign = refusal(open(leader).expect("closed"), Settings::default()).await;
        assert_matches!(foreign, ReplicaError::OtherOwner { .. }, "{foreign}");

        let dropped = start(open(host).expect("closed"), Map::default(), Settings::default());
        assert!(pin!(dropped).poll(&mut Context::from_waker(Waker::noop())).is_pending());
        world.run_for(millis(10)).await;

        let map = Map::default();
        let again = start(open(host).expect("closed"), map.clone(), Settings::default()).await;
        let again = again.expect("the name is free");
        again.write(put("b", "2")).await.expect("two of three");
        world.run_for(secs(1)).await;
        assert_eq!(map.get("a").as_deref(), Some("1"));
        // This fails if a task of the replica outlives its node.
        world.shut_down(host).await;
        assert_matches!(again.stopped().await, ReplicaError::Stopped);
        assert!(!again.write(put("c", "3")).await.expect_err("ended").may_have_run());
    });
}

/// This test uses real sockets, because the simulator fails a test at any panic.
#[tokio::test]
async fn a_panic_fails_a_read_and_stops_a_replica_that_applies() {
    let node = chinwag_tokio::Node::builder(1, ([127, 0, 0, 1], 0).into()).start().await;
    let node: Node = node.expect("starts").into();
    let handle = Replicated::start(&node, [1], RedbLog::in_memory(), Map::default()).await;
    let handle = handle.expect("starts").timeout(secs(60));
    let batch = join_all(["a", "panic", "b"].map(|key| handle.read(key.into()))).await;
    assert_matches!(batch[..], [Ok(None), Err(_), Ok(None)], "{batch:?}");
    let read = batch[1].as_ref().expect_err("it panics");
    assert!(read.message.contains("`StateMachine::query` has panicked: a planted"), "{read}");
    let in_task = handle.clone();
    let written = tokio::spawn(async move { in_task.write(put("a", "1")).await }).await;
    written.expect("no panic").expect("the replica goes on");
    assert!(handle.write(Command::Panic).await.expect_err("it panics").may_have_run());
    let end = handle.stopped().await.to_string();
    assert!(end.contains("`StateMachine::apply` has panicked: a planted"), "{end}");
}

/// §5.15.8.
#[test]
#[ignore = "slow"]
fn a_guest_that_follows_the_minority_of_a_partition_reaches_the_majority() {
    // Members without a vote can make the minority's side the larger one.
    let cases = in_turn("nodes", 5..=7_u32);

    check_cases(0..3, &cases, |world, count| async move {
        world.spare_hosts(1);
        let (voters, disks) = ([1, 2, 3, 4, 5], world.clone());
        let boot = move |node: Node| {
            let disk = disks.disk_of(&node);
            async move {
                let log = RedbLog::open_simulated(&disk, FILE).expect("it opens");
                Replicated::start(&node, voters, log, Map::default()).await
            }
        };
        let (nodes, _) = world.cluster_of(count as usize, boot).await;
        let guest = Guest::builder_at([nodes[0].advertised_addr()]);
        let guest = guest.connect_on(world.runtime(count)).await.expect("connects");
        let map = Replicated::<Map>::guest(&guest, voters);
        map.write(put("a", "1")).await.expect("written");
        world.now_goes_wrong().partition((0..2).chain(5..count), [2, 3, 4]);
        world.run_for(secs(20)).await;
        assert_eq!(nodes[0].members().live(), count as usize - 3);
        assert_eq!(map.write(put("a", "2")).await.expect("three of five"), Some("1".into()));
    });
}
