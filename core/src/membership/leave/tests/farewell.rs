use super::super::*;
use crate::membership::tests::bench::Bench;

/// §4.11.1: a farewell waits for an answer of those alone whose hosts do not refuse it.
#[test]
fn a_farewell_ends_with_acks_and_refusals() {
    let mut bench = Bench::new(3);
    let (mut leave, mut sync) = (Leave::default(), AntiEntropy::default());
    leave.begin(&mut bench.at(0), &mut sync, false);
    let (seq, own) = (leave.running.as_ref().unwrap().seq, bench.claims.table().run(LOCAL));
    assert!(leave.acked(&bench.at(1), Bench::node(1).0, seq, own));
    assert!(!leave.acked(&bench.at(1), Bench::node(2).0, seq + 1, own), "another ping");
    leave.refused(&mut bench.at(2), Bench::node(2).1);
    assert_eq!(bench.out.next_event(), None, "node 2 was not dialled, so this is no answer");
    leave.pass(&mut bench.at(200));
    for id in [2, 3] {
        assert_eq!(bench.out.next_event(), None, "{id} is awaited");
        leave.refused(&mut bench.at(201), Bench::node(id).1);
    }
    let completed = Event::LeaveCompleted { acked: 1, needed: 1 };
    assert_eq!((bench.out.next_event(), leave.due()), (Some(completed), None));
}
