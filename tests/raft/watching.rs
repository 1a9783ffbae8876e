//! An operator's view of a group: its report, its metrics and its log.

use std::time::Duration;

use chinwag::monitoring::Health;
use chinwag::server::{CallInfo, Role};
use chinwag_openraft::Settings;
use chinwag_sim::fault::DiskFault;
use chinwag_sim::{World, check, millis, secs};
use chinwag_tests::cases::{case, check_cases};
use chinwag_tests::log::Log;
use chinwag_tests::wait::until;

use crate::group::{
    Group, Refuse, VOTERS, drop_entries, id, is_ready, limit_batches, restart_empty, throttle,
};
use crate::machine::{Command, put};

pub(crate) fn metric(world: &World, host: u32, name: &str) -> u64 {
    let (stats, name) =
        (world.node(host).expect("it runs").stats(), format!("chinwag_raft_{name}"));
    stats.extensions.iter().find(|it| it.name == name).expect("a metric").value
}

#[test]
#[ignore = "slow"]
fn a_replica_whose_state_differs_shows_in_the_log_the_report_and_a_gauge() {
    check(0..1, |world| async move {
        let lines = Log::infos();
        let group = Group::start(&world, 3, Settings::default().snapshot_every(2)).await;
        let [leader, odd, other] = group.hosts().await;
        let differing_after = async |command: Command| {
            for _ in 0..2 {
                group.on(leader).write(command.clone()).await.expect("written");
            }
            world.run_for(secs(1)).await;
            let gauges = [odd, other].map(|it| metric(&world, it, "replicas_differing"));
            let report = group.on(leader).report().await.expect("a leader");
            (Vec::from_iter(report.differing), gauges, lines.take("ERROR").len())
        };
        lines.take("");
        assert_eq!(differing_after(put("a", "1")).await, (vec![], [0, 0], 0));
        assert_eq!(differing_after(Command::OnlyOn(id(odd))).await, (vec![id(odd)], [1, 0], 1));
        assert_eq!(differing_after(put("a", "2")).await, (vec![id(odd)], [1, 0], 0));
        assert_eq!(differing_after(Command::Delete("odd".into())).await, (vec![], [0, 0], 0));
        assert_eq!(metric(&world, odd, "snapshots_total"), 4);
    });
}

#[test]
fn a_replica_is_ready_only_when_it_has_caught_up() {
    check(0..1, |world| async move {
        let (group, [leader, late, _]) = Group::formed(&world).await;
        drop_entries(&world, leader, late);
        for _ in 0..3 {
            group.on(leader).write(put("a", "1")).await.expect("two of three");
        }
        let report = group.on(leader).report().await.expect("a leader");
        assert!(report.ready.len() == 2 && !report.ready.contains(&id(late)), "{report:?}");
        assert_eq!((report.behind[&id(late)], metric(&world, leader, "entries_behind")), (3, 3));
        world.restart(late).await;
        world.run_for(secs(1)).await;
        assert!(group.on(leader).report().await.expect("a leader").ready.iter().eq(&VOTERS));
    });
}

#[test]
fn the_metrics_follow_the_leader_and_a_failure() {
    check(0..1, |world| async move {
        let group = Group::start(&world, 4, Settings::default()).await;
        let [first, one, other] = group.hosts().await;
        let names = ["replicas", "replicas_leading", "replicas_leaderless", "failures_total"];
        let metrics = |host| names.map(|name| metric(&world, host, name));
        assert_eq!([first, one, 3].map(metrics), [[1, 1, 0, 0], [1, 0, 0, 0], [1, 0, 0, 0]]);

        world.now_goes_wrong().disk(first, DiskFault::Failing);
        world.run_for(millis(1)).await;
        let _may_fail = group.on(one).write(put("a", "1")).await;
        group.on(first).stopped().await;
        let [second, ..] = group.hosts_from(one).await;
        assert_eq!([first, second].map(metrics), [[0, 0, 0, 1], [1, 1, 0, 0]]);
        assert_eq!([one, other].map(|it| metric(&world, it, "leader_changes_total")), [1, 1]);

        world.now_goes_wrong().power_off(second);
        world.run_for(secs(3)).await;
        assert_eq!(metrics(one + other - second), [1, 0, 1, 0]);
    });
}

