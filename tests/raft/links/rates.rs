//! The bytes a second that a group commits over far links.

use std::time::Duration;

use chinwag_sim::fault::DiskFault;
use chinwag_sim::{World, check, millis, secs};
use futures_util::future::join_all;

use super::{MBIT, set_links};
use crate::group::Group;
use crate::machine::put;

/// The time in which the connections and the leader learn the speed of the links.
const WARM_UP: Duration = secs(3);
const MEASURED: Duration = secs(3);

struct Load {
    bandwidth: Option<u32>,
    round_trip: Duration,
    workers: u32,
    command_len: u32,
}

impl Load {
    /// Returns the megabytes a second that the workers write to a new group.
    async fn rate(self, world: &World) -> f64 {
        let (group, _) = Group::formed(world).await;
        self.rate_of(world, &group, MEASURED).await
    }

    /// Returns the megabytes a second that the workers write through the leader, over `time`.
    async fn rate_of(self, world: &World, group: &Group, time: Duration) -> f64 {
        let [leader, ..] = group.hosts().await;
        set_links(world, self.bandwidth, self.round_trip).await;
        let handle = group.on(leader);
        let command = put("a", &"x".repeat(self.command_len as usize));
        let measured = world.now() + WARM_UP..world.now() + WARM_UP + time;
        let worker = async |_| {
            let mut count = 0;
            while world.now() < measured.end {
                handle.write(command.clone()).await.expect("written");
                count += u32::from(measured.contains(&world.now()));
            }
            count
        };
        let count: u32 = join_all((0..self.workers).map(worker)).await.into_iter().sum();
        f64::from(count) * f64::from(self.command_len) / 1e6 / time.as_secs_f64()
    }
}

#[test]
#[ignore = "slow"]
fn large_commands_fill_a_link_of_100_mbit_a_second() {
    check(0..1, |world| async move {
        let bandwidth = Some(100 * MBIT);
        let load = Load { bandwidth, round_trip: millis(40), workers: 8, command_len: 1_000_000 };
        let share = load.rate(&world).await / 12.5;
        println!("{share:.2} of the link");
        assert!(share >= 0.9, "{share:.2} of the link");
    });
}

#[test]
#[ignore = "slow"]
fn large_commands_reach_20_mb_a_second_at_a_round_trip_of_150_ms() {
    for (workers, command_len) in [(40, 200_000), (8, 1_000_000)] {
        check(0..1, move |world| async move {
            let load = Load { bandwidth: None, round_trip: millis(150), workers, command_len };
            let rate = load.rate(&world).await;
            println!("{rate:.1} MB/s with commands of {command_len} bytes");
            assert!(rate >= 20.0, "{rate:.1} MB/s");
        });
    }
}

/// A slow disk takes a long batch in the same time as a short one, unlike a thin link.
/// Batches of 256 KiB would reach 0.5 MB a second.
#[test]
#[ignore = "slow"]
fn disks_that_sync_in_200_ms_get_long_batches() {
    check(0..1, |world| async move {
        let (group, hosts) = Group::formed(&world).await;
        for host in hosts {
            world.now_goes_wrong().disk(host, DiskFault::SlowSyncs(millis(200)));
        }

        let load =
            Load { bandwidth: None, round_trip: millis(1), workers: 40, command_len: 100_000 };
        let rate = load.rate_of(&world, &group, secs(12)).await;
        println!("{rate:.1} MB/s");
        assert!(rate >= 1.8, "{rate:.1} MB/s");
    });
}

#[test]
#[ignore = "slow"]
fn small_commands_of_4_000_workers_reach_10_mb_a_second() {
    check(0..1, |world| async move {
        let load =
            Load { bandwidth: None, round_trip: millis(150), workers: 4_000, command_len: 1_000 };
        let rate = load.rate(&world).await;
        println!("{rate:.1} MB/s");
        assert!(rate >= 10.0, "{rate:.1} MB/s");
    });
}

/// Returns the sorted times of five bursts of 100 writes of 10 kB, each after an idle second. The
/// leader has learned the rate from one burst before them.
async fn burst_times(world: &World, group: &Group, leader: u32) -> Vec<Duration> {
    let handle = group.on(leader);
    let command = put("a", &"x".repeat(10_000));
    let mut times = Vec::new();
    for _ in 0..6 {
        world.run_for(secs(1)).await;
        handle.write(put("small", "1")).await.expect("written");
        world.run_for(secs(1)).await;

        let began = world.now();
        for written in join_all((0..100).map(|_| handle.write(command.clone()))).await {
            written.expect("written");
        }
        times.push(world.now() - began);
    }

    let mut times = times.split_off(1);
    times.sort_unstable();
    times
}

#[test]
#[ignore = "slow"]
fn a_burst_after_an_idle_second_takes_one_round_trip() {
    check(0..1, |world| async move {
        let (group, [leader, ..]) = Group::formed(&world).await;
        set_links(&world, None, millis(150)).await;

        let times = burst_times(&world, &group, leader).await;
        assert!(times[4] <= millis(166), "{times:?}");
    });
}

/// The follower saves the burst in three rounds: its first part, the two more that fit into the
/// window, and the last. The simulator's journal is short, so a round of such parts takes two
/// syncs, and one of them may take three. The bounds have a margin of a tenth.
#[test]
#[ignore = "slow"]
fn a_burst_after_an_idle_second_takes_three_rounds_of_syncs() {
    check(0..1, |world| async move {
        let (group, hosts) = Group::formed(&world).await;
        for host in hosts {
            world.now_goes_wrong().disk(host, DiskFault::SlowSyncs(millis(50)));
        }

        let times = burst_times(&world, &group, hosts[0]).await;
        assert!(times[1] <= millis(330) && times[4] <= millis(385), "{times:?}");
    });
}
