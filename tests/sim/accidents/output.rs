//! The lines that the harness's capture of output must not hide or confuse.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use chinwag_sim::{World, check, check_bytes, secs};
use chinwag_tests::output::{assert_warns, output_of};
use chinwag_tests::reports::{assert_says, nothing};

async fn passes(world: World) {
    world.cluster(1, nothing).await;
}

#[test]
fn a_replay_that_replaces_the_seeds_is_shown() {
    let replay = output_of("a replay", &[("SIM_REPLAY", "7")], || check(0..30, passes));
    let Some(output) = replay else { return };

    assert!(output.has_passed);
    let parts = ["the_seeds_is_shown`: SIM_REPLAY replaces the seeds 0..30", "7 did not fail"];
    assert_says(&output.shown, &parts);
}

#[test]
fn fewer_seeds_and_the_points_that_they_miss_are_shown() {
    let test = || {
        check(0..30, |world| {
            world.must_reach("a rare branch");
            passes(world)
        });
    };
    let Some(output) = output_of("fewer", &[("SIM_SEEDS", "0..2")], test) else { return };

    assert!(output.has_passed);
    let parts = ["SIM_SEEDS replaces the seeds 0..30 with only 0..2", "reaches \"a rare branch\""];
    assert_says(&output.shown, &parts);
}

#[test]
fn more_seeds_need_no_notice() {
    let more = output_of("more", &[("SIM_SEEDS", "0..3")], || check(0..2, passes));
    let Some(output) = more else { return };

    assert!(output.has_passed);
    assert_eq!(output.shown, "");
}

#[test]
fn a_fuzz_target_shows_each_warning_once() {
    assert_warns("three inputs", &["never begins, because the run ends first"], || {
        for byte in 0..3 {
            check_bytes(&[byte], |world| {
                world.at(secs(100)).kill(0);
                passes(world)
            });
        }
    });
}

#[test]
fn the_printed_lines_of_the_reported_run_follow_a_mark() {
    let test = || {
        let runs = AtomicU32::new(0);
        check(0..1, async |world| {
            println!("this is run {}", runs.fetch_add(1, Relaxed));
            passes(world).await;
            panic!("the books do not balance");
        });
    };
    for (case, variables) in [("a search", &[][..]), ("a replay", &[("SIM_REPLAY", "0")])] {
        let Some(output) = output_of(case, variables, test) else { continue };

        let (_, reported) = output.report.split_once("the reported run begins here").expect(case);
        assert_eq!(reported.matches("this is run").count(), 1, "{}", output.report);
    }
}

#[test]
fn the_report_of_a_run_that_does_not_repeat_names_its_rerun() {
    let test = || {
        let runs = AtomicU32::new(0);
        check(0..1, async |world| {
            let run = runs.fetch_add(1, Relaxed);
            println!("this is run {run}");
            passes(world).await;
            assert!(run > 1, "the books do not balance");
        });
    };
    let Some(output) = output_of("twice", &[], test) else { return };

    let parts = ["rerun 1 of seed 0 begins here\nthis is run 1\n", "The events of rerun 1:"];
    assert_says(&output.report, &parts);
}
