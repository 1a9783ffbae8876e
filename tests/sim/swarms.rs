//! A few seeds of the search that `chinwag-sim explore --level node` makes.

use std::time::Duration;

use chinwag_lab::search::args::parse_token;
use chinwag_lab::search::explore::search;
use chinwag_lab::search::run::{Faults, Level, Scenario, run};
use chinwag_sim::__internals::base::repeat::Twice;

const SECOND: Duration = Duration::from_secs(1);

fn swarm(seed: u64, seconds: u32) -> Scenario {
    Scenario { level: Level::Node, seed, span: seconds * SECOND, ..Scenario::default() }
}

#[test]
#[ignore = "slow"]
fn a_slice_of_the_swarm_holds_on_any_number_of_threads() {
    let quiet = |_: u64| {};
    let one = search(&swarm(0, 30), 0..12, 1, Twice::Some, 1, &quiet);
    let failure = one.failures.first().map(|(seed, outcome)| (seed, outcome.failure.clone()));
    assert_eq!(failure, None, "seed and what it violated");
    let two = search(&swarm(0, 30), 0..12, 2, Twice::All, 1, &quiet);
    assert_eq!((one.hash, one.events), (two.hash, two.events));
}

#[test]
#[ignore = "slow"]
fn a_slice_of_the_odd_swarm_holds_and_its_tokens_repeat_it() {
    let odd = Scenario { faults: Faults::Odd(None), ..swarm(0, 30) };
    let found = search(&odd, 0..12, 2, Twice::Some, 1, &|_: u64| {});
    let failure = found.failures.first().map(|(seed, outcome)| (seed, outcome.failure.clone()));
    assert_eq!(failure, None, "seed and what it violated");
    let (again, _) = parse_token("n1o.lan.5.7.20000.all").expect("a token");
    let straight = run(&Scenario { faults: Faults::Odd(None), ..swarm(7, 20) });
    assert_eq!(run(&again).hash, straight.hash);
    assert_ne!(straight.hash, run(&swarm(7, 20)).hash);
}

/// Each seed runs twice, which also checks that encrypted runs are deterministic.
#[test]
#[ignore = "slow"]
fn whatever_goes_wrong_for_encrypted_clusters_breaks_no_rule() {
    for faults in [Faults::Swarm(None), Faults::Odd(None)] {
        let scenario = Scenario {
            level: Level::Node,
            is_encrypted: true,
            faults,
            span: 30 * SECOND,
            ..Scenario::default()
        };
        let found = search(&scenario, 0..3, 2, Twice::All, 1, &|_| {});
        if let Some((seed, outcome)) = found.failures.first() {
            panic!("seed {seed}: {}", outcome.failure.as_ref().expect("it failed"));
        }
        let token = chinwag_lab::search::args::token(&scenario, "lan").expect("it has one");
        assert_eq!(
            chinwag_lab::search::args::parse_token(&token).map(|(same, _)| same.is_encrypted),
            Ok(true)
        );
    }
}
