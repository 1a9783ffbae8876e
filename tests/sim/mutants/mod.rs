//! Clusters with a defect put in on purpose, and the oracle that is the first to catch each.

mod node;
mod protocol;

use std::time::Duration;

use chinwag_lab::checker::mutant::{Defect, Mutant};
use chinwag_lab::checker::watched_by;
use chinwag_lab::search::run::{Faults, Level, RunOutcome, Scenario, run};
use chinwag_sim::__internals::base::host::HostId;
use chinwag_sim::__internals::base::time::SimTime;
use chinwag_sim::__internals::checker::counters::EVENT_NAMES;
use chinwag_sim::__internals::fault::{FAMILIES, ODD_FAMILIES, Plan};
use chinwag_sim::fault::Fault;

const SECOND: Duration = Duration::from_secs(1);

/// A description, the defect, the second at which it begins on node 1 (`None` for all nodes from
/// the start), and the oracle that must catch it.
type Case = (&'static str, Defect, Option<u32>, &'static str);

/// The cases that both levels run.
const COMMON_CASES: &[Case] = &[
    (
        "never again hears a member that it has declared dead",
        Defect::NeverForgives,
        None,
        "one_cluster",
    ),
    ("shows metadata of before", Defect::ShowsOldDetails, Some(0), "convergence"),
    (
        "reports a change under the incarnation before",
        Defect::ForgetsIncarnations,
        None,
        "incarnation_lattice",
    ),
    (
        "reports an incarnation that is not begun",
        Defect::InventsIncarnations,
        None,
        "no_forged_incarnation",
    ),
    ("reports other metadata than the owner's", Defect::AltersDetails, Some(0), "owners_word"),
    ("reports that a dead member is back", Defect::Revives, None, "no_resurrection"),
    ("reports new details as a new member", Defect::MistakesUpdates, None, "event_order"),
    ("gives a member's place to a second node of its id", Defect::TrustsTwins, None, "accuracy"),
    (
        "takes a node of another cluster for a member",
        Defect::MixesClusters,
        None,
        "no_forged_incarnation",
    ),
    ("does not report deaths", Defect::OmitsDeaths, None, "events_fold"),
    ("gives a broadcast out twice", Defect::RepeatsBroadcasts, Some(0), "broadcast_once"),
    ("raises its incarnation for nothing", Defect::RaisesItself, Some(5), "own_life"),
    ("has a clock ten seconds ahead", Defect::StampsAhead, Some(5), "hlc_bound"),
];

/// The cluster in which one level runs its cases.
struct SetUp {
    level: Level,
    nodes: usize,
    seconds: u32,
    /// Returns the faults for a run with that defect, or with none.
    plan: fn(Option<Mutant>) -> Plan,
    /// The cases that this level runs besides the common ones.
    own_cases: &'static [Case],
}

impl SetUp {
    /// Runs the cluster without a defect. Asserts that it passes, and that it produces every kind
    /// of event that the defects affect.
    fn assert_sound(&self) -> RunOutcome {
        let outcome = self.run(None);
        assert_eq!(outcome.failure, None);
        for emitted in ["joined", "suspected", "recovered", "died", "updated"] {
            let at = EVENT_NAMES.iter().position(|name| *name == emitted).expect("a known name");
            assert!(
                outcome.counters.emitted[at] > 0,
                "{emitted} is reached, so that a defect in it can show"
            );
        }
        assert!(outcome.counters.broadcasts > 0);
        outcome
    }

    /// Injects each defect into node 1 or all nodes, and asserts that its oracle catches it.
    fn assert_all_are_caught(&self) {
        let mut wrong = Vec::new();
        for &(words, defect, from, oracle) in self.cases() {
            let mutant = Mutant {
                defect,
                node: from.map(|_| HostId::new(1)),
                since: SimTime::after(from.unwrap_or(0) * SECOND),
            };
            let failure = self.run(Some(mutant)).failure;
            if failure.as_ref().is_none_or(|failure| failure.violation.oracle.name() != oracle) {
                wrong.push(format!("{words}, expected {oracle}: {failure:?}"));
            }
        }
        assert!(wrong.is_empty(), "{wrong:#?}");
    }

    fn has_case_for(&self, oracle: &str) -> bool {
        self.cases().any(|&(.., expected)| expected == oracle)
    }

    fn cases(&self) -> impl Iterator<Item = &'static Case> {
        COMMON_CASES.iter().chain(self.own_cases)
    }

    fn run(&self, mutant: Option<Mutant>) -> RunOutcome {
        run(&Scenario {
            level: self.level,
            nodes: self.nodes,
            seed: 4,
            span: self.seconds * SECOND,
            faults: Faults::These((self.plan)(mutant)),
            mutant,
            ..Scenario::default()
        })
    }
}

/// Returns the fault that replaces node 3's process with an impostor, if the defect needs one to
/// show.
fn impostor(mutant: Option<Mutant>) -> Option<Fault> {
    match mutant?.defect {
        Defect::TrustsTwins => Some(Fault::Twin { node: 3, of: 2 }),
        Defect::MixesClusters => Some(Fault::Foreign(3)),
        _ => None,
    }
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
            assert!(
                proven.contains(&oracle.name()),
                "{family}: no mutant shows that {oracle} can fail"
            );
        }
    }
}
