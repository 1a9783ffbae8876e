//! A storage keeps the name of its cluster (PROTOCOL.md §6.1.10).

use chinwag::Consistency::{All, Quorum};
use chinwag::Node;
use chinwag_sim::{World, check, secs};
use chinwag_store::{MemoryStorage, OpenError, Store, StoreExtension};
use chinwag_tests::named;
use chinwag_tests::reports::{assert_says, nothing};

use crate::cluster::{contents, copy_of};

async fn open(node: &Node, storage: &MemoryStorage) -> Result<Store, OpenError> {
    node.add_extension(StoreExtension::new(storage.clone()).replicas_at_least(3)).await
}

/// Starts a replica of `cluster` on each of the `storages`, and waits until all are ready.
async fn start(world: &World, cluster: &str, storages: &[MemoryStorage]) -> Vec<(Node, Store)> {
    let mut replicas = Vec::new();
    for (host, storage) in (0..).zip(storages) {
        let node = named::start(world, host, cluster).await;
        let store = open(&node, storage).await.expect("it opens");
        replicas.push((node, store));
    }
    for (_, store) in &replicas {
        store.ready().await.expect("it runs");
    }
    world.run_for(secs(1)).await;
    replicas
}

async fn stop(replicas: Vec<(Node, Store)>) {
    for (node, _) in replicas {
        node.shutdown().await;
    }
}

fn empty_storages() -> [MemoryStorage; 3] {
    std::array::from_fn(|_| MemoryStorage::new())
}

#[test]
#[ignore = "slow"]
fn the_storage_of_a_test_cluster_is_refused_in_production() {
    check(0..1, |world| async move {
        world.cluster(4, nothing).await;
        let storages = empty_storages();
        let production = start(&world, "production", &storages).await;
        let real = production[0].1.keyspace("k").expect("a name");
        real.put_many((0..20_u64).map(|key| (key, "real")), All).await.expect("all run");
        let mut backup = Vec::new();
        production[0].1.export(&mut backup).await.expect("it is ready");
        stop(production).await;

        // A copy under another name takes an export.
        let of_tests = empty_storages();
        let tests = start(&world, "test", &of_tests).await;
        tests[0].1.import(&backup[..], All).await.expect("all run");
        let copy = tests[0].1.keyspace("k").expect("a name");
        assert_eq!(copy.len().await.expect("it is ready"), 20);
        copy.put_many((0..10_u64).map(|key| (key, "test")), All).await.expect("all run");
        copy.delete_many(10..20_u64, All).await.expect("all run");
        stop(tests).await;

        let production = start(&world, "production", &storages).await;
        let before = contents(&of_tests[0]);
        let node = named::start(&world, 3, "production").await;
        let opened = open(&node, &of_tests[0]).await;
        world.run_for(secs(30)).await;

        let real = production[0].1.keyspace("k").expect("a name");
        let values = real.get_many(0..20_u64, Quorum).await.expect("a majority runs");
        assert_eq!(values.iter().flatten().filter(|value| *value == "real").count(), 20);
        let refusal = opened.expect_err("it is of another cluster").to_string();
        assert_says(&refusal, &["\"test\"", "\"production\"", "export"]);
        assert_eq!(contents(&of_tests[0]), before);
    });
}

#[test]
#[ignore = "slow"]
fn a_mistyped_start_gives_a_storage_no_name() {
    check(0..1, |world| async move {
        world.cluster(3, nothing).await;
        let named = empty_storages();
        stop(start(&world, "shop", &named).await).await;

        // Release 0.2.0 saves no name.
        let storages = named.map(|storage| copy_of(&storage, |mark| mark != "v1.cluster"));
        for storage in [&storages[0], &MemoryStorage::new()] {
            for mistyped in ["shpo", "sohp"] {
                let node = named::start(&world, 0, mistyped).await;
                open(&node, storage).await.expect("it has no name");
                world.run_for(secs(20)).await;
                node.shutdown().await;
            }
        }

        stop(start(&world, "shop", &storages).await).await;
        let node = named::start(&world, 0, "shpo").await;
        open(&node, &storages[0]).await.expect_err("it has its name now");
    });
}
