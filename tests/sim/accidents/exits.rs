//! Calls of `std::process::exit`, which end the whole test binary.

use std::process::exit;

use chinwag_sim::{Process, Supervisor, World, check, check_bytes, secs};
use chinwag_tests::output::output_of;
use chinwag_tests::reports::{assert_says, nothing};

#[track_caller]
fn assert_fails(caller: &str, test: impl FnOnce()) {
    let Some(output) = output_of(caller, &[], test) else { return };
    assert!(!output.has_passed, "{}", output.report);
    assert_says(&output.shown, &[caller, "calls `std::process::exit`"]);
}

async fn shut_down_a_program(world: World) {
    let main = async |process: Process<()>| -> Result<(), String> {
        process.ready(());
        process.terminated().await;
        exit(0)
    };
    world.processes(2, Supervisor::default(), main).await;
    world.now_goes_wrong().leave(1);
    world.run_for(secs(1)).await;
}

#[test]
fn an_exit_of_a_program_fails_and_names_its_host() {
    assert_fails("seed 4 fails: host 1", || check(4..5, shut_down_a_program));
    assert_fails("seed 0 fails: host 1", || check_bytes(&[], shut_down_a_program));
}

#[test]
fn an_exit_of_the_story_fails_before_and_after_the_hosts_start() {
    assert_fails("seed 0 fails: the story", || check(0..1, async |_| exit(0)));
    assert_fails("seed 1 fails: the story", || {
        check(1..2, async |world| {
            world.cluster(1, nothing).await;
            exit(0)
        });
    });
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the test is about a thread of the story")]
fn an_exit_of_a_thread_that_the_story_starts_fails() {
    assert_fails("a thread", || check(0..1, async |_| _ = std::thread::spawn(|| exit(0)).join()));
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the test is about a run on another thread")]
fn the_harness_may_end_while_an_abandoned_run_goes_on() {
    let abandon_a_run = || {
        let (begin, has_begun) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            check_bytes(&[], async |_| {
                begin.send(()).expect("the test waits");
                loop {
                    std::thread::park();
                }
            });
        });
        has_begun.recv().expect("it begins");
    };
    let Some(output) = output_of("abandoned", &[], abandon_a_run) else { return };
    assert!(output.has_passed, "{}", output.shown);
}

#[cfg(tokio_unstable)]
#[test]
fn an_exit_of_a_blocking_job_fails() {
    assert_fails("seed 0 fails: host 1", || {
        check(0..1, async |world| {
            world.use_tokio().await;
            let nodes = world.cluster(2, nothing).await;
            nodes[1].spawn(async { _ = tokio::task::spawn_blocking(|| exit(0)).await });
            world.run_for(secs(1)).await;
        });
    });
}

#[test]
fn an_exit_outside_of_a_run_is_untouched() {
    let after_a_run = || {
        check_bytes(&[], async |world| _ = world.cluster(1, nothing).await);
        exit(0)
    };
    let Some(output) = output_of("after a run", &[], after_a_run) else { return };
    assert!(output.has_passed, "{}", output.shown);
}
