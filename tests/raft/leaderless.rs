//! A group that has no leader, or none that can serve every node.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::time::Duration;

use chinwag::server::{CallInfo, Role};
use chinwag_openraft::{Replicated, Settings};
use chinwag_sim::fault::DiskFault;
use chinwag_sim::{World, check, millis, secs};
use chinwag_tests::cases::{case, check_cases, in_turn};
use chinwag_tests::log::Log;
use chinwag_tests::seeds;
use futures_util::future::join_all;

use crate::group::{Group, Refuse, VOTERS, id, is_ready, restart_empty, throttle};
use crate::machine::{Map, put};

const HANGS: DiskFault = DiskFault::SlowSyncs(Duration::MAX);

fn reasons(world: &World, host: u32) -> String {
    let unmet = world.node(host).expect("it runs").readiness().unmet;
    unmet.into_iter().map(|it| it.reason).collect()
}

/// Keeps beginning writes and reads on every host, whether or not the earlier ones have ended.
fn load(world: &World, group: &Group) {
    for host in 0..3 {
        let handle = group.on(host);
        let runtime = world.node(host).expect("it runs").runtime();
        runtime.clone().spawn(async move {
            loop {
                let handle = handle.clone();
                runtime.spawn(async move {
                    let _may_fail = handle.read("a".into()).await;
                    let _may_fail = handle.write(put("a", "1")).await;
                });
                runtime.sleep(millis(400)).await;
            }
        });
    }
}

#[test]
#[ignore = "slow"]
fn the_rate_of_probes_does_not_grow_with_the_calls() {
    for timeout in [secs(10), millis(50)] {
        check(0..1, move |world| async move {
            let (_group, [leader, one, other]) = Group::formed(&world).await;
            world.now_goes_wrong().kill(leader);
            world.now_goes_wrong().kill(other);
            world.run_for(secs(3)).await;
            let node = world.node(one).expect("it runs");
            let probes = Arc::new(AtomicU32::new(0));
            let counted = probes.clone();
            let count = Refuse(move |call: &CallInfo| {
                counted.fetch_add((call.method() == "probe").into(), SeqCst);
                false
            });
            node.add_interceptor(Role::Outbound, count);
            let handle = Replicated::<Map>::client(&node, VOTERS).timeout(timeout);
            let write = async |number| {
                world.run_for(secs(1) * number / 12).await;
                let error = handle.write(put("a", "1")).await.expect_err("no majority");
                assert!(error.message.contains("it is no leader with a majority"), "{error}");
            };
            let began = world.now();
            join_all((0..120).map(write)).await;
            let rate = u64::from(probes.load(SeqCst)) / (world.now() - began).as_secs();
            assert!(rate < 60, "{rate} probes a second");

            world.run_for(secs(3)).await;
            probes.store(0, SeqCst);
            world.run_for(secs(10)).await;
            assert!(probes.load(SeqCst) < 20, "the search goes on without a request");
        });
    }
}

#[test]
#[ignore = "slow"]
fn syncs_that_are_too_slow_for_an_election_are_named_before_and_during_it() {
    check(0..1, |world| async move {
        let lines = Log::warnings();
        let (group, [leader, one, other]) = Group::formed(&world).await;
        for (time, warnings) in [(250, 0), (700, 3)] {
            let fault = DiskFault::SlowSyncs(millis(time));
            (0..3).for_each(|host| world.now_goes_wrong().disk(host, fault));
            for _ in 0..10 {
                group.on(leader).write(put("a", "1")).await.expect("written");
            }
            assert_eq!(lines.take("election_timeout").len(), warnings);
        }
        world.now_goes_wrong().kill(leader);
        world.run_for(secs(60)).await;
        for reason in [one, other].map(|host| reasons(&world, host)) {
            assert!(reason.contains("disk") && reason.contains("election_timeout"), "{reason}");
        }
        assert_eq!(lines.take("election_timeout").len(), 2);
    });
}

