//! Programs that exit with errors in a story without faults or `calm`, whose supervisor hides that.

use std::future::pending;
use std::time::Duration;

use chinwag_sim::{Handles, Process, Supervisor, World, check, millis, secs};
use chinwag_tests::cases::{check_cases, in_turn};
use chinwag_tests::output::assert_warns;
use chinwag_tests::reports::{assert_says, report};

use crate::supervised::Result;

/// Runs `main` on two hosts.
async fn two<F: Future<Output = Result<()>> + Send + 'static>(
    world: &World,
    main: fn(World, Process<()>) -> F,
) -> Handles<()> {
    let own = world.clone();
    let supervisor = Supervisor::restarting_after(secs(1));
    world.processes(2, supervisor, move |process| main(own.clone(), process)).await
}

async fn always_fails(world: World, process: Process<()>) -> Result<()> {
    process.ready(());
    world.run_for(secs(3)).await;
    Err("a bad record".into())
}

/// Fails once for each file `request` that the story writes.
async fn fails_on_request(world: World, process: Process<()>) -> Result<()> {
    process.ready(());
    while !process.disk().exists("request")? {
        world.run_for(millis(100)).await;
    }
    process.disk().remove_file("request")?;
    Err("a bad request".into())
}

/// Fails until the database on host 2 has started.
async fn needs_the_database(world: World, process: Process<()>) -> Result<()> {
    process.ready(());
    if process.host() == 2 {
        process.disk().write("database", "")?;
    }
    if world.disk(2).exists("database")? { pending().await } else { Err("no database".into()) }
}

async fn send_requests(world: &World) {
    for host in 0..2 {
        world.disk(host).write("request", "").expect("the disk works");
    }
    world.run_for(secs(5)).await;
}

#[test]
fn a_crash_loop_fails_without_a_calm() {
    let text = report(0..1, async |world| {
        two(&world, always_fails).await;
        world.run_for(secs(300)).await;
    });
    assert_says(&text, &["crash_loop: ", "host 0 keeps exiting without any fault", "a bad record"]);
    assert_says(&text, &["If the story expects these errors"]);
}

#[test]
fn exits_until_a_slow_peer_is_ready_are_no_crash_loop() {
    async fn main(world: World, process: Process<()>, start_time: Duration) -> Result<()> {
        if process.host() == 1 {
            world.run_for(start_time).await;
            process.disk().write("database", "")?;
        }
        if !world.disk(1).exists("database")? {
            return Err("no database".into());
        }
        process.ready(());
        pending().await
    }

    assert_warns("the story ends soon after", &[], || {
        check(0..1, async |world| {
            two(&world, |world, process| main(world, process, secs(20))).await;
        });
    });
    assert_warns("the peer takes over a minute", &[], || {
        check(0..1, async |world| {
            two(&world, |world, process| main(world, process, secs(70))).await;
            world.run_for(secs(100)).await;
        });
    });
}

#[test]
fn a_calm_excuses_the_exits_that_the_story_has_caused() {
    check(0..1, async |world| {
        two(&world, fails_on_request).await;
        for _ in 0..20 {
            send_requests(&world).await;
        }
        world.calm().converges_within(secs(120)).await;
    });
}

#[test]
fn a_fault_or_a_stopped_process_excuses_exits_without_a_calm() {
    #[derive(Clone, Copy, Debug, PartialEq)]
    enum Cause {
        Partition,
        Restart,
        Shutdown,
    }

    let cases = in_turn("the cause", [Cause::Partition, Cause::Restart, Cause::Shutdown]);
    check_cases(0..3, &cases, |world, cause| async move {
        let hosts = two(&world, always_fails).await;
        match cause {
            Cause::Partition => world.now_goes_wrong().lasting(secs(1)).partition([0], [1]),
            Cause::Restart => hosts.restart(1).await,
            Cause::Shutdown => {
                world.shut_down(1).await;
                hosts.start(1).await;
            }
        }
        world.run_for(secs(100)).await;
    });
}

#[test]
fn an_error_before_any_fault_gets_a_warning() {
    let parts = ["before any fault", "a bad request"];
    assert_warns("no fault", &parts, || {
        check(0..3, async |world| {
            two(&world, fails_on_request).await;
            send_requests(&world).await;
        });
    });
    assert_warns("a later fault, and an unused spare host", &parts, || {
        check(0..1, async |world| {
            world.spare_hosts(1);
            world.at(secs(3)).lasting(secs(1)).kill(0);
            two(&world, fails_on_request).await;
            send_requests(&world).await;
        });
    });
}

#[test]
fn an_error_with_a_possible_cause_gets_no_warning() {
    assert_warns("after a fault", &[], || {
        check(0..1, async |world| {
            two(&world, fails_on_request).await.restart(0).await;
            send_requests(&world).await;
        });
    });
    assert_warns("a peer is still starting", &[], || {
        check(0..1, async |world| {
            let main = |world: World, process: Process<()>| async move {
                if process.host() == 1 {
                    world.run_for(secs(3)).await;
                }
                process.ready(());
                if world.now() < secs(3) { Err("no peer".into()) } else { pending().await }
            };
            two(&world, main).await;
            world.run_for(secs(30)).await;
        });
    });
    assert_warns("a host is added later", &[], || {
        check(0..1, async |world| {
            world.spare_hosts(1);
            let hosts = two(&world, needs_the_database).await;
            world.run_for(secs(100)).await;
            hosts.start(2).await;
            world.run_for(secs(30)).await;
        });
    });
}
