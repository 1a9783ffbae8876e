//! The life cycle that a node shares with all its extensions: readiness, the leave, and the end.

#[path = "../stories/authority.rs"]
mod authority;
mod cluster;
mod endings;
mod filling;
mod guards;
mod guests;
mod hand_overs;
mod leave;
#[path = "../promises/log.rs"]
mod log;
mod own_work;
mod program;
mod readiness;
mod revocation;

#[test]
#[ignore = "slow"]
fn overlapping_leaves_fail_no_handler_and_lose_nothing() {
    log::install();
    chinwag_sim::check(0..1, program::run::<program::Bare>);
}
