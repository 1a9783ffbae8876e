//! Beyond loopback, a store on files is founded only when somebody has said so (PROTOCOL.md
//! §6.8.7).

use std::collections::BTreeSet;
use std::ops::Range;

use chinwag::Consistency::{self, All, One, Quorum};
use chinwag::Node;
use chinwag::extension::NodeExt;
use chinwag_sim::{World, check, secs};
use chinwag_store::{MemoryStorage, Store, StoreExtension};
use chinwag_tests::log::Log;
use chinwag_tests::reports::nothing;

use crate::cluster::open_disk;
use crate::deployment::{Deployment, End, Shape};
use crate::founding::remove_seeds;

/// Starts three replicas on the first of `hosts`, and writes 900 to the key 1. Later processes have
/// the default settings.
async fn with_900(world: &World, hosts: u32) -> Deployment {
    let shape = Shape { configure: |it| it.replicas_at_least(3), ..Shape::new(3, hosts) };
    let deployment = Deployment::start(world, shape).await;
    deployment.keyspace(0).put(1, "900", All).await.expect("all run");
    deployment.found_by_default();
    deployment
}

async fn restart_without_volumes(deployment: &Deployment) {
    deployment.down(0..3, End::Crash).await;
    (0..3).for_each(|host| deployment.unmount(host));
    deployment.up(0..3).await;
    deployment.world.run_for(secs(1)).await;
}

async fn read(deployment: &Deployment, host: u32) -> Option<String> {
    let value = deployment.keyspace(host).get(1, Quorum).await.expect("a majority runs");
    value.map(|bytes| String::from_utf8_lossy(&bytes).into())
}

/// Does on these hosts what `chinwag init` does.
fn permit(world: &World, hosts: Range<u32>) {
    for host in hosts {
        world.node(host).expect("it runs").parts().permit_founding(BTreeSet::new());
    }
}

/// Checks that the replicas on these hosts stay unready, and say what to do.
async fn assert_wait(world: &World, hosts: Range<u32>) {
    world.run_for(secs(8)).await;

    for host in hosts {
        let readiness = world.node(host).expect("it runs").readiness().to_string();
        let data = readiness.find("mount or recover").unwrap_or_else(|| panic!("{readiness}"));
        assert!(readiness[data..].contains("`chinwag init`"), "{readiness}");
    }
}

fn on_files(node: &Node, count: usize) -> StoreExtension {
    StoreExtension::new(open_disk(MemoryStorage::new(), node)).replicas_at_least(count)
}

fn in_memory(_: &Node, count: usize) -> StoreExtension {
    StoreExtension::new(MemoryStorage::new()).replicas_at_least(count)
}

/// Starts `count` nodes without stores, in a world whose first store is lost.
async fn after_a_first_store(world: &World, count: usize) -> Vec<Node> {
    let nodes = world.cluster(count, nothing).await;
    let first = add(&nodes[0], on_files(&nodes[0], 1)).await;
    world.run_for(secs(6)).await;
    assert_writes(&first).await;

    world.run_for(secs(1)).await;
    first.close().await;
    nodes
}

async fn add(node: &Node, extension: StoreExtension) -> Store {
    node.add_extension(extension).await.expect("it opens")
}

async fn assert_writes(store: &Store) {
    store.keyspace("k").expect("a name").put(1, "x", Quorum).await.expect("it is founded");
}

#[test]
#[ignore = "slow"]
fn voters_that_start_without_their_volumes_serve_nothing_and_lose_nothing() {
    check(0..1, |world| async move {
        let log = Log::warnings();
        let deployment = with_900(&world, 3).await;
        restart_without_volumes(&deployment).await;

        let keyspace = deployment.keyspace(0);
        for level in [Quorum, One, Consistency::None] {
            let found = keyspace.get(1, level).await;
            assert!(found.is_err(), "900 reads as {found:?} at {level:?}");
            let written = keyspace.put(2, "vanishes", level).await;
            assert!(written.is_err(), "a write at {level:?} would vanish");
        }
        assert_wait(&world, 0..3).await;
        assert_eq!(log.of(1, "`chinwag init`").len(), 1);

        deployment.down(0..3, End::Crash).await;
        (0..3).for_each(|host| deployment.mount(host));
        deployment.up(0..3).await;
        deployment.ready(0..3).await;
        assert_eq!(read(&deployment, 0).await.as_deref(), Some("900"));
    });
}

