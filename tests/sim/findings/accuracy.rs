//! The oracle `accuracy` under the faults that are part of every healthy cluster's life.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use chinwag_sim::FaultKind::{self, SlowDisk, StartOrder, SyncLatency};
use chinwag_sim::{Chaos, Process, Supervisor, World, check, millis, secs};
use chinwag_tests::reports::report;

use super::{Result, start_node};

async fn main(process: Process<()>) -> Result<()> {
    let node = start_node().await?;
    process.ready(());
    process.terminated().await;
    node.leave().await?;
    Ok(())
}

/// Runs three nodes with the settings for a LAN, at a distance of `round_trip`.
async fn story(world: World, round_trip: Duration, kinds: &[FaultKind]) {
    world.regions(&[("eu", &[0, 1]), ("us", &[2])], &[("eu", "us", round_trip)]);
    world.chaos(Chaos::lasting(secs(20)).without(FaultKind::all()).with(kinds.iter().copied()));
    world.processes(3, Supervisor::default(), main).await;
    world.run_for(secs(30)).await;
}

#[test]
#[ignore = "slow"]
fn late_starts_do_not_excuse_timeouts_that_are_too_short() {
    for seed in 0..5 {
        let text = report(seed..seed + 1, |world| story(world, secs(2), &[StartOrder]));
        assert!(text.contains("fails: accuracy: "), "{text}");
    }
}

#[test]
fn late_starts_fail_no_cluster_whose_timeouts_fit() {
    check(0..10, |world| story(world, millis(80), &[StartOrder]));
}

/// `SyncLatency` needs `SlowDisk`, which is a real excuse. So the test compares two counts.
#[test]
#[ignore = "slow"]
fn brief_syncs_do_not_excuse_timeouts_that_are_too_short() {
    let failure_count = |kinds: &[FaultKind]| {
        let fails = |seed: &u64| {
            let run = || check(*seed..seed + 1, |world| story(world, secs(2), kinds));
            catch_unwind(AssertUnwindSafe(run)).is_err()
        };
        (0..20).filter(fails).count()
    };

    let without_brief_syncs = failure_count(&[SlowDisk]);
    assert!(without_brief_syncs >= 3, "{without_brief_syncs} seeds fail");
    assert_eq!(failure_count(&[SlowDisk, SyncLatency]), without_brief_syncs);
}
