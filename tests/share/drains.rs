//! The topics and the registry while a node drains: it has announced its leave, and still works.

use std::assert_matches;
use std::time::Duration;

use chinwag::cluster::{OnRuntime, State};
use chinwag::protocol::rpc;
use chinwag::{Builder, Config, Node, NodeId};
use chinwag_share::GapReason::Disconnected;
use chinwag_share::{Change, SetError};
use chinwag_sim::fault::Quality;
use chinwag_sim::{World, check, millis, secs};
use chinwag_tests::cases::{case, check_cases};
use futures_lite::future::zip;

use crate::cluster::Cluster;
use crate::outages::{add_topics, missing};
use crate::topics::due;

/// Lets `host` leave, and holds its drain open for `work`, which begins after the announcement.
pub(crate) async fn in_drain<T>(world: &World, host: u32, work: impl Future<Output = T>) -> T {
    let node = world.node(host).expect("it runs");
    let guard = node.work_guard("last job").expect("in time");
    let job = async {
        while node.members().local().state != State::Left {
            world.run_for(millis(50)).await;
        }
        let output = work.await;
        drop(guard);
        output
    };
    let (left, output) = zip(node.leave(), job).await;
    left.expect("it leaves");
    output
}

async fn join(world: &World, host: u32) {
    let node = world.start(host).await;
    world.run_for(millis(1)).await;
    node.ready(secs(20)).await.expect("it joins");
}

#[test]
fn a_node_that_joins_during_a_drain_gets_a_gap_after_the_last_message() {
    #[derive(Clone, Copy)]
    struct Setup {
        join_after: Duration,
        publish_after: Duration,
    }

    let cases = [
        case("at once", [0], Setup { join_after: secs(0), publish_after: secs(0) }),
        case("soon", [1], Setup { join_after: secs(1), publish_after: secs(5) }),
        case("late", [2], Setup { join_after: secs(2), publish_after: secs(10) }),
    ];

    check_cases(0..3, &cases, |world, setup| async move {
        world.spare_hosts(1);
        let cluster = Cluster::start(&world, 3).await;
        let mut numbers = in_drain(&world, 1, async {
            world.run_for(setup.join_after).await;
            join(&world, 3).await;
            let mut numbers = cluster.at(3).topics.subscribe("t").await.expect("subscribed");
            world.run_for(setup.publish_after).await;
            assert_eq!(due(&mut numbers), []);
            cluster.at(1).topics.publish("t", &1_u64).await.expect("published");
            numbers
        })
        .await;
        let listed = missing(&cluster.at(3).topics);
        world.run_for(secs(3)).await;
        assert_eq!(due(&mut numbers), [Err(Disconnected)]);
        assert_eq!(listed, [(NodeId::new(2), State::Left)]);
        assert_eq!(missing(&cluster.at(3).topics), []);
    });
}

#[test]
fn a_node_that_joins_after_a_drain_gets_no_gap() {
    check(0..2, |world| async move {
        world.spare_hosts(1);
        let cluster = Cluster::start(&world, 3).await;
        in_drain(&world, 1, cluster.at(1).topics.publish("t", &1_u64)).await.expect("published");
        join(&world, 3).await;
        let mut numbers = cluster.at(3).topics.subscribe("t").await.expect("subscribed");
        assert_eq!(missing(&cluster.at(3).topics), []);
        world.run_for(secs(40)).await;
        assert_eq!(due(&mut numbers), []);
    });
}

/// The restarted seed nodes form a separate cluster, in which no node knows the leaving one.
#[test]
#[ignore = "slow"]
fn seeds_that_restart_together_during_a_drain_get_a_gap_after_the_last_message() {
    check(0..4, |world| async move {
        let cluster = Cluster::start(&world, 5).await;
        let mut subscriptions = in_drain(&world, 3, async {
            world.run_for(secs(3)).await;
            world.now_goes_wrong().lasting(secs(5)).partition(0..3, 3..5);
            for host in 0..3 {
                world.restart(host).await;
            }
            world.run_for(secs(1)).await;
            let mut all = Vec::new();
            for host in 0..3 {
                all.push(cluster.at(host).topics.subscribe("t").await.expect("subscribed"));
            }
            world.run_for(secs(15)).await;
            all.iter_mut().for_each(|numbers| _ = due(numbers));
            cluster.at(3).topics.publish("t", &1_u64).await.expect("published");
            all
        })
        .await;
        // The last gap comes at the latest when the leaver's `drain_timeout` has passed.
        world.run_for(secs(15)).await;
        assert_eq!(Vec::from_iter(subscriptions.iter_mut().map(due)), [[Err(Disconnected)]; 3]);
    });
}

