//! Replicas with redb files on simulated disks, under random faults, disk faults and power cuts
//! during commits.

mod under_chaos;

use std::assert_matches;
use std::collections::BTreeMap;
use std::io::Write as _;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex};

use chinwag::{Consistency, Node, NodeId};
use chinwag_sim::fault::{DiskFault, HostFault};
use chinwag_sim::{Handles, World, check, millis, secs};
use chinwag_store::{Key, RedbError, RedbStorage, Storage, Store, StoreExtension, Version};

const HOSTS: u32 = 3;
const KEYS: u32 = 8;
/// The duration of the writes and faults, in seconds.
const TIME: u64 = 12;
const FILE: &str = "data/store.redb";

/// For each replica and key, the newest version that the replica has acknowledged.
type Promises = Arc<Mutex<BTreeMap<(NodeId, u64), Version>>>;

/// Opens the file, and checks its acknowledged writes before other replicas can repair it.
async fn open(world: &World, node: &Node, promises: &Promises) -> Result<RedbStorage, RedbError> {
    let storage = RedbStorage::open_simulated(&world.disk_of(node), FILE)?;
    for key in 0..u64::from(KEYS) {
        let found = storage.get("k", &[Key::from(key)]).await?.remove(0).map(|it| it.version);
        let promised = promises.lock().expect("whole").get(&(node.id(), key)).copied();
        assert!(found >= promised, "key {key} is {found:?} after {promised:?} was acknowledged");
    }
    Ok(storage)
}

/// Opens the store, and retries until the disk works. Any other error of the file fails the test.
async fn boot(world: World, node: Node, promises: Promises) -> Result<Store, RedbError> {
    loop {
        match open(&world, &node, &promises).await {
            Ok(storage) => {
                let extension = StoreExtension::new(storage).replicas_at_least(1).timeout(secs(1));
                if let Ok(store) = node.add_extension(extension.exchange_interval(secs(2))).await {
                    return Ok(store);
                }
            }
            Err(RedbError::Io(_) | RedbError::Failed | RedbError::InUse) => {}
            Err(error) => return Err(error),
        }
        node.sleep(secs(1)).await;
    }
}

async fn cluster(world: &World, promises: &Promises) -> Handles<Store> {
    let (own, promises) = (world.clone(), promises.clone());
    let boot = move |node| boot(own.clone(), node, promises.clone());
    let stores = world.cluster_of(HOSTS as usize, boot).await.1;
    world.run_for(secs(5)).await;
    stores
}

/// Begins a write on a host, if its store runs.
fn write(world: &World, stores: &Handles<Store>, host: u32, promises: &Promises) {
    let (Some(node), Some(store)) = (world.node(host), stores.get(host)) else { return };
    write_on(world, &node, store, promises);
}

fn write_on(world: &World, node: &Node, store: Store, promises: &Promises) {
    let (key, promises) = (u64::from(world.choose(KEYS)), promises.clone());
    // Some values span pages, and make the file grow.
    let value = vec![7; [10, 1_000, 20_000][world.choose(3) as usize]];
    node.spawn(async move {
        let keyspace = store.keyspace("k").expect("a name");
        let Ok(written) = keyspace.put(key, value, Consistency::Quorum).await else { return };
        for replica in written.replicas {
            let mut promises = promises.lock().expect("whole");
            let promised = promises.entry((replica, key)).or_insert(written.version);
            *promised = written.version.max(*promised);
        }
    });
}

/// Schedules three faults of single hosts, and a final power cut of all hosts during a write.
fn hosts_go_wrong(world: &World) {
    let faults = [
        HostFault::Kill,
        HostFault::PowerOffInWrite,
        HostFault::PowerOffInWrite,
        HostFault::Disk(DiskFault::Full),
        HostFault::Disk(DiskFault::Failing),
        HostFault::Disk(DiskFault::FailingSyncs),
        HostFault::Disk(DiskFault::Slow(millis(5))),
    ];
    for _ in 0..3 {
        let at = world.now() + millis(world.choose(10_000).into());
        let fault = faults[world.choose(7) as usize];
        world.at(at).lasting(secs(1)).host_fault(world.choose(HOSTS), fault);
    }
    for host in 0..HOSTS {
        world.at(world.now() + secs(TIME - 1)).lasting(secs(2)).power_off_in_write(host);
    }
}

