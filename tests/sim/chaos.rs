//! The faults that `World::chaos` draws. `cron` has the bugs that they find.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chinwag_sim::FaultKind::{self, *};
use chinwag_sim::{Chaos, Handles, Process, Supervisor, World, check, check_bytes, millis, secs};
use chinwag_tests::cases::{case, check_cases};
use chinwag_tests::programs::programs;
use chinwag_tests::reports::{assert_says, is_replay, nothing, replay, report};
use chinwag_tests::seeds;

use super::supervised::{Result, start_node};

pub(super) fn only(seconds: u64, kind: FaultKind) -> Chaos {
    Chaos::lasting(secs(seconds)).without(FaultKind::all()).with([kind])
}

/// Starts three programs without nodes. The value of each is the time of its start.
pub(super) async fn idle(world: &World) -> Handles<Duration> {
    async fn main(process: Process<Duration>, now: Duration) -> Result<()> {
        process.ready(now);
        process.terminated().await;
        Ok(())
    }
    let own = world.clone();
    world.processes(3, Supervisor::default(), move |process| main(process, own.now())).await
}

/// Runs `chaos` for `time`, and returns the host and the offset of each crash.
pub(super) async fn crashes(world: &World, chaos: Chaos, time: Duration) -> Vec<(u32, Duration)> {
    let crashes = Arc::new(Mutex::new(Vec::new()));
    let own_crashes = crashes.clone();
    let own = world.clone();
    let began = world.now();
    world.on_crash(move |host| {
        own_crashes.lock().expect("no panic").push((host, own.now() - began));
    });
    world.chaos(chaos);
    world.run_for(time).await;
    crashes.lock().expect("no panic").clone()
}

fn clock_spread(world: &World) -> Duration {
    let mut clocks = [0, 1, 2].map(|host| world.runtime(host).now().wall.as_nanos());
    clocks.sort_unstable();
    Duration::from_nanos(clocks[2] - clocks[0])
}

/// Returns the time that the host `from` takes to look up the host `to`, and to connect to it.
async fn time_to_connect(world: &World, from: u32, to: u32) -> Duration {
    let began = world.now();
    let addrs = world.runtime(from).lookup(&format!("node{to}:80")).await.expect("it is found");
    let _listener = world.runtime(to).listen(addrs[0]).await.expect("the port is free");
    world.runtime(from).connect(addrs[0]).await.expect("it is reached");
    world.now() - began
}

#[test]
fn two_calls_do_not_share_a_spare_host() {
    check(0..4, |world| async move {
        world.spare_hosts(1);
        world.chaos(only(5, LostHost));
        world.chaos(only(5, LostHost));
        world.cluster(3, nothing).await;
        world.run_for(secs(6)).await;
        assert_eq!((0..4).filter_map(|host| world.node(host)).count(), 3);
    });
}

#[test]
fn a_power_cut_fails_no_boot_that_writes() {
    check(0..4, |world| async move {
        let own = world.clone();
        world.cluster(2, move |node| own.disk_of(node).write("file", "data")).await;
        world.chaos(only(20, PowerOffInWrite));
        world.chaos(only(20, RollingRestart));
        assert_ne!(crashes(&world, only(20, Kill), secs(20)).await, []);
    });
}

#[test]
fn each_call_draws_anew_and_faults_keep_coming() {
    check(0..10, |world| async move {
        idle(&world).await;
        let first = crashes(&world, only(600, Kill), secs(700)).await;
        assert_ne!(first, crashes(&world, only(600, Kill), secs(700)).await);
        let minutes = BTreeSet::from_iter(first.iter().map(|(_, at)| at.as_secs() / 60));
        assert_eq!(minutes, BTreeSet::from_iter(0..10));
    });
}

