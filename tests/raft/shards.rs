//! Numbered groups of one state machine.

mod leaders;
mod loading;
mod many;
mod moves;

use std::assert_matches;

use chinwag::extension::NodeExt;
use chinwag::monitoring::Health;
use chinwag::server::Role;
use chinwag::{Guest, Node};
use chinwag_openraft::{Once, RedbLog, ReplicaError, Replicated, Settings};
use chinwag_sim::fault::DiskFault;
use chinwag_sim::{World, check, millis, secs};
use chinwag_tests::cases::{case, check_cases, in_turn};
use chinwag_tests::wait::{holds_by, until};

use crate::founding::nodes;
use crate::group::{Refuse, VOTERS, is_ready, throttle};
use crate::machine::{Command, Map, put};

pub(crate) const NO_VOTERS: [u64; 0] = [];

fn node(world: &World, host: u32) -> Node {
    world.node(host).expect("it runs")
}

fn open(world: &World, host: u32, name: impl std::fmt::Display) -> RedbLog {
    RedbLog::open_simulated(&world.disk(host), format!("data/{name}")).expect("it opens")
}

/// Starts a replica of `shard` on `log`. Without `voters`, it joins.
async fn start_on(node: &Node, shard: u64, voters: &[u64], log: RedbLog) -> Replicated<Map> {
    let settings = Settings::default().shard(shard).may_found(!voters.is_empty());
    let started = Replicated::start_with(node, voters.to_vec(), log, Map::default(), settings);
    started.await.expect("it starts")
}

async fn start(world: &World, host: u32, shard: u64, voters: &[u64]) -> Replicated<Map> {
    start_on(&node(world, host), shard, voters, open(world, host, shard)).await
}

#[test]
fn each_write_reaches_its_own_shard_or_none() {
    check(0..1, |world| async move {
        nodes(&world, 2).await;
        let first = node(&world, 0);
        let plain = Replicated::start(&first, [1], RedbLog::in_memory(), Map::default());
        let plain = plain.await.expect("it starts");
        let groups = [plain, start(&world, 0, 0, &[1]).await, start(&world, 1, 7, &[2]).await];
        for (group, value) in groups.iter().zip(["plain", "0", "7"]) {
            assert_eq!(group.write(put("a", value)).await.expect("written"), None);
        }
        let guest = Guest::builder([first.advertised_addr().to_string()]);
        let guest = guest.connect_on(world.runtime(1)).await.expect("connects");
        for client in [Replicated::guest(&guest, NO_VOTERS), groups[0].clone()] {
            for (group, value) in
                [(&client, "plain"), (&client.shard(0), "0"), (&client.shard(7), "7")]
            {
                assert_eq!(group.read("a".into()).await.expect("read").as_deref(), Some(value));
            }
        }

        // The handle remembers node 1 as the leader, and sends it a write after its replica stops.
        groups[1].write(put("b", "0")).await.expect("written");
        groups[1].stop().await;
        let stray = groups[1].timeout(millis(300)).write(put("a", "stray")).await;
        let stray = stray.expect_err("no replica");
        assert!(!stray.may_have_run() && stray.message.contains("map shard 0"), "{stray}");
        // Writes to shards must use the service `map shards`.
        let writes = |name| first.stats().method(Role::Inbound, name, "write").map(|it| it.calls);
        assert_eq!(["map", "map shards"].map(writes), [Some(1), Some(3)]);
    });
}

/// The service decodes commands as those of its first state machine.
#[test]
fn a_shard_of_another_type_with_the_same_name_is_refused() {
    check(0..1, |world| async move {
        nodes(&world, 1).await;
        let node = node(&world, 0);
        let first = start(&world, 0, 1, &[1]).await;
        let log = open(&world, 0, "2");
        let state = Once::new(Map::default());
        let second = Replicated::start_with(&node, [1], log, state, Settings::default().shard(2));
        let refusal = second.await.expect_err("the name is taken");
        assert_matches!(refusal, ReplicaError::Service(_), "{refusal}");
        first.write(put("a", "1")).await.expect("the first one goes on");
    });
}

