use alloc::vec::Vec;

use super::*;
use crate::rng::Rng;

const MIB: u32 = 1 << 20;

fn limits(quotas: &DepthQuotas) -> CallLimits {
    let held = quotas.all.charged;
    CallLimits {
        in_flight_max: 1_024,
        request_budget: 64 * MIB,
        held,
        charge_max: 16 * MIB,
        reserve_max: 64 * MIB,
        holds_small: false,
        holds_large: ByPriority::default(),
    }
}

/// Begins as many calls of this class as have room, and returns their number.
fn fill(quotas: &mut DepthQuotas, class: Class) -> u32 {
    let before = quotas.count();
    while quotas.blocked_by(limits(quotas), class).is_none() {
        quotas.add(class);
    }
    quotas.count() - before
}

fn at(depth: u8) -> Class {
    Class { depth, ..Class::default() }
}

/// §5.12.2.
#[test]
fn each_depth_leaves_slots_to_deeper_ones() {
    let stream = Class { is_streaming: true, is_endless: true, ..at(0) };
    for (has_streams, expected) in
        [(false, [768, 128, 64, 32, 16, 8, 4, 4]), (true, [192, 32, 16, 8, 4, 2, 1, 1])]
    {
        let mut quotas = DepthQuotas::default();
        if has_streams {
            assert_eq!(fill(&mut quotas, stream), 768);
        }
        assert_eq!([0, 1, 2, 3, 4, 5, 6, 7].map(|depth| fill(&mut quotas, at(depth))), expected);
    }
}

/// §5.12.2.
#[test]
fn deep_calls_do_not_keep_a_shallower_depth_out() {
    let mut quotas = DepthQuotas::default();
    assert_eq!(fill(&mut quotas, at(1)), 896);
    assert_eq!(fill(&mut quotas, at(0)), 1);
}

/// §5.12.3.
#[test]
fn the_largest_request_of_each_depth_finds_room() {
    let mut quotas = DepthQuotas::default();
    let large = |depth| Class { charge: 16 * MIB, ..at(depth) };
    assert_eq!([0, 1, 2, 3, 4, 5].map(|depth| fill(&mut quotas, large(depth))), [2, 1, 1, 1, 1, 1]);
}

/// §5.12.10. Calls of random size and depth begin and end in random order.
#[test]
fn no_unary_call_above_the_last_level_can_stall() {
    for seed in 0..8 {
        let mut rng = Rng::new(seed);
        let mut quotas = DepthQuotas::default();
        let mut open = Vec::new();
        let mut waited = 0;
        for _ in 0..5_000 {
            let charge = [0, 0, 0, 9_000, MIB, 16 * MIB][rng.index(6)];
            let depth = u8::try_from(rng.below(7).min(rng.below(7))).expect("small");
            let class = Class { charge, ..at(depth) };
            match quotas.blocked_by(limits(&quotas), class) {
                None => {
                    quotas.add(class);
                    open.push(class);
                }
                Some(blocked_by) => {
                    waited += 1;
                    assert!(
                        !quotas.may_stall(limits(&quotas), class, blocked_by),
                        "{seed}: {class:?}"
                    );
                }
            }
            if rng.below(4) == 0 && !open.is_empty() {
                quotas.remove(open.swap_remove(rng.index(open.len())));
            }
        }
        assert!(waited > 500, "seed {seed}: only {waited} had to wait");
    }
}

/// §5.12.2.
#[test]
fn only_streams_with_a_deadline_are_certain_to_make_room() {
    for is_endless in [false, true] {
        let mut quotas = DepthQuotas::default();
        let class = Class { is_streaming: true, is_endless, ..at(0) };
        fill(&mut quotas, class);
        assert_eq!(quotas.blocked_by(limits(&quotas), class), Some(BlockedBy::StreamSlot));
        assert_eq!(quotas.may_stall(limits(&quotas), class, BlockedBy::StreamSlot), is_endless);
    }
}
