//! Writes that arrive faster than the group finishes them. `pressure` has the seeded program.

use std::time::Duration;

use chinwag::{Code, Status};
use chinwag_openraft::{Replicated, Settings};
use chinwag_sim::fault::DiskFault;
use chinwag_sim::{World, check, millis, secs};
use futures_lite::future::{or, zip};
use futures_util::future::join_all;

use crate::group::{Group, throttle};
use crate::machine::{Command, Map, put};

/// Begins `count` writes, `interval` apart. Returns the errors.
async fn failures(
    world: &World,
    handle: &Replicated<Map>,
    command: Command,
    count: u32,
    interval: Duration,
) -> Vec<Status> {
    let write = async |number| {
        world.run_for(interval * number).await;
        handle.write(command.clone()).await.err()
    };
    join_all((0..count).map(write)).await.into_iter().flatten().collect()
}

async fn all_disks(world: &World, fault: DiskFault) {
    (0..3).for_each(|host| world.now_goes_wrong().disk(host, fault));
    world.run_for(millis(1)).await;
}

#[test]
#[ignore = "slow"]
fn a_burst_that_just_fits_its_deadline_succeeds_whole_and_so_do_the_writes_behind_it() {
    check(0..1, |world| async move {
        let (group, [_, one, _]) = Group::formed(&world).await;
        all_disks(&world, DiskFault::Slow(millis(1))).await;
        let handle = group.on(one);
        let burst = failures(&world, &handle, Command::Work(50), 180, Duration::ZERO);
        let behind = failures(&world, &handle, Command::Work(50), 100, millis(100));
        let (burst, behind) = zip(burst, behind).await;
        assert_eq!([burst.len(), behind.len()], [0, 0]);
    });
}

#[test]
#[ignore = "slow"]
fn a_burst_on_slow_disks_succeeds_whole() {
    check(0..1, |world| async move {
        let (group, [leader, ..]) = Group::formed(&world).await;
        all_disks(&world, DiskFault::SlowSyncs(millis(1_000))).await;
        let handle = group.on(leader).timeout(secs(7)); // the log needs six syncs
        let failed = failures(&world, &handle, put("a", "1"), 1_000, Duration::ZERO);
        assert_eq!(failed.await.len(), 0);
    });
}

#[test]
#[ignore = "slow"]
fn the_excess_of_a_burst_never_runs_and_reads_do_not_wait_for_it() {
    check(0..1, |world| async move {
        let (group, [leader, one, _]) = Group::formed(&world).await;
        // The leader has measured only fast commands.
        failures(&world, &group.on(leader), put("a", "1"), 20, millis(10)).await;
        all_disks(&world, DiskFault::Slow(millis(1))).await;
        let handle = group.on(one);
        let read = async {
            world.run_for(secs(5)).await;
            handle.timeout(secs(2)).read("a".into()).await.expect("read");
            handle.timeout(secs(2)).report().await.expect("reported");
        };
        let burst = failures(&world, &handle, Command::Work(50), 600, Duration::ZERO);
        let (failed, ()) = zip(burst, read).await;
        let refused = failed.iter().filter(|it| it.code == Code::Overloaded && !it.may_have_run());
        let refused = refused.count();
        let worked = handle.timeout(secs(2)).read("worked".into()).await.expect("it has recovered");
        assert_eq!(worked, Some((600 - refused).to_string()));
        assert!(failed.len() < 440 && refused > 380, "{refused} of {}", failed.len());
    });
}

/// The links carry 10 writes a second.
#[test]
#[ignore = "slow"]
fn twice_the_capacity_of_the_links_leaves_most_of_it_useful() {
    check(0..1, |world| async move {
        let (group, [leader, one, other]) = Group::formed(&world).await;
        throttle(&world, leader, one, 1_000_000);
        throttle(&world, leader, other, 1_000_000);
        let handle = group.on(leader).timeout(secs(5));
        let large = put("a", &"x".repeat(100_000));
        let failed = failures(&world, &handle, large, 600, millis(50)).await;
        assert!(600 - failed.len() > 350 * 7 / 10, "{}: {:?}", failed.len(), failed.last());
    });
}

