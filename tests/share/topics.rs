//! Scenario tests of the topics.

use std::assert_matches;
use std::iter::from_fn;
use std::sync::{Arc, Mutex};

use chinwag::{Node, Raw, View};
use chinwag_share::limits::MESSAGE_LEN_MAX;
use chinwag_share::{GapReason, Item, PublishError, SubscribeError, Subscription, TopicsExtension};
use chinwag_sim::fault::Quality;
use chinwag_sim::{check, millis, secs};
use chinwag_tests::log::Log;
use futures_lite::future::{or, zip};

use crate::cluster::{Cluster, lock};

/// Takes the pending messages and gaps from the subscription.
pub(crate) fn due(numbers: &mut Subscription<u64>) -> Vec<Result<u64, GapReason>> {
    let plain = |item| match item {
        Item::<u64>::Message { body, .. } => Ok(body.to_native()),
        Item::Gap { reason, .. } => Err(reason),
    };
    from_fn(|| numbers.try_next()).map(plain).collect()
}

pub(crate) fn large() -> Raw {
    vec![7; MESSAGE_LEN_MAX].into()
}

#[test]
fn the_first_message_after_subscribing_arrives_here_and_there() {
    check(0..4, |world| async move {
        let nodes = world.cluster(3, |_: &Node| Ok::<(), String>(())).await;
        let one = nodes[0].add_extension(TopicsExtension::new()).await.expect("added");
        let two = nodes[1].add_extension(TopicsExtension::new()).await.expect("added");
        for round in 0..3_u64 {
            let mut there = two.subscribe("t").await.expect("subscribed");
            let mut here = one.subscribe("t").await.expect("subscribed");
            one.publish("t", &round).await.expect("published");
            one.publish("other", &9_u64).await.expect("nobody listens");
            world.run_for(millis(10)).await;
            assert_eq!([due(&mut here), due(&mut there)], [[Ok(round)], [Ok(round)]]);
        }
        assert_eq!(nodes[1].stats().extension("chinwag_topics_subscribed"), Some(0));
        assert_eq!(nodes[0].stats().extension("chinwag_topics_published_total"), Some(6));
    });
}

#[test]
fn a_view_is_published_as_its_value() {
    check(0..1, |world| async move {
        let nodes = world.cluster(2, |_: &Node| Ok::<(), String>(())).await;
        let one = nodes[0].add_extension(TopicsExtension::new()).await.expect("added");
        let two = nodes[1].add_extension(TopicsExtension::new()).await.expect("added");
        let mut numbers = two.subscribe("t").await.expect("subscribed");
        let view = View::of(&7_u64).expect("encoded");

        one.publish("t", &view).await.expect("published");
        one.publish_now("t", &view).expect("published");
        world.run_for(millis(10)).await;
        assert_eq!(due(&mut numbers), [Ok(7), Ok(7)]);
    });
}

#[test]
fn a_job_that_adds_the_topics_publishes_and_leaves_is_heard() {
    check(0..3, |world| async move {
        let nodes = world.cluster(3, |_: &Node| Ok::<(), String>(())).await;
        let topics = nodes[0].add_extension(TopicsExtension::new()).await.expect("added");
        let mut numbers = topics.subscribe("t").await.expect("subscribed");
        for (node, pause) in nodes[1..].iter().zip([0, 10]) {
            world.run_for(secs(pause)).await;
            let job = node.add_extension(TopicsExtension::new()).await.expect("added");
            job.publish("t", &pause).await.expect("published");
            node.leave().await.expect("it leaves");
            world.run_for(secs(1)).await;
            assert_eq!(due(&mut numbers), [Ok(pause)]);
        }
    });
}

#[test]
fn a_thin_link_slows_the_publisher_down_with_a_longer_stall_timeout() {
    check(0..1, |world| async move {
        let patient = TopicsExtension::new().stall_timeout(secs(10));
        let boot = move |node: Node| async move { node.add_extension(patient).await };
        let (_, handles) = world.cluster_of(2, boot).await;
        let [publisher, subscriber] = [0, 1].map(|host| handles.get(host).expect("it runs"));
        let mut blobs = subscriber.subscribe::<Raw>("t").await.expect("subscribed");
        world.now_goes_wrong().links(Quality { bandwidth: Some(50_000), ..Quality::default() });
        for _ in 0..30 {
            publisher.publish("t", &large()).await.expect("published");
        }
        for _ in 0..30 {
            assert_matches!(blobs.next().await, Some(Item::Message { .. }));
        }
    });
}

