//! Every lease inherits its predecessor's state, unless a node dies or is the only one cut off.

use std::time::Duration;

use chinwag::{Node, NodeRuntime, service};
use chinwag_sim::fault::Quality;
use chinwag_sim::{World, check, millis, secs, step};
use chinwag_tests::seeds;
use futures_lite::future::zip;

use super::ledger::OnEnding;
use super::{HOSTS, cluster, heal, settles, voters_with_strangers};

pub(crate) struct Slow;

#[service(name = "slow")]
impl Slow {
    #[method(name = "wait")]
    async fn wait(&self) {
        NodeRuntime::current().sleep(secs(6)).await;
    }
}

/// Opens 800 slow calls from `node` to each of the first three voters. With a timeout under 10 s,
/// they fill the `in_flight_max` limit that the calls for votes also use.
pub(crate) fn load(node: &Node) {
    (1..=3).flat_map(|voter| [voter; 800]).for_each(|voter| call_slowly(node, voter));
}

/// Keeps a handler of `peer` busy for 6 s.
pub(crate) fn call_slowly(node: &Node, peer: u64) {
    let slow = SlowClient(node.client(peer).timeout(secs(9)));
    node.spawn(async move { _ = slow.wait().await });
}

/// Lets the node on `host` leave, starts it again, and waits until it is ready.
async fn replace(world: &World, host: u32) {
    stop(world, host).await;
    start(world, host).await;
}

async fn stop(world: &World, host: u32) {
    world.now_goes_wrong().leave(host);
    while world.node(host).is_some() {
        world.run_for(millis(100)).await;
    }
}

async fn start(world: &World, host: u32) {
    let node = world.start(host).await;
    world.run_for(millis(100)).await;
    node.ready(secs(30)).await.expect("a majority runs");
}

#[test]
#[ignore = "slow"]
fn rolling_restarts_lose_no_state() {
    check(0..1, |world| async move {
        let ledger = cluster(&world).await;
        ledger.book().on_ending = OnEnding::HandOver;
        for _ in 0..8 {
            replace(&world, world.choose(HOSTS)).await;
            world.run_for(millis(world.choose(2_000).into())).await;
        }
        settles(&world, &ledger).await;
    });
}

#[test]
#[ignore = "slow"]
fn shared_outages_load_skew_and_changes_of_the_voters_lose_no_state() {
    check(seeds!(quick: 1, whole: 2), |world| async move {
        let ledger = cluster(&world).await;
        ledger.book().on_ending = OnEnding::HandOver;
        let some_time = |most: u32| millis(world.choose(most).into());
        // The hosts that have yet to restart with the latest voters. An added voter comes first.
        let mut rolling = Vec::new();
        for _ in 0..10 {
            let (host, length) = (world.choose(HOSTS), secs(1) + some_time(5_000));
            let fault = || world.now_goes_wrong().lasting(length);
            match world.choose(7) {
                0 => (1..HOSTS).for_each(|it| fault().partition([it], 0..it)),
                1 => (0..3).filter(|it| *it != host % 3).for_each(|it| fault().pause(it)),
                2 => load(&world.node(host).expect("it runs")),
                3 => fault().clock(host, step(Duration::ZERO).drift_ppm(-83_333)),
                _ => {
                    if rolling.is_empty() {
                        ledger.book().voters = (1..=3 + u64::from(world.choose(3))).collect();
                        rolling.extend(0..HOSTS);
                    }
                    for host in std::iter::from_fn(|| rolling.pop()).take(2) {
                        replace(&world, host).await;
                    }
                    continue;
                }
            }
            world.run_for(length + secs(2) + some_time(6_000)).await;
        }
        heal(&world).await;
        settles(&world, &ledger).await;
    });
}

#[test]
#[ignore = "slow"]
fn joins_during_drains_wrong_voters_and_thin_links_lose_no_state() {
    check(seeds!(quick: 1, whole: 6), |world| async move {
        let ledger = cluster(&world).await;
        ledger.book().on_ending = OnEnding::HandOver;
        let some_time = |most: u32| millis(world.choose(most).into());
        for _ in 0..5 {
            if world.choose(2) == 0 {
                let bandwidth = Some(20_000 + world.choose(500_000));
                let fault = world.now_goes_wrong().lasting(secs(1) + some_time(30_000));
                fault.links(Quality { bandwidth, ..Quality::default() });
            }
            // At least one of the two hosts is not a voter, so a majority of voters always runs.
            let worker = 3 + world.choose(2);
            let mut hosts = [worker, (worker + 1 + world.choose(HOSTS - 1)) % HOSTS];
            hosts.rotate_left(world.choose(2) as usize);
            let [joiner, leaver] = hosts;
            stop(&world, joiner).await;
            ledger.book().leave_delay = some_time(12_000);
            let is_wrong = world.choose(2) == 0;
            let join = async {
                world.run_for(some_time(10_000)).await;
                if is_wrong {
                    ledger.book().voters = voters_with_strangers(&world);
                }
                world.start(joiner).await;
                world.run_for(millis(100) + some_time(10_000)).await;
            };
            zip(stop(&world, leaver), join).await;
            ledger.book().voters = vec![1, 2, 3];
            start(&world, leaver).await;
            settles(&world, &ledger).await;
            if is_wrong {
                replace(&world, joiner).await;
            }
        }
    });
}
