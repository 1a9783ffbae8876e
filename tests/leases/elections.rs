//! Candidates that fail, or no longer ask, do not keep a waiting one from leading.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use chinwag::{Node, NodeRuntime};
use chinwag_leases::Leases;
use chinwag_sim::{millis, secs};
use chinwag_tests::cases::{check_cases, in_turn};
use futures_lite::future::{or, poll_once, zip};

use crate::stories::cluster;

/// Lets `node` give each lease up after `work` milliseconds and ask again. Counts its `wins`.
fn fail_in_a_loop(node: &Node, leases: &Leases, work: u64, wins: &Arc<AtomicU32>) {
    let (slots, wins) = (leases.elect("boss").expect("added"), wins.clone());
    node.spawn(async move {
        while let Some(_lease) = slots.next().await {
            wins.fetch_add(1, Relaxed);
            NodeRuntime::current().sleep(millis(work)).await;
        }
    });
}

#[test]
#[ignore = "slow"]
fn failing_leaders_make_way_for_the_one_healthy_candidate() {
    let cases = in_turn("healthy host", 0..4_usize);
    check_cases(0..8, &cases, |world, healthy| async move {
        let ((nodes, all), wins) = (cluster(&world, 4).await, Arc::default());
        let work = [0, 1_000, 6_000][world.choose(3) as usize];
        for host in (0..4).filter(|host| *host != healthy) {
            fail_in_a_loop(&nodes[host], &all[host], work, &wins);
        }
        world.run_for(secs(5)).await;
        assert!(wins.swap(0, Relaxed) <= 25, "the leaders change without a pause");
        let slots = all[healthy].elect("boss").expect("added");
        let lease = nodes[healthy].runtime().timeout(secs(30), slots.next()).await;
        world.run_for(secs(10)).await;
        assert!(lease.expect("it leads").is_some_and(|lease| lease.is_held()));
        assert!(wins.load(Relaxed) <= 6, "{wins:?} failing leaders came first");
    });
}

/// The idle candidates have never called `next`, have cancelled it, or no longer poll it.
#[test]
#[ignore = "slow"]
fn idle_candidates_delay_a_waiting_one_by_at_most_a_term() {
    let cases = in_turn("waiting host", 0..5);
    check_cases(0..10, &cases, |world, waiting_host| async move {
        let (_, all) = cluster(&world, 6).await;
        let first = all[5].elect("boss").expect("added");
        let lease = first.next().await.expect("it competes");
        let slots: Vec<_> = all[..5].iter().map(|it| it.elect("boss").expect("added")).collect();
        let mut calls: Vec<_> = slots.iter().map(|it| Box::pin(it.next())).collect();
        let waiting = calls.remove(waiting_host);
        for call in calls.iter_mut().filter(|_| world.choose(2) == 0) {
            assert!(poll_once(call).await.is_none());
        }
        calls.retain(|_| world.choose(2) == 0);
        let resign = async {
            world.run_for(millis(500 + u64::from(world.choose(6_000)))).await;
            first.withdraw();
            lease.ending().await;
            drop(lease);
            world.run_for(secs(4)).await;
            None
        };
        assert!(or(waiting, resign).await.is_some(), "it has waited for over a term");
    });
}

#[test]
fn a_healthy_leader_hands_its_state_to_another_candidate() {
    let cases = in_turn("first leader", [0, 1]);
    check_cases(0..2, &cases, |world, first_leader| async move {
        let (_, mut all) = cluster(&world, 3).await;
        all.swap(0, first_leader);
        let first = all[0].elect("boss").expect("added");
        let lease = first.next().await.expect("it competes");
        let second = all[1].elect("boss").expect("added");
        let give = async {
            world.run_for(secs(5)).await;
            let leader = first.holder(0);
            assert_ne!(Some(lease.hand_over(&7_u64).await.expect("taken")), leader);
        };
        let mut lease = zip(second.next(), give).await.0.expect("it competes");
        assert_eq!(lease.inherit::<u64>().expect("a u64").map(|it| it.to_native()), Some(7));
    });
}
