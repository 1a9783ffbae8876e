//! Claims of `docs/tutorial.md` that its own tests do not cover.

mod processes;
#[path = "../simulation/unique.rs"]
mod unique;

/// The library as it is in chapter 3.
#[expect(dead_code, reason = "only the binaries call `addresses`")]
#[path = "memory/lib.rs"]
mod memory;

/// Starts that library for the story `unique`.
mod servers {
    use crate::memory as tickets;
    include!("memory/servers.rs");
}

chinwag::sim::simulate_system!();

#[test]
#[should_panic(expected = "was drawn twice")]
fn the_counter_in_memory_draws_a_number_twice() {
    chinwag::sim::check(0..5, unique::story);
}
