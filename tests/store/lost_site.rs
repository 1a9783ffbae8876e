//! Replicas that are absent for more than a week (PROTOCOL.md §6.10.3).

use std::time::Duration;

use chinwag::Consistency::{EachQuorum, LocalQuorum, None as Local, Quorum};
use chinwag::extension::NodeExt;
use chinwag_sim::{World, check, secs, step};
use chinwag_store::StoreExtension;

use crate::deployment::{Deployment, End, Shape, id_of};
use crate::keeping::{purges, purging_soon};

const DAY: Duration = secs(24 * 3_600);
const KEYS: u64 = 100;

/// The hosts of the smaller data centre.
const US: [u32; 2] = [3, 4];

/// Moves all wall clocks on, and gives the replicas time to act on that.
async fn pass(deployment: &Deployment, time: Duration) {
    for host in 0..deployment.hosts {
        deployment.world.now_goes_wrong().clock(host, step(time));
    }
    deployment.world.run_for(secs(30)).await;
}

/// Cuts `US` off for `time`, writes there at `LocalQuorum`, and lets eight days pass.
async fn cut_for_eight_days(
    world: &World,
    configure: fn(StoreExtension) -> StoreExtension,
    time: Duration,
) -> Deployment {
    let site = |host| if US.contains(&host) { "us" } else { "eu" };
    let deployment = Deployment::start(world, Shape { site, configure, ..Shape::new(5, 5) }).await;
    deployment.split(&US, time);
    deployment.sees(0, 2).await;
    deployment.sees(3, 1).await;

    let values = (0..KEYS).map(|key| (key, "x"));
    deployment.keyspace(3).put_many(values, LocalQuorum).await.expect("both run");
    pass(&deployment, 8 * DAY).await;
    assert_eq!(deployment.voters(0), [0, 1, 2], "the votes go after a week");
    deployment
}

async fn count_writes(deployment: &Deployment) -> u64 {
    let values = deployment.keyspace(0).get_many(0..KEYS, Quorum).await.expect("a majority runs");
    values.iter().flatten().count() as u64
}

/// Returns the ids that `chinwag status` shows beside the warning which names `EachQuorum`.
fn lost_by_status(world: &World) -> Vec<u64> {
    let parts = world.node(0).expect("it runs").parts().all();
    let warnings = parts["store"].status().expect("it is open").warnings;
    let about_site = warnings.into_iter().filter(|(text, _)| text.contains("`EachQuorum`"));
    about_site.flat_map(|(_, ids)| ids).collect()
}

#[test]
#[ignore = "slow"]
fn a_site_that_is_cut_off_for_eight_days_loses_no_write() {
    check(0..2, |world| async move {
        let deployment = cut_for_eight_days(&world, purging_soon, secs(150)).await;
        let has_purged = purges(&deployment, 0).await;

        deployment.until(secs(300), "`us` votes again", || deployment.voters(0).len() == 5).await;
        deployment.ready(0..5).await;
        assert_eq!(count_writes(&deployment).await, KEYS);
        assert!(!has_purged && purges(&deployment, 0).await);
    });
}

#[test]
#[ignore = "slow"]
fn the_week_of_a_replica_begins_when_its_site_has_a_voter_again() {
    check(0..2, |world| async move {
        let deployment = cut_for_eight_days(&world, purging_soon, secs(100)).await;
        deployment.down([3], End::Crash).await;
        deployment.keyspace(4).put("only here", "x", Local).await.expect("it needs no other");
        deployment.down([4], End::Crash).await;
        world.run_for(secs(70)).await;

        deployment.up([3]).await;
        deployment.ready([3]).await;
        assert!(!purges(&deployment, 0).await, "host 4 has had no time to return");

        deployment.up([4]).await;
        deployment.ready([4]).await;
        assert!(deployment.keyspace(0).get("only here", Quorum).await.expect("all run").is_some());
    });
}

#[test]
#[ignore = "slow"]
fn purges_and_each_quorum_wait_for_a_lost_site_until_it_is_forgotten() {
    check(0..1, |world| async move {
        let deployment = cut_for_eight_days(&world, purging_soon, DAY).await;
        pass(&deployment, 30 * DAY).await;
        assert!(!purges(&deployment, 0).await);
        deployment.keyspace(0).put(0, "y", EachQuorum).await.expect_err("`us` still counts");
        assert_eq!(lost_by_status(&world), US.map(|host| id_of(host).get()));

        for host in US {
            deployment.store(0).forget(id_of(host)).await.expect("it is not live");
        }
        assert!(purges(&deployment, 0).await);
        deployment.keyspace(0).put(0, "y", EachQuorum).await.expect("only `eu` counts");
        assert_eq!(lost_by_status(&world), [0; 0]);
    });
}

#[test]
#[ignore = "slow"]
fn a_site_is_given_up_if_the_user_has_set_forget_after() {
    check(0..1, |world| async move {
        let configure = |it| purging_soon(it).forget_after(7 * DAY);
        let deployment = cut_for_eight_days(&world, configure, DAY).await;
        assert!(purges(&deployment, 0).await);
        deployment.keyspace(0).put(0, "y", EachQuorum).await.expect("only `eu` counts");
    });
}

/// A Deployment in memory: each killed pod has a successor with a new id, and never returns.
#[test]
#[ignore = "slow"]
fn killed_pods_stop_purges_for_a_week_at_most() {
    check(0..2, |world| async move {
        let configure = |it| purging_soon(it).replicas_at_least(3);
        let deployment = Deployment::start(&world, Shape { configure, ..Shape::new(3, 6) }).await;
        deployment.keyspace(0).put("kept", "x", Quorum).await.expect("all run");
        for killed in 0..3 {
            deployment.down([killed], End::Crash).await;
            deployment.up([killed + 3]).await;
            deployment.ready([killed + 3]).await;
        }
        assert!(!purges(&deployment, 3).await);

        pass(&deployment, 8 * DAY).await;
        assert!(purges(&deployment, 3).await);
        assert!(deployment.keyspace(5).get("kept", Quorum).await.expect("all run").is_some());
    });
}

/// The only pod of `us` is killed once, and its successor is restarted every three days.
#[test]
#[ignore = "slow"]
fn restarts_of_the_only_voter_of_a_site_do_not_prolong_the_week() {
    check(0..2, |world| async move {
        let site = |host| if US.contains(&host) { "us" } else { "eu" };
        let shape = Shape { site, configure: purging_soon, ..Shape::new(4, 5) };
        let deployment = Deployment::start(&world, shape).await;
        deployment.keyspace(3).put("kept", "x", Quorum).await.expect("all run");
        deployment.down([3], End::Crash).await;

        for _ in 0..3 {
            assert!(!purges(&deployment, 0).await);
            deployment.up([4]).await;
            deployment.ready([4]).await;
            pass(&deployment, 3 * DAY).await;

            deployment.down([4], End::Leave).await;
            world.run_for(secs(15)).await;
        }

        deployment.up([4]).await;
        deployment.ready([4]).await;
        assert!(purges(&deployment, 0).await);
    });
}