#[test]
fn the_files_of_one_shard_are_refused_by_any_other_group() {
    check(0..1, |world| async move {
        nodes(&world, 1).await;
        let (node, disk, plain) = (node(&world, 0), world.disk(0), Settings::default());
        let try_start = |name, settings| {
            Replicated::start_with(&node, [1], open(&world, 0, name), Map::default(), settings)
        };
        let shard = start(&world, 0, 1, &[1]).await;
        let twice = try_start("new", plain.shard(1)).await.expect_err("it runs");
        assert!(twice.to_string().contains("runs shard 1 of \"map\" already"), "{twice}");
        shard.write(put("a", "1")).await.expect("written");
        shard.backup("data/backup").await.expect("saved");
        shard.stop().await;
        let end =
            Replicated::recover_simulated(&disk, "data/backup", "data/to", 1, Map::default(), 1);
        assert_eq!(end.await.expect("recovered").shard, Some(1));
        try_start("plain", plain).await.expect("it starts").stop().await;

        for (name, settings, owner) in [
            ("1", plain.shard(11), "map shard 1"),
            ("1", plain, "map shard 1"),
            ("to", plain.shard(2), "map shard 1"),
            ("plain", plain.shard(0), "map"),
        ] {
            let end = try_start(name, settings).await.expect_err("another's file");
            assert_matches!(&end, ReplicaError::OtherOwner { group, .. } if group == owner);
        }
        let recovered = try_start("to", plain.shard(1)).await.expect("it starts");
        assert_eq!(recovered.read("a".into()).await.expect("read").as_deref(), Some("1"));
    });
}

#[test]
fn a_shard_has_its_own_condition_and_metrics_until_it_is_stopped() {
    check(0..1, |world| async move {
        nodes(&world, 1).await;
        let node = node(&world, 0);
        let failing = start(&world, 0, 1, &[1]).await;
        let well = start_on(&node, 2, &[1], RedbLog::in_memory()).await;
        let waiting = start_on(&node, 3, &[1, 9], RedbLog::in_memory()).await;
        world.run_for(secs(1)).await;
        let page = || {
            let mut page = String::new();
            node.stats().to_openmetrics(&mut page);
            page
        };
        for line in [
            "chinwag_raft_replicas 3",
            r#"chinwag_raft_group_leading{group="map",shard="1"} 1"#,
            r#"chinwag_raft_group_leaderless{group="map",shard="2"} 0"#,
            r#"chinwag_raft_group_leaderless{group="map",shard="3"} 1"#,
            r#"chinwag_condition_ready{condition="raft map shard 2"} 1"#,
            r#"chinwag_condition_ready{condition="raft map shard 3"} 0"#,
        ] {
            assert!(page().contains(line), "{line}");
        }

        world.now_goes_wrong().disk(0, DiskFault::Failing);
        world.run_for(millis(1)).await;
        failing.write(put("a", "1")).await.expect_err("its disk fails");
        failing.stopped().await;
        assert_eq!(node.health(), Health::Failed);
        well.write(put("a", "1")).await.expect("the others go on");
        for shard in [failing, well, waiting] {
            shard.stop().await;
        }
        assert!(is_ready(&world, 0) && !page().contains("shard=") && !page().contains("raft map"));
    });
}

/// The shard is moved off host 2 while its replica runs, and off host 1 while its replica is down.
#[test]
#[ignore = "slow"]
fn a_shard_that_was_moved_away_leaves_its_node_ready() {
    let cases = in_turn("shard", 0..3);
    check_cases(0..3, &cases, |world, shard| async move {
        nodes(&world, 5).await;
        let mut replicas = Vec::new();
        for host in 0..5 {
            replicas.push(start(&world, host, shard, if host < 3 { &VOTERS } else { &[] }).await);
        }
        replicas[3].write(put("a", "1")).await.expect("written");
        world.run_for(secs(1)).await;
        replicas[1].stop().await;
        replicas[3].set_voters([1, 4, 5]).await.expect("moved");
        for _ in 0..50 {
            world.run_for(millis(100)).await;
            assert!(is_ready(&world, 2), "{}", node(&world, 2).readiness());
        }
        for log in [open(&world, 1, shard), RedbLog::in_memory()] {
            let returned = start_on(&node(&world, 1), shard, &VOTERS, log).await;
            world.run_for(secs(3)).await;
            assert!((0..5).all(|host| is_ready(&world, host)));
            let refused = returned.read_stale("a".into()).await.expect_err("it gets no writes");
            assert!(refused.message.contains("neither a voter nor a learner"), "{refused}");
            returned.stop().await;
        }

        replicas[2].set_voters([3, 4]).await.expect("moved back");
        replicas[3].stop().await;
        world.run_for(secs(5)).await;
        assert!(!is_ready(&world, 2), "it votes again, and has no majority");
    });
}

