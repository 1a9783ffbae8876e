//! The gaps of a topic when publishers are cut off, come back, join and leave.

use std::sync::{Arc, Mutex};

use chinwag::cluster::State;
use chinwag::{Config, Node, NodeId};
use chinwag_share::GapReason::Disconnected;
use chinwag_share::{Change, Item, RegistryExtension, Topics, TopicsExtension};
use chinwag_sim::fault::{Fault, Quality};
use chinwag_sim::{World, check, millis, secs};
use chinwag_tests::cases::{case, check_cases, in_turn};
use futures_lite::future::zip;

use crate::cluster::{Cluster, lock};
use crate::topics::due;

pub(crate) fn missing(topics: &Topics) -> Vec<(NodeId, State)> {
    topics.missing_publishers().iter().map(|member| (member.id, member.state)).collect()
}

pub(crate) async fn add_topics(node: &Node) -> Topics {
    node.add_extension(TopicsExtension::new()).await.expect("added")
}

async fn plain_cluster(world: &World, count: usize) -> Vec<Node> {
    world.cluster(count, |_: &Node| Ok::<(), String>(())).await
}

#[test]
fn a_publisher_that_restarts_behind_a_partition_gives_a_second_gap() {
    check(0..2, |world| async move {
        let cluster = Cluster::start(&world, 2).await;
        let subscriber = cluster.at(0).topics;
        let mut numbers = subscriber.subscribe("t").await.expect("subscribed");
        assert_eq!(missing(&subscriber), []);
        world.now_goes_wrong().lasting(secs(40)).partition([0], [1]);
        world.run_for(secs(30)).await;
        assert_eq!(due(&mut numbers), [Err(Disconnected)]);
        assert_eq!(missing(&subscriber), [(NodeId::new(2), State::Dead)]);

        cluster.at(1).topics.publish("t", &1_u64).await.expect("published");
        world.now_goes_wrong().lasting(secs(1)).kill(1);
        world.run_for(secs(60)).await;
        assert_eq!((due(&mut numbers), missing(&subscriber)), (vec![Err(Disconnected)], vec![]));
    });
}

/// The third node has no topics, so that only the publisher's record can cause the gap. In the
/// second case, the process that publishes has never been in the subscriber's view.
#[test]
#[ignore = "slow"]
fn a_publisher_that_leaves_behind_a_partition_gives_a_gap_when_that_is_known() {
    for was_known in [true, false] {
        check(0..2, move |world| async move {
            let nodes = plain_cluster(&world, 3).await;
            let subscriber = add_topics(&nodes[0]).await;
            let mut numbers = subscriber.subscribe("t").await.expect("subscribed");
            let early = if was_known { Some(add_topics(&nodes[1]).await) } else { None };
            world.run_for(secs(2)).await;
            world.now_goes_wrong().lasting(secs(40)).partition([0], [1, 2]);
            if !was_known {
                world.now_goes_wrong().lasting(secs(5)).kill(1);
            }
            world.run_for(secs(30)).await;
            assert_eq!(due(&mut numbers).len(), usize::from(was_known));

            let node = world.node(1).expect("it runs");
            let publisher = match early {
                Some(topics) => topics,
                None => add_topics(&node).await,
            };
            publisher.publish("t", &1_u64).await.expect("published");
            world.run_for(secs(2)).await;
            node.leave().await.expect("it leaves");
            world.run_for(secs(90)).await;
            assert_eq!(due(&mut numbers), [Err(Disconnected)]);
            assert_eq!(missing(&subscriber), []);
        });
    }
}

#[test]
fn a_dead_publisher_gives_its_second_gap_when_it_is_forgotten() {
    check(0..1, |world| async move {
        let config = Config { tombstone_lifetime: secs(120), ..Config::lan() };
        let boot = |_: &Node| Ok::<(), String>(());
        let nodes = world.cluster_with(2, config, |builder, _| builder, boot).await;
        let (subscriber, _) = (add_topics(&nodes[0]).await, add_topics(&nodes[1]).await);
        let mut numbers = subscriber.subscribe("t").await.expect("subscribed");
        world.now_goes_wrong().kill(1);
        for listed in [1, 0] {
            world.run_for(secs(100)).await;
            assert_eq!(
                (due(&mut numbers), missing(&subscriber).len()),
                (vec![Err(Disconnected)], listed)
            );
        }
    });
}

