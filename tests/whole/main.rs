//! The tests that are too slow for the quick suite, and more seeds of some that are in it.

mod endings;
mod fleet;
mod mutants;
#[path = "../calls/program/mod.rs"]
mod program;
mod store;
mod swarms;

/// The seeded tests of leases, with more seeds.
#[path = "../leases"]
mod leases {
    #[expect(dead_code, reason = "only the tests of `leases` change the settings")]
    mod caller;
    mod counters;
    mod hand_over;
    mod oracle;
}

/// The life cycle: more seeds of its program.
#[path = "../life"]
mod life {
    #[allow(dead_code, reason = "the quick suite uses the rest")]
    mod program;

    #[test]
    fn overlapping_leaves_fail_no_handler_and_lose_nothing() {
        chinwag_sim::check(1..12, program::run::<program::Bare>);
    }
}

/// The registry and the topics: more seeds of their swarms.
#[path = "../share"]
mod share {
    #[allow(dead_code, reason = "the quick suite uses the rest")]
    mod cluster;
    mod swarms;
}
