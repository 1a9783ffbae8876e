//! The whole life of a program: its termination, its grace period and its restarts.

use std::future::pending;
use std::time::Duration;

use chinwag_sim::check::At;
use chinwag_sim::fault::DiskFault;
use chinwag_sim::{Finding, Handles, Process, Supervisor, World, check, millis, secs};
use chinwag_tests::cases::{Case, case, check_cases, in_turn};
use chinwag_tests::reports::{assert_says, is_replay, replay, report};
use chinwag_tokio::{Identity, Node};

pub(super) type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

pub(super) async fn start_node() -> Result<Node> {
    let builder = Node::builder(Identity::of_host()?, "0.0.0.0:7000".parse()?);
    Ok(builder.cluster("shop").seeds(["node0:7000", "node1:7000"]).start().await?)
}

/// Runs `main` on one host.
async fn one<F: Future<Output = Result<()>> + Send + 'static>(
    world: &World,
    supervisor: Supervisor,
    main: fn(World, Process<Duration>) -> F,
) -> Handles<Duration> {
    let own = world.clone();
    world.processes(1, supervisor, move |process| main(own.clone(), process)).await
}

async fn flushes_after_its_leave(world: World, process: Process<Duration>) -> Result<()> {
    let node = start_node().await?;
    process.ready(world.now());
    process.terminated().await;
    node.leave().await?;
    node.shutdown().await;
    world.run_for(secs(5)).await;
    process.terminated().await;
    Ok(process.disk().create("flushed")?.sync_all()?)
}

async fn needs_its_disk(world: World, process: Process<Duration>) -> Result<()> {
    if process.disk().exists("poison")? {
        return Err("bad settings".into());
    }
    process.ready(world.now());
    loop {
        world.run_for(secs(1)).await;
        process.disk().write("state", "new")?;
    }
}

#[test]
fn a_flush_after_the_leave_completes_before_the_restart() {
    #[derive(Clone, Copy, Debug, PartialEq)]
    enum Meanwhile {
        Nothing,
        Start,
        HungDisk,
    }

    let cases = in_turn("meanwhile", [Meanwhile::Nothing, Meanwhile::Start, Meanwhile::HungDisk]);

    check_cases(0..3, &cases, |world, meanwhile| async move {
        let hosts = one(&world, Supervisor::default(), flushes_after_its_leave).await;
        world.at(secs(1)).lasting(secs(1)).leave(0);
        world.run_for(secs(3)).await;
        match meanwhile {
            Meanwhile::Start => hosts.start(0).await,
            Meanwhile::HungDisk => {
                world.at(secs(4)).lasting(secs(5)).disk(0, DiskFault::SlowSyncs(Duration::MAX));
            }
            Meanwhile::Nothing => {}
        }
        world.run_for(secs(10)).await;
        assert!(world.disk(0).exists("flushed").unwrap());
        let restarted_at = if meanwhile == Meanwhile::HungDisk { 9 } else { 6 };
        assert_eq!(hosts.get(0).expect("it is back").as_secs(), restarted_at);
    });
}

#[test]
fn a_start_continues_after_a_disk_that_was_both_slow_and_hung() {
    check(0..1, |world| async move {
        async fn main(world: World, process: Process<Duration>) -> Result<()> {
            world.run_for(secs(1)).await;
            process.disk().sync_dir(".")?;
            process.disk().write("file", "data")?;
            // The disk blocks the process from this await on, so its timer runs meanwhile.
            world.run_for(secs(1)).await;
            process.ready(world.now());
            pending().await
        }
        world.at(secs(0)).lasting(secs(5)).disk(0, DiskFault::SlowSyncs(Duration::MAX));
        world.at(secs(0)).lasting(secs(5)).disk(0, DiskFault::Slow(millis(1)));
        let hosts = one(&world, Supervisor::default(), main).await;
        assert_eq!(hosts.get(0), Some(secs(5)));
    });
}

#[test]
fn a_slow_shutdown_is_killed_with_a_warning() {
    if !is_replay() {
        return assert_says(&replay("0"), &["has not terminated within 2s", "did not fail"]);
    }
    check(0..1, |world| async move {
        world.tolerate(Finding::Shutdown);
        let supervisor = Supervisor::default().grace_period(secs(2));
        let hosts = one(&world, supervisor, flushes_after_its_leave).await;
        world.at(secs(1)).lasting(secs(1)).leave(0);
        world.run_for(secs(2)).await;
        world.calm().converges_within(secs(10)).await;
        assert!(!world.disk(0).exists("flushed").unwrap());
        assert_eq!(hosts.get(0).expect("it is back").as_secs(), 3);
    });
}

