use super::*;

#[test]
fn s5_12_9_what_is_reserved_counts_in_every_budget_above_until_it_is_dropped() {
    let node = Budget::new(1_000);
    let [one, other] = [(); 2].map(|()| Budget::within(800, Some(node.clone())));
    let first = one.try_reserve(700, ALL_OF_IT).expect("room in both");
    assert!(one.try_reserve(200, ALL_OF_IT).is_none(), "the connection's own has no room");
    assert!(other.try_reserve(400, ALL_OF_IT).is_none(), "the node's has no room");
    assert_eq!((one.held(), other.held(), node.held()), (700, 0, 700), "a refusal changes nothing");
    assert!(first.add(100, ALL_OF_IT) && !first.add(1, ALL_OF_IT));
    assert_eq!((one.held(), node.held()), (800, 800));
    drop(first);
    assert_eq!((one.held(), node.held()), (0, 0));
}

#[test]
fn s5_12_3_shallower_calls_may_use_less_of_a_budget() {
    let budget = Budget::new(100);
    let half = budget.try_reserve(50, 2).expect("half");
    assert!(budget.try_reserve(1, 2).is_none() && budget.try_reserve(26, 3).is_none());
    let quarter = budget.try_reserve(25, 3).expect("three quarters");
    let rest = budget.try_reserve(25, ALL_OF_IT).expect("all");
    assert!(budget.try_reserve(1, ALL_OF_IT).is_none());
    drop((half, quarter, rest));
    assert_eq!(budget.held(), 0);
}

#[test]
fn s5_12_4_bytes_are_charged_until_their_last_view_is_dropped() {
    let budget = Budget::new(100);
    let mut body = charged(Bytes::from_static(b"body, beside"), budget.try_reserve(60, ALL_OF_IT));
    let beside = body.split_off(6);
    assert!(body == b"body, "[..] && beside == b"beside"[..]);
    let view = beside.slice(2..3);
    drop((body, beside));
    assert_eq!(budget.held(), 60);
    drop(view);
    assert_eq!(budget.held(), 0);
}
