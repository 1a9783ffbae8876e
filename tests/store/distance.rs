//! Nine replicas in three regions, which ask their nearest peers (PROTOCOL.md §6.3.1).

use std::collections::BTreeSet;
use std::time::Duration;

use chinwag::Consistency::{self, One, Quorum, Two};
use chinwag::NodeId;
use chinwag::select::LocalFirst;
use chinwag_sim::fault::{Fault, Quality};
use chinwag_sim::{World, check, millis, secs};

use crate::deployment::{Deployment, Shape, id_of};

/// Returns the region of `host`. The far region sorts first both by name and by node id.
fn region(host: u32) -> &'static str {
    ["far", "home", "near"][host as usize / 3]
}

/// The host on which the user runs.
const USER: u32 = 3;

/// Starts two regions with a round trip of 20 ms, and a third that is 150 ms from both.
async fn three_regions(world: &World) -> Deployment {
    let deployment = Deployment::start(world, Shape { site: region, ..Shape::new(9, 9) }).await;
    for (one, other, delay) in [(3..6, 6..9, 10), (0..3, 3..9, 75)] {
        for (from, to) in [(one.clone(), other.clone()), (other, one)] {
            let quality = Quality { delay: millis(delay), ..Quality::default() };
            let link = Fault::Link { from: from.collect(), to: to.collect(), quality };
            world.now_goes_wrong().fault(link);
        }
    }
    // Give the probes time to measure the round trips.
    world.run_for(secs(30)).await;
    deployment
}

async fn p90(world: &World, operation: impl AsyncFn(u64)) -> Duration {
    let mut times = Vec::new();
    for key in 0..100 {
        let begun = world.now();
        operation(key).await;
        times.push(world.now() - begun);
    }
    times.sort();
    times[89]
}

/// Returns the other replicas that a write has waited for.
async fn awaited(deployment: &Deployment, level: Consistency) -> Vec<NodeId> {
    deployment.keyspace(USER).put(0, "x", level).await.expect("all run").replicas.split_off(1)
}

#[test]
#[ignore = "slow"]
fn quorums_and_reads_wait_only_for_the_nearest_replicas() {
    check(0..1, |world| async move {
        let keyspace = three_regions(&world).await.keyspace(USER);
        let times = [
            p90(&world, async |key| _ = keyspace.put(key, "x", Quorum).await.expect("all")).await,
            p90(&world, async |key| _ = keyspace.get(key, Quorum).await.expect("all")).await,
            p90(&world, async |key| _ = keyspace.get(key, One).await.expect("all")).await,
        ];
        println!("p90 of writes and reads at Quorum, and of reads at One: {times:?}");
        assert!(times.iter().all(|time| *time < millis(30)), "{times:?}");
    });
}

#[test]
#[ignore = "slow"]
fn a_write_waits_for_the_nearest_other_region() {
    check(0..1, |world| async move {
        let deployment = three_regions(&world).await;
        // Quick reads must not make a write give up on the other region.
        for key in 0..300 {
            deployment.keyspace(USER).get(key, One).await.expect("all run");
        }
        for level in [One, Two] {
            let mut asked = BTreeSet::new();
            for _ in 0..30 {
                asked.extend(awaited(&deployment, level).await);
            }
            assert_eq!(asked, (6..9).map(id_of).collect(), "{level:?}");
        }
        world.node(USER).expect("it runs").set_selector(LocalFirst);
        for _ in 0..10 {
            let hosts = awaited(&deployment, Two).await.into_iter().map(|id| id.get() - 1);
            let regions = hosts.map(|host| region(u32::try_from(host).expect("few")));
            assert_eq!(Vec::from_iter(regions), ["home", "near"]);
        }
    });
}