#[test]
fn many_seeds_crash_hosts_and_some_crash_them_together() {
    let with_crash = Mutex::new(BTreeSet::new());
    let with_mass_crash = Mutex::new(BTreeSet::new());
    check(0..100, async |world: World| {
        idle(&world).await;
        let crashes = crashes(&world, Chaos::lasting(secs(10)), secs(10)).await;
        if !crashes.is_empty() {
            with_crash.lock().unwrap().insert(world.seed());
        }
        if crashes.windows(2).any(|pair| pair[0].1 == pair[1].1) {
            with_mass_crash.lock().unwrap().insert(world.seed());
        }
    });

    let with_crash = with_crash.into_inner().unwrap().len();
    let with_mass_crash = with_mass_crash.into_inner().unwrap().len();
    assert!((35..70).contains(&with_crash), "{with_crash} %");
    assert!(with_mass_crash >= 15, "{with_mass_crash} %");
}

#[test]
fn hosts_start_in_every_order() {
    let orders = Mutex::new(BTreeSet::new());
    check(0..40, async |world: World| {
        world.chaos(only(60, StartOrder));
        let hosts = idle(&world).await;
        let mut order = [0, 1, 2];
        order.sort_by_key(|host| hosts.get(*host).expect("it runs"));
        orders.lock().unwrap().insert(order);
    });
    assert_eq!(orders.lock().unwrap().len(), 6);
}

#[test]
#[ignore = "slow"]
fn the_calm_ends_every_kind_and_an_exempt_host_gets_none() {
    check(0..100, |world| async move {
        world.spare_hosts(2);
        world.chaos(Chaos::lasting(secs(600)).with(FaultKind::all()).exempt([0]));
        let hosts = idle(&world).await;
        world.chaos(Chaos::lasting(secs(40)).with(FaultKind::all()).exempt([0]));
        for _ in 0..30 {
            world.disk(0).write("file", [0; 100]).expect("its disk works");
            world.run_for(secs(1)).await;
        }
        world.calm().converges_within(millis(200)).await;
        let starts = || Vec::from_iter((0..5).filter_map(|host| Some((host, hosts.get(host)?))));
        let before = starts();
        assert_eq!(before[0], (0, Duration::ZERO));
        let mut roles = Vec::from_iter(before.iter().map(|(host, _)| world.original_host(*host)));
        roles.sort_unstable();
        assert_eq!(roles, [0, 1, 2]);
        for (host, _) in before.iter().cycle().take(30) {
            assert_eq!(world.runtime(*host).now().wall, world.runtime(0).now().wall);
            assert!(time_to_connect(&world, *host, 0).await < millis(10));
            world.disk(*host).write("file", [0; 100]).expect("its disk works");
            world.run_for(secs(20)).await;
        }
        assert_eq!(starts(), before);
    });
}

#[test]
fn clocks_stay_within_the_drift_max_of_the_program() {
    let cases =
        [case("a wide limit", [0, 1], millis(500)), case("a narrow limit", [2, 3], millis(50))];
    check_cases(0..4, &cases, |world, drift_max| async move {
        let program = move |host| async move {
            let builder = chinwag_tokio::Node::builder(u64::from(host), "127.0.0.1:0".parse()?);
            builder.drift_max(drift_max).start().await?;
            Result::Ok(())
        };
        world.chaos(only(600, ClockSkew));
        programs(&world, 3, program).await;
        let mut spread_max = Duration::ZERO;
        for _ in 0..600 {
            world.run_for(secs(1)).await;
            spread_max = spread_max.max(clock_spread(&world));
        }
        assert!((drift_max / 2..drift_max).contains(&spread_max), "{spread_max:?}");
    });
}

#[test]
fn clocks_stay_within_the_drift_max_of_nodes_that_the_world_builds() {
    check(0..1, |world| async move {
        world.chaos(only(30, ClockSkew));
        let config = chinwag::Config::lan();
        world.cluster_with(3, config, |builder, _| builder.drift_max(millis(20)), nothing).await;
        for _ in 0..30 {
            world.run_for(secs(1)).await;
            assert!(clock_spread(&world) < millis(20));
        }
    });
}

#[test]
fn the_names_of_a_lost_host_move_to_its_replacement_with_an_empty_disk() {
    check(0..5, |world| async move {
        world.spare_hosts(2);
        world.name("db", [1]);
        let hosts = idle(&world).await;
        world.disk(1).write("data", "old").unwrap();
        world.chaos(only(60, LostHost).exempt([0, 2, 3]));
        world.run_for(secs(61)).await;
        assert_eq!([1, 3, 4].map(|host| hosts.get(host).is_some()), [false, false, true]);
        assert!(!world.disk(4).exists("data").unwrap());
        let look_up = async |name| world.runtime(0).lookup(name).await.unwrap();
        assert_eq!(look_up("db:1").await, look_up("node4:1").await);
        assert_eq!(look_up("node1:1").await, look_up("node4:1").await);
    });
}

