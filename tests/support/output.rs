//! The lines that a test shows when the harness captures its output, as it does by default.

use std::process::Command;

/// The variable that names the case which a child process runs.
const CASE: &str = "CHINWAG_TESTS_CHILD_CASE";

/// The result of a test in a child process.
pub struct Output {
    /// Whether the test binary has exited with success.
    pub has_passed: bool,
    /// The lines that bypass the capture, which a user sees even if the test passes.
    pub shown: String,
    /// The harness's own lines, with the captured output if the test fails.
    pub report: String,
}

/// Runs the calling test in a child process with the environment `variables`, and returns its
/// output. In that process it returns `None`, and calls `work` if it has the same `case`.
pub fn output_of(case: &str, variables: &[(&str, &str)], work: impl FnOnce()) -> Option<Output> {
    if let Some(chosen) = std::env::var_os(CASE) {
        if chosen == case {
            work();
        }
        return None;
    }

    let mut test = Command::new(std::env::current_exe().expect("it runs"));
    test.args(["--include-ignored", "--exact"]);
    test.arg(std::thread::current().name().expect("the name of the test"));
    for inherited in ["SIM_SEEDS", "SIM_REPLAY", "RUST_TEST_NOCAPTURE"] {
        test.env_remove(inherited);
    }
    let output = test.env(CASE, case).envs(variables.iter().copied()).output().expect("it starts");
    Some(Output {
        has_passed: output.status.success(),
        shown: String::from_utf8_lossy(&output.stderr).into_owned(),
        report: String::from_utf8_lossy(&output.stdout).into_owned(),
    })
}

/// Asserts that `work` passes with one warning, which has all `parts`. Without parts, it must pass
/// without a warning. The calling test names each of its calls by a `case`.
#[track_caller]
pub fn assert_warns(case: &str, parts: &[&str], work: impl FnOnce()) {
    let Some(Output { has_passed, shown, report }) = output_of(case, &[], work) else { return };

    assert!(has_passed, "{case}: {shown}{report}");
    let expected = usize::from(!parts.is_empty());
    assert_eq!(shown.matches("chinwag-sim: warning: ").count(), expected, "{case}: {shown}");
    crate::reports::assert_says(&shown, parts);
}
