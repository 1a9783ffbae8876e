//! Points: their counts, a test's demand for one, and their lines in a report. `catalog` has the
//! bugs that they find.

mod failed_calls;
mod faults;
mod stalls;

use std::process::Command;

use chinwag::{plain_point, point, service};
use chinwag_sim::{Finding, Process, Supervisor, World, check, millis};
use chinwag_tests::reports::{assert_says, is_replay, replay, report};

/// Reaches `hot` ten times, and `rare` in a blocking job of seed 2.
async fn count(world: World) {
    world.use_tokio().await;
    let seed = world.seed();
    let main = move |process: Process<()>| async move {
        for _ in 0..10 {
            point("hot").await;
        }
        if seed == 2 {
            tokio::task::spawn_blocking(|| plain_point("rare")).await?;
        }
        process.ready(());
        process.terminated().await;
        Ok::<(), tokio::task::JoinError>(())
    };
    world.processes(1, Supervisor::default(), main).await;
}

/// Runs the calling test in a child process with `SIM_SEEDS`. Returns whether it has passed, and
/// its output with single spaces.
fn run_with_seeds(seeds: &str) -> (bool, String) {
    let output = Command::new(std::env::current_exe().expect("it runs"))
        .args(["--nocapture", "--exact", std::thread::current().name().expect("the test's name")])
        .envs([("SIM_SEEDS", seeds), ("SIM_REPLAY", "")])
        .output()
        .expect("it starts");
    let text = String::from_utf8_lossy(&output.stderr);
    (output.status.success(), Vec::from_iter(text.split_whitespace()).join(" "))
}

#[test]
fn a_demand_fails_only_a_whole_run_in_which_no_seed_reaches_the_point() {
    if is_replay() {
        return check(0..3, async |world: World| {
            world.must_reach("rare");
            count(world).await;
        });
    }

    for (seeds, passes, texts) in [
        ("0..3", true, ["hot 30 3", "rare 1 1"]),
        ("0..2", true, ["hot 20 2", "rare never reached"]),
        ("3..6", false, ["rare never reached", "none of the seeds 3..6 reaches \"rare\""]),
    ] {
        let (has_passed, text) = run_with_seeds(seeds);
        assert_eq!(has_passed, passes, "{text}");
        assert_says(&text, &texts);
        assert_eq!(text.contains(" pass"), passes, "there is one verdict: {text}");
    }
    let replayed = replay("0");
    assert!(replayed.contains("did not fail") && !replayed.contains("rare"), "{replayed}");
}

#[test]
fn a_story_that_starts_no_host_misses_its_point() {
    let text = report(0..1, async |world: World| {
        world.tolerate(Finding::NoHosts);
        world.must_reach("paid");
    });
    assert_says(&text, &["reaches \"paid\""]);
}

#[tokio::test]
async fn a_point_outside_of_a_run_does_not_wait() {
    check(0..1, count);
    plain_point("outside");
    assert_eq!(futures_lite::future::poll_once(point("outside")).await, Some(()));
}

struct Till;

#[service(name = "till")]
impl Till {
    #[method(name = "pay")]
    async fn pay(&self) {
        point("paying").await;
    }
}

#[test]
fn a_report_shows_points_notes_and_failed_calls_among_the_faults() {
    let text = report(0..1, async |world: World| {
        let nodes = world.cluster(2, |node| node.add_service(Till)).await;
        let till = TillClient(nodes[0].client(2).timeout(millis(100)));
        for number in 0..100 {
            world.note(&format!("order {number}"));
            till.pay().await.expect("paid");
        }

        world.now_goes_wrong().pause(1);
        world.run_for(millis(1)).await;
        till.pay().await.expect("the last order is paid");
    });

    let mut rest = text.as_str();
    for line in [
        "host 1 reaches \"paying\" (repeats not shown: 97)",
        "note: order 99",
        "host 1 reaches \"paying\"",
        "begins: host 1 paused",
        "the story calls till.pay on host 1: ",
    ] {
        rest = rest.split_once(line).unwrap_or_else(|| panic!("no {line:?} in order:\n{text}")).1;
    }
    assert!(text.contains("host 0 starts") && !text.contains("order 89"), "{text}");

    let path = text.split_once("look at it in: ").expect("a timeline").1.lines().next();
    let timeline = std::fs::read_to_string(path.expect("a path")).expect("it is written");
    assert!(timeline.contains(r#"it reaches \"paying\""#));
}
