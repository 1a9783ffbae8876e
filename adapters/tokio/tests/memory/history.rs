//! The memory that the simulator's check of a history takes.

use chinwag_sim::history::{History, Register, RegisterOp};

use crate::common::{ALLOCATED, turn};

/// Returns the most bytes that the check of a correct history of `len` operations holds.
fn peak_of_check(len: u64) -> usize {
    let history = History::<Register>::default();
    for value in 0..len / 2 {
        let write = history.begin(RegisterOp::Write(value));
        history.begin(RegisterOp::Read).ok(Some(value));
        write.ok(None);
    }

    let before = ALLOCATED.current_usage();
    ALLOCATED.reset_peak_usage();
    history.check().expect("linearizable");
    ALLOCATED.peak_usage() - before
}

#[test]
fn the_memory_of_a_check_grows_as_the_history_does() {
    let _turn = turn();
    let short = peak_of_check(1_000);
    let long = peak_of_check(8_000);
    assert!(long <= 12 * short, "{short} and {long} bytes");
}