#[test]
fn a_publisher_is_missing_for_as_long_as_its_link_is_broken() {
    check(0..1, |world| async move {
        let cluster = Cluster::start(&world, 3).await;
        let subscriber = cluster.at(0).topics;
        let mut numbers = subscriber.subscribe("t").await.expect("subscribed");
        world.now_goes_wrong().lasting(secs(60)).partition([0], [1]);
        world.run_for(secs(25)).await;
        assert_eq!(due(&mut numbers), [Err(Disconnected)]);
        for _ in 0..3 {
            assert_eq!(missing(&subscriber), [(NodeId::new(2), State::Alive)]);
            assert_eq!(missing(&cluster.at(2).topics), []);
            world.run_for(secs(15)).await;
        }
        world.run_for(secs(15)).await;
        assert_eq!((due(&mut numbers), missing(&subscriber)), (vec![Err(Disconnected)], vec![]));
    });
}

#[test]
fn a_leaver_that_publishes_behind_a_broken_link_gives_a_gap_after_its_last_message() {
    check(0..1, |world| async move {
        let cluster = Cluster::start(&world, 3).await;
        let mut numbers = cluster.at(0).topics.subscribe("t").await.expect("subscribed");
        world.now_goes_wrong().partition([0], [1]);
        world.run_for(secs(25)).await;
        let node = cluster.node(1);
        let guard = node.work_guard("last job").expect("in time");
        let job = async {
            world.run_for(secs(20)).await;
            assert_eq!(due(&mut numbers), [Err(Disconnected)]);
            cluster.at(1).topics.publish("t", &1_u64).await.expect("published");
            drop(guard);
        };
        zip(node.leave(), job).await.0.expect("it leaves");
        world.run_for(secs(20)).await;
        assert_eq!(due(&mut numbers), [Err(Disconnected)]);
    });
}

#[test]
#[ignore = "slow"]
fn a_subscription_that_meets_a_leave_gets_no_gap() {
    let cases = in_turn("a last job of", [millis(0), millis(30)]);
    check_cases(0..12, &cases, |world, job_time| async move {
        let cluster = Cluster::start(&world, 3).await;
        world.now_goes_wrong().delay(millis(5), millis(5));
        let (node, leaver) = (cluster.node(1), cluster.at(1).topics);
        leaver.publish("t", &1_u64).await.expect("published");
        let guard = node.work_guard("last job").expect("in time");
        let job = async {
            world.run_for(job_time).await;
            drop(guard);
        };
        let subscribe = async {
            world.run_for(millis(world.choose(70).into())).await;
            cluster.at(0).topics.subscribe("t").await.expect("subscribed")
        };
        let (_, mut numbers) = zip(zip(node.leave(), job), subscribe).await;
        world.run_for(secs(10)).await;
        assert_eq!(due(&mut numbers), []);
    });
}

/// Host 2 restarts, and subscribes once it has joined. Host 1 leaves at about the same time, or
/// host 2 leaves again as soon as it has joined.
#[test]
#[ignore = "slow"]
fn a_leave_that_meets_a_join_causes_no_gap() {
    check(0..30, |world| async move {
        let gaps = Arc::new(Mutex::new(Vec::new()));
        let (noted, clock) = (gaps.clone(), world.clone());
        Cluster::running(&world, 4, TopicsExtension::new(), move |process| {
            let (process, gaps, world) = (process.clone(), noted.clone(), clock.clone());
            let node = process.node.upgrade().expect("it runs");
            drop(process.node.runtime().spawn(async move {
                let (id, joined) = (node.id(), node.wait_for(|it| it.live() > 1, secs(10)).await);
                drop(node);
                let Some(_) = joined.ok() else { return };
                let Ok(mut numbers) = process.topics.subscribe::<u64>("t").await else { return };
                while let Some(Item::Gap { from, reason }) = numbers.next().await {
                    lock(&gaps).push((world.now(), id, from, reason));
                }
            }));
        })
        .await;
        let delay = millis([0, 2, 20][world.choose(3) as usize]);
        let quality = Quality { delay, jitter: delay, ..Quality::default() };
        world.now_goes_wrong().links(quality);
        world.now_goes_wrong().lasting(secs(3)).leave(2);
        while world.node(2).is_some() {
            world.run_for(millis(1)).await;
        }
        while world.node(2).is_none() {
            world.run_for(millis(1)).await;
        }
        let leaver = 1 + world.choose(2);
        while leaver == 2 && world.node(2).is_some_and(|node| node.members().live() == 1) {
            world.run_for(millis(1)).await;
        }
        world.run_for((delay + millis(1)) * world.choose(100) / 10).await;
        world.now_goes_wrong().lasting(secs(3)).leave(leaver);
        world.run_for(secs(15)).await;
        assert_eq!(*lock(&gaps), []);
    });
}

