use super::super::*;
use crate::membership::tests::bench::Bench;

/// §4.8.4: some tries begin at once, then one after the other, or when one has failed.
#[test]
fn seeds_are_tried_a_few_at_once_and_then_one_by_one() {
    let mut bench = Bench::new(0);
    let (mut join, mut sync) = (Join::new(&Config::lan()), AntiEntropy::default());
    join.due = Some(Instant::ZERO);
    join.pass(&mut bench.at(0), &mut sync);
    assert!(join.is_lookup_wanted);
    join.due = None;
    let seeds: Vec<SocketAddr> = (0..=7).map(|id| Bench::node(id).1).collect();
    join.set_seeds(&mut bench.at(1), &seeds);
    join.try_seeds(&mut bench.at(1), &mut sync);
    assert_eq!((sync.seeds_asked(), join.due()), (3, Some(bench.at(251).now)));
    join.pass(&mut bench.at(251), &mut sync);
    assert_eq!(sync.seeds_asked(), 4);
    join.tried(bench.at(260).now);
    join.pass(&mut bench.at(260), &mut sync);
    assert_eq!(sync.seeds_asked(), 5);
}
