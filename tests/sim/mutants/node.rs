//! Nodes with a defect in the node itself, or in the application that uses it.

use std::time::Duration;

use chinwag_lab::checker::mutant::{Defect, Mutant};
use chinwag_lab::search::run::Level;
use chinwag_sim::__internals::fault::Plan;
use chinwag_sim::fault::Fault;

use super::{Case, SetUp, impostor};

/// The oracles of this level.
pub(super) const ORACLES: &str = "rpc_once rpc_never_ran rpc_deadline rpc_answer rpc_chunks rpc_removed \
    services rpc_pending rpc_handlers rpc_heals hlc_causality hlc_rises \
    hlc_bound progress who_is_reached leave one_cluster shutdown leaks panic \
    start vacuity";

const SET_UP: SetUp = SetUp { level: Level::Node, nodes: 4, seconds: 26, plan, own_cases: CASES };

const CASES: &[Case] = &[
    ("hears nothing, and no fault excuses it", Defect::Deaf, Some(3), "accuracy"),
    ("holds itself suspect", Defect::DoubtsItself, Some(0), "self_is_alive"),
    ("has a clock that goes back", Defect::ClockGoesBack, Some(5), "hlc_rises"),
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

/// Returns faults that expose every defect, and that correct nodes survive. One node is cut off for
/// a while, one sets metadata, and one broadcasts.
fn plan(mutant: Option<Mutant>) -> Plan {
    let secs = Duration::from_secs;
    let mut plan = Plan::default().with(secs(4), secs(10), Fault::Metadata(2));
    plan = plan.with(secs(5), secs(10), Fault::Broadcast(0));

    if let Some(impostor) = impostor(mutant) {
        return plan.with(secs(6), secs(14), impostor);
    }
    match mutant.map(|mutant| (mutant.defect, mutant.node)) {
        // These defects run without the partition, which would excuse false suspicions and stalled
        // calls.
        Some((Defect::Deaf, _) | (Defect::NeverAnswers, Some(_))) => plan,
        Some((Defect::HangsUp, _)) => plan.with(secs(12), secs(100), Fault::Leave(1)),
        _ => {
            let cut = Fault::Cut { from: vec![3], to: vec![0, 1, 2], one_way: false };
            plan.with(secs(6), secs(24), cut)
        }
    }
}

#[test]
#[ignore = "slow"]
fn without_a_defect_nothing_is_caught() {
    SET_UP.assert_sound();
}

#[test]
#[ignore = "slow"]
fn every_defect_is_caught_by_the_oracle_that_the_table_names() {
    SET_UP.assert_all_are_caught();
}

/// Each oracle needs a case here, or in the call ledger's tests (`sim/lab/src/ledger/tests.rs`).
#[test]
#[ignore = "slow"]
fn every_oracle_of_the_node_level_has_a_mutant() {
    let of_books = include_str!("../../../sim/lab/src/ledger/tests.rs");
    for oracle in ORACLES.split_whitespace() {
        let is_broken = SET_UP.has_case_for(oracle) || of_books.contains(&format!("\"{oracle}\""));
        assert!(is_broken, "no mutant for {oracle}");
    }
}