#[test]
fn a_power_cut_waits_for_a_rare_write() {
    check(0..5, |world| async move {
        idle(&world).await;
        assert_eq!(crashes(&world, only(60, PowerOffInWrite).exempt([1, 2]), secs(30)).await, []);
        let disk = world.disk(0);
        assert!((0..16).any(|_| disk.sync_dir(".").is_err()));
    });
}

#[test]
fn a_rolling_restart_stops_one_host_at_a_time() {
    async fn main(world: World, process: Process<Option<Duration>>) -> Result<()> {
        let node = start_node().await?;
        world.run_for(secs(4)).await;
        process.ready(Some(world.now()));
        process.terminated().await;
        process.ready(None);
        node.leave().await?;
        world.run_for(secs(2)).await;
        Ok(())
    }
    check(0..3, |world| async move {
        let own = world.clone();
        let main = move |process| main(own.clone(), process);
        let hosts = world.processes(3, Supervisor::default(), main).await;
        world.chaos(only(60, RollingRestart));
        for _ in 0..240 {
            world.run_for(millis(250)).await;
            assert!((0..3).filter_map(|host| hosts.get(host)?).count() >= 2);
        }
        world.calm().converges_within(secs(20)).await;
        assert!((0..3).all(|host| hosts.get(host).flatten() > Some(secs(10))));
    });
}

#[test]
#[ignore = "slow"]
fn nodes_pass_the_oracles_however_they_are_started() {
    let cases = [case("a cluster", [0], true), case("programs", [1], false)];
    check_cases(seeds!(quick: 4, whole: 30), &cases, |world, is_cluster| async move {
        world.spare_hosts(2);
        world.chaos(Chaos::lasting(secs(60)).with(FaultKind::all()));
        if is_cluster {
            assert_eq!(world.cluster(4, nothing).await.len(), 4);
        } else {
            programs(&world, 4, |_| start_node()).await;
        }
        world.run_for(secs(45)).await;
        world.calm().converges_within(secs(120)).await;
        assert_eq!((0..6).filter_map(|host| world.node(host)).count(), 4);
    });
}

#[test]
fn an_empty_input_of_a_fuzzer_draws_no_fault() {
    check_bytes(&[], |world| async move {
        idle(&world).await;
        assert_eq!(crashes(&world, only(60, Kill), secs(60)).await, []);
    });
}

#[test]
fn a_mistaken_chaos_fails_with_the_cause() {
    type Make = fn() -> Chaos;
    let cases: [(&str, Make); 5] = [
        ("leaves no kind", || only(5, Kill).without([Kill])),
        ("from a second to a day", || Chaos::lasting(Duration::MAX)),
        ("there is no host 3", || only(5, Kill).exempt([3])),
        ("leaves no host", || only(5, Kill).exempt(0..3)),
        ("`World::spare_hosts`", || only(5, LostHost)),
    ];
    for (cause, chaos) in cases {
        let text = report(0..1, async |world: World| {
            world.chaos(chaos());
            idle(&world).await;
        });
        assert_says(&text, &[cause]);
    }
}

#[test]
fn a_passing_test_says_what_was_not_tested() {
    if !is_replay() {
        // With an empty token, the child process runs all seeds.
        let text = Vec::from_iter(replay("").split_whitespace().map(String::from)).join(" ");
        let rows =
            ["StartOrder not tested: never happened", "Kill not tested: left", "LostHost 3 3"];
        assert_says(&text, &rows);
        return assert_says(&text, &["a chaos never begins"]);
    }
    check(0..3, |world| async move {
        world.spare_hosts(1);
        idle(&world).await;
        crashes(&world, only(9, LostHost).with([StartOrder]), secs(9)).await;
        world.chaos(only(9, Pause));
        world.calm().lasts(secs(1)).await;
    });
}
