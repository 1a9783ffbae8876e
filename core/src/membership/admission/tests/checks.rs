use super::super::*;
use crate::membership::State;

/// §4.4.1: what was asked has as much more time to answer as the node itself slept.
#[test]
fn questions_stay_open_for_as_long_as_the_node_slept() {
    let run = Run { id: NodeId::new(1), epoch: Epoch::new(5) };
    let addr = SocketAddr::from(([10, 0, 0, 1], 7_000));
    let claim = Claim {
        run,
        incarnation: Incarnation::ZERO,
        state: State::Alive,
        age: None,
        details: Incarnation::ZERO,
        versions: 0x11,
        addr,
        metadata: Vec::new(),
    };
    let second = Duration::from_secs(1);
    let at = |seconds: u32| Instant::ZERO + second * seconds;
    let asked = Asked { seq: 7, run, addr, answer: Answer::Open, refused_until: Some(at(3)) };
    let mut checks = AddressChecks::default();
    checks.open.push(Check {
        claim,
        via: Via::Gossip,
        claimed: Some(asked),
        held: None,
        asker: None,
        is_admitted: false,
        next_at: at(2),
        deadline: at(4),
        is_waiting: false,
        is_dialled: false,
    });
    checks.extend_all(10 * second);
    assert_eq!(checks.due(), Some(at(12)));
    assert!(!checks.open[0].pass(at(12)), "nothing is decided");
    assert!(checks.open[0].pass(at(13)), "it was refused");
    assert!(checks.open[0].pass(at(14)), "it is over");
}
