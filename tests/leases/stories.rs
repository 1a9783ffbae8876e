//! What a program sees of its leases.

use std::assert_matches;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chinwag::cluster::Metadata;
use chinwag::{Node, NodeId};
use chinwag_leases::limits::SLOTS_MAX;
use chinwag_leases::{HandOverError, Lease, Leases, Slots};
use chinwag_sim::check::At;
use chinwag_sim::fault::{Fault, Quality};
use chinwag_sim::{World, check, millis, secs};
use chinwag_tests::cases::{case, check_cases, in_turn};
use chinwag_tests::log::Log;

use crate::scheduler;

/// Starts `count` nodes, and waits until their three voters are ready.
pub(crate) async fn cluster(world: &World, count: usize) -> (Vec<Node>, Vec<Leases>) {
    let boot = |node: Node| async move { node.add_extension(Leases::voters([1, 2, 3])).await };
    let (nodes, all) = world.cluster_of(count, boot).await;
    let all: Vec<_> = (0..).map_while(|host| all.get(host)).collect();
    for leases in &all {
        leases.ready().await.expect("the voters run");
    }
    (nodes, all)
}

pub(crate) fn host(id: NodeId) -> u32 {
    u32::try_from(id.get() - 1).expect("a small id")
}

/// Lets all nodes compete for one slot. Returns their handles, the leader's host and its lease.
pub(crate) async fn elect(world: &World, all: &[Leases]) -> (Vec<Slots>, u32, Lease) {
    let slots: Vec<_> = all.iter().map(|it| it.spread("leader", 1).expect("added")).collect();
    world.run_for(secs(3)).await;
    let leader = host(slots[0].holder(0).expect("all compete"));
    let lease = slots[leader as usize].next().await.expect("it competes");
    assert!(lease.is_held());
    (slots, leader, lease)
}

/// Returns the time until a host other than `old` holds the slot.
pub(crate) async fn succession(world: &World, slots: &[Slots], old: u32) -> Duration {
    let began = world.now();
    while !(0..).zip(slots).any(|(host, it)| host != old && it.check("").is_ok()) {
        world.run_for(millis(5)).await;
    }
    world.now() - began
}

#[test]
#[ignore = "slow"]
fn a_slot_has_a_new_holder_soon_after_a_leave_a_kill_and_a_lost_host() {
    #[derive(Clone, Copy)]
    struct Setup {
        end: fn(At, u32),
        limit: Duration,
    }

    let cases = [
        case("a leave", [0, 3], Setup { end: At::leave, limit: millis(200) }),
        case("a kill", [1, 4], Setup { end: At::kill, limit: secs(6) }),
        case("a lost host", [2, 5], Setup { end: At::power_off, limit: secs(6) }),
    ];

    check_cases(0..6, &cases, |world, Setup { end, limit }| async move {
        let (_, all) = cluster(&world, 5).await;
        let (slots, leader, lease) = elect(&world, &all).await;
        let node = world.node(leader).expect("it runs");
        node.spawn(async move { _ = lease.ending().await });
        world.run_for(millis(world.choose(500).into())).await;
        end(world.now_goes_wrong(), leader);
        let time = succession(&world, &slots, leader).await;
        assert!(time <= limit, "{time:?}");
    });
}

/// Checks what the docs of `term` promise for a term of 500 ms: how long a failover takes, and how
/// long a holder may pause without losing its lease.
#[test]
#[ignore = "slow"]
fn a_short_term_gives_a_quick_failover_and_forgives_only_short_pauses() {
    #[derive(Clone, Copy, Debug, PartialEq)]
    enum End {
        Kill,
        PowerOff,
        LongPause,
    }

    let cases = in_turn("end", [End::Kill, End::PowerOff, End::LongPause]);

    check_cases(0..3, &cases, |world, end| async move {
        let settings = || Leases::voters([1, 2, 3]).term(millis(500));
        let boot = move |node: Node| async move { node.add_extension(settings()).await };
        let (nodes, all) = world.cluster_of(5, boot).await;
        let all: Vec<_> = (0..).map_while(|host| all.get(host)).collect();
        let (slots, leader, lease) = elect(&world, &all).await;
        drop(nodes);
        world.now_goes_wrong().lasting(millis(250)).pause(leader);
        world.run_for(secs(2) + millis(world.choose(1_000).into())).await;
        assert!(futures_lite::future::poll_once(lease.ending()).await.is_none());
        let fault = world.now_goes_wrong();
        match end {
            End::Kill => fault.kill(leader),
            End::PowerOff => fault.power_off(leader),
            End::LongPause => {
                fault.lasting(millis(500)).pause(leader);
                world.run_for(millis(600)).await;
                return assert!(!lease.is_held());
            }
        }
        let time = succession(&world, &slots, leader).await;
        assert!(time <= if end == End::Kill { millis(700) } else { secs(3) }, "{time:?}");
    });
}

