//! State survives outages, load and slow links, and reaches only the lease that follows directly.

use std::time::Duration;

use chinwag::{Node, NodeRuntime, Raw};
use chinwag_leases::Leases;
use chinwag_sim::fault::Quality;
use chinwag_sim::{check, millis, secs};
use chinwag_tests::cases::{case, check_cases, combine, in_turn};
use chinwag_tests::log::Log;
use futures_lite::future::zip;

use crate::caller::Caller;
use crate::oracle::continuity::{Slow, load};
use crate::stories::{cluster, elect, host};

#[test]
#[ignore = "slow"]
fn a_stall_of_the_network_or_of_two_voters_loses_nothing() {
    #[derive(Clone, Copy)]
    struct Setup {
        is_network: bool,
        length: Duration,
    }

    let stalls = [case("the network", [0], true), case("two voters", [1], false)];
    let lengths = in_turn("for", [4, 4, 5, 5, 12, 12, 30, 30].map(secs));
    let cases = combine(&stalls, &lengths, |is_network, length| Setup { is_network, length });

    check_cases(0..8, &cases, |world, Setup { is_network, length }| async move {
        let mut caller = Caller::new(&world, 5).await;
        world.run_for(millis(world.choose(2_000).into())).await;
        let fault = || world.now_goes_wrong().lasting(length);
        if is_network {
            (1..5).for_each(|host| fault().partition([host], 0..host));
        } else {
            (0..2).for_each(|host| fault().pause(host));
        }
        world.run_for(length + secs(8)).await;
        caller.round(3).await;
        caller.assert_holders(&[0, 1, 2, 3, 4]);
    });
}

#[test]
#[ignore = "slow"]
fn a_node_that_was_paused_alone_warns_once_of_its_lost_states() {
    check(0..1, |world| async move {
        let (warnings, _caller) = (Log::warnings(), Caller::new(&world, 4).await);
        let count = |name| world.node(3).expect("it runs").stats().extension(name);
        let held = count("chinwag_leases_held");
        world.now_goes_wrong().lasting(secs(7)).pause(3);
        world.run_for(secs(12)).await;
        assert!(held > Some(1) && count("chinwag_leases_hand_overs_failed_total") == held);
        assert_eq!(warnings.of(4, "the state was not handed over").len(), 1);
    });
}

/// The lease is overdue, so nothing but its state is left when the last handle is dropped.
#[test]
#[ignore = "slow"]
fn offers_end_when_their_name_is_closed() {
    check(0..1, |world| async move {
        let (nodes, all) = cluster(&world, 5).await;
        let (mut slots, leader, lease) = elect(&world, &all).await;
        slots[leader as usize].withdraw();
        world.run_for(secs(6)).await;
        world.now_goes_wrong().partition([leader], (0..5).filter(|host| *host != leader));
        lease.hand_over(&1_u64).await.expect_err("it is cut off");
        slots.clear();
        world.run_for(secs(10)).await;
        let stats = nodes[leader as usize].stats();
        assert_eq!(stats.extension("chinwag_leases_hand_overs_failed_total"), Some(1));
    });
}

#[test]
#[ignore = "slow"]
fn a_nodes_own_slow_calls_to_the_voters_end_no_lease() {
    check(0..1, |world| async move {
        let mut caller = Caller::new(&world, 4).await;
        let node = |host| world.node(host).expect("it runs");
        let won = || node(3).stats().extension("chinwag_leases_won_total");
        let before = won();
        (0..3).for_each(|voter| node(voter).add_service(Slow).expect("it is the only one"));
        load(&node(3));
        for _ in 0..10 {
            world.run_for(secs(1)).await;
            caller.assert_holders(&[0, 1, 2, 3]);
        }
        assert_eq!(won(), before);
        caller.round(0).await;
    });
}

#[test]
#[ignore = "slow"]
fn five_hundred_megabytes_of_slots_survive_a_leave_at_100_megabits() {
    check(0..1, |world| async move {
        let boot = |node: Node| async move {
            let leases = node.add_extension(Leases::voters([1, 2, 3])).await?;
            leases.spread("large", 512)
        };
        let (nodes, all) = world.cluster_of(3, boot).await;
        let state = Raw::from(vec![7; 1_000_000]);
        for (host, node) in (0..).zip(&nodes) {
            let (slots, state) = (all.take(host).expect("it runs"), state.clone());
            node.spawn(async move {
                while let Some(lease) = slots.next().await {
                    let state = state.clone();
                    NodeRuntime::current().spawn(async move {
                        lease.ending().await;
                        _ = lease.hand_over(&state).await;
                    });
                }
            });
        }
        world.run_for(secs(7)).await;
        let count =
            |host: usize, name| nodes[host].stats().extension(&format!("chinwag_leases_{name}"));
        let held = count(2, "held");
        assert!(held > Some(150) && count(2, "handed_over_total") == Some(0), "{held:?}");
        world.now_goes_wrong().links(Quality { bandwidth: Some(12_500_000), ..Quality::default() });
        nodes[2].leave().await.expect("it runs");
        assert_eq!(count(2, "handed_over_total"), held);
        assert_eq!([0, 1, 2].map(|host| count(host, "hand_overs_failed_total")), [Some(0); 3]);
    });
}

/// A hands the slot to B by the votes of voters 1 and 2, and the reply is lost. Voter 2 restarts,
/// and voter 3 has never heard of B. A goes on to offer its state to C.
#[test]
#[ignore = "slow"]
fn an_old_offer_does_not_undo_a_later_lease() {
    check(0..1, |world| async move {
        let (_, all) = cluster(&world, 6).await;
        let slots: Vec<_> =
            all[3..].iter().map(|it| it.spread("boss", 1).expect("added")).collect();
        world.run_for(secs(3)).await;
        let of = |host: u32| &slots[host as usize - 3];
        let a = host(slots[0].holder(0).expect("all compete"));
        let first = of(a).next().await.expect("it competes");
        of(a).withdraw();
        let b = host(first.ending().await.expect("two are left"));
        let c = 3 + 4 + 5 - a - b;
        world.now_goes_wrong().delay(millis(20), millis(0));
        world.now_goes_wrong().partition([b], [2]);
        let story = async {
            let mut second = of(b).next().await.expect("it competes");
            assert!(second.inherit::<u64>().expect("a u64").is_some());
            world.now_goes_wrong().partition([b], (0..6).filter(|host| *host != b));
            world.now_goes_wrong().partition([a, c], [0]);
            world.restart(1).await;
            let mut third = of(c).next().await.expect("it competes");
            let state = third.inherit::<u64>().expect("a u64").map(|it| it.to_native());
            assert_eq!((state, third.predecessor()), (None, None), "an heir has stale state");
            assert!(third.token() > second.token());
        };
        let (handed_over, ()) = zip(first.hand_over(&1_u64), story).await;
        assert!(handed_over.is_err(), "the reply of B was to be lost");
    });
}

#[test]
#[ignore = "slow"]
fn a_call_that_begins_three_seconds_after_the_loss_of_a_host_reaches_the_next_holder() {
    let cases = in_turn("nodes", [3, 5, 8]);
    check_cases(0..10, &cases, |world, count| async move {
        let (caller, lost) = (Caller::new(&world, count as usize).await, world.choose(count));
        world.run_for(millis(world.choose(5_000).into())).await;
        world.now_goes_wrong().power_off(lost);
        world.run_for(secs(3)).await;
        let began = world.now();
        caller.add_all((lost + 1) % count).await;
        assert!(world.now() - began < secs(3));
    });
}
