//! Replicas whose files fill their simulated disks.

use chinwag::monitoring::Health;
use chinwag::{Consistency, Node};
use chinwag_sim::fault::DiskFault;
use chinwag_sim::{Handles, World, check, secs};
use chinwag_store::{Keyspace, RedbStorage, Store, StoreExtension};
use chinwag_tests::log::Log;

const VALUE: &[u8] = &[7; 900];

/// Starts the replicas, and writes on the first until its disk is full. Then restarts that one.
/// Returns the number of acknowledged keys too.
async fn fill_and_restart(world: &World, replicas: usize) -> (Handles<Store>, u64) {
    let own = world.clone();
    let boot = move |node: Node| {
        let storage = RedbStorage::open_simulated(&own.disk_of(&node), "store").expect("it opens");
        async move { node.add_extension(StoreExtension::new(storage).replicas_at_least(replicas)).await }
    };
    let stores = world.cluster_of(replicas, boot).await.1;
    world.run_for(secs(5)).await;
    world.now_goes_wrong().disk(0, DiskFault::Full);
    world.run_for(secs(1)).await;
    let mut count = 0;
    while keyspace(&stores, 0).put(count, VALUE, Consistency::All).await.is_ok() {
        count += 1;
    }
    assert!(count > 0, "nothing is tested");
    world.shut_down(0).await;
    world.start(0).await;
    world.run_for(secs(5)).await;
    (stores, count)
}

fn keyspace(stores: &Handles<Store>, host: u32) -> Keyspace {
    stores.get(host).expect("it runs").keyspace("k").expect("a name")
}

#[test]
fn a_replica_on_a_full_disk_starts_and_exports() {
    for replicas in [1, 3] {
        check(0..1, move |world| async move {
            let (stores, count) = fill_and_restart(&world, replicas).await;
            let store = stores.get(0).expect("it runs");
            assert_eq!(store.export(Vec::new()).await.expect("exported"), count);
        });
    }
}

#[test]
fn a_replica_on_a_full_disk_is_read_while_its_peers_write() {
    check(0..1, |world| async move {
        let log = Log::infos();
        let (stores, count) = fill_and_restart(&world, 3).await;
        let own = keyspace(&stores, 0);
        for key in count..count + 20 {
            keyspace(&stores, 1).put(key, VALUE, Consistency::Quorum).await.expect("two of three");
            world.run_for(secs(1)).await;
            let found = own.get_many(0..count, Consistency::Quorum).await.expect("read");
            assert!(found.iter().all(|value| value.as_deref() == Some(VALUE)));
        }
        let node = world.node(0).expect("it runs");
        assert_eq!(node.health(), Health::Failed);
        let reason = &node.readiness().unmet[0].reason;
        assert!(reason.contains("disk is full"), "{reason}");
        let warnings = log.take("the storage ");
        assert_eq!(warnings.len(), 2, "one for each start, and no recovery: {warnings:?}");
    });
}

#[test]
fn a_store_that_waits_for_room_releases_its_file_at_once() {
    check(0..1, |world| async move {
        let (stores, count) = fill_and_restart(&world, 1).await;
        keyspace(&stores, 0).put(count, VALUE, Consistency::All).await.expect_err("it is full");
        world.run_for(secs(20)).await;
        let began = world.now();
        stores.get(0).expect("it runs").close().await;
        assert!(world.now() < began + secs(1));
        RedbStorage::open_simulated(&world.disk(0), "store").expect("it is free");
    });
}
