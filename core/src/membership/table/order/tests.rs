//! The order of probes (`docs/protocol.md` §4.3). Each member is probed once per turn, a node
//! probes all n members within 3n turns, and few members are missed if views differ.

extern crate std;

use std::collections::BTreeSet;
use std::vec::Vec;

use super::*;
use crate::rng::Rng;

fn id_of(slot: Slot) -> NodeId {
    NodeId::new(u64::from(slot))
}

/// The order of node `own` among `members`.
fn order(own: Slot, members: &[Slot]) -> Order {
    let mut order = Order::default();
    members.iter().filter(|&&slot| slot != own).for_each(|&slot| order.insert(slot));
    order
}

#[test]
fn each_turn_every_member_is_probed_once() {
    for count in [2, 3, 4, 5, 17, 100] {
        let members: Vec<Slot> = (1..=count).collect();
        let mut orders: Vec<Order> = members.iter().map(|&own| order(own, &members)).collect();
        for turn in (0..50).chain(1_700_000_000..1_700_000_050) {
            let probed: BTreeSet<Slot> = members
                .iter()
                .zip(&mut orders)
                .map(|(&own, order)| {
                    let probed = order.probed(id_of(own), turn, id_of).unwrap();
                    assert_ne!(probed, own);
                    probed
                })
                .collect();
            assert_eq!(probed.len(), members.len(), "turn {turn} of {count}");
            let [this, next] = [turn, turn + 1].map(|turn| orders[0].probed(id_of(1), turn, id_of));
            assert!(count < 5 || this != next, "the same one after turn {turn} of {count}");
        }
    }
}

#[test]
fn no_part_of_a_small_cluster_probes_only_itself() {
    for count in 2..=17 {
        let members: Vec<Slot> = (1..=count).collect();
        for turn in 0..50 {
            let target_of = |&own: &Slot| order(own, &members).probed(id_of(own), turn, id_of);
            let chain = core::iter::successors(Some(1), target_of).take(members.len());
            assert_eq!(BTreeSet::from_iter(chain).len(), members.len(), "turn {turn} of {count}");
        }
    }
}

#[test]
fn every_member_is_visited_in_three_turns_a_member() {
    for count in (2..=18).chain([64, 1_000]) {
        let members: Vec<Slot> = (1..=count).collect();
        let mut order = order(1, &members);
        for start in [0, 5_000, 1_700_000_000_u64] {
            let turns = start..start + 3 * u64::from(count);
            let probed: BTreeSet<Slot> =
                turns.filter_map(|turn| order.probed(id_of(1), turn, id_of)).collect();
            assert_eq!(probed.len(), members.len() - 1, "from turn {start} on, {count} members");
        }
    }
}

#[test]
fn where_views_differ_most_members_are_probed_once_all_the_same() {
    let members: Vec<Slot> = (1..=200).collect();
    // Half of the nodes do not know the last two members.
    let known = |own: Slot| if own.is_multiple_of(2) { 200 } else { 198 };
    let mut orders: Vec<(Slot, Order)> =
        members.iter().map(|&own| (own, order(own, &members[..known(own)]))).collect();
    let mut missed = 0;
    for turn in 0..100 {
        let probed = orders.iter_mut().map(|(own, order)| order.probed(id_of(*own), turn, id_of));
        missed += members.len() - probed.collect::<BTreeSet<_>>().len();
    }
    // Random targets would miss more than a third of the members.
    assert!(missed < 100 * 200 / 5, "{missed} of 20,000");
}

#[test]
fn what_is_kept_is_what_it_would_be_from_scratch() {
    let mut rng = Rng::new(1);
    let mut kept = Order::default();
    let mut members = Vec::new();
    assert_eq!(kept.probed(id_of(0), 7, id_of), None);
    for step in 0..2_000 {
        if members.is_empty() || rng.below(100) < if step < 1_000 { 60 } else { 45 } {
            let slot = 1 + rng.below(900);
            if !members.contains(&slot) {
                members.push(slot);
                kept.insert(slot);
            }
        } else {
            kept.remove(members.swap_remove(rng.index(members.len())));
        }
        if step % 3 == 0 {
            let fresh = order(0, &members).probed(id_of(0), step, id_of);
            assert_eq!(kept.probed(id_of(0), step, id_of), fresh, "step {step}");
        }
    }
}

/// After a member's removal, the order equals that of a node which never knew the member.
#[test]
fn who_is_gone_leaves_no_gap() {
    let members: Vec<Slot> = (1..=20).collect();
    for gone in 2..=20 {
        let mut known = order(1, &members);
        known.probed(id_of(1), 0, id_of);
        known.remove(gone);
        let rest: Vec<Slot> = members.iter().copied().filter(|&slot| slot != gone).collect();
        let mut fresh = order(1, &rest);
        for turn in 0..50 {
            let [known, fresh] =
                [&mut known, &mut fresh].map(|order| order.probed(id_of(1), turn, id_of));
            assert_eq!(known, fresh, "without {gone}");
        }
    }
}

#[test]
fn the_order_is_that_of_the_release() {
    let mut order = order(1, &Vec::from_iter(1..=20));
    let probed = (100..120).map(|turn| order.probed(id_of(1), turn, id_of).expect("a member"));
    let probed = std::format!("{:?}", Vec::from_iter(probed));
    crate::golden::Golden::open("f48584e1/values.txt").assert("order of probes", probed);
}