#[test]
fn a_paused_member_without_topics_delays_only_the_first_subscription() {
    check(0..1, |world| async move {
        let nodes = plain_cluster(&world, 3).await;
        world.now_goes_wrong().lasting(secs(3)).fault(Fault::FullPause(2));
        world.run_for(millis(1)).await;
        let topics = add_topics(&nodes[0]).await;
        topics.subscribe::<u64>("first").await.expect("subscribed");
        let began = world.now();
        for topic in ["a", "b", "c"] {
            topics.subscribe::<u64>(topic).await.expect("subscribed");
            topics.publish(topic, &1_u64).await.expect("published");
        }
        assert!(world.now() - began < millis(50), "{:?}", world.now() - began);
    });
}

/// The restarted subscriber never sees the process that publishes. With three hosts, the third node
/// remembers that process. `away` decides whether the publisher restarts before or after the
/// partition ends.
#[test]
#[ignore = "slow"]
fn a_gap_comes_although_both_ends_restart_in_a_partition() {
    #[derive(Clone, Copy)]
    struct Setup {
        /// The subscriber's host.
        near: u32,
        /// The publisher's host.
        far: u32,
    }

    let cases = [
        case("host 0 subscribes", [0], Setup { near: 0, far: 1 }),
        case("host 0 publishes", [1], Setup { near: 1, far: 0 }),
    ];

    for (hosts, away) in [(3, 1), (3, 25), (2, 1), (2, 25)] {
        check_cases(0..2, &cases, move |world, Setup { near, far }| async move {
            let cluster = Cluster::start(&world, hosts).await;
            let others = (0..hosts).filter(|host| *host != far);
            world.now_goes_wrong().lasting(secs(60)).partition([far], others);
            world.run_for(secs(25)).await;
            world.now_goes_wrong().lasting(secs(1)).kill(near);
            world.run_for(secs(10)).await;
            let subscriber = cluster.at(near).topics;
            let mut numbers = subscriber.subscribe("t").await.expect("subscribed");
            world.run_for(secs(5)).await;
            assert_eq!(due(&mut numbers), []);
            cluster.at(far).topics.publish("t", &1_u64).await.expect("published");
            world.now_goes_wrong().lasting(secs(away)).kill(far);
            world.run_for(secs(70)).await;
            let found = (due(&mut numbers), missing(&subscriber));
            assert_eq!(found, (vec![Err(Disconnected)], vec![]), "{hosts} hosts, {away} s");
        });
    }
}

#[test]
fn an_evicted_publisher_stops_being_missing_after_a_last_gap() {
    for is_dead in [true, false] {
        check(0..1, move |world| async move {
            let cluster = Cluster::start(&world, 3).await;
            let subscriber = cluster.at(0).topics;
            let mut numbers = subscriber.subscribe("t").await.expect("subscribed");
            if is_dead {
                world.now_goes_wrong().lasting(secs(40)).partition([0, 2], [1]);
                world.run_for(secs(30)).await;
                assert_eq!(due(&mut numbers), [Err(Disconnected)]);
            }
            cluster.node(if is_dead { 2 } else { 0 }).evict(2).expect("it is known");
            world.run_for(secs(5)).await;
            assert_eq!(missing(&subscriber), []);
            assert_eq!(due(&mut numbers), [Err(Disconnected)]);
            world.now_goes_wrong().lasting(secs(6)).kill(1);
            world.run_for(secs(10)).await;
            assert_eq!(due(&mut numbers), [Err(Disconnected)], "it may have published on");
        });
    }
}

