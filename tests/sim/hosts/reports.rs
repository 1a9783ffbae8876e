//! The output of a run: its log lines, and the report of a failure before shrinking begins.

use std::io::Write;
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};

use chinwag_sim::check::Moment;
use chinwag_sim::{check, check_bytes, millis, secs};
use tracing_subscriber::fmt::format::Writer;

use super::{assert_says, nothing, report};

#[derive(Clone, Default)]
struct Lines(Arc<Mutex<Vec<u8>>>);

impl Write for Lines {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().expect("whole").write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

#[test]
fn log_lines_reach_the_tests_subscriber_with_seed_host_and_time() {
    let lines = Lines::default();
    let written = lines.clone();
    let timer: fn(&mut Writer<'_>) -> std::fmt::Result =
        |line| Moment::current().map_or(Ok(()), |moment| write!(line, "{moment}"));
    let subscriber = tracing_subscriber::fmt().with_ansi(false).with_timer(timer);
    let subscriber = subscriber.with_writer(move || written.clone()).finish();
    tracing::subscriber::with_default(subscriber, || {
        check(7..8, |world| async move {
            let nodes = world.cluster(2, nothing).await;
            world.run_for(secs(42) - world.now()).await;
            tracing::warn!("of the story");
            nodes[1].runtime().spawn(async { tracing::warn!("of a task") }).await.expect("it runs");
        });
    });
    let text = String::from_utf8(lines.0.lock().expect("whole").clone()).expect("text");
    let line = |of| text.lines().find(|line| line.contains(of)).expect(of);
    let (task, story) = (line("of a task"), line("of the story"));
    assert_says(task, &["sim{seed=7 host=1 time=42s}", "seed 7 at 42.000000 s on host 1"]);
    assert_says(story, &["sim{seed=7 time=42s}", "seed 7 at 42.000000 s in the story"]);
    assert_says(line("node starts"), &["seed=7 host=0"]);
    assert_eq!(Moment::current(), None);
}

/// Runs a story that fails, and exits the process at the seed's second run, before any shrinking.
fn a_story_that_is_never_made_small() {
    let runs = AtomicU32::new(0);
    check(5..6, |world| {
        if runs.fetch_add(1, Ordering::SeqCst) > 0 {
            std::process::exit(0);
        }
        async move {
            world.cluster(1, nothing).await;
            panic!("the books do not balance");
        }
    });
}

#[test]
fn a_failure_is_printed_before_it_is_made_small() {
    const IS_CHILD: &str = "CHINWAG_SIM_TEST_CHILD";
    if std::env::var_os(IS_CHILD).is_some() {
        return a_story_that_is_never_made_small();
    }
    let mut test = Command::new(std::env::current_exe().expect("this program"));
    test.arg("a_failure_is_printed_before_it_is_made_small").env(IS_CHILD, "1");
    let output = test.env_remove("SIM_SEEDS").env_remove("SIM_REPLAY").output().expect("it runs");
    assert!(output.status.success(), "it was repeated");
    let text = String::from_utf8_lossy(&output.stderr);
    assert_says(&text, &["the books do not balance", "SIM_REPLAY", "the token 5"]);
}

#[test]
fn a_failing_fuzz_input_gets_a_timeline() {
    let text = report(|| {
        check_bytes(&[1, 2, 3], |world| async move {
            world.cluster(2, nothing).await;
            world.note("just before the end");
            panic!("the books do not balance");
        });
    });
    assert_says(&text, &["the books do not balance"]);
    let path = text.split_once("look at it in: ").expect("a timeline").1.trim();
    assert_says(&std::fs::read_to_string(path).expect("it is there"), &["just before the end"]);
}

#[test]
fn an_unbiased_select_is_among_the_causes_of_a_seed_that_does_not_repeat() {
    let text = report(|| {
        check(0..1, |world| async move {
            let nodes = world.cluster(2, nothing).await;
            for _ in 0..64 {
                let wait = tokio::select! { () = async {} => 1, () = async {} => 2 };
                world.run_for(millis(wait)).await;
                nodes[0].send(2, b"now").expect("sent");
            }
        });
    });
    assert_says(&text, &["were not the same", "`biased;`", "`rand`", "`tokio::sync::watch`"]);
}