#[test]
#[ignore = "slow"]
fn an_ending_lease_names_the_next_owner_and_delays_the_leave() {
    check(0..2, |world| async move {
        let (nodes, all) = cluster(&world, 4).await;
        let (slots, leader, lease) = elect(&world, &all).await;
        let (node, token) = (nodes[leader as usize].clone(), lease.token());
        let leave = node.runtime().spawn(async move { node.leave().await.is_ok() });
        let next = lease.ending().await.expect("others compete");
        world.run_for(secs(3)).await; // the program pushes its state
        assert!(lease.is_held() && !leave.is_finished());
        assert!(slots[leader as usize].next().await.is_none());
        drop(lease);
        assert!(succession(&world, &slots, leader).await < millis(20));
        let mut lease = slots[host(next) as usize].next().await.expect("it competes");
        assert!(lease.token() > token && lease.inherit::<u64>().expect("no state").is_none());
        assert_eq!(lease.predecessor(), Some(token));
        world.run_for(secs(1)).await;
        assert_eq!(leave.await, Ok(true));
    });
}

#[test]
#[ignore = "slow"]
fn a_leader_that_is_cut_off_is_warned_before_its_lease_lapses() {
    check(0..2, |world| async move {
        let (warnings, (nodes, all)) = (Log::warnings(), cluster(&world, 4).await);
        let (slots, leader, lease) = elect(&world, &all).await;
        world.now_goes_wrong().partition([leader], (0..4).filter(|host| *host != leader));
        lease.ending().await;
        world.run_for(millis(900)).await;
        assert!(lease.is_held());
        succession(&world, &slots, leader).await;
        assert!(!lease.is_held());
        let node = &nodes[leader as usize];
        assert_eq!(node.stats().extension("chinwag_leases_lost_total"), Some(1));
        assert_eq!(warnings.of(node.id().get(), "no majority of the voters has renewed").len(), 1);
        assert_eq!(warnings.of(node.id().get(), "no majority of the voters: voter 1").len(), 1);

        // The state is kept until the node learns of the later lease.
        let error = lease.hand_over(&1_u64).await.expect_err("it is cut off");
        assert_matches!(&error, HandOverError::Failed(_, it) if it.may_have_run(), "{error}");
        let failures = || node.stats().extension("chinwag_leases_hand_overs_failed_total");
        assert_eq!(failures(), Some(0));
        world.calm().converges_within(secs(60)).await;
        world.run_for(secs(3)).await;
        assert_eq!((failures(), warnings.of(node.id().get(), "was over").len()), (Some(1), 1));
    });
}

#[test]
#[ignore = "slow"]
fn a_first_owner_that_is_too_far_from_the_voters_steps_back() {
    check(0..1, |world| async move {
        let (_, all) = cluster(&world, 5).await;
        let mut slots = Vec::new();
        for name in (0..40).map(|name| name.to_string()) {
            slots = all.iter().map(|it| it.spread(&name, 1).expect("added")).collect();
            world.run_for(secs(2)).await;
            if slots[4].check("").is_ok() {
                break;
            }
        }
        let quality = Quality { delay: millis(700), ..Quality::default() };
        world.now_goes_wrong().fault(Fault::Link { from: vec![4], to: vec![0, 1], quality });
        drop(slots[4].next().await);
        assert!(succession(&world, &slots, 4).await < secs(8));
    });
}

#[test]
#[ignore = "slow"]
fn a_pause_of_two_seconds_and_new_metadata_move_nothing() {
    check(0..2, |world| async move {
        let (nodes, all) = cluster(&world, 4).await;
        let (slots, leader, lease) = elect(&world, &all).await;
        world.now_goes_wrong().lasting(secs(2)).pause(leader);
        nodes.iter().for_each(|node| node.set_metadata(Metadata::new()).expect("it fits"));
        let runtime = nodes[(leader as usize + 1) % 4].runtime();
        assert!(runtime.timeout(secs(10), lease.ending()).await.is_err());
        assert!(slots.iter().all(|it| it.holder(0).map(host) == Some(leader)));
    });
}