#[test]
#[ignore = "slow"]
fn a_file_holds_what_its_replica_has_acknowledged_whatever_befalls_its_host() {
    check(0..3, |world| async move {
        let promises = Promises::default();
        let stores = cluster(&world, &promises).await;
        write(&world, &stores, 0, &promises);
        world.run_for(secs(1)).await;
        assert!(!promises.lock().expect("whole").is_empty(), "nothing is tested");
        world.swarm(secs(TIME));
        hosts_go_wrong(&world);
        for turn in 0..u32::try_from(TIME * 5).expect("few") {
            write(&world, &stores, turn % HOSTS, &promises);
            world.run_for(millis(200)).await;
        }
        world.calm().lasts(secs(1)).await;
        // A storage whose disk has failed has to be opened again. That checks each file, too.
        for host in 0..HOSTS {
            let node = world.restart(host).await;
            // Add host 0's current address as a seed. The random faults may have moved every node
            // away from the port that the original seeds name.
            let first = world.node(0).expect("it has restarted").advertised_addr();
            node.add_seed(first.to_string()).expect("it runs");
        }
        world.calm().converges_within(secs(200)).await;
        world.run_for(secs(40)).await;
        let promised = promises.lock().expect("whole").clone();
        for host in 0..HOSTS {
            let keyspace = stores.get(host).expect("it has opened").keyspace("k").expect("a name");
            for (&(_, key), &version) in &promised {
                let mut found = keyspace.documents([key], Consistency::None).await.expect("read");
                let found = found.remove(0).map(|it| it.version);
                assert!(found >= Some(version), "host {host} has not caught up on key {key}");
            }
        }
    });
}

#[test]
#[ignore = "slow"]
fn a_file_that_has_gone_back_is_noticed() {
    let story = |world: World| async move {
        let promises = Promises::default();
        let stores = cluster(&world, &promises).await;
        let before = world.disk(0).read(FILE).expect("it is there");
        let again = RedbStorage::open_simulated(&world.disk(0), FILE);
        assert_matches!(again, Err(RedbError::InUse));
        write(&world, &stores, 0, &promises);
        world.run_for(secs(1)).await;
        world.shut_down(0).await;
        world.disk(0).write(FILE, before).expect("written");
        world.start(0).await;
        world.run_for(secs(1)).await;
    };
    let failed = catch_unwind(AssertUnwindSafe(|| check(0..1, story))).expect_err("it fails");
    let text = failed.downcast_ref::<String>().expect("a text");
    assert!(text.contains("was acknowledged"), "{text}");
}

/// The store creates its tables in a database that has none. After a commit with one phase, redb
/// would adopt the next commit even if its sync has failed.
#[test]
#[ignore = "slow"]
fn the_first_commits_survive_a_failed_sync_a_start_and_a_power_cut() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("empty.redb");
    drop(redb::Database::create(&path).expect("created"));
    let empty = &std::fs::read(path).expect("read");

    check(0..40, |world| async move {
        world.cluster(1, chinwag_tests::reports::nothing).await;
        let disk = world.disk(0);
        let mut file = disk.create("store").expect("created");
        file.write_all(empty).and_then(|()| file.sync_all()).expect("saved");
        drop(file);

        let storage = RedbStorage::open_simulated(&disk, "store").expect("it opens");
        world.now_goes_wrong().lasting(secs(2)).disk(0, DiskFault::FailingSyncs);
        world.run_for(secs(1)).await;
        while storage.save_mark("mark", vec![7; 20_000].into()).await.is_ok() {}
        drop(storage);
        world.run_for(secs(2)).await;

        let restarted = RedbStorage::open_simulated(&disk, "store").expect("it opens again");
        world.now_goes_wrong().lasting(secs(1)).power_off(0);
        world.run_for(secs(2)).await;
        drop(restarted);
        RedbStorage::open_simulated(&world.disk(0), "store").expect("the file is damaged");
    });
}
