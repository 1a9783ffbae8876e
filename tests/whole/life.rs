//! The life cycle: more seeds of its program.

#[path = "../life/program/mod.rs"]
#[allow(dead_code, reason = "the quick suite uses the rest")]
mod program;

#[test]
fn overlapping_leaves_fail_no_handler_and_lose_nothing() {
    chinwag_sim::check(1..12, program::run::<program::Bare>);
}