#[test]
fn a_node_withdraws_and_returns_and_an_observer_only_routes() {
    check(0..1, |world| async move {
        let (nodes, all) = cluster(&world, 3).await;
        let observer = all[2].observe("jobs", 16).expect("added");
        assert!(observer.holder(0).is_none() && observer.next().await.is_none());
        let mut slots: Vec<_> = all[..2].iter().map(|it| it.spread("jobs", 16)).collect();
        let held = async || {
            world.run_for(secs(2)).await;
            let held = |node: &Node| node.stats().extension("chinwag_leases_held");
            nodes.iter().filter_map(held).collect::<Vec<_>>()
        };
        let shared = held().await;
        assert!(shared[0] > 0 && shared[1] > 0 && shared[0] + shared[1] == 16, "{shared:?}");
        slots[0].as_ref().expect("added").withdraw();
        assert_eq!(held().await, [0, 16, 0]);
        assert_eq!((observer.holder(15), observer.holder(16)), (Some(2.into()), None));
        slots[0] = all[0].spread("jobs", 16);
        assert_eq!(held().await, shared);
        slots.clear();
        assert_eq!(held().await, [0, 0, 0]);
        assert!(
            nodes.iter().all(|node| node
                .members()
                .local()
                .metadata
                .get("chinwag.leases")
                .is_none())
        );

        // The name can be reopened with another slot count. Holding a lease keeps the node
        // competing.
        let lease = all[0].spread("jobs", 1).expect("added").next().await.expect("it competes");
        assert_eq!(held().await, [1, 0, 0]);
        drop(nodes);
        world.shut_down(0).await;
        assert!(lease.ending().await.is_none() && !lease.is_held());
    });
}

/// A competitor's traffic does not depend on the size of the cluster, so five nodes are enough.
#[test]
#[ignore = "slow"]
fn an_idle_competitor_sends_the_voters_under_300_bytes_a_second() {
    check(0..1, |world| async move {
        let (nodes, all) = cluster(&world, 5).await;
        let (_slots, leader, _lease) = elect(&world, &all).await;
        let idle = &nodes[if leader == 4 { 3 } else { 4 }];
        let sent = || idle.connections().iter().map(|it| it.bytes_out).sum::<u64>();
        let before = sent();
        world.run_for(secs(10)).await;
        assert!((100..3_000).contains(&(sent() - before)), "{} bytes", sent() - before);
    });
}

#[test]
#[ignore = "slow"]
fn the_most_slots_move_at_a_leave() {
    check(0..1, |world| async move {
        let (nodes, all) = cluster(&world, 4).await;
        let _last = all[3].spread("many", SLOTS_MAX).expect("within the limit");
        world.run_for(millis(600)).await;
        assert_eq!(nodes[3].stats().extension("chinwag_leases_held"), Some(SLOTS_MAX.into()));
        world.now_goes_wrong().leave(3);
        world.run_for(millis(100)).await;
        let _first = all[0].spread("many", SLOTS_MAX).expect("within the limit");
        world.run_for(millis(600)).await;
        assert_eq!(nodes[0].stats().extension("chinwag_leases_held"), Some(SLOTS_MAX.into()));
    });
}

#[test]
#[ignore = "slow"]
fn the_scheduler_counts_every_run_through_a_rolling_restart() {
    assert!(include_str!("../../examples/scheduler.rs").lines().count() < 100);
    check(0..2, |world| async move {
        let runs = Arc::new(Mutex::new(BTreeMap::<String, Vec<u64>>::new()));
        let shared = runs.clone();
        let boot = move |node: Node| {
            let runs = shared.clone();
            let report = move |job: &str, run| {
                runs.lock().expect("not poisoned").entry(job.to_owned()).or_default().push(run);
            };
            async move { scheduler::start(&node, report).await }
        };
        world.cluster_of(3, boot).await;
        world.run_for(secs(8)).await;
        for host in 0..3 {
            world.now_goes_wrong().leave(host);
            world.run_for(secs(3)).await;
            world.start(host).await;
            world.run_for(secs(5)).await;
        }
        let runs = runs.lock().expect("not poisoned").clone();
        assert_eq!(runs.len(), 3);
        for runs in runs.values() {
            // At most one run a second, so no two leaders have been at work.
            assert!((22..=28).contains(&runs.len()), "{runs:?}");
            assert!(runs.iter().copied().eq(1..=runs.len() as u64), "{runs:?}");
        }
    });
}