#[test]
fn a_forgotten_leave_fails_unless_it_is_allowed() {
    async fn main(world: World, process: Process<Duration>) -> Result<()> {
        let node = start_node().await?;
        process.ready(world.now());
        process.terminated().await;
        node.shutdown().await;
        Ok(())
    }
    let story = async |world: World, supervisor| {
        one(&world, supervisor, main).await;
        world.now_goes_wrong().leave(0);
        world.run_for(secs(1)).await;
    };
    let text = report(0..1, |world| story(world, Supervisor::default()));
    assert_says(&text, &["leave: the program on host 0 has terminated without `node.leave()`"]);
    check(0..1, |world| story(world, Supervisor::default().allow_exit_without_leave()));
}

#[test]
fn a_program_that_exits_during_a_fault_needs_a_supervisor_that_restarts() {
    let story = async |world: World, supervisor| {
        let hosts = one(&world, supervisor, needs_its_disk).await;
        world.now_goes_wrong().disk(0, DiskFault::Failing);
        world.run_for(secs(20)).await;
        world.calm().converges_within(secs(2)).await;
        assert!(hosts.get(0).is_some());
    };
    check(0..1, |world| story(world, Supervisor::restarting_after(Duration::ZERO)));
    let text = report(0..1, |world| story(world, Supervisor::default()));
    assert_says(&text, &["the simulated disk fails", "`Supervisor::restarting_after`"]);
}

#[test]
fn a_program_that_cannot_start_after_the_calm_fails() {
    for seed in 0..3 {
        let text = report(0..1, async |world: World| {
            let hosts = one(&world, Supervisor::restarting_after(secs(1)), needs_its_disk).await;
            world.disk(0).write("poison", "").unwrap();
            world.now_goes_wrong().lasting(secs(1)).kill(0);
            world.run_for(secs(2)).await;
            match seed {
                0 => world.calm().converges_within(secs(5)).await,
                1 => world.calm().lasts(secs(15)).await,
                _ => hosts.start(0).await,
            }
        });
        assert_says(&text, &["host 0 cannot start", "it exits with the error: bad settings"]);
    }
}

#[test]
fn a_program_that_fails_just_after_it_is_ready_does_not_converge() {
    async fn main(world: World, process: Process<Duration>) -> Result<()> {
        process.ready(world.now());
        world.run_for(millis(500)).await;
        Err("a torn log".into())
    }
    let text = report(0..1, async |world: World| {
        one(&world, Supervisor::restarting_after(secs(1)), main).await;
        world.run_for(secs(1)).await;
        world.calm().converges_within(secs(20)).await;
    });
    assert_says(&text, &["host 0 cannot start", "a torn log"]);
}

#[test]
fn a_shutdown_that_always_fails_gets_a_warning() {
    async fn main(world: World, process: Process<Duration>) -> Result<()> {
        process.ready(world.now());
        process.terminated().await;
        Err("no flush".into())
    }
    if !is_replay() {
        // With an empty token, the child process runs all seeds.
        return assert_says(&replay(""), &["host 0 never terminates cleanly", "3 with an error"]);
    }
    check(0..3, |world| async move {
        world.tolerate(Finding::Shutdown);
        one(&world, Supervisor::default(), main).await;
        world.now_goes_wrong().leave(0);
        world.run_for(secs(1)).await;
    });
}

#[test]
fn a_program_that_is_never_ready_fails() {
    let text = report(0..1, async |world: World| {
        one(&world, Supervisor::default(), |_, _| pending()).await;
    });
    assert_says(&text, &["host 0 has not called `Process::ready`"]);
}

#[test]
fn the_supervisor_does_not_restart_a_host_that_the_story_has_stopped() {
    type Stop = fn(At, u32);
    let cases: [Case<Option<Stop>>; 4] = [
        case("a kill", [0], Some(At::kill)),
        case("a power cut", [1], Some(At::power_off)),
        case("a leave", [2], Some(At::leave)),
        case("a shutdown", [3], None),
    ];

    check_cases(0..4, &cases, |world, stop| async move {
        let hosts = one(&world, Supervisor::restarting_after(secs(5)), needs_its_disk).await;
        world.now_goes_wrong().lasting(millis(1_500)).disk(0, DiskFault::Failing);
        world.run_for(secs(2)).await;
        match stop {
            Some(stop) => stop(world.now_goes_wrong(), 0),
            None => world.shut_down(0).await,
        }
        world.run_for(secs(20)).await;
        assert_eq!(hosts.get(0), None);
        hosts.start(0).await;
        assert_eq!(hosts.get(0).expect("it runs").as_secs(), 22);
    });
}
