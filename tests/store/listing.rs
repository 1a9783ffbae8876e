//! `Store::catch_up`, after which a listing has every `Quorum` write (PROTOCOL.md §6.11).

use std::assert_matches;
use std::pin::pin;
use std::time::Duration;

use chinwag::Bytes;
use chinwag::Consistency::{All, Quorum};
use chinwag_sim::fault::{Fault, Quality};
use chinwag_sim::{World, check, millis, secs};
use chinwag_store::{Keyspace, ReadError};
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
        assert_matches!(new, Err(ReadError::NotReady));
        assert_matches!(apart, Err(ReadError::Replicas(_) | ReadError::Select(_)));

        store.clone().close().await;
        assert_matches!(store.catch_up().await, Err(ReadError::Closed));
    });
}

fn numbered(deployment: &Deployment, host: u32, number: u64) -> Keyspace {
    deployment.store(host).keyspace(&format!("k{number}")).expect("a name")
}

/// Has host 1 write `keys` keys to each of so many `keyspaces`, at `Quorum`. Behind a link that is
/// down, host 0 misses them.
async fn write_to_each(deployment: &Deployment, keyspaces: u64, keys: u64, value: &Bytes) {
    for number in 0..keyspaces {
        let documents = (0..keys).map(|key| (key, value.clone()));
        numbered(deployment, 1, number).put_many(documents, Quorum).await.expect("two are there");
    }
}

async fn count_with_value(deployment: &Deployment, keyspaces: u64, value: &Bytes) -> usize {
    let mut count = 0;
    for number in 0..keyspaces {
        let page = numbered(deployment, 0, number).scan(.., 1_000).await.expect("it has a copy");
        let values = page.items.into_iter().map(|(_, document)| document.value);
        count += values.filter(|found| found.as_ref() == Some(value)).count();
    }
    count
}

#[test]
fn forty_keyspaces_that_differ_take_five_round_trips() {
    const ROUND_TRIP: Duration = Duration::from_millis(80);
    check(0..1, |world| async move {
        let shape = Shape { configure: seldom_comparing, ..Shape::new(3, 3) };
        let deployment = Deployment::start(&world, shape).await;
        write_to_each(&deployment, 40, 300, &"old".into()).await;
        world.run_for(secs(5)).await;

        world.now_goes_wrong().partition([0], [1]);
        world.now_goes_wrong().delay(ROUND_TRIP / 2, Duration::ZERO);
        world.run_for(millis(1)).await;
        let writes = (0..40).map(|number| {
            let keyspace = numbered(&deployment, 1, number);
            async move { keyspace.put_many((0..3).map(|key| (key, "new")), Quorum).await }
        });
        for written in join_all(writes).await {
            written.expect("two are there");
        }
        assert_eq!(count_with_value(&deployment, 40, &"new".into()).await, 0);

        let began = world.now();
        deployment.store(0).catch_up().await.expect("two are there");
        let took = world.now() - began;
        // The simulated disk takes under 4 ms for each of the forty commits.
        assert!(took < 5 * ROUND_TRIP + 40 * millis(4), "{took:?}");
        assert_eq!(count_with_value(&deployment, 40, &"new".into()).await, 120);
    });
}

#[test]
fn more_keyspaces_than_are_compared_at_once_all_arrive() {
    check(0..1, |world| async move {
        let deployment = with_a_link_down(&world).await;
        let value = Bytes::from("missed");
        write_to_each(&deployment, 150, 2, &value).await;

        deployment.store(0).catch_up().await.expect("two are there");
        assert_eq!(count_with_value(&deployment, 150, &value).await, 300);
    });
}

#[test]
fn large_differences_are_fetched_one_keyspace_at_a_time() {
    const ROUND_TRIP: Duration = Duration::from_secs(1);
    // The keyspaces have too many documents for `FetchFew`, or too large ones.
    for (keys, len) in [(65, 1), (1, 9_000)] {
        check(0..1, |world| async move {
            let deployment = with_a_link_down(&world).await;
            let value = Bytes::from(vec![7; len]);
            write_to_each(&deployment, 4, keys, &value).await;
            let quality = Quality { delay: ROUND_TRIP, ..Quality::default() };
            world.now_goes_wrong().fault(Fault::Link { from: vec![0], to: vec![2], quality });
            world.run_for(millis(1)).await;

            // The third round trip is the first fetch, after the roots and the declined requests.
            let store = deployment.store(0);
            let before = store.stats().fetched;
            let first_fetch = async {
                world.run_for(3 * ROUND_TRIP + ROUND_TRIP / 2).await;
                store.stats().fetched - before
            };
            let (caught_up, fetched) = join(store.catch_up(), first_fetch).await;
            caught_up.expect("two are there");
            assert_eq!(fetched, keys);
            assert_eq!(count_with_value(&deployment, 4, &value).await as u64, 4 * keys);
        });
    }
}
