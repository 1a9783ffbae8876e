//! Sessions on a healthy group with too slow an `apply`, or too small a table.

use std::num::NonZeroU32;
use std::time::Duration;

use chinwag::Status;
use chinwag_openraft::Settings;
use chinwag_sim::fault::DiskFault;
use chinwag_sim::{check, millis, secs};
use chinwag_tests::cases::{case, check_cases};
use futures_lite::future::{poll_once, zip};
use futures_util::future::join_all;

use super::{CLIENT, Group, add};

impl Group {
    /// Begins `count` writes, `interval` apart, on a handle without sessions. Returns the errors.
    /// `apply` manages 20 writes a second.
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

/// Writes arrive for 15 s, and may wait for 10 s more. So the group can finish 500 of the 900.
#[test]
#[ignore = "slow"]
fn lasting_overload_causes_no_repetitions_and_leaves_the_capacity_useful() {
    let cases = [
        case("a single group", [0], Settings::default()),
        case("a shard", [1], Settings::default().shard(0)),
    ];
    check_cases(0..2, &cases, |world, settings| async move {
        let group = Group::start_with(&world, settings, usize::MAX).await;
        let failed = group.failures(900, secs(1) / 60).await;
        let successes = 900 - failed.len();
        let unknown = failed.iter().filter(|it| it.may_have_run()).count();
        let sent = group.commands_sent();
        println!("{successes} writes succeed, {unknown} may have run, {sent} commands were sent");
        assert!(successes > 500 * 8 / 10);
        assert!(unknown < failed.len() / 2);
        assert!(sent <= 900 + 900_u64.div_ceil(64));
        assert!(group.counted().await.len() <= successes + unknown);
    });
}

#[test]
#[ignore = "slow"]
fn sessions_that_push_each_other_out_of_the_table_take_turns() {
    check(0..1, |world| async move {
        let group = Group::start(&world).await;
        world.now_goes_wrong().delay(millis(20), millis(1));
        let write = async |id| {
            world.run_for(millis(id * 20)).await;
            add(&group.new_client(CLIENT).sessions_max(NonZeroU32::MIN), id).await
        };
        for result in join_all((0..8).map(write)).await {
            result.expect("it gets a turn");
        }
    });
}

/// Rivals open a session within each round trip of the client.
#[test]
#[ignore = "slow"]
fn a_write_that_never_gets_a_turn_names_the_limit() {
    check(0..1, |world| async move {
        let group = Group::start(&world).await;
        world.now_goes_wrong().delay(millis(20), millis(1));
        let rival = async |id| {
            world.run_for(millis(id * 50)).await;
            let client = group.new_client(group.leader).sessions_max(NonZeroU32::MIN);
            let _may_fail = add(&client.timeout(millis(50)), id).await;
        };
        let client = group.on(CLIENT).timeout(secs(1));
        let (result, _) = zip(add(&client, 100), join_all((0..20).map(rival))).await;
        let error = result.expect_err("each of its sessions is forgotten");
        assert!(error.message.contains("forgets new sessions"), "{error}");
    });
}

/// The first write opens the session, and the second waits for it.
#[test]
fn writes_that_are_not_polled_block_no_other() {
    check(0..1, |world| async move {
        let group = Group::start(&world).await;
        let client = group.on(CLIENT);
        let mut paused = [0, 1].map(|id| Box::pin(add(&client, id)));
        assert!(poll_once(join_all(&mut paused)).await.is_none());
        for result in join_all((2..5).map(|id| add(&client, id))).await {
            result.expect("it needs no other write");
        }
        assert!(join_all(paused).await.iter().all(Result::is_ok));
        assert_eq!(group.commands_sent(), 5 + 1, "they share one session");
    });
}
