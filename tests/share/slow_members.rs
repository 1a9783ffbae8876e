//! A slow or paused member must not delay healthy members, or make a publisher report them as slow.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use chinwag::Raw;
use chinwag_share::Item;
use chinwag_sim::fault::{Fault, Quality};
use chinwag_sim::{World, check, millis, secs};
use chinwag_tests::cases::{case, check_cases, combine, in_turn};
use chinwag_tests::log::Log;
use futures_lite::future::{poll_once, zip};
use futures_util::future::join_all;

use crate::cluster::{Cluster, lock};
use crate::topics::large;

/// The items that one subscription has read.
#[derive(Clone, Copy, Debug, Default)]
struct Tally {
    messages: usize,
    gaps: usize,
    last_at: Duration,
}

/// Reads `topic` on `host` in a task. Returns a function that returns the items read so far.
async fn count(cluster: &Cluster, host: u32, topic: &str) -> impl Fn() -> Tally + use<> {
    let mut blobs = cluster.at(host).topics.subscribe::<Raw>(topic).await.expect("subscribed");
    let tally = Arc::new(Mutex::new(Tally::default()));
    let (shared, world) = (tally.clone(), cluster.world.clone());
    cluster.node(host).spawn(async move {
        while let Some(item) = blobs.next().await {
            let tally = &mut *lock(&shared);
            match item {
                Item::Message { .. } => tally.messages += 1,
                Item::Gap { .. } => tally.gaps += 1,
            }
            tally.last_at = world.now();
        }
    });
    move || *lock(&tally)
}

/// Publishes `count` of the largest messages to `topic`, in a task of host 0.
fn burst(cluster: &Cluster, topic: &'static str, count: usize) -> impl Future<Output = ()> + use<> {
    let topics = cluster.at(0).topics;
    let task = cluster.node(0).runtime().spawn(async move {
        for _ in 0..count {
            topics.publish(topic, &large()).await.expect("published");
        }
    });
    async { task.await.expect("it ends") }
}

/// Limits the link from host 0 to host 1 to 300 kB/s.
fn thin_link(world: &World) {
    let quality = Quality { bandwidth: Some(300_000), ..Quality::default() };
    world.now_goes_wrong().fault(Fault::Link { from: vec![0], to: vec![1], quality });
}

#[test]
#[ignore = "slow"]
fn a_pause_of_the_publisher_is_not_held_against_a_subscriber() {
    check(0..4, |world| async move {
        let (warnings, cluster) = (Log::warnings(), Cluster::start(&world, 2).await);
        let tally = count(&cluster, 1, "t").await;
        world.now_goes_wrong().delay(millis(10), millis(0));
        let at = world.now() + millis(50 + u64::from(world.choose(300)));
        world.at(at).lasting(millis(1_200)).pause(0);
        burst(&cluster, "t", 100).await;
        world.run_for(secs(2)).await;
        assert_eq!((tally().messages, tally().gaps), (100, 0));
        assert_eq!(warnings.of(1, "has taken no messages").len(), 0);
    });
}

#[test]
#[ignore = "slow"]
fn a_new_key_during_a_burst_to_a_distant_member_loses_nothing() {
    #[derive(Clone, Copy)]
    struct Setup {
        delay: Duration,
        is_thin: bool,
    }

    let delays = in_turn("delay", [millis(100), millis(150)]);
    let links = [case("a wide link", 0..4, false), case("a thin link", 4..6, true)];
    let cases = combine(&delays, &links, |delay, is_thin| Setup { delay, is_thin });

    check_cases(0..6, &cases, |world, Setup { delay, is_thin }| async move {
        let cluster = Cluster::start(&world, 2).await;
        let tally = count(&cluster, 1, "t").await;
        world.now_goes_wrong().delay(delay, millis(0));
        if is_thin {
            thin_link(&world);
        }
        zip(burst(&cluster, "t", 80), cluster.rotate_key(millis(100))).await;
        world.run_for(secs(10)).await;
        assert_eq!((tally().messages, tally().gaps), (80, 0));
    });
}

