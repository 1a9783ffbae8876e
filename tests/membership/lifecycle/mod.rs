//! The life cycle that a node shares with all its extensions: readiness, the leave, and the end.

mod auto_traits;
mod blocking;
mod causality;
mod cluster;
mod cut_work;
mod endings;
mod golden;
mod guards;
mod guests;
mod hand_overs;
mod last_flush;
mod late_guards;
mod leave;
mod member_faults;
mod monitoring;
mod outages;
mod own_work;
mod raised_settings;
mod readiness;
mod revocation;
mod run;
mod set_up_needs;
mod slot_needs;
mod starting_needs;
mod tasks;
mod too_old;
mod workers;
mod wrong_clock;

use chinwag_tests::{life, seeds};

#[test]
#[ignore = "slow"]
fn overlapping_leaves_fail_no_handler_and_lose_nothing() {
    chinwag_sim::check(seeds!(quick: 1, whole: 12), life::run::<life::Bare>);
}