#[test]
#[ignore = "slow"]
fn idle_periods_new_keys_and_a_leave_cause_no_gap() {
    check(0..4, |world| async move {
        let cluster = Cluster::start(&world, 3).await;
        let (publisher, node) = (cluster.at(1).topics, cluster.node(1));
        let mut numbers = cluster.at(0).topics.subscribe("t").await.expect("subscribed");
        world.run_for(secs(200)).await;
        let mut count = 0_u64;
        let publish = async {
            loop {
                publisher.publish("t", &count).await.expect("published");
                count += 1;
                world.run_for(millis(5)).await;
            }
        };
        or(cluster.rotate_key(millis(3)), publish).await;
        assert_eq!(node.security().expect("encrypted").keys().len(), 1, "the old key is removed");
        world.run_for(secs(200)).await;
        assert_eq!(node.connections().len(), 2, "all streams share one connection to each member");
        let guard = node.leave_guard("goodbye").expect("in time");
        let goodbye = async {
            guard.leaving().await;
            publisher.publish("t", &count).await.expect("published");
            drop(guard);
        };
        zip(node.leave(), goodbye).await.0.expect("it leaves");
        world.shut_down(1).await;
        world.run_for(secs(5)).await;
        assert_eq!(due(&mut numbers), (0..=count).map(Ok).collect::<Vec<_>>());
        assert_matches!(publisher.publish("t", &count).await, Err(PublishError::Closed));
        assert_eq!(publisher.subscribe::<u64>("t").await.err(), Some(SubscribeError::Closed));
        world.shut_down(0).await;
        assert!(numbers.next().await.is_none());
    });
}

#[test]
fn a_rolling_restart_of_publishers_that_wait_until_ready_causes_no_gap() {
    check(0..3, |world| async move {
        let cluster = Cluster::start(&world, 3).await;
        let mut numbers = cluster.at(0).topics.subscribe("t").await.expect("subscribed");
        for host in [1, 2] {
            world.now_goes_wrong().lasting(secs(1)).leave(host);
            world.run_for(millis(1_050)).await;
            cluster.node(host).wait_for(|view| view.live() == 3, secs(10)).await.expect("joined");
            cluster.at(host).topics.ready().await.expect("all answer");
            cluster.at(host).topics.publish("t", &u64::from(host)).await.expect("published");
        }
        world.run_for(secs(1)).await;
        assert_eq!(due(&mut numbers), [Ok(1), Ok(2)]);
    });
}

#[test]
fn a_burst_is_slowed_down_and_a_leave_delivers_its_rest() {
    check(0..1, |world| async move {
        let cluster = Cluster::start(&world, 2).await;
        let counts = Arc::new(Mutex::new([0; 2]));
        for host in 0..2 {
            let mut blobs =
                cluster.at(host).topics.subscribe::<Raw>("t").await.expect("subscribed");
            let counts = counts.clone();
            cluster.node(host).spawn(async move {
                while let Some(item) = blobs.next().await {
                    assert_matches!(item, Item::Message { .. });
                    lock(&counts)[host as usize] += 1;
                }
            });
        }
        world.now_goes_wrong().delay(millis(20), millis(0));
        let (topics, node) = (cluster.at(1).topics, cluster.node(1));
        let burst = node.runtime().spawn(async move {
            for _ in 0..60 {
                topics.publish("t", &large()).await.expect("published");
            }
        });
        burst.await.expect("it ends");
        assert!(lock(&counts)[0] < 60, "some are still queued");
        node.leave().await.expect("it leaves");
        world.run_for(secs(1)).await;
        assert_eq!(*lock(&counts), [60, 60]);
    });
}