#[test]
#[ignore = "slow"]
fn a_slow_member_delays_no_topic_that_it_does_not_have() {
    check(0..1, |world| async move {
        let cluster = Cluster::start(&world, 3).await;
        let (slow, fast) = (count(&cluster, 1, "slow").await, count(&cluster, 2, "fast").await);
        let began = world.now();
        burst(&cluster, "fast", 100).await;
        let alone = world.now() - began;

        thin_link(&world);
        let blocked = burst(&cluster, "slow", 60);
        world.run_for(secs(1)).await;
        let began = world.now();
        burst(&cluster, "fast", 100).await;
        assert!(world.now() - began < 2 * alone, "{:?} against {alone:?}", world.now() - began);
        assert!(slow().messages < 20);
        blocked.await;
        world.run_for(secs(10)).await;
        assert_eq!([slow(), fast()].map(|it| (it.messages, it.gaps)), [(60, 0), (200, 0)]);
    });
}

#[test]
#[ignore = "slow"]
fn waiting_calls_that_are_not_polled_delay_no_other() {
    check(0..1, |world| async move {
        let cluster = Cluster::start(&world, 2).await;
        let (tally, topics, blob) = (count(&cluster, 1, "t").await, cluster.at(0).topics, large());
        // Empty buffers would take much of the measured burst at once, so fill them first.
        burst(&cluster, "t", 60).await;
        let began = world.now();
        burst(&cluster, "t", 60).await;
        let alone = world.now() - began;

        // Collect blocked calls whose messages would fill the queue twice. Each call is polled
        // twice, because the first poll may only yield.
        let (mut idle, mut accepted) = (Vec::new(), 0);
        while idle.len() < 40 {
            let mut call = Box::pin(topics.publish("t", &blob));
            if poll_once(&mut call).await.is_none() && poll_once(&mut call).await.is_none() {
                idle.push(call);
            } else {
                accepted += 1;
            }
        }
        let began = world.now();
        join_all((0..3).map(|_| burst(&cluster, "t", 20))).await;
        assert!(world.now() - began < 2 * alone, "{:?} against {alone:?}", world.now() - began);
        drop(idle);
        world.run_for(secs(1)).await;
        assert_eq!((tally().messages, tally().gaps), (180 + accepted, 0));
    });
}

/// The publisher sends 1 MB/s. It also waits for the slow member on another topic, whose share of
/// the send queue the first topic must not use.
#[test]
#[ignore = "slow"]
fn a_member_that_falls_behind_publish_now_gets_a_gap_and_no_other_notices() {
    check(0..1, |world| async move {
        let (warnings, cluster) = (Log::warnings(), Cluster::start(&world, 3).await);
        let (slow, healthy) = (count(&cluster, 1, "t").await, count(&cluster, 2, "t").await);
        let (_other, topics) = (count(&cluster, 1, "other").await, cluster.at(0).topics);
        thin_link(&world);
        for sent in 1..=320 {
            let began = world.now();
            topics.publish_now("t", &Raw::from(vec![7; 50_000])).expect("published");
            topics.publish("other", &Raw::from(vec![7; 10])).await.expect("published");
            world.run_for(millis(50)).await;
            assert_eq!((healthy().messages, healthy().gaps), (sent, 0));
            assert!(healthy().last_at - began < millis(10) && world.now() - began < millis(60));
            assert!(sent > 200 || slow().gaps == 0, "it is less than 8 MiB behind");
        }
        assert_eq!(warnings.of(1, "member 2 is 8388608 bytes (`lag_len_max`) behind").len(), 1);
        world.run_for(secs(20)).await;
        let before = slow();
        assert!(before.gaps > 0 && before.messages < 320, "{before:?}");
        topics.publish_now("t", &large()).expect("published");
        world.run_for(secs(1)).await;
        assert_eq!((slow().messages, slow().gaps), (before.messages + 1, before.gaps));
    });
}