#[test]
#[ignore = "slow"]
fn an_election_is_counted_once_and_a_hand_over_is_not() {
    check(0..1, |world| async move {
        let (group, [first, one, other]) = Group::formed(&world).await;
        let elections = || {
            let all = (0..3).flat_map(|host| world.node(host).expect("it runs").stats().labelled);
            let series = all.filter(|it| it.metric.name == "chinwag_raft_group_elections_total");
            series.map(|it| it.metric.value).sum::<u64>()
        };
        world.node(first).expect("it runs").leave().await.expect("it leaves");
        world.restart(first).await;
        world.run_for(secs(3)).await;
        assert_eq!([one, other].map(|it| metric(&world, it, "leader_changes_total")), [1, 1]);
        assert_eq!(elections(), 0);

        for count in 1..=2 {
            let [leader, ..] = group.hosts().await;
            world.now_goes_wrong().lasting(secs(3)).pause(leader);
            world.run_for(secs(6)).await;
            assert_eq!(elections(), count);
        }
    });
}

#[test]
#[ignore = "slow"]
fn a_lost_voter_is_logged_once_and_a_rollout_logs_no_error() {
    check(0..1, |world| async move {
        let lines = Log::infos();
        let (group, [leader, away, _]) = Group::formed(&world).await;
        lines.take("");
        world.now_goes_wrong().kill(away);
        group.on(leader).write(put("a", "1")).await.expect("two of three");
        world.run_for(secs(6)).await;
        world.start(away).await;
        world.run_for(secs(2)).await;
        let line = |level, text| {
            let (local, voter) = (id(leader), id(away));
            format!(
                "{level} chinwag::raft: local={local} message={text} group=\"map\" voter={voter}"
            )
        };
        let mut logged = lines.take("raft");
        logged.retain(|line| !line.contains("the group has a leader"));
        let expected =
            [line("WARN", "a voter does not answer"), line("INFO", "a voter answers again")];
        assert_eq!(logged, expected);

        for host in 0..3 {
            match host {
                0 => group.on(host).stop().await,
                _ => world.now_goes_wrong().leave(host),
            }
            world.run_for(millis(500)).await;
            world.restart(host).await;
            world.run_for(secs(1)).await;
        }
        world.shut_down(0).await;
        assert_eq!(lines.take("ERROR"), [""; 0]);
    });
}

#[test]
fn a_node_is_ready_when_its_replica_has_a_leader_and_the_log() {
    check(0..1, |world| async move {
        let (group, [leader, one, other]) = Group::formed(&world).await;
        let readiness = |host| world.node(host).expect("it runs").readiness();
        let reasons = |host| Vec::from_iter(readiness(host).unmet.into_iter().map(|it| it.reason));
        assert!([leader, one, other].map(readiness).iter().all(|it| it.is_ready()));

        world.now_goes_wrong().kill(one);
        world.run_for(millis(1)).await;
        group.on(leader).write(put("a", "1")).await.expect("two of three");
        let only_heartbeats = Refuse(|call: &CallInfo| call.method() == "append verbatim");
        world.start(one).await.add_interceptor(Role::Inbound, only_heartbeats);
        world.run_for(secs(1)).await;
        assert_eq!(reasons(one), ["the replica is copying the leader's log"]);

        world.now_goes_wrong().disk(other, DiskFault::Failing);
        world.run_for(millis(1)).await;
        group.on(leader).timeout(secs(4)).write(put("a", "2")).await.expect_err("one of three");
        assert_eq!(readiness(other).health, Health::Failed);
        group.on(one).stop().await;
        assert_eq!(reasons(one), ["the replica was stopped, and not started again"]);
        world.run_for(secs(3)).await;
        assert_eq!(reasons(leader), ["the replica hears no leader"]);
        assert_eq!(readiness(leader).health, readiness(one).health);
    });
}

