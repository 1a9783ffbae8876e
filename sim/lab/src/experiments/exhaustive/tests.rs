//! What a search finds, and that it finds something.

use chinwag_sim::__internals::base::choices::Seeded;
use chinwag_sim::__internals::base::host::HostId;
use chinwag_sim::__internals::base::time::SimTime;

use super::*;
use crate::checker::mutant::Defect;

#[test]
#[ignore = "slow"]
fn every_order_of_two_nodes_holds_and_reaches_a_death_and_a_return() {
    let found = search(&Search { nodes: 2, depth: 7, ..Search::default() });
    assert_eq!(found.failure, None);
    assert!(found.is_complete && found.merged > 100 && found.healed > 100, "{found:?}");
    let emitted = |name| {
        found.emitted.iter().find(|emitted| emitted.0 == name).map_or(0, |emitted| emitted.1)
    };
    assert!(
        emitted("suspected") > 0 && emitted("died") > 0 && emitted("joined") > 0,
        "{:?}",
        found.emitted
    );
    assert_eq!(found.states.len(), 8);
    assert_eq!(search(&Search { nodes: 2, depth: 7, ..Search::default() }).states, found.states);
}

#[test]
#[ignore = "slow"]
fn every_order_of_three_nodes_holds() {
    let found = search(&Search { depth: 4, ..Search::default() });
    assert_eq!(found.failure, None);
    assert!(found.is_complete && found.state_count() > 100, "{found:?}");
}

#[test]
#[ignore = "slow"]
fn long_orders_by_chance_hold_and_heal() {
    for seed in 0..20 {
        let walked = walk(&Search { depth: 300, ..Search::default() }, &mut Seeded::new(seed));
        assert_eq!(walked.1, Ok(()), "seed {seed}");
        assert!(walked.0.len() > 100);
    }
}

#[test]
#[ignore = "slow"]
fn a_defect_is_found_by_the_shortest_order_and_replayed() {
    for (defect, oracle) in [
        (Defect::Revives, "no_resurrection"),
        (Defect::DeclaresDeadAtOnce, "suspicion_time"),
        (Defect::OmitsDeaths, "events_fold"),
    ] {
        let mutant = Some(Mutant { defect, node: None, since: SimTime::ZERO });
        let broken = Search { nodes: 2, depth: 12, heals: false, mutant, ..Search::default() };
        let failure = search(&broken).failure.expect("found");
        assert_eq!(failure.violation.oracle.name(), oracle, "{defect:?}: {failure:?}");
        let (lines, replayed) = replay(&broken, &failure.order);
        assert_eq!(replayed, Err(failure.violation), "{lines:?}");
        let shorter = Search { depth: failure.order.len() - 1, ..broken };
        assert_eq!(search(&shorter).failure, None, "{defect:?}: no shorter order shows it");
    }
}

#[test]
#[ignore = "slow"]
fn one_that_hears_nothing_does_not_heal() {
    let mutant = Some(Mutant {
        defect: Defect::NeverForgives,
        node: Some(HostId::new(0)),
        since: SimTime::ZERO,
    });
    let broken = Search { nodes: 2, depth: 10, mutant, ..Search::default() };
    let failure = search(&broken).failure.expect("found");
    assert_eq!(failure.violation.oracle, Oracle::Convergence, "{failure:?}");
}

/// `docs/protocol.md` §4.15.
#[test]
#[ignore = "slow"]
fn refusals_in_any_order_end_only_runs_that_have_ended() {
    for nodes in [2, 3] {
        let killing = Search { nodes, depth: 4, kills: true, ..Search::default() };
        assert_eq!(search(&killing).failure, None);
        let mut verdicts = 0;
        for seed in 0..200 {
            let long = Search { depth: 60, restarts: seed % 2, ..killing.clone() };
            let (lines, walked) = walk(&long, &mut Seeded::new(seed.into()));
            assert_eq!(walked, Ok(()), "seed {seed}");
            verdicts += lines.iter().filter(|line| line.contains("cause: Refused")).count();
        }
        assert!(verdicts > 10, "{verdicts} among {nodes} nodes");
    }
}
