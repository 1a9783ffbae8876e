//! One call says whether a node and its extensions are ready, and why not.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use chinwag::monitoring::{ConditionState, Health};
use chinwag::{Consistency, Node};
use chinwag_leases::Leases;
use chinwag_sim::{check, secs};
use chinwag_store::{MemoryStorage, StoreExtension};
use chinwag_tests::failing::{DiskFault, failing};
use chinwag_tests::life::Error;
use chinwag_tests::life::parts::Parts;
use futures_util::StreamExt as _;
use futures_util::future::join;

use super::cluster::{bare, with_extensions};

fn unmet(node: &Node) -> Vec<(String, ConditionState)> {
    node.readiness().unmet.into_iter().map(|it| (it.name, it.state)).collect()
}

fn metrics(node: &Node) -> String {
    let mut page = String::new();
    node.stats().to_openmetrics(&mut page);
    page
}

#[test]
fn a_condition_decides_the_readiness_and_only_its_failure_the_health() {
    check(0..1, |world| async move {
        let node = bare(&world, 2).await.remove(0);
        let (replaced, cache) = (node.condition("cache"), node.condition("cache"));
        replaced.set_ready();
        cache.set_waiting("it is cold");
        let error = node.ready(secs(1)).await.expect_err("it waits");
        assert_eq!(error.to_string(), "the node is not ready: cache is waiting: it is cold");
        assert_eq!(node.health(), Health::Ready);
        assert!(metrics(&node).contains("chinwag_condition_ready{condition=\"cache\"} 0\n"));

        cache.set_failed("its disk is full");
        assert_eq!(node.readiness().to_string(), "cache has failed: its disk is full");
        assert!(node.health() == Health::Failed && node.health().is_live());

        let (start, warm) = (world.now(), async {
            world.run_for(secs(2)).await;
            cache.set_ready();
        });
        assert_eq!(
            (join(node.ready(secs(9)), warm).await.0, world.now()),
            (Ok(()), start + secs(2))
        );
        assert_eq!(node.readiness().to_string(), "ready");
        assert!(metrics(&node).contains("chinwag_condition_ready{condition=\"cache\"} 1\n"));

        cache.set_failed("again");
        cache.remove();
        assert!(node.readiness().is_ready());
        node.leave().await.expect("it leaves");
        let (start, error) = (world.now(), node.ready(secs(9)).await.expect_err("it has left"));
        assert_eq!((error.readiness.health, world.now()), (Health::Leaving, start));
    });
}

#[test]
fn the_first_of_three_nodes_is_healthy_and_waits_for_the_others() {
    check(0..1, |world| async move {
        world.spare_hosts(2);
        let boot = |node: Node| async move { Parts::add_to(&node).await };
        let (nodes, parts) = world.cluster_of(1, boot).await;
        nodes[0].seeds().iter().for_each(|seed| _ = nodes[0].remove_seed(seed));
        world.run_for(secs(6)).await;
        let waiting = ["leases", "store"].map(|name| (name.to_owned(), ConditionState::Waiting));
        assert_eq!((nodes[0].health(), unmet(&nodes[0])), (Health::Ready, waiting.to_vec()));

        world.start(1).await;
        world.run_for(secs(20)).await;
        assert_eq!(unmet(&nodes[0]), waiting[1..], "only a new store needs more than a majority");

        world.start(2).await;
        nodes[0].ready(secs(20)).await.expect("all three run");
        let Parts { documents, counters, .. } = parts.get(0).expect("it runs");
        documents.put("key", "value", Consistency::Quorum).await.expect("the store works");
        let lease = nodes[0].runtime().timeout(secs(1), counters.slots.next()).await;
        assert!(lease.is_ok_and(|lease| lease.is_some()), "leases are granted");
    });
}

#[test]
#[ignore = "slow"]
fn leases_wait_again_while_their_majority_is_away() {
    check(0..1, |world| async move {
        let (nodes, _parts) = with_extensions(&world, 3, Duration::ZERO).await;
        (1..=2).for_each(|host| world.now_goes_wrong().kill(host));
        nodes[0].wait_for(|view| view.live() == 1, secs(60)).await.expect("they are dead");
        world.run_for(secs(2)).await;
        assert_eq!(unmet(&nodes[0]), [("leases".to_owned(), ConditionState::Waiting)]);
        world.start(1).await;
        nodes[0].ready(secs(20)).await.expect("a majority is back");
    });
}