/// The shard is moved off node 1 while it is a follower, and off node 3 while its replica is down.
#[test]
#[ignore = "slow"]
fn a_shard_that_was_moved_away_and_has_no_majority_leaves_its_node_ready() {
    check(0..2, |world| async move {
        nodes(&world, 5).await;
        let mut replicas = Vec::new();
        for host in 0..4 {
            replicas.push(start(&world, host, 1, &VOTERS).await);
        }
        replicas[1].write(put("a", "1")).await.expect("written");
        world.run_for(secs(1)).await;
        replicas[2].stop().await;
        replicas.push(start(&world, 4, 1, &[]).await);
        replicas[1].set_voters([2, 4, 5]).await.expect("moved");
        for replica in replicas.iter().rev() {
            replica.stop().await;
        }

        let alone = start(&world, 0, 1, &VOTERS).await;
        world.run_for(secs(3)).await;
        assert!(is_ready(&world, 0), "{}", node(&world, 0).readiness());
        let part = node(&world, 0).parts().all().remove("raft map shard 1").expect("it runs");
        assert!(part.status().expect("it runs").voters.iter().flatten().eq(&[2, 4, 5]));
        drop(part);
        alone.stop().await;

        start(&world, 1, 1, &[]).await;
        start(&world, 2, 1, &VOTERS).await;
        for host in [0, 3] {
            start_on(&node(&world, host), 1, &VOTERS, RedbLog::in_memory()).await;
        }
        world.run_for(secs(5)).await;
        assert_eq!([0, 1, 2, 3].map(|host| is_ready(&world, host)), [true, false, true, false]);
    });
}

/// Node 1 leads the shards 0 and 3, and node 2 the shard 1. Only shard 0 is on the hanging disks.
#[test]
#[ignore = "slow"]
fn a_flood_of_writes_to_a_hanging_shard_delays_no_other() {
    #[derive(Clone, Copy)]
    struct Flood {
        count: usize,
        len: usize,
    }

    let cases = [
        case("many small writes", [0], Flood { count: 1_500, len: 1 }),
        case("large writes", [1], Flood { count: 80, len: 1 << 20 }),
    ];

    check_cases(0..2, &cases, |world, Flood { count, len }| async move {
        nodes(&world, 3).await;
        for host in 0..3 {
            start(&world, host, 0, &VOTERS).await;
            for shard in [1, 3] {
                start_on(&node(&world, host), shard, &VOTERS, RedbLog::in_memory()).await;
            }
        }
        world.run_for(secs(1)).await;
        (0..3).for_each(|host| world.now_goes_wrong().disk(host, DiskFault::Slow(secs(60))));
        world.run_for(millis(1)).await;
        let client = Replicated::<Map>::client(&node(&world, 1), VOTERS);
        for _ in 0..count {
            let hanging = client.shard(0);
            node(&world, 1)
                .spawn(async move { _ = hanging.write(put("a", &"x".repeat(len))).await });
        }
        world.run_for(secs(3)).await;
        for shard in [1, 3].map(|shard| client.shard(shard)) {
            let command = put("a", &"x".repeat(len));
            shard.timeout(millis(200)).write(command).await.expect("it has not waited");
            assert!(shard.report().await.expect("a leader").ready.iter().eq(&VOTERS));
        }
    });
}

#[test]
#[ignore = "slow"]
fn a_joiner_and_a_client_find_a_shard_among_many_nodes_without_a_list() {
    check(0..1, |world| async move {
        nodes(&world, 40).await;
        for shard in 0..3 {
            start(&world, 30, shard, &[31]).await.write(put("a", "1")).await.expect("written");
            let client = Replicated::<Map>::client(&node(&world, 0), NO_VOTERS).shard(shard);
            client.timeout(millis(500)).report().await.expect("found");
        }
        let joiner = start(&world, 1, 0, &[]).await;
        joiner.set_voters([2]).await.expect("moved");
        assert_eq!(joiner.read_stale("a".into()).await.expect("read").as_deref(), Some("1"));

        let (node, log) = (node(&world, 2), RedbLog::in_memory());
        let end = Replicated::start(&node, NO_VOTERS, log, Map::default()).await;
        assert!(end.expect_err("it may found").to_string().contains("may_found(false)"));
    });
}

#[test]
fn a_founder_that_returns_empty_after_all_voters_were_replaced_is_ready() {
    check(0..1, |world| async move {
        nodes(&world, 2).await;
        let founder = start(&world, 0, 0, &[1]).await;
        start(&world, 1, 0, &[]).await.set_voters([2]).await.expect("moved");
        founder.stop().await;
        let returned = start_on(&node(&world, 0), 0, &[1], RedbLog::in_memory()).await;
        world.run_for(secs(3)).await;
        assert!(is_ready(&world, 0), "{}", node(&world, 0).readiness());
        returned.write(put("a", "1")).await.expect_err("it may have meant another group");
    });
}

/// Starts shard 0 with node 1 as its voter, and a replica on node 2 that needs 20 s to catch up.
async fn with_a_slow_copy(world: &World) -> Replicated<Map> {
    nodes(world, 2).await;
    let settings = Settings::default().shard(0).snapshot_every(2);
    let first = node(world, 0);
    let started = Replicated::start_with(&first, [1], open(world, 0, 0), Map::default(), settings);
    let group = started.await.expect("it starts");
    for _ in 0..4 {
        group.write(put("a", &"x".repeat(200_000))).await.expect("written");
    }
    group.write(Command::Fill(800_000)).await.expect("written");
    world.run_for(secs(1)).await;
    throttle(world, 0, 1, 35_000);
    start(world, 1, 0, &[]).await;
    group
}

