//! `World::strict`: the broken programs that it fails, and the correct ones that it lets pass.

mod accuracy;
mod faults;

use std::future::pending;
use std::panic::catch_unwind;

use chinwag::service;
use chinwag_sim::{Process, Supervisor, World, check, secs};
use chinwag_tests::cases::{Case, case, check_cases};
use chinwag_tests::reports::{assert_says, is_replay, replay, report};

use super::supervised::{Result, start_node};

/// Runs `main` on two hosts.
async fn two<F: Future<Output = Result<()>> + Send + 'static>(
    world: &World,
    main: fn(World, Process<()>) -> F,
) {
    let own = world.clone();
    let supervisor = Supervisor::restarting_after(secs(1));
    world.processes(2, supervisor, move |process| main(own.clone(), process)).await;
}

fn strict(world: World) -> World {
    world.strict();
    world
}

/// Checks that `story` fails in a strict world, and passes with a warning in another. Both must say
/// all `parts`.
fn assert_fails_only_if_strict<S: Future<Output = ()>>(parts: &[&str], story: fn(World) -> S) {
    if is_replay() {
        return check(0..1, story);
    }
    assert_says(&report(0..1, |world| story(strict(world))), parts);
    let output = replay("0");
    assert_says(&output, parts);
    assert_says(&output, &["With `world.strict()`, this fails", "did not fail"]);
}

struct Account;

#[service(name = "account")]
impl Account {
    #[method(name = "withdraw")]
    async fn withdraw(&self, amount: u32) {
        assert!(amount < 10, "overdrawn");
    }

    #[method(name = "recover")]
    async fn recover(&self) -> bool {
        catch_unwind(|| panic!("expected")).is_err()
    }
}

#[test]
fn a_panic_of_a_handler_fails() {
    let parts = ["a handler of host 1 panics at ", "strict.rs:", "overdrawn"];
    assert_fails_only_if_strict(&parts, |world| async move {
        let nodes = world.cluster(2, |node| node.add_service(Account)).await;
        let account = AccountClient(nodes[0].client(2));
        assert!(*account.recover().await.expect("a panic that it catches is no failure"));
        _ = account.withdraw(10).await;
    });
}

async fn fails_every_4_s(world: World, process: Process<()>) -> Result<()> {
    process.ready(());
    world.run_for(secs(3)).await;
    if process.disk().exists("poison")? { Err("a bad record".into()) } else { pending().await }
}

#[test]
fn a_crash_loop_fails() {
    let parts = ["host 1 keeps exiting after `calm`", "a bad record"];
    assert_fails_only_if_strict(&parts, |world| async move {
        two(&world, fails_every_4_s).await;
        world.disk(1).write("poison", "").unwrap();
        world.calm().lasts(secs(15)).await;
    });
}

#[test]
fn a_crash_loop_is_awaited_and_leaves_room_in_the_report() {
    let text = report(0..1, async |world: World| {
        world.strict();
        two(&world, fails_every_4_s).await;
        world.disk(1).write("poison", "").unwrap();
        world.run_for(secs(100)).await;
        world.calm().converges_within(secs(120)).await;
    });
    assert_says(&text, &["crash_loop: ", "host 0 starts\n", "host 1 starts (repeats not shown: "]);
}

#[test]
fn exits_that_stop_or_have_a_cause_are_no_crash_loop() {
    let cases = [case("the exits have a cause", [0], true), case("the exits stop", [1], false)];
    check_cases(0..2, &cases, |world, has_cause| async move {
        world.strict();
        two(&world, fails_every_4_s).await;
        world.disk(1).write("poison", "").unwrap();
        if has_cause {
            world.shut_down(0).await;
        }
        world.calm().lasts(secs(20)).await;
        if !has_cause {
            world.disk(1).remove_file("poison").unwrap();
        }
        world.calm().converges_within(secs(60)).await;
    });
}

/// Its shutdown fails on host 0, and hangs on host 1.
async fn cannot_terminate(_: World, process: Process<()>) -> Result<()> {
    let _node = start_node().await?;
    process.ready(());
    process.terminated().await;
    if process.host() == 0 { Err("no flush".into()) } else { pending().await }
}

async fn terminate(world: World, host: u32) {
    two(&world, cannot_terminate).await;
    world.at(secs(10)).leave(host);
    world.run_for(secs(60)).await;
}

#[test]
fn a_shutdown_with_an_error_fails() {
    assert_fails_only_if_strict(&["host 0 is asked to", "no flush"], |it| terminate(it, 0));
}

#[test]
fn a_shutdown_that_hangs_fails() {
    assert_fails_only_if_strict(&["host 1 is asked to", "within 45s"], |it| terminate(it, 1));
}

#[test]
fn a_fault_or_a_missing_peer_excuses_a_shutdown() {
    let cases: [Case<fn(&World)>; 3] = [
        case("a partition", [0], |world| world.at(secs(2)).lasting(secs(1)).partition([0], [1])),
        case("a pause", [1], |world| world.at(secs(20)).lasting(secs(1)).pause(1)),
        case("a missing peer", [2], |world| world.at(secs(11)).leave(0)),
    ];
    check_cases(0..3, &cases, |world, schedule| async move {
        schedule(&world);
        terminate(strict(world), 1).await;
    });
}

#[cfg(tokio_unstable)]
#[test]
#[ignore = "slow"]
fn a_task_that_spins_fails() {
    async fn main<const IS_IN_TASK: bool>(_world: World, process: Process<()>) -> Result<()> {
        process.ready(());
        let spin = async {
            loop {
                tokio::task::yield_now().await;
            }
        };
        match process.host() {
            0 => pending().await,
            _ if IS_IN_TASK => tokio::spawn(spin).await?,
            _ => spin.await,
        }
    }
    async fn story<const IS_IN_TASK: bool>(world: World) {
        world.strict();
        world.use_tokio().await;
        two(&world, main::<IS_IN_TASK>).await;
        world.run_for(secs(60)).await;
    }

    let in_main = report(0..1, story::<false>);
    assert_says(&in_main, &["spin: the main function or a handler of host 1"]);

    let in_task = report(1..2, story::<true>);
    assert_says(&in_task, &["spin: a task of host 1, spawned at", "strict.rs:"]);
}

#[test]
#[ignore = "slow"]
fn a_report_lists_faults_in_order_and_claims_only_what_shrinking_has_shown() {
    let text = report(0..1, async |world: World| {
        super::chaos::idle(&world).await;
        for second in (1..=100).rev() {
            world.at(secs(second)).lasting(secs(0)).kill(0);
        }
        let no_faults = super::chaos::only(1, chinwag_sim::FaultKind::StartOrder);
        assert!(super::chaos::crashes(&world, no_faults, secs(101)).await.len() < 100);
    });
    assert_says(&text, &["it has: 2s to", "it needs: 100s to", "shrinking has reached its limit"]);
    assert!(text.find("it has: 2s") < text.find("it needs: 100s"));
}