#[test]
#[ignore = "slow"]
fn a_leader_whose_disk_hangs_and_that_loses_a_link_is_replaced() {
    let cases = in_turn("the link fails after", [0, 4, 8].map(secs));
    check_cases(0..3, &cases, |world, cut_after| async move {
        let (group, [leader, one, other]) = Group::formed(&world).await;
        load(&world, &group);
        world.now_goes_wrong().disk(leader, HANGS);
        world.run_for(cut_after).await;
        world.now_goes_wrong().partition([leader], [one]);
        world.run_for(secs(14)).await;
        for host in [one, other] {
            group.on(host).timeout(millis(500)).write(put("b", "1")).await.expect("a new leader");
        }
    });
}

#[test]
#[ignore = "slow"]
fn a_leader_whose_link_drops_large_packets_is_replaced() {
    let times = (0..30).map(|step| millis(3_000 + 350 * step));
    let cases = in_turn("the second write after", times);

    check_cases(17..20, &cases, |world, write_after| async move {
        let (group, [leader, one, other]) = Group::formed(&world).await;
        let large = || put("b", &"1".repeat(4_000));
        load(&world, &group);
        // The followers get stuck at different times, so that one of them always hears the leader.
        world.now_goes_wrong().lasting(millis(500)).partition([leader], [one]);
        group.on(leader).write(large()).await.expect("it has a majority");
        world.now_goes_wrong().lose_packets_over(leader, 1_400);
        world.run_for(write_after).await;
        let _no_follower_gets_it = group.on(leader).timeout(millis(300)).write(large()).await;
        world.run_for(secs(18)).await;
        for host in [one, other] {
            group.on(host).timeout(secs(1)).write(large()).await.expect("a new leader");
        }
    });
}

#[test]
#[ignore = "slow"]
fn a_leader_that_commits_only_small_entries_is_replaced_once_a_replica_is_stuck() {
    let cases = [case("a voter is stuck", [0], false), case("a joiner is stuck", [1], true)];
    check_cases(0..2, &cases, |world, is_joiner_stuck| async move {
        let group = Group::start(&world, 4, Settings::default()).await;
        let [leader, one, other] = group.hosts().await;
        let joiner = 3;
        let stuck = if is_joiner_stuck { joiner } else { one };
        let large = || put("b", &"1".repeat(4_000));
        load(&world, &group);
        world.now_goes_wrong().lasting(millis(500)).partition([leader], [stuck]);
        group.on(leader).write(large()).await.expect("it has a majority");
        world.run_for(millis(100)).await;
        world.now_goes_wrong().lose_packets_over(leader, 1_400);
        if stuck == joiner {
            let handle = group.on(leader).timeout(secs(60));
            let change = async move { _ = handle.set_voters((0..4).map(id)).await };
            world.node(leader).expect("it runs").spawn(change);
        }
        world.run_for(secs(18)).await;
        for host in [one, other, joiner] {
            group.on(host).timeout(secs(1)).write(large()).await.expect("a new leader");
        }
    });
}

/// The probes of such a group outlast the keepalive of their connections.
#[test]
#[ignore = "slow"]
fn a_leader_that_drops_large_packets_is_replaced_within_twenty_long_election_timeouts() {
    check(0..2, |world| async move {
        let timeout = secs(10);
        let group = Group::start(&world, 3, Settings::default().election_timeout(timeout)).await;
        world.run_for(5 * timeout).await;
        let [leader, one, _] = group.hosts().await;
        let large = || put("b", &"1".repeat(4_000));
        world.now_goes_wrong().lose_packets_over(leader, 1_400);
        group.on(leader).timeout(timeout).write(large()).await.expect_err("no follower gets it");
        world.run_for(19 * timeout).await;
        group.on(one).timeout(secs(1)).write(large()).await.expect("a new leader");
    });
}

