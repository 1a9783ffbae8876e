//! Tests of `check` as users call it: the documented example, the search for a bug and its
//! shrinking, and the reports of failures.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use chinwag::error::AddServiceError;
use chinwag::{Context, Node, Status, View, message, service};
use chinwag_sim::fault::Quality;
use chinwag_sim::{World, check, millis, secs, step};
use chinwag_tests::reports::{assert_says, nothing, report};

/// A service that hands out unique numbers. Unless `is_sound` is set, a race causes duplicates.
#[derive(Clone, Default)]
struct Tickets {
    next: Arc<AtomicU64>,
    is_sound: bool,
}

#[message(name = "draw", reply = u64)]
struct Draw;

#[service(name = "tickets")]
impl Tickets {
    async fn draw(&self, cx: &Context, _: View<Draw>) -> Result<u64, Status> {
        if self.is_sound {
            return Ok(self.next.fetch_add(1, Ordering::SeqCst));
        }
        // The bug: other calls can run between the load and the store.
        let number = self.next.load(Ordering::SeqCst);
        if let Some(node) = cx.node() {
            node.sleep(millis(1)).await;
        }
        self.next.store(number + 1, Ordering::SeqCst);
        Ok(number)
    }
}

/// Lets two clients draw numbers, and asserts that no number is drawn twice.
async fn numbers_are_drawn_once(world: World, is_sound: bool) {
    let boot = move |node: &Node| node.add_service(Tickets { is_sound, ..Tickets::default() });
    let nodes = world.cluster(3, boot).await;
    world.at(secs(5)).lasting(secs(2)).delay(millis(20), millis(50));
    world.at(secs(6)).pause(1);
    let drawn = Arc::new(Mutex::new(Vec::new()));
    for node in &nodes[1..] {
        let (client, own, drawn) = (node.client::<Tickets>(1), node.clone(), drawn.clone());
        node.spawn(async move {
            for _ in 0..50 {
                if let Ok(number) = client.call(&Draw).await {
                    drawn.lock().expect("whole").push(number.to_native());
                }
                own.sleep(millis(100)).await;
            }
        });
    }
    world.run_for(secs(20)).await;
    let mut drawn = drawn.lock().expect("whole").clone();
    drawn.sort_unstable();
    assert!(drawn.len() > 20, "{} were drawn", drawn.len());
    assert!(drawn.windows(2).all(|pair| pair[0] != pair[1]), "a number was drawn twice");
}

#[test]
#[ignore = "slow"]
fn the_example_of_the_design_holds() {
    check(0..5, |world| async move {
        let nodes = world.cluster(5, |node: &Node| node.add_service(Tickets::default())).await;
        world.at(secs(10)).partition([0, 1], [2, 3, 4]);
        world.at(secs(20)).clock(4, step(secs(5)).drift_ppm(200));
        world.run_for(secs(60)).await;
        assert_eq!(nodes[0].members().members().len(), 1, "cut off");
        world.calm().converges_within(secs(60)).await;
        assert_eq!(nodes[0].members().members().len(), 4);
    });
}

#[test]
#[ignore = "slow"]
fn a_sound_service_holds() {
    check(0..10, |world| numbers_are_drawn_once(world, true));
}

#[test]
#[ignore = "slow"]
fn a_bug_in_a_service_is_found_and_its_seed_repeats_it() {
    let failed =
        std::panic::catch_unwind(|| check(0..100, |world| numbers_are_drawn_once(world, false)));
    let panic = failed.expect_err("found");
    let text = panic.downcast_ref::<String>().expect("words");
    assert!(text.contains("a number was drawn twice"), "{text}");
    // The bug needs no fault and no random choice, so shrinking removes them all. The shrinker
    // would keep a fault that a passing seed relies on, but here every seed fails.
    assert!(!text.contains("it needs: "), "{text}");
    assert!(text.contains(".none.calm-") && text.contains(" cargo test"), "{text}");
    let page = text
        .lines()
        .find_map(|line| line.trim().strip_prefix("look at it in: "))
        .expect("a timeline");
    assert!(
        std::fs::read_to_string(page).expect("it is there").contains("a number was drawn twice")
    );
}

