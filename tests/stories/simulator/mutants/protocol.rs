//! Membership machines with a defect.

use std::time::Duration;

use chinwag_sim::fault::{Fault, Plan};
use chinwag_sim::mutant::{Defect, Mutant};
use chinwag_sim::run::{Faults, Scenario};

use super::{Case, SECOND, catch_all, impostor, sound};

/// The oracles of this level.
pub(super) const ORACLES: &str = "incarnation_lattice no_forged_incarnation self_is_alive own_life \
    owners_word suspicion_time no_resurrection event_order events_fold \
    hlc_rises hlc_causality hlc_bound poll_contract mtu resources \
    broadcast_once accuracy refusal convergence one_cluster rests awareness \
    vacuity";

const CASES: [Case; 26] = [
    ("takes nothing in", Defect::Deaf, Some(10), "accuracy"),
    ("takes nothing in, all of them", Defect::Deaf, None, "vacuity"),
    ("takes nothing in, once all is over", Defect::Deaf, Some(50), "rests"),
    (
        "takes nothing more from a member that it has declared dead",
        Defect::NeverForgives,
        None,
        "one_cluster",
    ),
    ("shows metadata of before", Defect::ShowsOldDetails, Some(0), "convergence"),
    ("does not observe stamps", Defect::IgnoresStamps, Some(0), "hlc_causality"),
    ("sends the same stamp again", Defect::RepeatsStamp, Some(5), "hlc_rises"),
    ("sends stamps of ten seconds later", Defect::StampsAhead, Some(5), "hlc_bound"),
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
    ("declares dead as soon as it suspects", Defect::DeclaresDeadAtOnce, None, "suspicion_time"),
    ("takes a suspect for an ended process", Defect::TrustsRefusals, None, "refusal"),
    ("gives a member's place to a second node of its id", Defect::TrustsTwins, None, "accuracy"),
    (
        "takes a node of another cluster for a member",
        Defect::MixesClusters,
        None,
        "no_forged_incarnation",
    ),
    ("does not report deaths", Defect::OmitsDeaths, None, "events_fold"),
    ("gives a broadcast out twice", Defect::RepeatsBroadcasts, Some(0), "broadcast_once"),
    ("holds itself suspect", Defect::DoubtsItself, Some(5), "self_is_alive"),
    ("thinks worse of itself than the score goes", Defect::Despairs, Some(0), "awareness"),
    ("raises its incarnation for nothing", Defect::RaisesItself, Some(5), "own_life"),
    ("sends longer datagrams than it may", Defect::TalksTooLong, Some(5), "mtu"),
    ("sends everything a thousand times", Defect::Chatters, Some(5), "resources"),
    ("does nothing when its timer fires", Defect::Oversleeps, Some(5), "poll_contract"),
    ("takes every wake-up for its timer", Defect::FiresEarly, Some(0), "poll_contract"),
];

/// Returns a scenario that exposes every defect, and that correct machines pass. Of eight nodes,
/// one crashes, two are cut off for a while, one sets metadata, one broadcasts, and one has early
/// timers.
fn scenario(mutant: Option<Mutant>) -> Scenario {
    let secs = Duration::from_secs;
    let cut = Fault::Cut { from: vec![6, 7], to: vec![0, 1, 2, 3, 4, 5], one_way: false };
    let crash = Fault::Crash { node: 5, moves: false, keeps_clock: false };
    let mut plan = Plan::default()
        .with(secs(15), secs(10), Fault::Metadata(3))
        .with(secs(16), secs(10), Fault::Broadcast(4))
        .with(secs(0), secs(60), Fault::EarlyTimers(1));
    if let Some(impostor) = mutant.and_then(|mutant| impostor(mutant.defect)) {
        plan = plan.with(secs(10), secs(20), impostor);
    }
    // These defects run without the partition and the crash, which would excuse false suspicions.
    let is_quiet = mutant.is_some_and(|mutant| {
        let is_deaf = mutant.defect == Defect::Deaf && mutant.since < 40 * SECOND;
        is_deaf || impostor(mutant.defect).is_some()
    });
    if !is_quiet {
        plan = plan.with(secs(20), secs(18), cut);
    }
    // `TrustsRefusals` runs without the crash, because it would be right to report that node dead.
    let trusts = mutant.is_some_and(|mutant| mutant.defect == Defect::TrustsRefusals);
    if !is_quiet && !trusts {
        plan = plan.with(secs(20), secs(12), crash);
    }
    Scenario {
        nodes: 8,
        seed: 4,
        span: 40 * SECOND,
        faults: Faults::These(plan),
        mutant,
        ..Scenario::default()
    }
}

#[test]
#[ignore = "slow"]
fn without_a_defect_nothing_is_caught() {
    assert!(sound(&scenario(None)).applied.contains_key("early_timers"));
}

#[test]
#[ignore = "slow"]
fn every_defect_is_caught_by_the_oracle_that_the_table_names() {
    catch_all(&CASES, scenario);
}

#[test]
#[ignore = "slow"]
fn every_oracle_has_a_mutant() {
    for oracle in ORACLES.split_whitespace() {
        assert!(CASES.iter().any(|case| case.3 == oracle), "no mutant for {oracle}");
    }
}
