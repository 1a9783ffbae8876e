//! Large states on thin links move or stay, and are not lost.

use chinwag::{Node, NodeRuntime, Raw};
use chinwag_leases::Slots;
use chinwag_sim::fault::{Fault, Quality};
use chinwag_sim::{World, check, secs};
use chinwag_tests::seeds;
use futures_lite::future::{or, zip};

use crate::stories::{cluster, elect, host};

fn narrow(world: &World, from: u32, to: u32, bandwidth: u32) {
    let quality = Quality { bandwidth: Some(bandwidth), ..Quality::default() };
    world.now_goes_wrong().fault(Fault::Link { from: vec![from], to: vec![to], quality });
}

/// Hands each lease over with `len` bytes. Only the first `new` leases may begin without state.
fn serve(node: &Node, slots: Slots, len: u32, mut new: u32) {
    node.spawn(async move {
        while let Some(mut lease) = slots.next().await {
            let is_new = lease.inherit::<Raw>().expect("bytes").is_none();
            new = new.checked_sub(is_new.into()).expect("no state is lost");
            NodeRuntime::current().spawn(async move {
                lease.ending().await;
                _ = lease.hand_over(&Raw::from(vec![7; len as usize])).await;
            });
        }
    });
}

#[test]
#[ignore = "slow"]
fn a_join_leaves_slots_of_any_size_vacant_only_once() {
    check(seeds!(quick: 2, whole: 6), |world| async move {
        let (nodes, all) = cluster(&world, 5).await;
        let (count, joiner) = (4 << world.choose(6), world.choose(4));
        let len = (500_000 + world.choose(1_500_000)) / count;
        serve(&nodes[4], all[4].spread("large", count).expect("added"), len, count);
        world.run_for(secs(2)).await;
        narrow(&world, 4, joiner, 10_000 << world.choose(6));
        let slots = all[joiner as usize].spread("large", count).expect("added");
        serve(&nodes[joiner as usize], slots, len, 0);
        world.run_for(secs(25)).await;
        for _ in 0..20 {
            let held = nodes.iter().filter_map(|it| it.stats().extension("chinwag_leases_held"));
            assert_eq!(held.sum::<u64>(), u64::from(count), "slots are vacant");
            world.run_for(secs(1)).await;
        }
    });
}

#[test]
#[ignore = "slow"]
fn a_leaver_passes_over_an_heir_behind_a_thin_link() {
    check(0..1, |world| async move {
        let (nodes, all) = cluster(&world, 5).await;
        let (_slots, leader, lease) = elect(&world, &all).await;
        let give = async {
            let first = lease.ending().await.expect("others compete");
            narrow(&world, leader, host(first), 30_000);
            let heir = lease.hand_over(&Raw::from(vec![7; 4_000_000])).await;
            assert_ne!(heir.expect("it is handed over"), first);
        };
        zip(give, nodes[leader as usize].leave()).await.1.expect("it runs");
    });
}

#[test]
#[ignore = "slow"]
fn an_elected_leader_keeps_a_state_that_travels_too_slowly() {
    check(0..1, |world| async move {
        let (_, all) = cluster(&world, 5).await;
        let lease = all[3].elect("boss").expect("added").next().await.expect("it competes");
        let other = all[4].elect("boss").expect("added");
        narrow(&world, 3, 4, 30_000);
        let give = async {
            world.run_for(secs(1)).await;
            lease.hand_over(&Raw::from(vec![7; 1_000_000])).await.map(host).ok()
        };
        assert_eq!(or(give, async { other.next().await.map(|_| 4) }).await, Some(3));
    });
}
