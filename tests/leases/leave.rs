//! A leaver keeps its leases for as long as it works, and no longer.

use chinwag_leases::Leases;
use chinwag_sim::{check, millis, secs};
use chinwag_tests::cases::{case, check_cases, combine, in_turn};
use chinwag_tests::log::Log;
use futures_lite::future::zip;

use crate::oracle::continuity::{Slow, call_slowly};
use crate::stories::{cluster, host};

/// The guard is taken before the extension is added, before the name is opened, or after both.
#[test]
fn a_lease_that_is_held_until_the_drain_does_not_stall_it() {
    #[derive(Clone, Copy, Debug, PartialEq)]
    enum Step {
        BeforeExtension,
        BeforeLease,
        AfterLease,
    }

    #[derive(Clone, Copy)]
    struct Setup {
        guard_step: Step,
        polls_ending: bool,
    }
    let steps = in_turn("guard", [Step::BeforeExtension, Step::BeforeLease, Step::AfterLease]);
    let polls = [case("the end is polled", 0..3, true), case("the end is not polled", 3..6, false)];
    let cases =
        combine(&steps, &polls, |guard_step, polls_ending| Setup { guard_step, polls_ending });

    check_cases(0..6, &cases, |world, Setup { guard_step, polls_ending }| async move {
        let warnings = Log::warnings();
        let node = &world.cluster(1, |_: &chinwag::Node| Ok::<(), String>(())).await[0];
        let guard_at = |step| (step == guard_step).then(|| node.work_guard("flush"));
        let first = guard_at(Step::BeforeExtension);
        let leases = node.add_extension(Leases::voters([1])).await.expect("added");
        let second = guard_at(Step::BeforeLease);
        let lease = leases.elect("boss").expect("added").next().await.expect("it competes");
        let third = guard_at(Step::AfterLease);
        let guard = first.or(second).or(third).expect("one step").expect("in time");
        let began = world.now();
        let flush = async move {
            if polls_ending {
                lease.ending().await;
            }
            guard.drained().await;
            node.sleep(secs(2)).await;
            assert!(lease.is_held(), "the flush has lost its lease");
        };
        zip(flush, node.leave()).await.1.expect("it runs");
        assert!(world.now() - began < millis(7_100), "{:?}", world.now() - began);
        let lines = warnings.of(1, "lease");
        assert!(lines.is_empty(), "{lines:?}");
    });
}

#[test]
#[ignore = "slow"]
fn a_guarded_job_or_a_handler_keeps_its_lease_without_polling_its_end() {
    let cases = [case("a guarded job", [0], true), case("a handler", [1], false)];
    check_cases(0..2, &cases, |world, has_guard| async move {
        let (nodes, all) = cluster(&world, 4).await;
        let lease = all[3].elect("boss").expect("added").next().await.expect("it competes");
        let guard = has_guard.then(|| nodes[3].work_guard("job").expect("in time"));
        nodes[3].add_service(Slow).expect("it is the only one");
        let job = async {
            if guard.is_some() {
                world.run_for(secs(29)).await;
            } else {
                world.run_for(secs(4)).await;
                call_slowly(&nodes[0], 4);
                world.run_for(millis(5_900)).await;
            }
            assert!(lease.is_held(), "the job has lost its lease");
            drop(guard);
            world.now()
        };
        let (ended, _) = zip(job, nodes[3].leave()).await;
        assert!(world.now() - ended < millis(700) && !lease.is_held());
    });
}

#[test]
fn a_leaver_can_observe_but_not_compete() {
    check(0..1, |world| async move {
        let (nodes, all) = cluster(&world, 4).await;
        let _held = all[0].spread("boss", 1).expect("added");
        let guard = nodes[3].work_guard("job").expect("in time");
        let job = async {
            for _ in 0..2 {
                world.run_for(secs(3)).await; // before and after the announcement
                assert_eq!(all[3].observe("boss", 1).expect("opened").holder(0).map(host), Some(0));
                all[3].spread("boss", 1).expect_err("it is too late");
            }
            drop(guard);
        };
        zip(job, nodes[3].leave()).await.1.expect("it runs");
    });
}

/// Voter 2 is out of reach, so the heir needs the vote of a node that has announced its leave.
#[test]
#[ignore = "slow"]
fn a_leaver_votes_for_its_own_late_hand_over() {
    let cases = [case("the heir votes", [0, 2], 0_usize), case("the heir has no vote", [1, 3], 3)];
    check_cases(0..4, &cases, |world, heir_host| async move {
        let (nodes, all) = cluster(&world, 4).await;
        let lease = all[2].elect("boss").expect("added").next().await.expect("it competes");
        world.run_for(secs(1)).await;
        let heir = all[heir_host].elect("boss").expect("added");
        world.now_goes_wrong().partition([1], [0, 2, 3]);
        let give = async {
            lease.ending().await;
            world.run_for(secs(8) + millis(world.choose(12_000).into())).await;
            let given = nodes[2].runtime().timeout(secs(5), lease.hand_over(&7_u64)).await;
            given.expect("in time").expect("two voters run");
        };
        let (next, _) = zip(heir.next(), zip(give, nodes[2].leave())).await;
        let state = next.expect("it competes").inherit::<u64>().expect("a u64");
        assert_eq!(state.map(|it| it.to_native()), Some(7));
    });
}
