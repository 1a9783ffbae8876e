//! The times that the guides advise to raise for a node, for leases and for topics. Each test shows
//! that the default is too short for its case, and that this one setting is enough.

use std::time::Duration;

use chinwag::cluster::OnRuntime;
use chinwag::protocol::rpc;
use chinwag::{Builder, Config, Context, Node, Raw, service};
use chinwag_leases::Leases;
use chinwag_leases::limits::TERM_DEFAULT;
use chinwag_share::limits::{MEMBER_WAIT_MAX, TIMEOUT_DEFAULT};
use chinwag_share::{Item, RegistryExtension, TopicsExtension};
use chinwag_sim::fault::Quality;
use chinwag_sim::{World, check, millis, secs};
use chinwag_tests::reports::nothing;
use futures_util::future::{join, join_all};

/// Runs `story` with both times. It must return `false` for the default, and `true` for the other.
#[track_caller]
fn assert_raising_helps<S: Future<Output = bool>>(
    default: Duration,
    raised: Duration,
    story: impl Fn(World, Duration) -> S + Sync,
) {
    for time in [default, raised] {
        check(0..1, |world| {
            let has_worked = story(world, time);
            async move { assert_eq!(has_worked.await, time == raised, "with {time:?}") }
        });
    }
}

#[test]
fn a_longer_pause_forgiven_keeps_a_stalled_member() {
    assert_raising_helps(Config::lan().pause_forgiven, secs(40), |world, time| async move {
        let config = Config { pause_forgiven: time, ..Config::lan() };
        let nodes = world.cluster_with(3, config, |builder, _| builder, nothing).await;
        world.now_goes_wrong().lasting(secs(39)).pause(2);
        world.run_for(secs(38)).await;
        nodes[0].members().live() == 3
    });
}

struct Jobs;

#[service(name = "jobs", handlers_max = 1)]
impl Jobs {
    #[method(name = "work")]
    async fn work(&self, cx: &Context, seconds: u64) -> u64 {
        cx.runtime().sleep(secs(seconds)).await;
        seconds
    }
}

#[test]
fn a_longer_drain_timeout_lets_queued_jobs_finish() {
    let default = rpc::Config::default().drain_timeout;
    assert_raising_helps(default, secs(100), |world, time| async move {
        let configure = move |builder: Builder<OnRuntime>, _| {
            builder.rpc(rpc::Config { drain_timeout: time, ..rpc::Config::default() })
        };
        let boot = |node: &Node| node.add_service(Jobs).map(drop);
        let nodes = world.cluster_with(2, Config::lan(), configure, boot).await;
        let client = JobsClient(nodes[0].client(nodes[1].id()).without_timeout());
        let leave = async {
            world.run_for(secs(1)).await;
            nodes[1].leave().await
        };
        let (results, _) = join(join_all([45, 45].map(|job| client.work(job))), leave).await;
        results.iter().all(Result::is_ok)
    });
}

/// Returns whether an elected node keeps its lease for a minute after `trouble` has begun.
async fn keeps_lease(world: World, term: Duration, trouble: fn(&World)) -> bool {
    let nodes = world.cluster(3, nothing).await;
    let mut all = Vec::new();
    for node in &nodes {
        all.push(node.add_extension(Leases::voters([1, 2, 3]).term(term)).await.expect("added"));
    }
    let election = all[0].elect("leader").expect("a name");
    let lease = election.next().await.expect("no other node competes");

    trouble(&world);
    world.run_for(secs(60)).await;
    lease.is_held()
}

#[test]
#[ignore = "slow"]
fn a_longer_term_outlasts_a_pause() {
    assert_raising_helps(TERM_DEFAULT, secs(14), |world, term| {
        keeps_lease(world, term, |world| world.now_goes_wrong().lasting(secs(6)).pause(0))
    });
}

/// The round trip of 2.4 s is under an eighth of the longer term.
#[test]
#[ignore = "slow"]
fn a_longer_term_suits_far_voters() {
    assert_raising_helps(TERM_DEFAULT, secs(20), |world, term| {
        keeps_lease(world, term, |world| world.now_goes_wrong().delay(millis(1_200), millis(0)))
    });
}

/// Returns whether 15 MB reach a subscriber without a gap.
async fn publishes_without_gap(world: World, stall_timeout: Duration, quality: Quality) -> bool {
    let extension = TopicsExtension::new().stall_timeout(stall_timeout);
    let boot = move |node: Node| async move { node.add_extension(extension).await };
    let (_nodes, handles) = world.cluster_of(2, boot).await;
    let [publisher, subscriber] = [0, 1].map(|host| handles.get(host).expect("it runs"));
    let mut subscription = subscriber.subscribe::<Raw>("t").await.expect("subscribed");
    world.now_goes_wrong().links(quality);

    let publish = async {
        for _ in 0..250 {
            publisher.publish("t", &Raw::from(vec![7; 60_000])).await.expect("published");
        }
    };
    let read = async {
        for _ in 0..250 {
            let Some(Item::Message { .. }) = subscription.next().await else { return false };
        }
        true
    };
    join(publish, read).await.1
}

#[test]
#[ignore = "slow"]
fn a_longer_stall_timeout_suits_thin_and_far_links() {
    let thin = Quality { bandwidth: Some(50_000), ..Quality::default() };
    let far = Quality { delay: millis(700), ..Quality::default() };
    for quality in [thin, far] {
        assert_raising_helps(MEMBER_WAIT_MAX, secs(10), |world, time| {
            publishes_without_gap(world, time, quality)
        });
    }
}

#[test]
#[ignore = "slow"]
fn a_longer_timeout_lets_the_registry_flush_over_a_thin_link() {
    assert_raising_helps(TIMEOUT_DEFAULT, secs(120), |world, time| async move {
        let extension = RegistryExtension::new().timeout(time);
        let boot = move |node: Node| async move { node.add_extension(extension).await };
        let (_nodes, handles) = world.cluster_of(2, boot).await;
        let registry = handles.get(0).expect("it runs");
        registry.ready().await.expect("both run");
        world.now_goes_wrong().links(Quality { bandwidth: Some(20_000), ..Quality::default() });
        for number in 0..60 {
            registry.set(format!("key{number}"), vec![7; 10_000]).expect("within the limits");
        }
        registry.flush().await.is_ok()
    });
}
