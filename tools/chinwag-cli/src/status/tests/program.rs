//! A seeded program that draws hung disks, cut links and stops under steady writes. Once the faults
//! are 15 s old, two things must hold:
//!
//! 1. If `status --without` allows a stop, every part serves a write within 20 s of that stop.
//! 2. If a part has served nobody for 20 s, `status` fails.

use std::time::Duration;

use chinwag_openraft::Settings;
use chinwag_sim::{World, millis, secs};
use chinwag_tests::cases::{case, check_cases};
use futures_util::future::join_all;

use super::cluster::{Cluster, HANGS, PARTS};

/// The time after the latest fault by which `status` must report the true state.
const NOTICED_WITHIN: Duration = secs(15);
/// The longest time for which the leases, Raft or the store may serve no write while `status` still
/// succeeds.
const OUTAGE_MAX: Duration = secs(20);
const ROUNDS: u32 = 2;

#[test]
#[ignore = "slow"]
fn status_is_right_under_hung_disks_cut_links_and_stops() {
    let cases = [case("three voters", 0..3, 3), case("five voters", [3], 5)];
    check_cases(0..1, &cases, |world, voters| async move {
        let cluster = Cluster::start(&world, voters, Settings::default()).await;
        cluster.start_writes();
        for _ in 0..ROUNDS {
            for _ in 0..=world.choose(voters - 1) {
                world.run_for(millis(world.choose(3_000).into())).await;
                draw_fault(&cluster).await;
            }
            world.run_for(NOTICED_WITHIN).await;
            check_outages(&cluster).await;
            if !stop_if_allowed(&cluster).await {
                // An outage that began with the faults is not `OUTAGE_MAX` old yet. Wait until it
                // would be, and check again.
                part_without_write(&cluster, OUTAGE_MAX + secs(5) - NOTICED_WITHIN).await;
                check_outages(&cluster).await;
            }
            if world.choose(3) > 0 {
                repair(&cluster).await;
            }
        }
        repair(&cluster).await;
        cluster.is_whole_within(secs(60)).await;
    });
}

async fn draw_fault(cluster: &Cluster) {
    let Cluster { world, voters, .. } = cluster;
    let host = world.choose(*voters);
    let other = (host + 1 + world.choose(voters - 1)) % voters;
    // One fault in four is short. It causes elections and lagging replicas while the other faults
    // are still active.
    let at = match world.choose(4) {
        0 => world.now_goes_wrong().lasting(secs(3)),
        _ => world.now_goes_wrong(),
    };
    match world.choose(8) {
        0..3 => at.disk(host, HANGS),
        3..6 => at.partition([host], [other]),
        6 => at.one_way([host], [other]),
        _ => stop(world, host),
    }
    world.run_for(secs(3)).await;
}

fn stop(world: &World, host: u32) {
    match world.choose(3) {
        0 => world.now_goes_wrong().kill(host),
        1 => world.now_goes_wrong().power_off(host),
        _ => world.now_goes_wrong().leave(host),
    }
}

/// Stops a random voter that `status --without` allows to stop, and checks that every part serves a
/// write within `OUTAGE_MAX`. Returns `false` if no stop is allowed.
async fn stop_if_allowed(cluster: &Cluster) -> bool {
    let world = &cluster.world;
    let running = (0..cluster.voters).filter(|host| world.node(*host).is_some());
    let ask = async |host| (host, cluster.status(&[host]).await);
    let mut allowed = join_all(running.map(ask)).await;
    allowed.retain(|(_, status)| status.failure.is_none());
    let count = u32::try_from(allowed.len()).expect("few");
    let Some((host, status)) = allowed.get(world.choose(count) as usize) else { return false };
    stop(world, *host);
    if let Some(part) = part_without_write(cluster, OUTAGE_MAX).await {
        let screen = &status.screen;
        panic!("status allowed the stop of host {host}, and {part} serves nobody: {screen:?}");
    }
    true
}

/// Waits up to `time` until each part has served a new write. Returns a part that has not.
async fn part_without_write(cluster: &Cluster, time: Duration) -> Option<&'static str> {
    let began = cluster.world.now();
    loop {
        let part = PARTS.into_iter().find(|part| cluster.latest_write(part).0 <= began);
        if part.is_none() || cluster.world.now() - began >= time {
            return part;
        }
        cluster.world.run_for(millis(100)).await;
    }
}

/// Checks that `status` fails if a part has served no write for `OUTAGE_MAX`.
async fn check_outages(cluster: &Cluster) {
    let asked = cluster.world.now();
    let status = cluster.status(&[]).await;
    for part in PARTS {
        let (_, served) = cluster.latest_write(part);
        assert!(
            status.failure.is_some() || asked.saturating_sub(served) < OUTAGE_MAX,
            "status succeeds, and {part} serves nobody: {:?}",
            status.screen
        );
    }
}

/// Ends all faults, and starts the nodes that were stopped.
async fn repair(cluster: &Cluster) {
    cluster.world.calm().lasts(secs(1)).await;
    for host in 0..cluster.voters {
        cluster.world.start(host).await;
    }
}
