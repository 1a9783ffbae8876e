//! Sessions on a healthy group whose `apply` manages 20 writes a second.

use std::time::Duration;

use chinwag::{Code, Status};
use chinwag_openraft::Settings;
use chinwag_sim::fault::DiskFault;
use chinwag_sim::{check, millis};
use futures_util::future::join_all;

use super::{CLIENT, Group, add};

impl Group {
    /// Begins `count` writes, `interval` apart, on a handle without sessions. Returns the errors.
    async fn failures(&self, count: u32, interval: Duration) -> Vec<Status> {
        (0..3).for_each(|host| self.world.now_goes_wrong().disk(host, DiskFault::Slow(millis(1))));
        let client = self.on(CLIENT);
        let write = async |number: u32| {
            self.world.run_for(interval * number).await;
            add(&client, number.into()).await.err()
        };
        join_all((0..count).map(write)).await.into_iter().flatten().collect()
    }
}

#[test]
#[ignore = "slow"]
fn a_burst_that_just_fits_its_deadline_succeeds_whole() {
    check(0..1, |world| async move {
        let group = Group::start(&world).await;
        assert_eq!(group.failures(180, Duration::ZERO).await, []);
        assert_eq!(group.commands_sent(), 180 + 3, "each session has 64 slots");
    });
}

/// Writes arrive for 20 s, and may wait for 10 s more. So the group can finish 600 of them.
#[test]
#[ignore = "slow"]
fn lasting_overload_causes_no_repetitions_and_leaves_the_capacity_useful() {
    check(0..1, |world| async move {
        let group = Group::start(&world).await;
        let failed = group.failures(2_000, millis(10)).await;
        let successes = 2_000 - failed.len();
        let refused = failed.iter().filter(|it| it.code == Code::Overloaded).count();
        let unknown = failed.iter().filter(|it| it.may_have_run()).count();
        let sent = group.commands_sent();
        println!("{successes} succeed, {refused} are refused, {unknown} may have run, {sent} sent");
        assert!(successes > 600 * 8 / 10);
        assert!(refused > failed.len() * 8 / 10);
        assert!(sent < 2_050);
        assert!(group.counted().await.len() <= successes + unknown);
    });
}

#[test]
#[ignore = "slow"]
fn lasting_overload_of_a_shard_leaves_the_capacity_useful() {
    check(0..1, |world| async move {
        let group = Group::start_with(&world, Settings::default().shard(0), usize::MAX).await;
        let successes = 1_000 - group.failures(1_000, millis(20)).await.len();
        println!("{successes} succeed");
        assert!(successes > 600 * 7 / 10);
    });
}