/// A node refuses the calls that need Raft once its replica has been unready for 5 s.
#[test]
#[ignore = "slow"]
fn a_follower_that_misses_a_large_entry_gets_a_new_leader_before_it_refuses_calls() {
    check(seeds!(quick: 2, whole: 8), |world| async move {
        let (group, [leader, one, _]) = Group::formed(&world).await;
        let large = || put("b", &"1".repeat(4_000));
        load(&world, &group);
        world.run_for(millis(2_000 + u64::from(world.choose(1_000)))).await;
        world.now_goes_wrong().lasting(millis(500)).partition([leader], [one]);
        group.on(leader).write(large()).await.expect("it has a majority");
        world.now_goes_wrong().lose_packets_over(leader, 1_400);
        let mut unready = Duration::ZERO;
        for _ in 0..100 {
            world.run_for(millis(100)).await;
            if !is_ready(&world, one) {
                unready += millis(100);
            }
        }
        assert!(unready < secs(5), "it was unready for {unready:?}");
        group.on(one).timeout(secs(1)).write(large()).await.expect("a new leader");
    });
}

#[test]
#[ignore = "slow"]
fn a_follower_whose_link_drops_large_packets_costs_no_election() {
    check(0..1, |world| async move {
        let (group, [_, one, other]) = Group::formed(&world).await;
        let term = group.on(one).report().await.expect("a leader").term;
        world.now_goes_wrong().lose_packets_over(other, 1_400);
        for _ in 0..20 {
            group.on(one).write(put("b", &"1".repeat(4_000))).await.expect("it has a majority");
            world.run_for(secs(1)).await;
        }
        assert_eq!(group.on(one).report().await.expect("a leader").term, term);
    });
}

#[test]
#[ignore = "slow"]
fn an_entry_that_takes_long_on_thin_links_costs_no_election() {
    check(0..1, |world| async move {
        let (group, [leader, one, other]) = Group::formed(&world).await;
        let term = group.on(one).report().await.expect("a leader").term;
        [one, other].into_iter().for_each(|to| throttle(&world, leader, to, 600_000));
        let began = world.now();
        let written =
            group.on(leader).timeout(secs(60)).write(put("b", &"1".repeat(7 << 20))).await;
        assert!(written.is_ok() && world.now() - began > secs(11), "{written:?}");
        assert_eq!(group.on(one).report().await.expect("a leader").term, term);
    });
}

#[test]
#[ignore = "slow"]
fn disks_that_all_stall_or_crawl_cost_no_election() {
    for (fault, time) in [(HANGS, secs(12)), (DiskFault::SlowSyncs(secs(8)), secs(40))] {
        check(0..1, move |world| async move {
            let (group, [_, one, _]) = Group::formed(&world).await;
            let term = group.on(one).report().await.expect("a leader").term;
            load(&world, &group);
            (0..3).for_each(|host| world.now_goes_wrong().lasting(time).disk(host, fault));
            world.run_for(time).await;
            group.on(one).timeout(secs(3)).write(put("b", "1")).await.expect("writes resume");
            assert_eq!(group.on(one).report().await.expect("a leader").term, term);
        });
    }
}

#[test]
#[ignore = "slow"]
fn a_replica_that_does_not_vote_is_unready_while_its_requests_find_no_leader() {
    check(0..1, |world| async move {
        let group = Group::start(&world, 5, Settings::default()).await;
        let [leader, ..] = group.hosts().await;
        world.now_goes_wrong().lasting(secs(20)).partition([leader], [3, 4]);
        world.run_for(millis(1)).await;
        group.on(3).timeout(secs(5)).write(put("a", "1")).await.expect_err("it is cut off");
        for _ in 0..2 {
            assert!(reasons(&world, 3).contains("reaches no leader"));
            assert!(is_ready(&world, 4), "it has made no request");
            world.run_for(secs(12)).await;
        }
        assert!(is_ready(&world, 3), "it finds the leader without a request");
    });
}

#[test]
fn an_emptied_voter_names_the_voter_for_which_it_waits() {
    check(0..1, |world| async move {
        let (_group, [_, emptied, down]) = Group::formed(&world).await;
        world.now_goes_wrong().kill(down);
        restart_empty(&world, emptied).await;
        world.run_for(secs(2)).await;
        let reason = reasons(&world, emptied);
        assert!(reason.contains(&format!("the voters {{{}}} did not", id(down))), "{reason}");
    });
}
