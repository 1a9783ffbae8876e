//! `Store::catch_up`, after which a listing has every `Quorum` write (PROTOCOL.md §6.11).

use std::pin::pin;

use chinwag::Consistency::{All, Quorum};
use chinwag_sim::fault::{Fault, Quality};
use chinwag_sim::{World, check, millis, secs};
use chinwag_store::ReadError;
use futures_lite::future::poll_once;
use futures_util::future::{join, join_all};

use crate::departures::{seldom_comparing, write};
use crate::deployment::{Deployment, Shape};

/// Starts three replicas, and cuts the link between the hosts 0 and 1.
async fn with_a_link_down(world: &World) -> Deployment {
    let shape = Shape { configure: seldom_comparing, ..Shape::new(3, 4) };
    let deployment = Deployment::start(world, shape).await;
    write(&deployment, 0, 10, All).await;
    world.now_goes_wrong().partition([0], [1]);
    world.run_for(millis(1)).await;
    deployment
}

async fn listed(deployment: &Deployment) -> usize {
    deployment.keyspace(0).scan(.., 1_000).await.expect("it has a copy").items.len()
}

#[test]
fn a_scan_has_the_writes_and_deletes_that_its_replica_has_missed() {
    check(0..1, |world| async move {
        let deployment = with_a_link_down(&world).await;
        write(&deployment, 1, 60, Quorum).await;
        deployment.keyspace(1).delete(7, Quorum).await.expect("two are there");
        assert_eq!(listed(&deployment).await, 10);

        deployment.store(0).catch_up().await.expect("two are there");
        assert_eq!(listed(&deployment).await, 59);
    });
}

#[test]
fn calls_during_a_comparison_share_the_next_one() {
    check(0..1, |world| async move {
        let deployment = with_a_link_down(&world).await;
        let store = deployment.store(0);
        let bytes = || store.stats().bytes_out;
        let before = bytes();
        store.catch_up().await.expect("two are there");
        let of_one = bytes() - before;

        let before = bytes();
        let late = |delay| {
            let (store, world) = (&store, &world);
            async move {
                world.run_for(millis(delay) / 1_000).await;
                store.catch_up().await.expect("two are there");
            }
        };
        join_all((0..50).map(late)).await;
        assert_eq!(bytes() - before, 2 * of_one);
    });
}

#[test]
fn a_call_does_not_rely_on_a_comparison_that_began_before_it() {
    check(0..1, |world| async move {
        let deployment = with_a_link_down(&world).await;
        let store = deployment.store(0);
        // The first comparison gets its answer only after the write.
        let quality = Quality { delay: millis(300), ..Quality::default() };
        let slow = Fault::Link { from: vec![2], to: vec![0], quality };
        world.now_goes_wrong().fault(slow);
        world.run_for(millis(1)).await;

        // Nobody polls the first call again, which must not hold up the second.
        let mut first = pin!(store.catch_up());
        assert!(poll_once(&mut first).await.is_none());
        world.run_for(millis(50)).await;
        write(&deployment, 1, 20, Quorum).await;
        store.catch_up().await.expect("two are there");
        assert_eq!(listed(&deployment).await, 20);
    });
}

#[test]
#[ignore = "slow"]
fn it_fails_without_a_majority_a_vote_or_a_store() {
    check(0..1, |world| async move {
        let deployment = with_a_link_down(&world).await;
        deployment.split(&[0, 3], secs(60));
        deployment.up([3]).await;
        world.run_for(millis(100)).await;

        let store = deployment.store(0);
        let (new, apart) = join(deployment.store(3).catch_up(), store.catch_up()).await;
        assert!(matches!(new, Err(ReadError::NotReady)), "{new:?}");
        assert!(matches!(apart, Err(ReadError::Replicas(_) | ReadError::Select(_))), "{apart:?}");

        store.clone().close().await;
        assert!(matches!(store.catch_up().await, Err(ReadError::Closed)));
    });
}
