//! Empty replicas, and when they create a store (PROTOCOL.md §6.8.7).

use chinwag::Consistency::{All, Quorum};
use chinwag::Node;
use chinwag_sim::{World, check, secs};
use chinwag_store::{MemoryStorage, StoreExtension};
use chinwag_tests::reports::nothing;

use crate::deployment::{Deployment, End, Shape, id_of};

fn of_three(extension: StoreExtension) -> StoreExtension {
    extension.replicas_at_least(3)
}

/// Starts three replicas on the first of `hosts`, and writes the key 1 to all of them.
async fn with_a_key(world: &World, hosts: u32) -> Deployment {
    let shape = Shape { configure: of_three, ..Shape::new(3, hosts) };
    let deployment = Deployment::start(world, shape).await;
    deployment.keyspace(0).put(1, "x", All).await.expect("all run");
    deployment
}

async fn assert_has_key(deployment: &Deployment, host: u32) {
    let value = deployment.keyspace(host).get(1, Quorum).await.expect("a majority runs");
    assert_eq!(value.as_deref(), Some(&b"x"[..]), "host {host}");
}

async fn wipe(deployment: &Deployment, hosts: &[u32]) {
    deployment.down(hosts.iter().copied(), End::Crash).await;
    for host in hosts {
        deployment.disks.lose(id_of(*host));
    }
}

#[test]
#[ignore = "slow"]
fn two_empty_replicas_of_three_found_no_second_store() {
    for is_cut in [true, false] {
        check(0..2, move |world| async move {
            let deployment = with_a_key(&world, 3).await;
            wipe(&deployment, &[0, 1]).await;
            if is_cut {
                deployment.split(&[2], secs(40));
            } else {
                // The third is a member, but slow to open its store.
                deployment.store(2).close().await;
            }
            deployment.up([0, 1]).await;

            let until = world.now() + secs(30);
            while world.now() < until {
                world.run_for(secs(1)).await;
                let read = deployment.keyspace(0).get(1, Quorum).await;
                assert!(read.is_err(), "a read has invented {read:?}");
            }
            let condition = world.node(0).expect("it runs").readiness().to_string();
            assert!(condition.contains("all of `replicas_at_least`"), "{condition}");

            if !is_cut {
                deployment.add(2).await;
            }
            deployment.ready(0..3).await;
            assert_has_key(&deployment, 0).await;
        });
    }
}

#[test]
#[ignore = "slow"]
fn after_a_full_stop_only_a_store_in_memory_needs_all_three() {
    for is_in_memory in [true, false] {
        check(0..1, move |world| async move {
            let deployment = with_a_key(&world, 3).await;
            if is_in_memory {
                wipe(&deployment, &[0, 1, 2]).await;
            }
            deployment.down(0..3, End::Crash).await;

            deployment.up([1, 2]).await;
            world.run_for(secs(20)).await;
            let began = world.now();
            let written = deployment.keyspace(1).put(2, "y", Quorum).await;
            assert_eq!(written.is_err(), is_in_memory, "{written:?}");
            assert!(world.now() - began < secs(1));
            if let Err(error) = written {
                let numbers = "2 needed besides this node, 1 there";
                assert!(error.to_string().contains(numbers), "{error}");
            }

            deployment.up([0]).await;
            deployment.ready(0..3).await;
            deployment.keyspace(1).put(2, "y", Quorum).await.expect("all run");
        });
    }
}

#[test]
#[ignore = "slow"]
fn a_cold_start_works_in_any_order() {
    for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
        check(0..2, move |world| async move {
            let deployment = Deployment::with_idle(&world, 3, 0, of_three).await;
            for host in order {
                world.run_for(secs(7 * u64::from(world.choose(2)))).await;
                deployment.add(host).await;
            }

            deployment
                .keyspace(order[2])
                .put(1, "x", Quorum)
                .await
                .expect("it waits for the store");
            deployment.ready(0..3).await;
            assert_has_key(&deployment, order[0]).await;
        });
    }
}

#[test]
#[ignore = "slow"]
fn a_store_with_a_count_rolls_out_new_ids_and_outlives_a_wiped_disk() {
    check(0..2, |world| async move {
        let deployment = with_a_key(&world, 6).await;
        for old in 0..3 {
            deployment.up([old + 3]).await;
            deployment.ready([old + 3]).await;
            deployment.down([old], End::Leave).await;
        }
        assert_has_key(&deployment, 5).await;

        wipe(&deployment, &[3]).await;
        deployment.up([3]).await;
        deployment.ready(3..6).await;
        assert_has_key(&deployment, 3).await;
    });
}

/// The old ids are all forgotten, so the replicas found a roster. But their store exists.
#[test]
#[ignore = "slow"]
fn two_of_three_disks_go_on_under_new_ids() {
    check(0..2, |world| async move {
        let deployment = with_a_key(&world, 5).await;
        deployment.down(0..3, End::Crash).await;
        for old in 0..2 {
            deployment.move_disk(old, old + 3);
        }
        deployment.up([3, 4]).await;
        deployment.sees(3, 1).await;

        for old in 0..3 {
            deployment.store(3).forget(id_of(old)).await.expect("it is not live");
        }
        deployment.ready([3, 4]).await;
        assert_has_key(&deployment, 4).await;
    });
}

fn in_memory() -> StoreExtension {
    StoreExtension::new(MemoryStorage::new())
}

pub(crate) fn remove_seeds(node: &Node) {
    for seed in node.seeds() {
        node.remove_seed(&seed);
    }
}

#[test]
fn a_replica_that_has_seeds_and_may_found_needs_a_count() {
    check(0..1, |world| async move {
        let nodes = world.cluster(2, nothing).await;
        let error = nodes[0].add_extension(in_memory()).await.expect_err("it has no count");
        assert!(error.to_string().contains("`.replicas_at_least(3)`"), "{error}");

        nodes[0].add_extension(in_memory().replicas_at_least(1)).await.expect("it has a count");
        nodes[1].add_extension(in_memory().may_found(false)).await.expect("it founds nothing");
    });
}

#[test]
fn a_lone_node_with_a_count_of_one_serves_at_once() {
    check(0..1, |world| async move {
        let nodes = world.cluster(1, nothing).await;
        remove_seeds(&nodes[0]);
        let extension = in_memory().replicas_at_least(1);
        let store = nodes[0].add_extension(extension).await.expect("it has a count");
        let keyspace = store.keyspace("k").expect("a name");

        let began = world.now();
        assert_eq!(keyspace.get(1, chinwag::Consistency::None).await.expect("it is alone"), None);
        assert_eq!(keyspace.keys(.., 1).await.expect("it is alone").items, []);
        keyspace.put(1, "x", Quorum).await.expect("it is a quorum");
        assert!(world.now() - began < secs(1) / 10);
    });
}

#[test]
fn beyond_loopback_a_replica_needs_a_count_even_if_its_seeds_come_later() {
    check(0..1, |world| async move {
        let nodes = world.cluster(1, nothing).await;
        remove_seeds(&nodes[0]);

        for extension in [in_memory(), in_memory().may_found(true)] {
            let error = nodes[0].add_extension(extension).await.expect_err("it has no count");
            assert!(error.to_string().contains("`.replicas_at_least(1)`"), "{error}");
        }
    });
}