#[test]
fn nodes_crash_come_back_and_run_what_they_ran() {
    check(0..5, |world| async move {
        let nodes = world.cluster(3, |node: &Node| node.add_service(Tickets::default())).await;
        let first = nodes[2].epoch();
        world.at(secs(3)).lasting(secs(30)).crash(2);
        world.at(secs(4)).leave(1);
        world.run_for(secs(32)).await;
        assert!(world.node(2).is_none() && world.node(1).is_none());
        assert!(nodes[0].members().members().is_empty());
        world.run_for(secs(3)).await;
        world.calm().converges_within(secs(60)).await;
        let again = world.node(2).expect("it came back");
        assert!(again.epoch() > first);
        assert_eq!(*nodes[0].client::<Tickets>(3).call(&Draw).await.expect("with its service"), 0);
    });
}

#[test]
#[ignore = "slow"]
fn the_swarm_affects_users_too() {
    let applied = Mutex::new(BTreeSet::new());
    check(0..5, |world| {
        let applied = &applied;
        async move {
            world.cluster(4, |_: &Node| Ok::<(), AddServiceError>(())).await;
            world.swarm(secs(30));
            world.run_for(secs(30)).await;
            world.calm().converges_within(secs(200)).await;
            applied.lock().expect("whole").insert(world.seed());
        }
    });
    assert_eq!(applied.lock().expect("whole").len(), 5);
}

/// Corruption that passes the checksum amounts to a forged message, so the oracles excuse wrong
/// member states. That also holds if the test requests the corruption during the run.
#[test]
#[ignore = "slow"]
fn forged_bytes_are_the_networks_fault() {
    check(0..4, |world| async move {
        let nodes = world.cluster(5, |_: &Node| Ok::<(), AddServiceError>(())).await;
        let quality = Quality { corrupt: 300_000, ..Quality::default() };
        world.at(secs(1)).lasting(secs(60)).links(quality);
        world.run_for(secs(61)).await;
        let foreign: u64 = nodes.iter().map(|node| node.stats().membership.malformed).sum();
        assert!(foreign > 0, "bytes were flipped");
    });
}

/// The counter is in memory, so host 0 repeats numbers after its crash. The other faults are
/// irrelevant to the failure.
#[test]
#[ignore = "slow"]
fn of_the_faults_only_those_that_a_failure_needs_are_kept() {
    let failed = std::panic::catch_unwind(|| {
        check(0..1, |world| async move {
            world.at(secs(2)).lasting(secs(2)).delay(millis(20), millis(50));
            world.at(secs(3)).lasting(millis(500)).pause(2);
            world.at(secs(4)).lasting(millis(500)).crash(0);
            world.at(secs(9)).lasting(secs(1)).block_io(1);
            numbers_are_drawn_once(world, true).await;
        });
    });
    let panic = failed.expect_err("found");
    let text = panic.downcast_ref::<String>().expect("words");
    let needed: Vec<&str> = text.lines().filter(|line| line.contains("it needs: ")).collect();
    assert!(needed.len() == 1 && needed[0].contains("crash"), "{text}");
    // A brief crash is enough, so the shrinker has shortened the one of 500 ms.
    assert!(text.contains("SIM_REPLAY=0.2h"), "{text}");
}

/// Fails at every seed above 2, and needs the partition to do so.
///
/// It fails on purpose, so it does nothing unless [`the_environment_has_the_last_word`] runs it.
#[test]
fn a_planted_failure() {
    if std::env::var_os("SIM_TESTS_PLANTED").is_none() {
        return;
    }
    check(0..3, |world| async move {
        let nodes = world.cluster(2, |node: &Node| node.add_service(Tickets::default())).await;
        world.at(secs(3)).lasting(secs(1)).loss(0.5);
        world.at(secs(4)).lasting(secs(40)).partition([0], [1]);
        world.run_for(secs(30)).await;
        let is_alone = nodes[0].members().members().is_empty();
        assert!(world.seed() < 3 || !is_alone, "planted");
    });
}

