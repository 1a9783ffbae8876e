//! Leases during a leave and under load.

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use chinwag::cluster::WorkGuard;
use chinwag::protocol::rpc;
use chinwag::{Config, Consistency, Node, NodeRuntime, Raw, service};
use chinwag_leases::Leases;
use chinwag_share::{Item, TopicsExtension};
use chinwag_sim::fault::Quality;
use chinwag_sim::{World, check, secs};
use chinwag_tests::cases::{case, check_cases};
use chinwag_tests::life::Error;
use chinwag_tests::life::parts::Parts;
use futures_util::future::{join, try_join, try_join_all};

use super::cluster::{bare, in_last_handler, time_of_leave, with_extensions};

#[test]
#[ignore = "slow"]
fn a_hand_over_gets_the_eight_seconds_that_it_needs() {
    check(0..1, |world| async move {
        let (nodes, parts) = with_extensions(&world, 3, secs(8)).await;
        let stayer = parts.get(0).expect("it runs");
        for key in 0..24 {
            assert_eq!(stayer.add(key, 7).await, Ok(7));
        }
        assert_eq!(time_of_leave(&world, &nodes[2]).await.as_secs(), 8);
        world.shut_down(2).await;
        for key in 0..24 {
            assert_eq!(stayer.add(key, 0).await, Ok(7), "the state of key {key}");
        }
    });
}

/// The program has no guard.
#[test]
#[ignore = "slow"]
fn the_last_work_under_a_lease_still_publishes_and_writes() {
    let cases =
        [case("the work drops its lease", [0], false), case("the work keeps its lease", [1], true)];
    check_cases(0..2, &cases, |world, keeps_lease| async move {
        let (nodes, parts) = with_extensions(&world, 4, secs(0)).await;
        let [stayer, leaver] = [0, 3].map(|host| parts.get(host).expect("it runs"));
        let mut news = stayer.topics.subscribe::<u64>("last").await.expect("subscribed");
        let lease = leaver.leases.elect("writer").expect("added").next().await.expect("it is won");
        let work = async {
            lease.ending().await;
            world.run_for(secs(8)).await;
            leaver.topics.publish("last", &7_u64).await.expect("the topics still work");
            leaver.documents.put("last", "1", Consistency::None).await.expect("kept");
            keeps_lease.then_some(lease)
        };
        join(work, time_of_leave(&world, &nodes[3])).await;
        world.shut_down(3).await;
        assert_matches!(news.try_next(), Some(Item::Message { body, .. }) if *body == 7);
        let read = stayer.documents.get("last", Consistency::Quorum).await.expect("read");
        assert_eq!(read, Some("1".into()));
    });
}

#[test]
#[ignore = "slow"]
fn the_last_handler_can_take_a_guard_and_observe() {
    check(0..1, |world| async move {
        let (nodes, parts) = with_extensions(&world, 4, secs(0)).await;
        let [stayer, leaver] = [0, 3].map(|host| parts.get(host).expect("it runs"));
        let _lease = stayer.leases.elect("boss").expect("added").next().await.expect("it is won");
        let node = nodes[3].clone();
        in_last_handler(&world, &nodes[3], async move {
            let _guard = node.work_guard("job").expect("the handler was accepted");
            let slots = leaver.leases.observe("boss", 1).expect("the handler was accepted");
            assert_eq!(slots.holder(0), Some(1.into()));
            Ok(())
        })
        .await;
    });
}

/// Starts four nodes with all extensions. Returns a guard that the fourth has taken before them.
async fn with_early_guard(world: &World) -> (Vec<Node>, Vec<Parts>, WorkGuard) {
    let nodes = bare(world, 4).await;
    let guard = nodes[3].work_guard("early").expect("in time");
    let parts = try_join_all(nodes.iter().map(Parts::add_to)).await.expect("added");
    try_join_all(nodes.iter().map(|node| node.ready(secs(30)))).await.expect("ready");
    (nodes, parts, guard)
}

/// A guard that was taken before the extensions must act last, because its owner may close a
/// resource that the store's storage needs.
#[test]
#[ignore = "slow"]
fn a_guard_from_before_the_extensions_acts_after_them() {
    check(0..2, |world| async move {
        let (nodes, parts, guard) = with_early_guard(&world).await;
        let lease = parts[3].leases.elect("writer").expect("added").next().await.expect("won");
        let close = async {
            lease.ending().await;
            drop(lease);
            guard.drained().await;
            parts[3].topics.publish("late", &7_u64).await.expect_err("the topics have ended");
            assert_eq!(parts[0].store.pending_hand_overs(), []);
            drop(guard);
        };
        let ((), took) = join(close, time_of_leave(&world, &nodes[3])).await;
        assert!(took < secs(5), "{took:?}");
    });
}

