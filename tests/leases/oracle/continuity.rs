//! No lease begins without its state as long as no node dies, and none is cut off alone.

use std::time::Duration;

use chinwag::{Node, NodeRuntime, service};
use chinwag_sim::{World, check, millis, secs, step};
use chinwag_tests::seeds;

use super::ledger::OnEnding;
use super::{HOSTS, cluster, heal, settles};

pub(crate) struct Slow;

#[service(name = "slow")]
impl Slow {
    #[method(name = "wait")]
    async fn wait(&self) {
        NodeRuntime::current().sleep(secs(6)).await;
    }
}

/// Opens 800 slow calls from `node` to each of the first three voters. With a timeout under 10 s,
/// they fill the pool of slots that votes use too.
pub(crate) fn load(node: &Node) {
    for voter in (1..=3_u64).flat_map(|voter| [voter; 800]) {
        let slow = SlowClient(node.client(voter).timeout(secs(9)));
        node.spawn(async move { _ = slow.wait().await });
    }
}

/// Lets the node on `host` leave, starts it again, and waits until it is ready.
async fn replace(world: &World, host: u32) {
    world.now_goes_wrong().leave(host);
    while world.node(host).is_some() {
        world.run_for(millis(100)).await;
    }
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
