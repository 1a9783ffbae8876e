//! Node-level simulation through the public API: determinism, and runs with a known outcome.

use std::time::Duration;

use chinwag_lab::search::args::parse_token;
use chinwag_lab::search::run::{Faults, Level, RunOutcome, Scenario, run, run_with};
use chinwag_sim::__internals::base::choices::{Recorder, Seeded};
use chinwag_sim::__internals::fault::Plan;
use chinwag_sim::fault::Fault;

const SECOND: Duration = Duration::from_secs(1);

fn swarm(seed: u64, seconds: u32) -> Scenario {
    Scenario { level: Level::Node, seed, span: seconds * SECOND, ..Scenario::default() }
}

fn with(plan: Plan) -> Scenario {
    Scenario { faults: Faults::These(plan), ..swarm(1, 30) }
}

fn held(outcome: &RunOutcome) {
    assert_eq!(outcome.failure, None);
    let calls = outcome.calls.expect("there is a workload");
    assert!(calls.answered > 100, "{calls:?}");
}

#[test]
#[ignore = "slow"]
fn a_seed_is_a_run_and_another_seed_another() {
    let of = |seed| run(&swarm(seed, 20)).hash.to_string();
    assert_eq!(of(7), of(7));
    assert_ne!(of(7), of(8));
}

#[test]
#[ignore = "slow"]
fn a_tape_replays_the_run_it_was_recorded_from() {
    let scenario = swarm(11, 15);
    let straight = run(&scenario);
    let recorded = run_with(&scenario, Box::new(Recorder::new(Seeded::new(11))));
    assert_eq!(straight.hash, recorded.hash);
    let again = run_with(&scenario, Box::new(recorded.tape.expect("recorded")));
    assert_eq!(straight.hash, again.hash);
}

#[test]
#[ignore = "slow"]
fn where_nothing_goes_wrong_calls_fail_only_as_their_users_have_it() {
    let outcome = run(&with(Plan::default()));
    held(&outcome);
    let calls = outcome.calls.expect("there is a workload");
    assert_eq!(calls.never_ran, calls.unknown, "a guest that was away: {calls:?}");
    assert_eq!(
        (calls.peer_gone, outcome.false_suspicions, outcome.counters.emitted[0]),
        (0, 0, 20)
    );
}

#[test]
#[ignore = "slow"]
fn a_crash_ends_the_calls_to_it_and_the_node_is_called_again_when_it_is_back() {
    let crash = Fault::Crash { node: 3, moves: true, keeps_clock: true };
    let outcome =
        run(&with(Plan::default().with(Duration::from_secs(8), Duration::from_secs(18), crash)));
    held(&outcome);
    assert_eq!(outcome.counters.emitted[3], 4, "the others declare it dead");
    assert!(
        outcome.calls.is_some_and(|calls| calls.peer_gone + calls.never_ran > 0),
        "{:?}",
        outcome.calls
    );
}

/// If the caller sends no chunks, a handler that reads them sees the end of the stream at once.
#[test]
#[ignore = "slow"]
fn kept_a_direction_without_chunks_ends_at_once() {
    for token in ["n1.lan.5.2.60000.none", "n1.lan.5.5.60000.none"] {
        let (scenario, _) = parse_token(token).expect("well-formed");
        let outcome = run(&scenario);
        assert_eq!(outcome.failure, None, "{token}");
        assert!(
            outcome.calls.is_some_and(|calls| calls.streams > 100 && calls.chunks > 1_000),
            "{token}"
        );
    }
}

#[test]
#[ignore = "slow"]
fn kept_a_local_call_that_a_shutdown_ends_may_have_run() {
    let (scenario, _) = parse_token("n1.lan.5.195.60000.all").expect("well-formed");
    assert_eq!(run(&scenario).failure, None);
}

/// A request that is still queued at its deadline may run, and its status says so (§5.5.3).
#[test]
#[ignore = "slow"]
fn kept_a_queued_request_that_expires_may_have_run() {
    for token in ["n1.lan.5.0.60000.all", "n1.lan.5.1.60000.all"] {
        let (scenario, _) = parse_token(token).expect("well-formed");
        assert_eq!(run(&scenario).failure, None, "{token}");
    }
}