#[test]
fn a_stalled_member_delays_each_wait_only_once_and_gets_a_gap() {
    check(0..1, |world| async move {
        let (warnings, cluster) = (Log::warnings(), Cluster::start(&world, 2).await);
        let topics = cluster.at(0).topics;
        let mut blobs = cluster.at(1).topics.subscribe::<Raw>("t").await.expect("subscribed");
        world.now_goes_wrong().lasting(secs(3)).pause(1);
        world.run_for(millis(1)).await;
        let began = world.now();
        let own = topics.clone();
        let burst = cluster.node(0).runtime().spawn(async move {
            for _ in 0..40 {
                own.publish("t", &large()).await.expect("published");
            }
        });
        burst.await.expect("it ends");
        let mut first = topics.subscribe("a").await.expect("subscribed");
        let mut second = topics.subscribe("b").await.expect("subscribed");
        let waited = world.now() - began;
        assert!((millis(1_900)..millis(2_100)).contains(&waited), "{waited:?}");
        assert_eq!([due(&mut first), due(&mut second)], [[Err(GapReason::Late)]; 2]);
        assert_eq!(warnings.of(1, "member 2 has taken no messages").len(), 1);
        world.run_for(secs(5)).await;
        assert_matches!(from_fn(|| blobs.try_next()).last(), Some(Item::Gap { .. }));
        topics.publish("t", &large()).await.expect("published");
        assert_matches!(blobs.next().await, Some(Item::Message { .. }));
        assert_eq!(due(&mut topics.subscribe("c").await.expect("subscribed")), []);
    });
}

/// The small messages use less than half of the flow-control window, so the receiver returns no
/// credit for them.
#[test]
fn the_largest_message_follows_any_number_of_small_ones() {
    check(0..1, |world| async move {
        let cluster = Cluster::start(&world, 2).await;
        let topics = cluster.at(0).topics;
        let mut blobs = cluster.at(1).topics.subscribe::<Raw>("t").await.expect("subscribed");
        for count in [3, 10, 30] {
            for blob in std::iter::repeat_n(Raw::from(vec![0; 2_000]), count).chain([large()]) {
                topics.publish("t", &blob).await.expect("published");
                world.run_for(millis(10)).await;
                assert_matches!(blobs.try_next(), Some(Item::Message { body, .. }) if body == blob.0);
            }
        }
    });
}

#[test]
fn an_unread_subscription_gets_one_gap_and_slows_nobody() {
    check(0..1, |world| async move {
        let (warnings, cluster) = (Log::warnings(), Cluster::start(&world, 2).await);
        let (topics, began) = (cluster.at(0).topics, world.now());
        let mut blobs = cluster.at(1).topics.subscribe::<Raw>("t").await.expect("subscribed");
        for _ in 0..40 {
            topics.publish("t", &large()).await.expect("published");
        }
        assert!(world.now() - began < millis(200));
        world.run_for(secs(1)).await;
        let items: Vec<_> = from_fn(|| blobs.try_next()).collect();
        assert_matches!(items[5..], [Item::Gap { reason: GapReason::Overflow, .. }]);
        assert_eq!(warnings.of(2, "queue_len_max").len(), 1);
        assert_eq!(cluster.node(1).stats().extension("chinwag_topics_gaps_total"), Some(1));
    });
}

#[test]
fn other_types_and_killed_publishers_give_gaps_and_large_things_errors() {
    check(0..1, |world| async move {
        let cluster = Cluster::start(&world, 3).await;
        let topics = cluster.at(1).topics;
        let mut numbers = cluster.at(0).topics.subscribe("t").await.expect("subscribed");
        topics.publish("t", &1_i64).await.expect("published");
        topics.publish("t", &2_u64).await.expect("published");
        let error = topics.publish("t", &Raw::from(vec![0; MESSAGE_LEN_MAX + 1])).await;
        assert_matches!(error, Err(PublishError::TooLarge { .. }));
        let name = "n".repeat(256);
        let error = topics.publish(&name, &3_u64).await;
        assert_matches!(error, Err(PublishError::NameTooLong { len: 256 }));
        let error = topics.subscribe::<u64>(&name).await.err();
        assert_eq!(error, Some(SubscribeError::NameTooLong { len: 256 }));
        world.run_for(millis(10)).await;
        world.now_goes_wrong().kill(1);
        world.run_for(millis(100)).await;
        let wanted = [Err(GapReason::OtherLayout), Ok(2), Err(GapReason::Disconnected)];
        assert_eq!(due(&mut numbers), wanted);
    });
}
