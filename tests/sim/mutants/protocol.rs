//! Membership machines with a defect.

use std::time::Duration;

use chinwag_lab::checker::mutant::{Defect, Mutant};
use chinwag_lab::search::run::Level;
use chinwag_sim::__internals::fault::Plan;
use chinwag_sim::fault::Fault;

use super::{Case, SECOND, SetUp, impostor};

/// The oracles of this level.
pub(super) const ORACLES: &str = "incarnation_lattice no_forged_incarnation self_is_alive own_life \
    owners_word suspicion_time no_resurrection event_order events_fold \
    hlc_rises hlc_causality hlc_bound poll_contract mtu resources \
    broadcast_once accuracy refusal convergence one_cluster rests awareness \
    vacuity";

const SET_UP: SetUp =
    SetUp { level: Level::Protocol, nodes: 8, seconds: 40, plan, own_cases: CASES };

const CASES: &[Case] = &[
    ("takes nothing in", Defect::Deaf, Some(10), "accuracy"),
    ("takes nothing in, all of them", Defect::Deaf, None, "vacuity"),
    ("takes nothing in, once all is over", Defect::Deaf, Some(50), "rests"),
    ("does not observe stamps", Defect::IgnoresStamps, Some(0), "hlc_causality"),
    ("sends the same stamp again", Defect::RepeatsStamp, Some(5), "hlc_rises"),
    ("declares dead as soon as it suspects", Defect::DeclaresDeadAtOnce, None, "suspicion_time"),
    ("takes a suspect for an ended process", Defect::TrustsRefusals, None, "refusal"),
    ("holds itself suspect", Defect::DoubtsItself, Some(5), "self_is_alive"),
    ("thinks worse of itself than the score goes", Defect::Despairs, Some(0), "awareness"),
    ("sends longer datagrams than it may", Defect::TalksTooLong, Some(5), "mtu"),
    ("sends everything a thousand times", Defect::Chatters, Some(5), "resources"),
    ("does nothing when its timer fires", Defect::Oversleeps, Some(5), "poll_contract"),
    ("takes every wake-up for its timer", Defect::FiresEarly, Some(0), "poll_contract"),
];

/// Returns faults that expose every defect, and that correct machines survive. One node crashes,
/// two are cut off for a while, one sets metadata, one broadcasts, and one has early timers.
fn plan(mutant: Option<Mutant>) -> Plan {
    let secs = Duration::from_secs;
    let cut = Fault::Cut { from: vec![6, 7], to: vec![0, 1, 2, 3, 4, 5], one_way: false };
    let crash = Fault::Crash { node: 5, moves: false, keeps_clock: false };
    let plan = Plan::default()
        .with(secs(15), secs(10), Fault::Metadata(3))
        .with(secs(16), secs(10), Fault::Broadcast(4))
        .with(secs(0), secs(60), Fault::EarlyTimers(1));

    // The partition and the crash would excuse the false suspicions that an impostor or an early
    // deafness causes.
    if let Some(impostor) = impostor(mutant) {
        return plan.with(secs(10), secs(20), impostor);
    }
    match mutant {
        Some(Mutant { defect: Defect::Deaf, since, .. }) if since.elapsed() < 40 * SECOND => plan,
        // With the crash, this defect would be right to report that node dead.
        Some(Mutant { defect: Defect::TrustsRefusals, .. }) => plan.with(secs(20), secs(18), cut),
        _ => plan.with(secs(20), secs(18), cut).with(secs(20), secs(12), crash),
    }
}

#[test]
#[ignore = "slow"]
fn without_a_defect_nothing_is_caught() {
    assert!(SET_UP.assert_sound().applied.contains_key("early_timers"));
}

#[test]
#[ignore = "slow"]
fn every_defect_is_caught_by_the_oracle_that_the_table_names() {
    SET_UP.assert_all_are_caught();
}

#[test]
#[ignore = "slow"]
fn every_oracle_has_a_mutant() {
    for oracle in ORACLES.split_whitespace() {
        assert!(SET_UP.has_case_for(oracle), "no mutant for {oracle}");
    }
}