/// Runs a failing test in a child process, and checks its output under the `SIM_*` variables.
#[test]
#[ignore = "slow"]
fn the_environment_has_the_last_word() {
    let run = |variables: &[(&str, &str)]| {
        let mut command = std::process::Command::new(std::env::current_exe().expect("this test"));
        command
            .args(["--exact", "check::a_planted_failure", "--nocapture"])
            .env("SIM_TESTS_PLANTED", "1");
        command.env_remove("SIM_SEEDS").env_remove("SIM_JOBS").env_remove("SIM_REPLAY");
        command.envs(variables.iter().copied());
        let output = command.output().expect("it runs");
        (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
    };
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("hashes");
    let (holds, text) = run(&[("SIM_HASHES", file.to_str().expect("UTF-8")), ("SIM_JOBS", "1")]);
    assert!(holds, "its own seeds hold: {text}");
    let logged = std::fs::read_to_string(file).expect("the hashes");
    let (runs, hashes): (Vec<_>, std::collections::BTreeSet<_>) =
        logged.lines().filter_map(|line| line.rsplit_once(' ')).unzip();
    assert_eq!(runs, [0, 1, 2].map(|seed| format!("sim check::a_planted_failure {seed}")));
    assert_eq!(hashes.len(), 3, "each seed has its own hash: {logged}");
    let (holds, text) = run(&[("SIM_SEEDS", "2..9"), ("SIM_JOBS", "2")]);
    assert!(!holds && text.contains("seed 3 fails: test: planted"), "{text}");
    let needed: Vec<&str> = text.lines().filter(|line| line.contains("it needs: ")).collect();
    assert!(needed.len() == 1 && needed[0].contains("4s to "), "{text}");
    let token = text.split("SIM_REPLAY=").nth(1).and_then(|rest| rest.split_whitespace().next());
    let token = token.expect("a command to repeat it");
    assert!(token.starts_with("3.1"), "{token}");
    let (holds, again) = run(&[("SIM_REPLAY", token)]);
    assert!(!holds && again.contains("seed 3 fails: test: planted"), "{again}");
    let (holds, healed) = run(&[("SIM_REPLAY", "3.none.v4")]);
    assert!(holds && healed.contains("3.none.v4 did not fail"), "without the fault: {healed}");
    assert!(
        text.contains("-- --exact check::a_planted_failure --nocapture\n"),
        "it is shown: {text}"
    );
    for (name, wrong) in [
        ("SIM_HASHES", "."),
        ("SIM_REPLAY", "x"),
        ("SIM_SEEDS", "3"),
        ("SIM_SEEDS", "9..9"),
        ("SIM_JOBS", "many"),
    ] {
        let (holds, text) = run(&[(name, wrong)]);
        assert!(!holds && text.contains(&format!("{name}={wrong}")), "{text}");
    }
}

/// Runs `story` with seed 7, which must fail, and returns the report.
fn failure<S: Future<Output = ()>>(story: impl Fn(World) -> S + Sync) -> String {
    let failed = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| check(7..8, story)));
    failed.expect_err("it fails").downcast_ref::<String>().expect("words").clone()
}

/// Without the partition, the second assertion fails instead of the first. The shrinker must treat
/// that as a different failure, and keep the partition.
#[test]
#[ignore = "slow"]
fn a_failure_is_made_small_by_the_same_assertion() {
    let at = line!();
    let text = failure(|world| async move {
        let nodes = world.cluster(2, |_: &Node| Ok::<(), AddServiceError>(())).await;
        world.at(secs(4)).lasting(secs(40)).partition([0], [1]);
        world.run_for(secs(30)).await;
        assert!(!nodes[0].members().members().is_empty(), "alone");
        assert!(nodes[0].members().members().is_empty(), "together");
    });
    assert!(
        text.contains("seed 7 fails: test: alone") && text.contains("it needs: 4s to "),
        "{text}"
    );
    let place = format!("{}:{}:", file!(), at + 5);
    assert!(text.contains(&place), "where it failed, {place}, is said: {text}");
}

