//! Simulated hosts: the start, pause and death of processes, disks, and failure reports.

mod disks;
mod processes;
mod replacements;
mod reports;
#[path = "../../sim/examples/wal/service.rs"]
mod wal;

use std::panic::{AssertUnwindSafe, catch_unwind};

use chinwag::Node;

fn nothing(_: &Node) -> Result<(), String> {
    Ok(())
}

/// Returns the report of a check that has to fail.
fn report(check: impl FnOnce()) -> String {
    let failed = catch_unwind(AssertUnwindSafe(check)).expect_err("the check fails");
    failed.downcast_ref::<String>().expect("a text").clone()
}

#[track_caller]
fn assert_says(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "it should say {part:?}:\n{text}");
    }
}