/// The leader's first call to the restarted replica was built before the burst of writes, so it is
/// out of date. In one case, the replica is partitioned instead of killed.
#[test]
#[ignore = "slow"]
fn a_replica_that_returns_right_after_a_burst_is_ready_only_with_all_of_it() {
    let cases = [
        case("cut off", [0], None),
        case("killed after 100 ms", [1], Some(millis(100))),
        case("killed after 200 ms", [2], Some(millis(200))),
    ];
    check_cases(0..3, &cases, |world, kill_after| async move {
        let (group, [leader, late, other]) = Group::formed(&world).await;
        if let Some(time) = kill_after {
            // The call must come before the next heartbeat.
            world.run_for(time).await;
            world.now_goes_wrong().kill(late);
        } else {
            world.now_goes_wrong().lasting(secs(3)).partition([late], [leader, other]);
            world.run_for(millis(2_900)).await;
        }
        throttle(&world, leader, late, 100_000);
        world.run_for(millis(1)).await;
        group.on(leader).write(put("first", "1")).await.expect("two of three");
        world.run_for(millis(20)).await;
        for key in 0..8 {
            let command = put(&key.to_string(), &"x".repeat(50_000));
            group.on(leader).write(command).await.expect("two of three");
        }
        world.start(late).await;
        let began = world.now();
        world.run_for(millis(20)).await;
        let is_late_ready = async || is_ready(&world, late);
        until(&world, began + secs(30), millis(20), "the late node is ready", is_late_ready).await;
        assert!(group.map(late).get("7").is_some(), "ready after {:?}", world.now() - began);
    });
}

#[test]
fn a_replica_that_falls_behind_is_ready_no_more() {
    check(0..1, |world| async move {
        let (group, [leader, late, other]) = Group::formed(&world).await;
        limit_batches(&world.node(late).expect("it runs"), 0);
        group.on(leader).write(put("a", "1")).await.expect("two of three");
        world.run_for(millis(4_500)).await;
        assert_eq!([leader, late, other].map(|host| is_ready(&world, host)), [true, false, true]);
    });
}

#[test]
fn no_replica_is_ready_while_the_disks_of_both_followers_hang() {
    check(0..1, |world| async move {
        let (group, hosts @ [leader, ..]) = Group::formed(&world).await;
        hosts[1..]
            .iter()
            .for_each(|&it| world.now_goes_wrong().disk(it, DiskFault::Slow(secs(60))));
        world.run_for(millis(1)).await;
        group.on(leader).timeout(secs(5)).write(put("a", "1")).await.expect_err("one of three");
        assert_eq!(hosts.map(|host| is_ready(&world, host)), [false; 3]);
        assert_eq!(group.on(leader).report().await.expect("a leader").ready, [id(leader)].into());
    });
}

/// openraft blocks and stops updating its metrics once 16 MiB of entries wait for the disk.
#[test]
#[ignore = "slow"]
fn a_leader_that_waits_for_its_disk_no_longer_claims_to_lead() {
    check(0..1, |world| async move {
        let (group, [leader, one, _]) = Group::formed(&world).await;
        world.now_goes_wrong().disk(leader, DiskFault::SlowSyncs(Duration::MAX));
        world.run_for(millis(1)).await;
        group.on(leader).write(put("a", "1")).await.expect("both followers have it");
        for _ in 0..2 {
            let large = put("a", &"x".repeat(9 << 20));
            let _may_fail = group.on(leader).timeout(secs(1)).write(large).await;
        }
        world.run_for(secs(3)).await;
        assert_eq!(metric(&world, leader, "replicas_leading"), 0, "it claims to lead");
        group.on(one).write(put("a", "2")).await.expect("another voter leads");
    });
}

#[test]
#[ignore = "slow"]
fn an_added_voter_that_has_lost_its_file_is_not_ready_while_empty() {
    check(0..1, |world| async move {
        let group = Group::start(&world, 4, Settings::default()).await;
        let [leader, ..] = group.hosts().await;
        group.on(leader).set_voters(1..=4_u64).await.expect("changed");
        restart_empty(&world, 3).await;
        drop_entries(&world, leader, 3);
        world.run_for(secs(1)).await;
        assert!(!is_ready(&world, 3));
    });
}