/// In some runs the view never learns of the leave, because exchanges compare only live members.
#[test]
#[ignore = "slow"]
fn a_publisher_that_has_left_on_the_other_side_stops_being_missing_after_a_last_gap() {
    let cases = [
        case("it leaves", [0, 2, 4, 6], false),
        case("it restarts and leaves", [1, 3, 5, 7], true),
    ];
    check_cases(0..8, &cases, |world, restarts| async move {
        let cluster = Cluster::start(&world, 5).await;
        let subscriber = cluster.at(0).topics;
        let mut numbers = subscriber.subscribe("t").await.expect("subscribed");
        world.now_goes_wrong().lasting(secs(60)).partition([0, 1], [2, 3, 4]);
        world.run_for(secs(40)).await;
        assert_eq!(due(&mut numbers), [Err(Disconnected); 3]);
        if restarts {
            world.now_goes_wrong().lasting(secs(1)).kill(4);
            world.run_for(secs(8)).await;
        }
        world.now_goes_wrong().leave(4);
        world.run_for(secs(60)).await;
        assert_eq!(missing(&subscriber), []);
        assert_eq!(due(&mut numbers), [Err(Disconnected); 3]);
    });
}

#[test]
fn a_new_node_with_one_broken_link_becomes_ready_and_flags_that_member() {
    check(0..1, |world| async move {
        world.spare_hosts(1);
        let (cluster, unheard) = (Cluster::start(&world, 3).await, NodeId::new(3));
        world.now_goes_wrong().lasting(secs(30)).partition([2], [3]);
        let node = world.start(3).await;
        world.run_for(secs(5)).await;
        assert!(!node.readiness().is_ready());
        node.ready(secs(12)).await.expect("the wait is bounded");
        let (topics, mut changes) = (cluster.at(3).topics, cluster.at(3).registry.watch(""));
        assert_eq!(missing(&topics), [(unheard, State::Alive)]);
        assert_eq!(changes.try_next(), Some(Change::Stale(unheard)));
        world.run_for(secs(35)).await;
        assert_eq!((missing(&topics), changes.try_next()), (vec![], Some(Change::Fresh(unheard))));
    });
}

#[test]
fn a_member_whose_entries_outlast_the_wait_for_readiness_is_stale() {
    check(0..1, |world| async move {
        world.spare_hosts(1);
        let cluster = Cluster::start(&world, 3).await;
        (0..10).for_each(|key| cluster.at(2).registry.set(key.to_string(), [0; 30_000]).unwrap());
        let quality = Quality { bandwidth: Some(10_000), ..Quality::default() };
        world.now_goes_wrong().fault(Fault::Link { from: vec![2], to: vec![3], quality });
        let node = world.start(3).await;
        world.run_for(secs(1)).await;
        node.ready(secs(16)).await.expect("the wait is bounded");
        let mut changes = cluster.at(3).registry.watch("none");
        assert_eq!(changes.try_next(), Some(Change::Stale(NodeId::new(3))));
        assert_eq!(changes.next().await, Some(Change::Fresh(NodeId::new(3))));
    });
}

#[test]
fn a_node_that_can_read_no_member_stays_unready() {
    check(0..1, |world| async move {
        let nodes = plain_cluster(&world, 3).await;
        for node in &nodes[1..] {
            let registry = node.add_extension(RegistryExtension::new()).await.expect("added");
            registry.set("key", "value").expect("it fits");
        }
        world.run_for(secs(2)).await;
        nodes[0].add_extension(RegistryExtension::new().member_len_max(1)).await.expect("added");
        let error = nodes[0].ready(secs(20)).await.expect_err("its registry is empty");
        assert!(error.to_string().contains("the members 2, 3"), "{error}");
    });
}