/// The node holds no lease, but its request waits for a silent voter for longer than the leave.
#[test]
#[ignore = "slow"]
fn an_unanswered_request_for_a_lease_keeps_the_order_of_guards() {
    check(0..2, |world| async move {
        let nodes = bare(&world, 3).await;
        let guard = nodes[2].work_guard("early").expect("in time");
        let topics = nodes[2].add_extension(TopicsExtension::new()).await.expect("added");
        let add = |host: usize| nodes[host].add_extension(Leases::voters([1]).term(secs(100)));
        let (_voter, leases) = try_join(add(0), add(2)).await.expect("added");
        nodes[2].ready(secs(200)).await.expect("ready");
        world.now_goes_wrong().partition([0], [2]);
        let _candidate = leases.elect("writer").expect("added");
        world.run_for(secs(1)).await;
        let close = async {
            guard.drained().await;
            topics.publish("late", &7_u64).await.expect_err("the topics have ended");
            drop(guard);
            world.now()
        };
        let began = world.now();
        let (closed_at, _) = join(close, nodes[2].leave()).await;
        assert!(closed_at - began < secs(20), "{:?}", closed_at - began);
    });
}

#[test]
#[ignore = "slow"]
fn an_early_guard_that_keeps_a_lease_acts_before_the_extensions_end() {
    check(0..2, |world| async move {
        let (nodes, parts, guard) = with_early_guard(&world).await;
        let lease = parts[3].leases.elect("writer").expect("added").next().await.expect("won");
        let flush = async {
            lease.ending().await;
            guard.drained().await;
            drop(lease);
            world.run_for(secs(1)).await;
            parts[3].topics.publish("late", &7_u64).await.expect("the topics still work");
            assert_eq!(parts[0].store.pending_hand_overs(), [nodes[3].id()]);
            drop(guard);
        };
        let ((), took) = join(flush, time_of_leave(&world, &nodes[3])).await;
        assert!(took < secs(10), "{took:?}");
    });
}

/// A program may hold its lease in `main` while its node leaves.
#[test]
fn a_lease_whose_user_ignores_its_end_holds_a_leave_for_five_seconds() {
    check(0..1, |world| async move {
        let boot = |node: Node| async move { node.add_extension(Leases::voters([1])).await };
        let (nodes, leases) = world.cluster_of(2, boot).await;
        let slots = leases.get(1).expect("it runs").spread("boss", 1).expect("a good name");
        let _lease = slots.next().await.expect("it is won");
        assert_eq!(time_of_leave(&world, &nodes[1]).await.as_secs(), 5);
    });
}

struct Sink;

#[service(name = "sink")]
impl Sink {
    #[method(name = "hang")]
    async fn hang(&self) {
        std::future::pending::<()>().await;
    }
}

#[test]
fn renewals_pass_the_calls_that_wait_for_the_voter() {
    check(0..1, |world| async move {
        let rpc = rpc::Config { in_flight_max: 64, ..rpc::Config::default() };
        let configure = move |builder: chinwag::Builder<_>, _| builder.rpc(rpc.clone());
        let boot = |node: Node| async move {
            node.add_service(Sink)?;
            Ok::<_, Error>(node.add_extension(Leases::voters([1])).await?)
        };
        let (nodes, leases) = world.cluster_of_with(2, Config::lan(), configure, boot).await;
        let slots = leases.get(1).expect("it runs").spread("boss", 1).expect("a good name");
        let lease = slots.next().await.expect("it is won");
        for _ in 0..100 {
            let sink = SinkClient(nodes[1].client(1).timeout(secs(9)));
            nodes[1].spawn(async move { _ = sink.hang().await });
        }
        world.run_for(secs(8)).await;
        assert!(lease.is_held());
    });
}

/// Together the states need 12 s on the link. Each alone would get 3 s.
#[test]
#[ignore = "slow"]
fn many_large_states_take_turns_on_a_slow_link() {
    const SLOTS: u32 = 24;
    check(0..1, |world| async move {
        let boot = |node: Node| async move { node.add_extension(Leases::voters([1])).await };
        let (nodes, leases) = world.cluster_of(2, boot).await;
        let spread = |host| leases.get(host).expect("it runs").spread("big", SLOTS).expect("good");
        let (leaver, inherited) = (spread(1), Arc::<AtomicUsize>::default());
        for _ in 0..SLOTS {
            let (lease, node) = (leaver.next().await.expect("it is won"), nodes[1].clone());
            nodes[1].spawn(async move {
                lease.ending().await;
                node.leaving().await;
                lease.hand_over(&Raw::from(vec![7; 1_000_000])).await.expect("it is handed over");
            });
        }
        let (heir, count) = (spread(0), inherited.clone());
        nodes[0].spawn(async move {
            while let Some(mut lease) = heir.next().await {
                count.fetch_add(lease.inherit::<Raw>().expect("bytes").is_some().into(), SeqCst);
                NodeRuntime::current().spawn(async move { lease.ending().await.map(|_| lease) });
            }
        });
        world.run_for(secs(1)).await;
        world.now_goes_wrong().links(Quality { bandwidth: Some(2_000_000), ..Quality::default() });
        time_of_leave(&world, &nodes[1]).await;
        assert_eq!(inherited.load(SeqCst), SLOTS as usize);
    });
}
