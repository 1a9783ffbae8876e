//! `ready` on a node that has not joined its cluster yet.

use std::assert_matches;

use chinwag::Node;
use chinwag_share::{Registry, RegistryExtension, SyncError, Topics, TopicsExtension};
use chinwag_sim::{Handles, World, check, millis, secs};

/// Starts `count` nodes, each with one entry under the key `k`.
async fn cluster(world: &World, count: usize) -> Handles<(Registry, Topics)> {
    let boot = |node: Node| async move {
        let registry = node.add_extension(RegistryExtension::new()).await.expect("added");
        registry.set("k", "v").expect("it fits");
        node.add_extension(TopicsExtension::new()).await.map(|topics| (registry, topics))
    };
    world.cluster_of(count, boot).await.1
}

#[test]
fn ready_waits_for_the_join() {
    check(0..4, |world| async move {
        world.spare_hosts(1);
        let handles = cluster(&world, 2).await;
        let (_, subscriber) = handles.get(1).expect("it runs");
        let mut news = subscriber.subscribe::<u32>("news").await.expect("subscribed");

        world.now_goes_wrong().delay(millis(50), millis(0));
        handles.start(2).await;
        let (registry, topics) = handles.get(2).expect("it runs");
        let entries = async {
            registry.ready().await.expect("it joins");
            assert_eq!(registry.get("k").len(), 3);
        };
        let message = async {
            topics.ready().await.expect("it joins");
            topics.publish_now("news", &7_u32).expect("queued");
        };
        futures_lite::future::zip(entries, message).await;

        world.run_for(secs(1)).await;
        let item = news.try_next();
        assert_matches!(item, Some(chinwag_share::Item::Message { .. }));
    });
}

#[test]
fn ready_times_out_while_the_seeds_are_absent_but_flush_does_not() {
    check(0..1, |world| async move {
        world.spare_hosts(1);
        let handles = cluster(&world, 1).await;
        world.now_goes_wrong().kill(0);
        world.run_for(millis(1)).await;
        handles.start(1).await;
        let (registry, topics) = handles.get(1).expect("it runs");
        for result in [registry.ready().await, topics.ready().await] {
            let error = result.expect_err("no seed answers");
            assert_matches!(error, SyncError::TimedOut { .. }, "{error}");
            assert!(error.to_string().contains("has not joined"), "{error}");
        }
        registry.flush().await.expect("it knows no member");
    });
}

#[test]
fn a_node_without_other_seeds_is_ready_at_once() {
    check(0..1, |world| async move {
        let (registry, topics) = cluster(&world, 1).await.get(0).expect("it runs");
        let began = world.now();
        registry.ready().await.expect("it is alone");
        topics.ready().await.expect("it is alone");
        assert!(world.now() - began < millis(10));
    });
}
