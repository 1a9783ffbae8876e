//! The service as it is at the end of chapter 4 of `docs/tutorial.md`: on Raft, without sessions.

#[path = "../simulation/gapless.rs"]
mod gapless;
#[path = "../simulation/unique.rs"]
mod unique;

#[expect(dead_code, reason = "only the binaries call `addresses`")]
#[path = "lib.rs"]
mod library;

/// Starts that library for the stories.
mod servers {
    use crate::library as tickets;
    include!("../simulation/servers.rs");
}

chinwag::sim::simulate_system!();

#[test]
fn no_number_is_drawn_twice() {
    chinwag::sim::check(0..5, unique::story);
}

#[test]
#[should_panic(expected = "a number was skipped")]
fn a_killed_leader_makes_it_skip_a_number() {
    chinwag::sim::check(1..6, gapless::story);
}