/// In the second case, the subscriber's own `drain_timeout` closes the connection after 30 s.
#[test]
fn a_reset_in_a_long_drain_gives_a_gap_after_the_last_message() {
    for timeouts in [[120, 120], [30, 120]] {
        check(0..1, move |world| async move {
            let configure = move |builder: Builder<OnRuntime>, host| {
                let drain_timeout = Duration::from_secs(timeouts[host as usize]);
                builder.rpc(rpc::Config { drain_timeout, ..rpc::Config::default() })
            };
            let boot = |_: &Node| Ok::<(), String>(());
            let nodes = world.cluster_with(2, Config::lan(), configure, boot).await;
            let (subscriber, leaver) = (add_topics(&nodes[0]).await, add_topics(&nodes[1]).await);
            let mut numbers = subscriber.subscribe("t").await.expect("subscribed");
            in_drain(&world, 1, async {
                world.run_for(secs(50)).await;
                let resets = Quality { reset: 1_000_000, ..Quality::default() };
                world.now_goes_wrong().lasting(secs(1)).links(resets);
                world.run_for(millis(1)).await;
                leaver.publish("t", &1_u64).await.expect("published");
                world.run_for(secs(50)).await;
                assert_eq!(due(&mut numbers).last(), Some(&Err(Disconnected)));
                leaver.publish("t", &2_u64).await.expect("published");
            })
            .await;
            world.run_for(secs(25)).await;
            assert_eq!(due(&mut numbers), [Err(Disconnected)]);
            assert_eq!(missing(&subscriber), []);
        });
    }
}

#[test]
fn subscribing_while_a_publisher_drains_is_prompt_and_gives_no_gap() {
    check(0..2, |world| async move {
        let cluster = Cluster::start(&world, 3).await;
        let (subscriber, leaver) = (cluster.at(0).topics, cluster.at(1).topics);
        let mut all = Vec::new();
        in_drain(&world, 1, async {
            for topic in ["a", "b", "c"] {
                leaver.publish(topic, &1_u64).await.expect("published");
                let began = world.now();
                all.push(subscriber.subscribe(topic).await.expect("subscribed"));
                assert!(world.now() - began < millis(50), "{:?}", world.now() - began);
                leaver.publish(topic, &2_u64).await.expect("published");
                assert_eq!(missing(&subscriber), []);
                world.run_for(secs(6)).await;
            }
        })
        .await;
        world.run_for(secs(35)).await;
        assert_eq!(Vec::from_iter(all.iter_mut().map(due)), [[Ok(2)]; 3]);
    });
}

/// The two nodes dial each other at once, so the stream begins on a connection that is replaced.
#[test]
#[ignore = "slow"]
fn a_node_that_joins_as_a_leave_begins_hears_the_leaver() {
    check(0..4, |world| async move {
        world.spare_hosts(1);
        let cluster = Cluster::start(&world, 4).await;
        let leaver = cluster.at(3).topics;
        let subscribe = async {
            join(&world, 4).await;
            world.run_for(secs(1)).await;
            cluster.at(4).topics.subscribe("t").await.expect("subscribed")
        };
        let publish = in_drain(&world, 3, leaver.publish("t", &1_u64));
        let (mut numbers, published) = zip(subscribe, publish).await;
        published.expect("published");
        world.run_for(secs(1)).await;
        assert_eq!(due(&mut numbers), [Ok(1)]);
    });
}

#[test]
fn the_registry_of_a_leaver_stays_current_until_it_is_drained() {
    check(0..2, |world| async move {
        world.spare_hosts(1);
        let cluster = Cluster::start(&world, 3).await;
        let leaver = cluster.at(1).registry;
        for host in [1, 2] {
            cluster.at(host).registry.set("k", "").expect("it fits");
        }
        let mut changes = leaver.watch("");
        in_drain(&world, 1, async {
            join(&world, 3).await;
            world.run_for(secs(1)).await;
            assert_eq!(leaver.set("k", "nobody would get it"), Err(SetError::Closed));
            for host in [0, 3] {
                cluster.at(host).registry.set("k", "").expect("it fits");
            }
            cluster.node(2).leave().await.expect("it leaves");
            world.run_for(secs(3)).await;
            let holders = Vec::from_iter(leaver.get("k").iter().map(|entry| entry.member.get()));
            // The watch reports only the entries from before the leave, and 3 has left since.
            assert_matches!(changes.next().await, Some(Change::Set(it)) if it.member.get() == 3);
            assert_matches!(changes.next().await, Some(Change::Set(it)) if it.member.get() == 2);
            let removal = changes.next().await;
            assert_matches!(removal, Some(Change::Removed { member, .. }) if member.get() == 3);
            assert_eq!((holders, changes.next().await), (vec![1, 2, 4], None));
        })
        .await;
        assert_eq!((leaver.list(""), leaver.set("k", "")), (vec![], Err(SetError::Closed)));
    });
}