/// Without any crash, five nodes are live and the same assertion fails for an unrelated reason. So
/// the shrinker must keep the crashes.
#[test]
#[ignore = "slow"]
fn a_fault_whose_effect_the_test_expects_is_kept() {
    let text = failure(|world| async move {
        let nodes = world.cluster(5, |_: &Node| Ok::<(), AddServiceError>(())).await;
        world.at(secs(3)).lasting(secs(60)).crash(4);
        if world.seed() == 7 {
            world.at(secs(4)).lasting(secs(60)).crash(3);
        }
        world.run_for(secs(30)).await;
        assert_eq!(nodes[0].members().live(), 4, "one has crashed");
    });
    let needed: Vec<&str> = text.lines().filter(|line| line.contains("it needs: ")).collect();
    assert!(needed.len() == 2 && needed.iter().all(|line| line.contains("crashed")), "{text}");
    assert!(!text.contains("repeats the original run"), "{text}");
}

/// Every seed fails, so the shrinker cannot tell whether the test relies on its crash.
#[test]
fn a_report_offers_the_original_run_if_no_seed_passes() {
    let text = failure(|world| async move {
        let _nodes = world.cluster(2, |_: &Node| Ok::<(), AddServiceError>(())).await;
        world.at(secs(1)).crash(1);
        world.run_for(secs(2)).await;
        panic!("always");
    });
    assert!(text.contains("`SIM_REPLAY=7`, which repeats the original run"), "{text}");
}

fn assert_no_reactor(text: &str) {
    for words in ["seed 7 fails: ", "there is no reactor running", "SIM_REPLAY=7", " cargo test"] {
        assert!(text.contains(words), "{words}: {text}");
    }
}

#[test]
fn a_stray_sleep_of_tokio_fails_loudly() {
    assert_no_reactor(&failure(|world| async move {
        world.cluster(2, |_: &Node| Ok::<(), AddServiceError>(())).await;
        tokio::time::sleep(millis(1)).await;
    }));
    let in_a_task = failure(|world| async move {
        let nodes = world.cluster(2, |_: &Node| Ok::<(), AddServiceError>(())).await;
        nodes[1].spawn(async { tokio::time::sleep(millis(1)).await });
        world.run_for(secs(1)).await;
    });
    assert_no_reactor(&in_a_task);
}

#[test]
fn a_stray_socket_of_tokio_fails_loudly() {
    assert_no_reactor(&failure(|world| async move {
        world.cluster(2, |_: &Node| Ok::<(), AddServiceError>(())).await;
        drop(tokio::net::UdpSocket::bind("127.0.0.1:0").await);
    }));
    let in_a_task = failure(|world| async move {
        let nodes = world.cluster(2, |_: &Node| Ok::<(), AddServiceError>(())).await;
        nodes[0].spawn(async { drop(tokio::net::TcpListener::bind("127.0.0.1:0").await) });
        world.run_for(secs(1)).await;
    });
    assert_no_reactor(&in_a_task);
}

#[test]
#[ignore = "slow"]
fn what_never_happens_is_a_failure_and_no_hang() {
    let waits = std::panic::catch_unwind(|| {
        check(0..1, |world| async move {
            world.cluster(1, |_: &Node| Ok::<(), AddServiceError>(())).await;
            std::future::pending::<()>().await;
        });
    });
    let panic = waits.expect_err("it waits for ever");
    assert!(panic.downcast_ref::<String>().is_some_and(|text| text.contains("does not happen")));
}

#[test]
fn shrinking_abandons_a_run_that_waits_for_a_fault_that_it_has_removed() {
    let longest = AtomicU64::new(0);
    let text = report(0..1, async |world: World| {
        world.cluster(2, nothing).await;
        world.now_goes_wrong().leave(1);
        // The bound only keeps this test short if shrinking lets the story go on.
        while world.node(1).is_some() && world.now() < secs(600) {
            world.run_for(secs(1)).await;
            longest.fetch_max(world.now().as_secs(), Ordering::Relaxed);
        }
        assert!(world.node(1).is_some(), "the node has left");
    });

    assert_says(&text, &["the node has left", "it needs: "]);
    let longest = longest.into_inner();
    assert!((60..120).contains(&longest), "a run has lasted for {longest} s");
}