#[test]
#[ignore = "slow"]
fn a_slow_copy_goes_on_between_calls_and_the_move_ends() {
    for pause in [0, 5] {
        check(0..1, |world| async move {
            let group = with_a_slow_copy(&world).await;
            let began = world.now();
            let mut failure = None;
            let has_moved = async || {
                failure = group.set_voters([2]).await.err();
                failure.is_none()
            };
            let has_moved = holds_by(&world, began + secs(40), secs(pause), has_moved).await;
            assert!(has_moved, "the move does not end: {failure:?}");
            assert!(world.now() > began + secs(19), "the copy was quick");
            assert!(group.report().await.expect("a leader").voters.iter().eq(&[2]));
        });
    }
}

#[test]
#[ignore = "slow"]
fn a_leader_that_completes_its_interrupted_removal_steps_down() {
    check(0..1, |world| async move {
        nodes(&world, 3).await;
        let old = start(&world, 0, 0, &[1]).await;
        let new = start(&world, 1, 0, &[]).await;
        start(&world, 2, 0, &[]).await;
        world.run_for(secs(2)).await;
        node(&world, 0).spawn(async move { _ = old.set_voters([2, 3]).await });
        let is_joint = async || {
            let parts = node(&world, 0).parts().all();
            parts["raft map shard 0"].status().is_some_and(|status| status.voters.len() == 2)
        };
        until(&world, secs(5), millis(1) / 5, "the change has begun", is_joint).await;
        // Block the new voters' vote requests for 5 s, so that the old leader is elected again.
        for host in [1, 2] {
            let runtime = node(&world, host).runtime();
            let end = runtime.now().mono + secs(5);
            let refuse = Refuse(move |call: &chinwag::server::CallInfo| {
                call.method().ends_with("vote") && runtime.now().mono < end
            });
            node(&world, host).add_interceptor(chinwag::server::Role::Outbound, refuse);
        }
        world.now_goes_wrong().kill(0);
        world.start(0).await;
        let _may_lose_its_leader = start(&world, 0, 0, &[]).await.set_voters([2, 3]).await;
        new.write(put("a", "1")).await.expect("the group has a leader");
    });
}

#[test]
#[ignore = "slow"]
fn the_new_replica_of_an_abandoned_move_is_dropped() {
    check(0..1, |world| async move {
        let group = with_a_slow_copy(&world).await;
        group.set_voters([2]).await.expect_err("the copy is slow");
        for learners in [vec![2], vec![]] {
            world.run_for(secs(45)).await;
            let report = group.report().await.expect("a leader");
            assert!(report.learners.iter().eq(&learners) && report.voters.iter().eq(&[1]));
        }
    });
}

#[test]
#[ignore = "slow"]
fn a_voter_that_returns_after_all_were_replaced_searches_only_once() {
    check(0..1, |world| async move {
        nodes(&world, 6).await;
        let mut replicas = Vec::new();
        for host in 0..6 {
            replicas.push(start(&world, host, 0, if host < 3 { &VOTERS } else { &[] }).await);
        }
        replicas[0].write(put("a", "1")).await.expect("written");
        world.run_for(secs(1)).await;
        replicas[2].stop().await;
        replicas[0].set_voters([4, 5, 6]).await.expect("moved");
        replicas[0].stop().await;
        replicas[1].stop().await;

        let returned = start(&world, 2, 0, &VOTERS).await;
        returned.write(put("a", "2")).await.expect("it finds the new voters");
        for _ in 0..3 {
            world.run_for(secs(2)).await;
            let began = world.now();
            returned.write(put("a", "3")).await.expect("written");
            assert!(world.now() < began + millis(50), "it took {:?}", world.now() - began);
        }
    });
}

#[test]
#[ignore = "slow"]
fn a_node_holds_one_backup_in_memory_at_a_time() {
    check(0..1, |world| async move {
        nodes(&world, 1).await;
        let shards = [start(&world, 0, 0, &[1]).await, start(&world, 0, 1, &[1]).await];
        for shard in &shards {
            shard.write(put("a", "1")).await.expect("written");
        }
        let part = node(&world, 0).parts().all().remove("raft map shard 0").expect("it runs");
        let being_sent = part.backup().await.expect("taken");
        shards[0].stop().await;
        let refused = shards[1].backup("data/first").await.expect_err("the other never ends");
        assert!(refused.to_string().contains("another backup"), "{refused}");
        drop(being_sent);
        let backups = ["data/first", "data/second"].map(|path| shards[1].backup(path));
        futures_util::future::try_join_all(backups).await.expect("they take turns");
    });
}
