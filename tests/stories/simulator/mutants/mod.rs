//! Clusters with a defect put in on purpose, and the oracle that is the first to catch each.

mod node;
mod protocol;

use chinwag_sim::fault::{FAMILIES, Fault, ODD_FAMILIES, watched_by};
use chinwag_sim::mutant::{Defect, Mutant};
use chinwag_sim::run::{RunOutcome, Scenario, run};
use chinwag_sim::world::EVENT_NAMES;

const SECOND: u64 = 1_000_000_000;

/// A description, the defect, the second at which it begins on node 1 (`None` for all nodes from
/// the start), and the oracle that must catch it.
type Case = (&'static str, Defect, Option<u64>, &'static str);

/// Returns the fault that replaces node 3's process with an impostor, if `defect` needs one to
/// show.
const fn impostor(defect: Defect) -> Option<Fault> {
    match defect {
        Defect::TrustsTwins => Some(Fault::Twin { node: 3, of: 2 }),
        Defect::MixesClusters => Some(Fault::Foreign(3)),
        _ => None,
    }
}

/// Runs the scenario without a defect. Asserts that it passes, and that it produces every kind of
/// event that the defects affect.
fn sound(scenario: &Scenario) -> RunOutcome {
    let outcome = run(scenario);
    assert_eq!(outcome.failure, None);
    for emitted in ["joined", "suspected", "recovered", "died", "updated"] {
        let at = EVENT_NAMES.iter().position(|name| *name == emitted).expect("a known name");
        assert!(
            outcome.tally.emitted[at] > 0,
            "{emitted} is reached, so that a defect in it can show"
        );
    }
    assert!(outcome.tally.broadcasts > 0);
    outcome
}

/// Injects each defect into node 1 or all nodes, and asserts that the expected oracle catches it.
fn catch_all(cases: &[Case], scenario: impl Fn(Option<Mutant>) -> Scenario) {
    let mut wrong = Vec::new();
    for &(words, defect, from, oracle) in cases {
        let mutant = Mutant { defect, node: from.map(|_| 1), since: from.unwrap_or(0) * SECOND };
        let failure = run(&scenario(Some(mutant))).failure;
        if failure.as_ref().is_none_or(|failure| failure.violation.oracle != oracle) {
            wrong.push(format!("{words}, expected {oracle}: {failure:?}"));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

/// The command `families` may name only oracles that are shown here to catch a defect.
#[test]
#[ignore = "slow"]
fn every_family_is_watched_by_oracles_that_can_fail() {
    let proven = [protocol::ORACLES, node::ORACLES].into_iter().flat_map(str::split_whitespace);
    let proven = Vec::from_iter(proven);
    for family in FAMILIES.into_iter().chain(ODD_FAMILIES) {
        let oracles = watched_by(family);
        assert!(!oracles.is_empty(), "nothing watches {family}");
        for oracle in oracles {
            assert!(proven.contains(oracle), "{family}: no mutant shows that {oracle} can fail");
        }
    }
}
