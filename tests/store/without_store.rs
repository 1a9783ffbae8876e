//! Replicas beside members that have no store, and beside metadata that is not the store's
//! (PROTOCOL.md §6.1.1, §6.3.8, §6.4.3).

use chinwag::Consistency::All;
use chinwag::cluster::Metadata;
use chinwag::error::MetadataError;
use chinwag::extension::NodeExt;
use chinwag::{Node, NodeId};
use chinwag_sim::fault::Quality;
use chinwag_sim::{World, check, millis, secs};
use chinwag_store::{MemoryStorage, Store, StoreExtension};
use futures_util::future::{join_all, try_join_all};

use crate::cluster::id;

async fn bare(world: &World, count: usize) -> Vec<Node> {
    world.cluster(count, |_| Ok::<(), !>(())).await
}

fn in_memory() -> StoreExtension {
    StoreExtension::new(MemoryStorage::new()).replicas_at_least(1)
}

/// Adds a replica to each of `nodes`, and waits until all are ready.
async fn add_replicas(nodes: &[Node], extension: fn() -> StoreExtension) -> Vec<Store> {
    let adding = nodes.iter().map(|node| node.add_extension(extension()));
    let stores = try_join_all(adding).await.expect("added");
    for node in nodes {
        node.ready(secs(10)).await.expect("the replicas have met");
    }
    stores
}

#[test]
fn a_label_named_store_marks_no_replica() {
    check(0..1, |world| async move {
        let nodes = bare(&world, 5).await;
        for (node, label) in nodes[2..].iter().zip(["berlin", "", "ö"]) {
            // A node of release 0.2.0 can have such a label.
            node.set_store_entry(label).expect("it fits");
        }
        world.run_for(secs(2)).await;

        let stores = add_replicas(&nodes[..2], in_memory).await;
        assert_eq!(stores[0].replicas(), [id(1)]);
        let keyspace = stores[0].keyspace("k").expect("a name");
        keyspace.put(1, "x", All).await.expect("both replicas are there");
    });
}

#[test]
fn a_programs_metadata_entry_named_store_is_refused() {
    check(0..1, |world| async move {
        let nodes = bare(&world, 3).await;
        let node = &nodes[2];
        for value in ["1", "berlin"] {
            let whole = Metadata::new().with("store", value).expect("it fits");
            let results = [
                node.set_metadata_entry("store", value),
                node.pin_metadata_entry("store", value),
                node.set_metadata(whole),
            ];
            assert_eq!(results, [Err(MetadataError::ReservedKey); 3]);
        }

        let builder = Node::builder(9, "127.0.0.1:0".parse().expect("an address"));
        let started = builder.metadata_entry("store", "1").start_on(world.runtime(2)).await;
        let error = started.expect_err("the key is reserved");
        assert!(error.to_string().contains("the metadata key `store`"), "{error}");

        add_replicas(&nodes[..2], in_memory).await;
        let own = nodes[0].members().local().metadata.with("role", "db").expect("it fits");
        nodes[0].set_metadata(own).expect("a replica can pass back its own entry");
    });
}

#[test]
fn all_does_not_ask_a_member_without_a_store_again() {
    check(0..1, |world| async move {
        let nodes = bare(&world, 3).await;
        world.now_goes_wrong().links(Quality { delay: millis(20), ..Quality::default() });
        let stores = add_replicas(&nodes[..2], in_memory).await;
        let keyspace = stores[0].keyspace("k").expect("a name");
        keyspace.put(0, "x", All).await.expect("both replicas are there");

        for is_paused in [false, true] {
            if is_paused {
                world.now_goes_wrong().lasting(secs(2)).pause(2);
            }
            let began = world.now();
            keyspace.put(1, "x", All).await.expect("both replicas are there");
            let took = world.now() - began;
            assert!(took < millis(60), "{took:?} for one round trip; paused: {is_paused}");
        }
    });
}

/// The replica has not heard the member's new metadata yet, but has refused a call of its store.
#[test]
fn all_includes_a_member_that_has_added_its_store_since_it_was_asked() {
    check(0..3, |world| async move {
        let nodes = bare(&world, 3).await;
        let stores = add_replicas(&nodes[..2], in_memory).await;
        let keyspace = stores[0].keyspace("k").expect("a name");
        keyspace.put(0, "x", All).await.expect("both replicas are there");

        let _late = nodes[2].add_extension(in_memory()).await.expect("added");
        world.run_for(millis(10)).await;
        let written = keyspace.put(1, "x", All).await.expect("all three are there");
        assert!(written.replicas.contains(&NodeId::new(3)), "{written:?}");
    });
}

#[test]
fn only_the_entry_of_the_store_and_the_data_centre_start_an_exchange() {
    check(0..1, |world| async move {
        let nodes = bare(&world, 2).await;
        let stores = add_replicas(&nodes, || in_memory().exchange_interval(secs(3_600))).await;
        let bandwidth = Some(2_500_000);
        world.now_goes_wrong().links(Quality { bandwidth, ..Quality::default() });
        world.run_for(secs(10)).await;

        let before = stores[1].stats();
        nodes[0].set_metadata_entry("load", "high").expect("it fits");
        let keyspace = stores[0].keyspace("k").expect("a name");
        let puts = (0..40_u64).map(|key| keyspace.put(key, vec![7; 100_000], All));
        assert!(join_all(puts).await.iter().all(Result::is_ok));
        world.run_for(secs(5)).await;
        let after = stores[1].stats();
        let received = after.bytes_in - before.bytes_in;
        assert!(received < 4_100_000, "{received} bytes for 4 MB of values");
        assert_eq!(after.exchanges, before.exchanges);

        nodes[0].set_metadata_entry("dc", "moon").expect("it fits");
        world.run_for(secs(5)).await;
        assert!(stores[1].stats().exchanges > after.exchanges);
    });
}