/// The links carry 20 writes a second, so 400 while the writes arrive.
#[test]
#[ignore = "slow"]
fn overloaded_links_stay_useful_if_callers_cancel_long_before_their_deadlines() {
    check(0..1, |world| async move {
        let (group, [leader, one, other]) = Group::formed(&world).await;
        throttle(&world, leader, one, 1_250_000);
        throttle(&world, leader, other, 1_250_000);
        let handle = group.on(leader);
        let large = put("a", &"x".repeat(62_500));
        let write = async |number| {
            world.run_for(secs(number) / 30).await;
            let cancel = async {
                world.run_for(secs(2)).await;
                None
            };
            or(async { handle.write(large.clone()).await.ok() }, cancel).await
        };
        let succeeded = join_all((0..600).map(write)).await.into_iter().flatten().count();
        assert!(succeeded > 400 * 8 / 10, "{succeeded}");
    });
}

#[test]
#[ignore = "slow"]
fn writes_that_queue_in_the_handle_of_a_shard_do_not_all_begin_too_late() {
    check(0..1, |world| async move {
        let group = Group::start(&world, 3, Settings::default().shard(0)).await;
        let [leader, ..] = group.hosts().await;
        all_disks(&world, DiskFault::SlowSyncs(millis(500))).await;
        let began = world.now();
        failures(&world, &group.on(leader).timeout(secs(60)), put("a", "1"), 640, secs(0)).await;
        let per_write = (world.now() - began) / 640;

        let handle = group.on(leader).timeout(secs(5));
        let failed = failures(&world, &handle, put("a", "1"), 4_000, per_write / 2).await;
        assert!(4_000 - failed.len() > 2_000 * 7 / 10, "{}", failed.len());
    });
}

/// The writers keep the handle's queue from ever becoming empty.
#[test]
#[ignore = "slow"]
fn a_few_cancelled_writes_starve_no_other() {
    check(0..1, |world| async move {
        let group = Group::start(&world, 3, Settings::default().shard(0)).await;
        let [leader, ..] = group.hosts().await;
        all_disks(&world, DiskFault::Slow(millis(1))).await;
        let handle = group.on(leader).timeout(secs(5));
        let hasty = handle.timeout(millis(1));
        let end = world.now() + secs(6);
        let writer = async |_| {
            while world.now() < end {
                handle.write(Command::Work(10)).await.expect("the group keeps up");
            }
        };
        let cancelled = failures(&world, &hasty, Command::Work(10), 4, Duration::ZERO);
        let writers = async {
            world.run_for(Duration::from_micros(100)).await;
            join_all((0..200).map(writer)).await;
        };
        assert_eq!(zip(cancelled, writers).await.0.len(), 4);
    });
}

#[test]
#[ignore = "slow"]
fn writes_that_wait_at_a_leader_without_a_majority_have_never_run() {
    check(0..1, |world| async move {
        let (group, [leader, one, other]) = Group::formed(&world).await;
        all_disks(&world, DiskFault::Slow(millis(1))).await;
        let handle = group.on(leader).timeout(secs(4));
        handle.write(Command::Work(50)).await.expect("written");
        world.now_goes_wrong().partition([leader], [one, other]);
        let failed = failures(&world, &handle, Command::Work(50), 50, millis(1)).await;
        let last = failed.last().expect("they fail");
        assert!(!last.may_have_run() && last.message.contains("no leader"), "{last}");
    });
}

#[test]
#[ignore = "slow"]
fn callers_that_cancel_long_before_their_deadline_get_most_of_the_capacity() {
    for patience in [millis(500), secs(1)] {
        check(0..1, move |world| async move {
            let (group, [leader, ..]) = Group::formed(&world).await;
            all_disks(&world, DiskFault::Slow(millis(1))).await;
            let handle = group.on(leader);
            let runtime = world.node(leader).expect("it runs").runtime();
            let write = async |number| {
                world.run_for(secs(1) * number / 30).await;
                let ended = runtime.timeout(patience, handle.write(Command::Work(50))).await;
                u32::from(matches!(ended, Ok(Ok(_))))
            };
            let successes: u32 = join_all((0..600).map(write)).await.into_iter().sum();
            println!("{successes} writes succeed within {patience:?}");
            assert!(successes > 400 * 7 / 10);
        });
    }
}
