//! Each timeout that a guide advises to raise. Raising it alone must have the advised effect, so
//! each test runs with too short a value and then with the raised value.

use std::time::Duration;

use chinwag_openraft::Settings;
use chinwag_sim::fault::DiskFault;
use chinwag_sim::{World, check, millis, secs};
use futures_util::future::join_all;

use crate::group::{Group, id, throttle};
use crate::machine::put;

/// The default of `Replicated::timeout`.
const TIMEOUT_DEFAULT: Duration = secs(10);

/// Returns whether a write on `host` succeeds within a minute.
async fn writes_resume(world: &World, group: &Group, host: u32) -> bool {
    let end = world.now() + secs(60);
    while world.now() < end {
        if group.on(host).timeout(secs(20)).write(put("a", "2")).await.is_ok() {
            return true;
        }
    }
    false
}

fn settings(election_timeout: Option<Duration>) -> Settings {
    election_timeout.map_or(Settings::default(), |time| Settings::default().election_timeout(time))
}

#[test]
#[ignore = "slow"]
fn a_timeout_that_covers_a_stall_of_all_disks_lets_the_writes_succeed() {
    for (timeout, failures) in [(TIMEOUT_DEFAULT, 3), (secs(40), 0)] {
        check(0..1, move |world| async move {
            let (group, _) = Group::formed(&world).await;
            for host in 0..3 {
                let hangs = DiskFault::SlowSyncs(Duration::MAX);
                world.now_goes_wrong().lasting(secs(30)).disk(host, hangs);
            }
            world.run_for(secs(1)).await;

            let write = async |host| group.on(host).timeout(timeout).write(put("a", "1")).await;
            let results = join_all((0..3).map(write)).await;
            assert_eq!(results.iter().flat_map(|result| result.as_ref().err()).count(), failures);
        });
    }
}

/// The writes have 2 MiB, for which the links need 1.7 s.
#[test]
#[ignore = "slow"]
fn a_timeout_that_covers_the_first_bytes_of_a_burst_lets_it_succeed() {
    for (timeout, succeeds) in [(secs(1), false), (secs(3), true)] {
        check(0..1, move |world| async move {
            let (group, [leader, one, other]) = Group::formed(&world).await;
            throttle(&world, leader, one, 1_250_000);
            throttle(&world, leader, other, 1_250_000);
            world.run_for(millis(1)).await;

            let handle = group.on(leader).timeout(timeout);
            let large = put("a", &"x".repeat(16 << 10));
            let results = join_all((0..128).map(|_| handle.write(large.clone()))).await;
            let error = results.into_iter().find_map(Result::err);
            assert_eq!(error.is_none(), succeeds, "{error:?}");
        });
    }
}

/// The copy takes 20 s.
#[test]
#[ignore = "slow"]
fn a_timeout_that_covers_the_copy_lets_one_call_change_the_voters() {
    for (timeout, succeeds) in [(TIMEOUT_DEFAULT, false), (secs(60), true)] {
        check(0..1, move |world| async move {
            let group = Group::start(&world, 4, Settings::default()).await;
            let [leader, ..] = group.hosts().await;
            for key in 0..40 {
                let command = put(&key.to_string(), &"x".repeat(100_000));
                group.on(leader).write(command).await.expect("written");
            }
            throttle(&world, leader, 3, 200_000);
            world.run_for(secs(1)).await;

            let changed = group.on(leader).timeout(timeout).set_voters((0..4).map(id)).await;
            assert_eq!(changed.is_ok(), succeeds, "{changed:?}");
        });
    }
}

/// The advice is four times the logged time of a sync.
#[test]
#[ignore = "slow"]
fn a_longer_election_timeout_lets_slow_disks_replace_a_leader() {
    const SYNC: Duration = millis(700);
    for election_timeout in [None, Some(4 * SYNC)] {
        check(0..1, move |world| async move {
            let group = Group::start(&world, 3, settings(election_timeout)).await;
            let [leader, one, _] = group.hosts().await;
            (0..3).for_each(|host| world.now_goes_wrong().disk(host, DiskFault::SlowSyncs(SYNC)));
            world.now_goes_wrong().kill(leader);
            world.run_for(millis(1)).await;
            assert_eq!(writes_resume(&world, &group, one).await, election_timeout.is_some());
        });
    }
}

/// The round trip of 900 ms is 30 % of the raised timeout.
#[test]
#[ignore = "slow"]
fn a_longer_election_timeout_lets_far_voters_replace_a_leader() {
    for election_timeout in [None, Some(secs(3))] {
        check(0..1, move |world| async move {
            let group = Group::start(&world, 3, settings(election_timeout)).await;
            let [leader, one, _] = group.hosts().await;
            world.now_goes_wrong().delay(millis(450), Duration::ZERO);
            world.now_goes_wrong().kill(leader);
            world.run_for(millis(1)).await;
            assert_eq!(writes_resume(&world, &group, one).await, election_timeout.is_some());
        });
    }
}

#[test]
#[ignore = "slow"]
fn an_explicit_election_timeout_of_a_second_forgives_a_pause_of_two() {
    for election_timeout in [None, Some(secs(1))] {
        check(0..1, move |world| async move {
            let group = Group::start(&world, 3, settings(election_timeout)).await;
            let [leader, one, _] = group.hosts().await;
            let before = group.on(one).report().await.expect("a leader").term;
            world.now_goes_wrong().lasting(secs(2)).pause(leader);
            world.run_for(secs(6)).await;
            let after = group.on(one).report().await.expect("a leader").term;
            assert_eq!(after == before, election_timeout.is_some());
        });
    }
}
