//! The life cycle that a node shares with all its extensions: readiness, the leave, and the end.

mod cluster;
mod endings;
mod filling;
mod guards;
mod guests;
mod hand_overs;
mod leave;
mod own_work;
mod program;
mod readiness;
mod revocation;

#[test]
#[ignore = "slow"]
fn overlapping_leaves_fail_no_handler_and_lose_nothing() {
    chinwag_sim::check(0..1, program::run::<program::Bare>);
}