#[test]
#[ignore = "slow"]
fn a_new_site_behind_a_firewall_writes_no_default() {
    check(0..1, |world| async move {
        let deployment = with_900(&world, 6).await;
        deployment.split(&[3, 4, 5], secs(30));
        deployment.up(3..6).await;
        world.run_for(secs(10)).await;

        let keyspace = deployment.keyspace(3);
        if matches!(keyspace.get(1, Quorum).await, Ok(None)) {
            keyspace.put(1, "default", Quorum).await.expect("the site has a store");
        }

        world.run_for(secs(20)).await;
        deployment.ready(0..6).await;
        assert_eq!(read(&deployment, 0).await.as_deref(), Some("900"));
        assert_eq!(read(&deployment, 3).await.as_deref(), Some("900"));
    });
}

#[test]
#[ignore = "slow"]
fn after_the_loss_of_all_disks_all_founders_need_a_permit_of_their_present_run() {
    check(0..1, |world| async move {
        let deployment = with_900(&world, 3).await;
        restart_without_volumes(&deployment).await;
        permit(&world, 0..2);
        assert_wait(&world, 0..3).await;

        deployment.down([1], End::Crash).await;
        deployment.up([1]).await;
        world.run_for(secs(1)).await;
        permit(&world, 2..3);
        assert_wait(&world, 0..3).await;

        permit(&world, 1..2);
        deployment.ready(0..3).await;
        assert_eq!(read(&deployment, 2).await, None);
    });
}

#[test]
#[ignore = "slow"]
fn permits_in_any_order_found_one_store() {
    for order in [[0, 1, 2], [2, 1, 0]] {
        check(0..1, move |world| async move {
            let deployment = with_900(&world, 3).await;
            restart_without_volumes(&deployment).await;
            deployment.take_saved_rosters();

            for host in order {
                permit(&world, host..host + 1);
                world.run_for(secs(1) / 4).await;
            }
            deployment.ready(0..3).await;

            let origin = |mark| {
                let mark = chinwag::View::<crate::deployment::Agreement>::new(mark);
                mark.expect("the layout of the releases").roster.origin.to_native()
            };
            let mut origins =
                BTreeSet::from_iter(deployment.take_saved_rosters().into_iter().map(origin));
            origins.remove(&0);
            assert_eq!(origins.len(), 1, "{origins:?}");
        });
    }
}

#[test]
#[ignore = "slow"]
fn one_wiped_disk_needs_no_permit_and_a_permit_changes_no_store() {
    check(0..1, |world| async move {
        let deployment = with_900(&world, 3).await;
        for is_permitted in [false, true] {
            deployment.down([0], End::Crash).await;
            deployment.unmount(0);
            deployment.up([0]).await;
            deployment.sees(0, 2).await;
            if is_permitted {
                permit(&world, 0..3);
            }

            deployment.ready(0..3).await;
            assert_eq!(read(&deployment, 0).await.as_deref(), Some("900"));
        }
    });
}

#[test]
#[ignore = "slow"]
fn only_founders_that_are_all_in_memory_need_no_permit() {
    for is_mixed in [false, true] {
        check(0..1, move |world| async move {
            let nodes = after_a_first_store(&world, 3).await;
            let store = add(&nodes[0], in_memory(&nodes[0], 3)).await;
            add(&nodes[1], in_memory(&nodes[1], 3)).await;
            let third = if is_mixed { on_files } else { in_memory };
            add(&nodes[2], third(&nodes[2], 3)).await;

            if is_mixed {
                assert_wait(&world, 0..3).await;
                // Only the replica on files can have lost a volume.
                permit(&world, 2..3);
            }
            assert_writes(&store).await;
        });
    }
}

#[test]
#[ignore = "slow"]
fn a_programs_setting_overrides_the_operator() {
    check(0..1, |world| async move {
        let nodes = after_a_first_store(&world, 3).await;
        let forbidden = add(&nodes[0], on_files(&nodes[0], 2).may_found(false)).await;
        add(&nodes[1], on_files(&nodes[1], 2).may_found(false)).await;
        permit(&world, 0..2);
        world.run_for(secs(8)).await;
        assert!(!forbidden.is_ready());

        add(&nodes[2], on_files(&nodes[2], 2).may_found(true)).await;
        assert_writes(&forbidden).await;
    });
}

#[test]
#[ignore = "slow"]
fn a_single_replica_needs_a_permit_only_if_it_has_seeds() {
    check(0..1, |world| async move {
        let nodes = after_a_first_store(&world, 1).await;
        let node = &nodes[0];
        let disk = MemoryStorage::new();
        let on_disk = || StoreExtension::new(open_disk(disk.clone(), node)).replicas_at_least(1);

        let store = add(node, on_disk()).await;
        assert_wait(&world, 0..1).await;
        permit(&world, 0..1);
        world.run_for(secs(1)).await;
        store.close().await;

        // The permit has founded the store although nothing was written.
        let store = add(node, on_disk()).await;
        assert_writes(&store).await;
        store.close().await;

        remove_seeds(node);
        assert_writes(&add(node, on_files(node, 1)).await).await;
    });
}
