//! Nodes with a defect in the node itself, or in the application that uses it.

use std::time::Duration;

use chinwag_sim::fault::{Fault, Plan};
use chinwag_sim::mutant::{Defect, Mutant};
use chinwag_sim::run::{Faults, Level, Scenario};

use super::{Case, SECOND, catch_all, impostor, sound};

/// The oracles of this level.
pub(super) const ORACLES: &str = "rpc_once rpc_never_ran rpc_deadline rpc_answer rpc_chunks rpc_removed \
    services rpc_pending rpc_handlers rpc_heals hlc_causality hlc_rises \
    hlc_bound progress who_is_reached leave one_cluster shutdown leaks panic \
    start vacuity";

const CASES: [Case; 29] = [
    ("hears nothing, and no fault excuses it", Defect::Deaf, Some(3), "accuracy"),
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
    ("holds itself suspect", Defect::DoubtsItself, Some(0), "self_is_alive"),
    ("raises its incarnation for nothing", Defect::RaisesItself, Some(5), "own_life"),
    ("has a clock that goes back", Defect::ClockGoesBack, Some(5), "hlc_rises"),
    ("has a clock ten seconds ahead", Defect::StampsAhead, Some(5), "hlc_bound"),
    ("asks under a stamp of later", Defect::AsksFromTomorrow, Some(0), "hlc_causality"),
    ("answers under a stamp of later", Defect::AnswersFromTomorrow, Some(0), "hlc_causality"),
    ("answers with a byte more than it was asked", Defect::GarblesAnswers, Some(0), "rpc_answer"),
    ("never answers, all of them", Defect::NeverAnswers, None, "vacuity"),
    ("never answers", Defect::NeverAnswers, Some(0), "progress"),
    ("says that another run of it answers", Defect::ForgetsItsRun, Some(0), "who_is_reached"),
    ("hangs up when it begins to leave", Defect::HangsUp, Some(0), "leave"),
    ("cannot be called once all is over", Defect::StopsServing, Some(0), "rpc_heals"),
    ("loses a service that nobody removed", Defect::LosesGuests, Some(0), "services"),
    ("offers a service twice", Defect::OffersTwice, Some(0), "start"),
    ("has a task that panics", Defect::BreaksDown, Some(0), "panic"),
    ("does not end when it is shut down", Defect::StaysUp, Some(0), "shutdown"),
    ("leaves a task when it is shut down", Defect::LeavesTasks, Some(0), "leaks"),
];

/// Returns a scenario that exposes every defect, and that correct nodes pass. Of four nodes, one is
/// cut off for a while, one sets metadata, and one broadcasts.
fn scenario(mutant: Option<Mutant>) -> Scenario {
    let secs = Duration::from_secs;
    let cut = Fault::Cut { from: vec![3], to: vec![0, 1, 2], one_way: false };
    let mut plan = Plan::default().with(secs(4), secs(10), Fault::Metadata(2)).with(
        secs(5),
        secs(10),
        Fault::Broadcast(0),
    );
    if let Some(impostor) = mutant.and_then(|mutant| impostor(mutant.defect)) {
        plan = plan.with(secs(6), secs(14), impostor);
    }
    // These defects run without the partition, which would excuse false suspicions and stalled
    // calls.
    let is_quiet = mutant.is_some_and(|mutant| match mutant.defect {
        Defect::Deaf | Defect::HangsUp => true,
        Defect::NeverAnswers => mutant.node.is_some(),
        defect if impostor(defect).is_some() => true,
        _ => false,
    });
    if !is_quiet {
        plan = plan.with(secs(6), secs(24), cut);
    }
    if mutant.is_some_and(|mutant| mutant.defect == Defect::HangsUp) {
        plan = plan.with(secs(12), secs(100), Fault::Leave(1));
    }
    Scenario {
        level: Level::Node,
        nodes: 4,
        seed: 4,
        span: 26 * SECOND,
        faults: Faults::These(plan),
        mutant,
        ..Scenario::default()
    }
}

#[test]
#[ignore = "slow"]
fn without_a_defect_nothing_is_caught() {
    sound(&scenario(None));
}

#[test]
#[ignore = "slow"]
fn every_defect_is_caught_by_the_oracle_that_the_table_names() {
    catch_all(&CASES, scenario);
}

/// Each oracle needs a case here, or in the call ledger's tests (`sim/src/node/ledger/tests.rs`).
#[test]
#[ignore = "slow"]
fn every_oracle_of_the_node_level_has_a_mutant() {
    let of_books = include_str!("../../../../sim/src/node/ledger/tests.rs");
    for oracle in ORACLES.split_whitespace() {
        let is_broken = CASES.iter().any(|case| case.3 == oracle)
            || of_books.contains(&format!("\"{oracle}\""));
        assert!(is_broken, "no mutant for {oracle}");
    }
}
