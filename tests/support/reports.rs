//! The reports of stories that must fail, and their replays.

use std::panic::{AssertUnwindSafe, catch_unwind};

use chinwag::Node;
use chinwag::error::AddServiceError;
use chinwag_sim::{World, check};

use crate::cases::BY_SEED;

/// Returns the report of a check of these seeds.
pub fn report<S: Future<Output = ()>>(
    seeds: std::ops::Range<u64>,
    story: impl Fn(World) -> S + Sync,
) -> String {
    let failed = catch_unwind(AssertUnwindSafe(|| check(seeds, story)));
    failed.expect_err("the check fails").downcast_ref::<String>().expect("a text").clone()
}

/// Returns the replay token in `report`.
pub fn token_of(report: &str) -> &str {
    report.split("SIM_REPLAY=").nth(1).and_then(|rest| rest.split(' ').next()).expect("a token")
}

/// Runs the calling test in a child process with `SIM_REPLAY`, and returns what `check` prints.
/// In a table of cases, only the case that lists the token's seed runs.
pub fn replay(token: &str) -> String {
    let output = std::process::Command::new(std::env::current_exe().expect("it runs"))
        .args(["--include-ignored", "--nocapture", "--exact"])
        .arg(std::thread::current().name().expect("the name of the test"))
        .env("SIM_REPLAY", token)
        .env("TEST_CASE", BY_SEED)
        .output();
    String::from_utf8_lossy(&output.expect("it starts").stderr).into_owned()
}

/// A `boot` that does nothing.
pub fn nothing(_: &Node) -> Result<(), AddServiceError> {
    Ok(())
}

/// Panics unless `text` has all `parts`.
#[track_caller]
pub fn assert_says(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "the report should say {part:?}:\n{text}");
    }
}

/// Returns whether this process is one that [`replay`] has started.
pub fn is_replay() -> bool {
    std::env::var_os("SIM_REPLAY").is_some()
}

/// Checks that a seed of `story` fails, and that a new process repeats its shrunk run exactly. The
/// report must have all `parts`.
pub fn assert_found_and_replayed<S: Future<Output = ()>>(
    seeds: std::ops::Range<u64>,
    parts: &[&str],
    story: impl Fn(World) -> S + Sync,
) {
    let text = report(seeds, story);
    if !is_replay() {
        assert_says(&text, parts);
        let (failure, _) = text.split_once("repeat it with").unwrap_or_else(|| panic!("{text}"));
        // A replay does not know what shrinking has found.
        let failure = failure.split("shrinking has").next().unwrap_or(failure);
        assert_says(&replay(token_of(&text)), &[&failure.replace("it needs: ", "it has: ")]);
    }
}