#[test]
fn leases_wait_again_after_a_later_name_with_another_count() {
    check(0..1, |world| async move {
        let boot = |node: Node| async move { node.add_extension(Leases::voters([1])).await };
        let (nodes, leases) = world.cluster_of(2, boot).await;
        let spread = |host, count| leases.get(host).expect("it runs").spread("jobs", count);
        let first = spread(0, 4).expect("a good name");
        let _lease = first.next().await.expect("it is won");
        nodes[1].ready(secs(10)).await.expect("the voter is ready");
        let _second = spread(1, 5).expect("a good name");
        world.run_for(secs(1)).await;
        assert_eq!(unmet(&nodes[1]), [("leases".to_owned(), ConditionState::Waiting)]);
    });
}

#[test]
fn a_node_whose_store_has_retired_is_not_ready_until_it_has_another() {
    check(0..1, |world| async move {
        let boot = |node: Node| async move {
            let store = node
                .add_extension(StoreExtension::new(MemoryStorage::new()).replicas_at_least(1))
                .await?;
            store.ready().await?;
            Ok::<_, Error>(store)
        };
        let (nodes, stores) = world.cluster_of(3, boot).await;
        stores.take(2).expect("it runs").retire().await.expect("it retires");
        world.run_for(secs(2)).await;
        assert_eq!(nodes[2].health(), Health::Failed);
        assert_eq!(nodes[2].readiness().to_string(), "store has failed: this replica has retired");
        let again = boot(nodes[2].clone()).await.expect("it opens");
        assert!(nodes[2].readiness().is_ready());
        again.close().await;
        assert_eq!((nodes[2].health(), nodes[2].readiness().is_ready()), (Health::Ready, false));
    });
}

#[test]
fn a_failed_storage_makes_its_node_unready_until_it_works_again() {
    check(0..1, |world| async move {
        let (node, is_full) = (bare(&world, 1).await.remove(0), Arc::<AtomicBool>::default());
        let flag = is_full.clone();
        let fault = move || flag.load(SeqCst).then_some(DiskFault::Full);
        let storage = failing(MemoryStorage::new(), fault);
        let store = node.add_extension(StoreExtension::new(storage).replicas_at_least(1)).await;
        let keyspace = store.expect("it opens").keyspace("k").expect("a good name");
        node.ready(secs(10)).await.expect("it is alone");
        is_full.store(true, SeqCst);
        keyspace.put("key", "value", Consistency::None).await.expect_err("the disk is full");
        keyspace.get("key", Consistency::None).await.expect("reads still work");
        world.run_for(secs(3)).await;
        assert_eq!(unmet(&node), [("store".to_owned(), ConditionState::Failed)]);
        assert!(node.stats().extension("chinwag_store_storage_errors_total") >= Some(1));
        is_full.store(false, SeqCst);
        node.ready(secs(2)).await.expect("it recovers without a request");
    });
}

#[test]
fn the_store_exports_metrics_and_its_watch_is_a_stream() {
    check(0..1, |world| async move {
        let store = |node: Node| async move {
            node.add_extension(StoreExtension::new(MemoryStorage::new()).replicas_at_least(1)).await
        };
        let (nodes, stores) = world.cluster_of(2, store).await;
        let store = stores.take(0).expect("it runs");
        let keyspace = store.keyspace("k").expect("a good name");
        let values = keyspace.watch("").map(|update| update.expect("it is read").value);
        let write = async {
            for value in ["1", "2"] {
                keyspace.put(value, value, Consistency::All).await.expect("written");
            }
            world.run_for(secs(2)).await;
            let names = ["written_total", "documents", "voters", "voters_missing"];
            let read = |name| nodes[0].stats().extension(&format!("chinwag_store_{name}"));
            assert_eq!(names.map(read), [2, 2, 2, 0].map(Some));
            store.close().await;
        };
        let (values, ()) = join(values.collect::<Vec<_>>(), write).await;
        assert_eq!(values, [Some("1".into()), Some("2".into())]);
    });
}
