//! Writes whose answers are lost, and sessions that the group has forgotten.

use chinwag::{Code, Status};
use chinwag_openraft::{Replicated, Settings};
use chinwag_sim::fault::DiskFault;
use chinwag_sim::{check, millis, secs};
use chinwag_tests::cases::{check_cases, in_turn};
use futures_lite::future::zip;
use futures_util::future::join_all;

use super::{CLIENT, Counter, FOUR, Group, add};
use crate::group::VOTERS;

impl Group {
    /// Writes 1 and 2 from the [`CLIENT`]. The leader applies 2, but its answer is held up. Then
    /// runs `meanwhile`, and returns the result of 2.
    async fn lose_answer(&self, meanwhile: impl Future<Output = ()>) -> Result<usize, Status> {
        let client = self.on(CLIENT);
        add(&client, 1).await.expect("written");
        self.world.now_goes_wrong().one_way([self.leader], [CLIENT]);
        self.world.run_for(millis(1)).await;
        let after_apply = async {
            self.world.run_for(millis(100)).await;
            assert_eq!(self.on(self.leader).read(()).await.expect("read"), [1, 2]);
            meanwhile.await;
        };
        zip(add(&client, 2), after_apply).await.0
    }

    async fn kill_leader(&self) {
        self.world.now_goes_wrong().kill(self.leader);
        self.world.run_for(millis(1)).await;
    }

    /// Writes 11 to 14 in new sessions, so that the group forgets all earlier ones.
    async fn replace_sessions(&self) {
        for id in 11..=14 {
            add(&self.new_client(self.leader).sessions_max(FOUR), id).await.expect("written");
        }
    }
}

#[test]
fn a_repeated_write_is_applied_once_and_returns_its_first_output() {
    check(0..1, |world| async move {
        let group = Group::start(&world).await;
        assert_eq!(group.lose_answer(group.kill_leader()).await.expect("repeated"), 1);
        assert_eq!(group.counted().await, [1, 2]);
    });
}

#[test]
#[ignore = "slow"]
fn no_write_fails_however_the_leader_ends() {
    #[derive(Clone, Copy, Debug, PartialEq)]
    enum End {
        Kill,
        PowerOff,
        Pause,
        Leave,
        Partition,
        FailingDisk,
        Stop,
    }

    let cases = in_turn(
        "end",
        [
            End::Kill,
            End::PowerOff,
            End::Pause,
            End::Leave,
            End::Partition,
            End::FailingDisk,
            End::Stop,
        ],
    );

    check_cases(0..7, &cases, |world, end| async move {
        let group = Group::start(&world).await;
        let leader = group.leader;
        let client = group.on(CLIENT);
        world.now_goes_wrong().delay(millis(10), millis(10));
        let writer = async |number: u64| {
            for id in number * 8..(number + 1) * 8 {
                add(&client, id).await.expect("written");
            }
        };
        let fault = async {
            world.run_for(millis(200 + u64::from(world.choose(100)))).await;
            let now = world.now_goes_wrong();
            match end {
                End::Kill => now.kill(leader),
                End::PowerOff => now.power_off(leader),
                End::Pause => now.pause(leader),
                End::Leave => now.leave(leader),
                End::Partition => now.partition([leader], (0..3).filter(|&host| host != leader)),
                End::FailingDisk => now.disk(leader, DiskFault::Failing),
                End::Stop => group.on(leader).stop().await,
            }
        };
        zip(join_all((0..8).map(writer)), fault).await;
        let mut counted = group.counted().await;
        counted.sort_unstable();
        assert_eq!(counted, Vec::from_iter(0..64));
    });
}

#[test]
fn a_write_takes_a_new_session_if_no_attempt_may_have_run() {
    check(0..1, |world| async move {
        let group = Group::start(&world).await;
        let client = group.on(CLIENT);
        add(&client, 1).await.expect("written");
        group.replace_sessions().await;
        for result in join_all([2, 3].map(|id| add(&client, id))).await {
            result.expect("a new session");
        }
        assert_eq!(group.counted().await.len(), 7);
        assert_eq!(group.commands_sent(), 2 + 3 + 2, "openings, writes and refused attempts");
    });
}

#[test]
fn a_repeated_write_of_a_forgotten_session_may_have_run() {
    check(0..1, |world| async move {
        let group = Group::start(&world).await;
        let meanwhile = async {
            group.replace_sessions().await;
            group.kill_leader().await;
        };
        let error = group.lose_answer(meanwhile).await.expect_err("its session is forgotten");
        assert!(error.may_have_run() && error.message.contains("`sessions_max`"), "{error}");
        add(&group.on(CLIENT), 3).await.expect("a new session");
        assert_eq!(group.counted().await, [1, 2, 11, 12, 13, 14, 3]);
    });
}

#[test]
fn a_repeated_write_without_a_saved_output_may_have_run() {
    check(0..1, |world| async move {
        let group = Group::start_with(&world, Settings::default(), 0).await;
        let error = group.lose_answer(group.kill_leader()).await.expect_err("no output");
        assert!(error.may_have_run() && error.message.contains("`outputs_len_max`"), "{error}");
        assert_eq!(group.counted().await, [1, 2]);
    });
}

#[test]
#[ignore = "slow"]
fn all_attempts_share_one_timeout_and_an_unopened_session_has_run_nothing() {
    check(0..1, |world| async move {
        let group = Group::start(&world).await;
        let client = group.on(CLIENT);
        add(&client, 1).await.expect("written");
        let unopened = group.new_client(CLIENT);
        let hasty = unopened.timeout(secs(1));
        for follower in (0..3).filter(|&host| host != group.leader) {
            world.now_goes_wrong().pause(follower);
        }
        world.run_for(millis(1)).await;
        let began = world.now();
        world.at(began + secs(3)).kill(group.leader);
        let fail = async |counter| {
            let error = add(counter, 2).await.expect_err("no majority");
            (error.may_have_run(), (world.now() - began).as_secs_f64().round())
        };
        let ends = join_all([&client, &unopened, &hasty].map(fail)).await;
        assert_eq!(ends, [(true, 10.0), (false, 10.0), (false, 1.0)], "their ends");
    });
}

#[test]
fn a_group_without_the_wrapper_refuses_sessions() {
    check(0..1, |world| async move {
        let _plain = crate::group::Group::formed(&world).await;
        let counter = Counter::new(Replicated::client(&world.node(0).expect("it runs"), VOTERS));
        let error = add(&counter, 1).await.expect_err("it has no sessions");
        assert_eq!(error.code, Code::SchemaMismatch, "{error}");
        assert!(!error.may_have_run() && error.message.contains("without `Once`"), "{error}");
    });
}

#[test]
#[ignore = "slow"]
fn a_timeout_that_covers_an_outage_lets_the_write_succeed_once() {
    check(0..1, |world| async move {
        let group = Group::start(&world).await;
        let client = group.on(CLIENT);
        add(&client, 1).await.expect("written");
        let patient = client.timeout(secs(60));
        for follower in (0..3).filter(|&host| host != group.leader) {
            world.now_goes_wrong().lasting(secs(30)).pause(follower);
        }
        world.run_for(millis(1)).await;

        let (by_default, raised) = zip(add(&client, 2), add(&patient, 3)).await;
        assert!(by_default.expect_err("no leader answers within 10 s").may_have_run());
        raised.expect("the majority returns in time");
        assert_eq!(group.counted().await.into_iter().filter(|id| *id == 3).count(), 1);
    });
}
