//! Replication of entries and snapshots that exceed one batch.

use chinwag::Node;
use chinwag::server::Role;
use chinwag_openraft::{RedbLog, Replicated, Settings};
use chinwag_sim::fault::{DiskFault, Quality};
use chinwag_sim::{World, check, millis, secs};
use chinwag_tests::log::Log;

use crate::group::{FILE, Group, throttle};
use crate::machine::{Command, Map, put};

const MIB: usize = 1 << 20;

fn calls(world: &World, host: u32, method: &str) -> u64 {
    let stats = world.node(host).expect("it runs").stats();
    stats.method(Role::Inbound, "map", method).map_or(0, |method| method.calls)
}

/// Writes 1.25 MiB while a follower is down. The follower then catches up at `bandwidth` bytes a
/// second. Returns the number of snapshots that it was sent.
async fn a_follower_catches_up(world: &World, settings: Settings, bandwidth: u32) -> u64 {
    let group = Group::start(world, 3, settings).await;
    let [leader, follower, other] = group.hosts().await;
    world.now_goes_wrong().kill(follower);
    world.run_for(secs(1)).await;
    for key in 0..5 {
        let command = put(&key.to_string(), &"x".repeat(MIB / 4));
        group.on(leader).write(command).await.expect("two of three");
    }
    world.run_for(secs(1)).await;
    let term = group.on(other).report().await.expect("a leader").term;
    throttle(world, leader, follower, bandwidth);
    world.start(follower).await;
    world.run_for(secs(3 + (3 << 19) / u64::from(bandwidth))).await;
    for key in 0..5 {
        assert_eq!(group.map(follower).get(&key.to_string()).map(|it| it.len()), Some(MIB / 4));
    }
    assert_eq!(group.on(other).report().await.expect("a leader").term, term);
    assert_eq!(
        calls(world, follower, "append verbatim large"),
        0,
        "only a large entry is streamed"
    );
    calls(world, follower, "install snapshot")
}

#[test]
#[ignore = "slow"]
fn batches_arrive_although_each_takes_longer_than_the_call_timeout() {
    check(0..1, |world| async move {
        assert_eq!(a_follower_catches_up(&world, Settings::default(), 150_000).await, 0);
    });
}

#[test]
#[ignore = "slow"]
fn a_snapshot_is_streamed_to_a_follower_that_was_away() {
    check(0..1, |world| async move {
        let settings = Settings::default().snapshot_every(5);
        assert_eq!(a_follower_catches_up(&world, settings, 10_000_000).await, 1);
    });
}

#[test]
#[ignore = "slow"]
fn an_entry_of_12_mib_is_committed_at_8_mbit_a_second() {
    check(0..1, |world| async move {
        let (group, [leader, follower, other]) = Group::formed(&world).await;
        // The test is faster if the entry is copied to only one follower.
        world.now_goes_wrong().kill(other);
        world.now_goes_wrong().links(Quality { bandwidth: Some(1_000_000), ..Quality::default() });
        world.run_for(millis(1)).await;
        let handle = group.on(leader).timeout(secs(40));
        handle.write(put("a", &"x".repeat(12 * MIB))).await.expect("committed");
        handle.write(put("b", "1")).await.expect("the group goes on");
        world.run_for(secs(2)).await;
        assert_eq!(calls(&world, follower, "append verbatim large"), 1);
    });
}

/// A transfer takes 5 s, in which the leader takes two more snapshots.
#[test]
#[ignore = "slow"]
fn a_follower_catches_up_although_a_transfer_outlasts_the_snapshot_interval() {
    check(0..1, |world| async move {
        let group = Group::start(&world, 3, Settings::default().snapshot_every(4)).await;
        let [leader, follower, _] = group.hosts().await;
        world.now_goes_wrong().kill(follower);
        for _ in 0..4 {
            group.on(leader).write(put("large", &"x".repeat(100_000))).await.expect("two of three");
        }
        throttle(&world, leader, follower, 20_000);
        for number in 0..24 {
            if number == 4 {
                world.start(follower).await;
            }
            group.on(leader).write(put("small", &number.to_string())).await.expect("two of three");
            world.run_for(millis(500)).await;
        }
        assert_eq!(group.map(follower).get("small").as_deref(), Some("23"));
        assert_eq!(calls(&world, follower, "install snapshot"), 1);
    });
}

/// Snapshots alternate between two tables, so the third snapshot overwrites the first.
#[test]
#[ignore = "slow"]
fn a_write_waits_for_at_most_one_chunk_of_a_snapshot() {
    check(0..1, |world| async move {
        world.cluster(1, |_: &Node| Ok::<(), String>(())).await;
        let (node, settings) = (world.node(0).expect("it runs"), Settings::default());
        let start = async |map| {
            let log = RedbLog::open_simulated(&world.disk(0), FILE).expect("it opens");
            let started = Replicated::start_with(&node, [1], log, map, settings.snapshot_every(12));
            started.await.expect("starts")
        };
        let handle = start(Map::default()).await;
        handle.write(Command::Fill(8_000_000)).await.expect("written");
        world.now_goes_wrong().disk(0, DiskFault::Slow(millis(10)));
        let mut slowest = millis(0);
        for index in 3..=36 {
            let command = if index == 30 { Command::Fill(1) } else { put("a", "1") };
            let began = world.now();
            handle.write(command).await.expect("written");
            slowest = slowest.max(world.now() - began);
        }
        // A write alone takes 100 ms on this disk.
        assert!(slowest < millis(300), "{slowest:?}");
        world.calm().lasts(secs(1)).await;
        handle.stop().await;
        let map = Map::default();
        start(map.clone()).await;
        assert_eq!(map.get("filled").map(|it| it.len()), Some(1));
    });
}

/// Small batches follow large ones on a slow link, so they wait long or arrive first.
#[test]
#[ignore = "slow"]
fn batches_in_flight_together_are_all_committed_on_a_slow_link() {
    check(0..1, |world| async move {
        let (group, [leader, follower, other]) = Group::formed(&world).await;
        world.now_goes_wrong().kill(other);
        throttle(&world, leader, follower, 50_000);
        let (runtime, log) = (world.node(leader).expect("it runs").runtime(), Log::warnings());
        let mut writes = Vec::new();
        for len in [200_000, 10, 2_000, 40_000, 10, 2_000] {
            world.run_for(millis(15)).await;
            let (handle, command) = (
                group.on(leader).timeout(secs(30)),
                put(&writes.len().to_string(), &"x".repeat(len)),
            );
            writes.push(runtime.spawn(async move { handle.write(command).await }));
        }
        for write in writes {
            write.await.expect("it ends").expect("committed");
        }
        assert_eq!(log.take("log is reverted"), [""; 0]);
    });
}
