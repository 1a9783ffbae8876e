//! async-std passes the suite of all runtimes.

#[path = "../../../../tests/support/all_parts.rs"]
mod all_parts;
mod hosts;
mod mixed;

mod in_clear {
    chinwag_conformance::suite!(crate::hosts::host(false));
}

mod encrypted {
    chinwag_conformance::suite!(ignore = "slow", crate::hosts::host(true));
}

#[test]
#[ignore = "slow"]
fn all_parts_work_across_a_restart() {
    all_parts::work_across_a_restart(&hosts::host(false));
}
