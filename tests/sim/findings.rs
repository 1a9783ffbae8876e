//! `Finding`: the broken programs that fail a seed, and the correct ones that pass.

mod accuracy;
mod faults;

use std::future::pending;
use std::panic::catch_unwind;
use std::time::Duration;

use chinwag::server::{CallInfo, Interceptor, Role};
use chinwag::{Status, service};
use chinwag_sim::{Finding, Process, Supervisor, World, check, millis, secs};
use chinwag_tests::cases::{Case, case, check_cases};
use chinwag_tests::reports::{assert_says, nothing, report};
use futures_lite::future::{poll_once, yield_now};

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

const FINDINGS: [Finding; 6] = [
    Finding::Panic,
    Finding::Spin,
    Finding::CrashLoop,
    Finding::Shutdown,
    Finding::NoHosts,
    Finding::EmptyPartition,
];

fn tolerate_all_but(finding: Finding, world: &World) {
    for other in FINDINGS.into_iter().filter(|other| *other != finding) {
        world.tolerate(other);
    }
}

/// Checks that `story` passes only if it tolerates `finding`. Its report must say all `parts`.
fn assert_finds<S: Future<Output = ()>>(finding: Finding, parts: &[&str], story: fn(World) -> S) {
    let advice = format!("`world.tolerate(Finding::{finding:?});`");
    let plain = report(0..1, story);
    let with_others = report(0..1, |world| {
        tolerate_all_but(finding, &world);
        story(world)
    });
    for text in [plain, with_others] {
        assert_says(&text, parts);
        assert_says(&text, &[&advice]);
    }

    check(0..1, |world| {
        world.tolerate(finding);
        story(world)
    });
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
    let parts = ["a handler of host 1 panics at ", "findings.rs:", "overdrawn"];
    assert_finds(Finding::Panic, &parts, |world| async move {
        let nodes = world.cluster(2, |node| node.add_service(Account)).await;
        let account = AccountClient(nodes[0].client(2));
        assert!(*account.recover().await.expect("a panic that it catches is no failure"));
        _ = account.withdraw(10).await;
    });
}

struct Meter;

impl Interceptor for Meter {
    fn after(&self, _: &CallInfo, result: std::result::Result<(), &Status>, _: Duration) {
        assert!(result.is_ok(), "unmetered");
    }
}

#[test]
fn a_panic_of_an_interceptor_whose_call_is_dropped_fails() {
    assert_finds(Finding::Panic, &["unmetered"], |world| async move {
        let nodes = world.cluster(2, |node| node.add_service(Account)).await;
        nodes[0].add_interceptor(Role::Outbound, Meter);

        let account = AccountClient(nodes[0].client(2));
        assert!(poll_once(account.withdraw(1)).await.is_none(), "the answer takes time");
        world.run_for(secs(1)).await;
    });
}

#[test]
fn a_tolerated_panic_hides_no_later_finding() {
    let text = report(0..1, async |world: World| {
        world.tolerate(Finding::Panic);
        let nodes = world.cluster(2, |node| node.add_service(Account)).await;
        AccountClient(nodes[0].client(2)).withdraw(10).await.expect_err("it panics");
        world.now_goes_wrong().partition([0], [2]);
        world.run_for(secs(1)).await;
    });
    assert_says(&text, &["there is no host 2", "Finding::EmptyPartition"]);
}

#[test]
fn a_finding_is_named_before_the_hosts_start() {
    let text = report(0..1, async |world: World| {
        world.cluster(1, nothing).await;
        world.tolerate(Finding::Panic);
    });
    assert_says(&text, &["`world.tolerate(Finding::Panic)` comes before the hosts start"]);
}

async fn fails_every_4_s(world: World, process: Process<()>) -> Result<()> {
    process.ready(());
    world.run_for(secs(3)).await;
    if process.disk().exists("poison")? { Err("a bad record".into()) } else { pending().await }
}

#[test]
fn a_crash_loop_fails() {
    let parts = ["host 1 keeps exiting after `calm`", "a bad record"];
    assert_finds(Finding::CrashLoop, &parts, |world| async move {
        two(&world, fails_every_4_s).await;
        world.disk(1).write("poison", "").unwrap();
        world.calm().lasts(secs(15)).await;
    });
}

#[test]
fn a_crash_loop_is_awaited_and_leaves_room_in_the_report() {
    let text = report(0..1, async |world: World| {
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
    assert_finds(Finding::Shutdown, &["host 0 is asked to", "no flush"], |it| terminate(it, 0));
}

#[test]
fn a_shutdown_that_hangs_fails() {
    assert_finds(Finding::Shutdown, &["host 1 is asked to", "within 45s"], |it| terminate(it, 1));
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
        terminate(world, 1).await;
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
        world.use_tokio().await;
        two(&world, main::<IS_IN_TASK>).await;
        world.run_for(secs(60)).await;
    }

    let in_main = report(0..1, story::<false>);
    assert_says(&in_main, &["spin: the main function or a handler of host 1"]);

    let in_task = report(1..2, |world| {
        tolerate_all_but(Finding::Spin, &world);
        story::<true>(world)
    });
    assert_says(&in_task, &["spin: a task of host 1, spawned at", "findings.rs:"]);
    assert_says(&in_task, &["`world.tolerate(Finding::Spin);`"]);
}

#[test]
#[ignore = "slow"]
fn a_tolerated_spin_passes() {
    async fn spins_for_a_while(world: World, process: Process<()>) -> Result<()> {
        process.ready(());
        while process.host() == 1 && world.now() < millis(1_500) {
            yield_now().await;
        }
        pending().await
    }
    async fn story(world: World) {
        two(&world, spins_for_a_while).await;
        world.run_for(secs(2)).await;
    }

    assert_says(&report(0..1, story), &["spin: "]);
    check(0..1, |world| {
        world.tolerate(Finding::Spin);
        story(world)
    });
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
