//! Long waits: those that end must run, and those that do not must fail as stuck.

use std::future::pending;
use std::time::Duration;

use chinwag_sim::{Process, Supervisor, World, check, secs};
use chinwag_tests::reports::{assert_says, report};
use futures_lite::future::or;

const THREE_HOURS: Duration = secs(3 * 3_600);
const STUCK: &str = "the test waits for something that does not happen";

/// Starts a program that sleeps again and again.
async fn start(world: &World) {
    let own = world.clone();
    let main = move |process: Process<()>| sleep_for_ever(own.clone(), process);
    world.processes(1, Supervisor::default(), main).await;
}

async fn sleep_for_ever(world: World, process: Process<()>) -> Result<(), String> {
    process.ready(());
    loop {
        world.run_for(THREE_HOURS).await;
    }
}

#[test]
fn a_story_can_run_for_three_hours() {
    check(0..1, async |world| {
        start(&world).await;
        let began = world.now();
        world.run_for(THREE_HOURS).await;
        world.calm().lasts(THREE_HOURS).await;
        assert_eq!(world.now() - began, 2 * THREE_HOURS);
    });
}

#[test]
fn a_cancelled_sleep_or_that_of_a_program_does_not_prolong_a_stuck_story() {
    let text = report(0..1, async |world| {
        start(&world).await;
        or(world.run_for(THREE_HOURS), world.run_for(secs(1))).await;
        pending::<()>().await;
    });
    assert_says(&text, &[STUCK, "at 1.001000 s"]);
}

#[test]
fn a_sleep_without_an_end_is_stuck() {
    let text = report(0..1, async |world| {
        start(&world).await;
        world.run_for(Duration::MAX).await;
    });
    assert_says(&text, &[STUCK]);
}

#[cfg(tokio_unstable)]
#[test]
fn a_task_of_the_story_can_run_for_three_hours_but_not_for_ever() {
    check(0..1, async |world| {
        world.use_tokio().await;
        start(&world).await;
        tokio::spawn(async move { world.run_for(THREE_HOURS).await }).await.unwrap();
    });

    let text = report(0..1, async |world| {
        world.use_tokio().await;
        start(&world).await;
        let sleeper = async move {
            loop {
                world.run_for(THREE_HOURS).await;
            }
        };
        _ = tokio::spawn(sleeper).await;
    });
    assert_says(&text, &[STUCK]);
}
