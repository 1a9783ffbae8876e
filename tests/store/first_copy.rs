//! Calls and local reads on a replica that is not ready yet (PROTOCOL.md §6.4.7).

use std::assert_matches;

use chinwag::Consistency::{All, None as Local, One, Quorum};
use chinwag::extension::{ConditionExt, Grace};
use chinwag::{Code, Node, Status, View, service};
use chinwag_sim::fault::Quality;
use chinwag_sim::{World, check, millis, secs};
use chinwag_store::{Keyspace, MemoryStorage, OpenError, ReadError, Store, StoreExtension};
use chinwag_tests::wait::until;

use crate::cluster::{Disks, id};

const KEYS: u64 = 40;

struct Lookup(Keyspace);

#[service(name = "lookup")]
impl Lookup {
    /// Returns whether the local replica has the last key.
    #[method(name = "has", needs = ["store"])]
    async fn has(&self) -> Result<bool, Status> {
        Ok(self.0.get(KEYS - 1, Local).await?.is_some())
    }

    #[method(name = "note", one_way, needs = ["store"])]
    async fn note(&self, key: View<u64>) -> Result<(), Status> {
        self.0.put(key.to_native(), "noted", Quorum).await?;
        Ok(())
    }
}

async fn open(node: Node, disks: Disks) -> Result<Store, OpenError> {
    let extension = StoreExtension::new(disks.of(node.id())).replicas_at_least(3);
    let store = node.add_extension(extension).await?;
    node.add_service(Lookup(store.keyspace("k").expect("a name"))).expect("added");
    Ok(store)
}

/// Starts three replicas with 400 kB of values, whose copy takes 1.6 s. Returns their handles.
async fn filled(world: &World, disks: &Disks) -> chinwag_sim::Handles<Store> {
    let disks = disks.clone();
    let (nodes, stores) = world.cluster_of(3, move |node| open(node, disks.clone())).await;
    for node in &nodes {
        node.ready(secs(10)).await.expect("the replicas have met");
    }

    let keyspace = stores.get(0).expect("it runs").keyspace("k").expect("a name");
    let values = (0..KEYS).map(|key| (key, vec![7; 10_000]));
    keyspace.put_many(values, All).await.expect("all are there");
    world.now_goes_wrong().links(Quality { bandwidth: Some(250_000), ..Quality::default() });
    stores
}

/// Kills the process on host 2, and waits until its next one has opened its store.
async fn restart(world: &World, stores: &chinwag_sim::Handles<Store>) -> Store {
    world.now_goes_wrong().lasting(secs(1)).kill(2);
    world.run_for(millis(500)).await;
    let has_started = async || stores.get(2).is_some();
    until(world, world.now() + secs(5), millis(1), "it has restarted", has_started).await;
    stores.get(2).expect("it runs")
}

async fn has_last_key(node: &Node) -> Result<bool, Status> {
    Ok(*LookupClient(node.client(node.id())).has().await?)
}

/// Restarts host 2 with an empty disk, and returns its store while it copies.
async fn copying(world: &World) -> (chinwag_sim::Handles<Store>, Store) {
    let disks = Disks::default();
    let stores = filled(world, &disks).await;
    disks.lose(id(2));
    let store = restart(world, &stores).await;
    (stores, store)
}

#[test]
#[ignore = "slow"]
fn a_miss_on_a_new_replica_is_asked_again() {
    for (level, wait) in [(Local, 0), (Local, 300), (One, 0)] {
        check(0..2, move |world| async move {
            let (_stores, store) = copying(&world).await;
            world.run_for(millis(wait)).await;
            let keyspace = store.keyspace("k").expect("a name");
            assert!(!store.is_ready());

            let single =
                futures_util::future::join_all([0, 1, KEYS].map(|key| keyspace.get(key, level)));
            let batch = keyspace.get_many([KEYS, KEYS - 1], level);
            let (single, batch) = futures_util::future::join(single, batch).await;
            let single = single.into_iter().map(|value| value.expect("a quorum answers"));
            let values = single.chain(batch.expect("a quorum answers"));
            let are_found = Vec::from_iter(values.map(|value| value.is_some()));
            assert_eq!(are_found, [true, true, false, false, true], "{level:?}");
        });
    }
}

#[test]
#[ignore = "slow"]
fn a_listing_on_a_new_replica_waits_for_the_copy() {
    for listing in ["keys", "scan", "len", "load"] {
        check(0..1, move |world| async move {
            let (_stores, store) = copying(&world).await;
            let keyspace = store.keyspace("k").expect("a name");
            let count = match listing {
                "keys" => keyspace.keys(.., 100).await.expect("copied").items.len(),
                "scan" => keyspace.scan(.., 100).await.expect("copied").items.len(),
                "len" => keyspace.len().await.expect("copied"),
                _ => keyspace.watch("").load().await.expect("copied").len(),
            };
            assert_eq!(count as u64, KEYS, "{listing}");
        });
    }
}

#[test]
fn a_store_that_is_added_to_a_running_member_refuses_its_first_call() {
    check(0..2, |world| async move {
        let nodes = world.cluster(4, chinwag_tests::reports::nothing).await;
        let disks = Disks::default();
        for node in &nodes[..3] {
            open(node.clone(), disks.clone()).await.expect("it opens");
        }
        world.run_for(secs(10)).await;

        let store = open(nodes[3].clone(), disks).await.expect("it opens");
        let refused = nodes[3].check_need("store").expect_err("it has no copy");
        assert!(refused.code == Code::Unavailable && !refused.may_have_run(), "{refused}");

        store.ready().await.expect("it catches up");
        has_last_key(&nodes[3]).await.expect("it is ready");
    });
}

#[test]
#[ignore = "slow"]
fn no_event_is_lost_while_a_replica_makes_its_first_copy() {
    check(0..2, |world| async move {
        let (stores, store) = copying(&world).await;
        let node = world.node(2).expect("it runs");
        node.wait_for(|view| view.live() > 1, secs(30)).await.expect("it joins");

        let client = LookupClient(node.client(node.id()));
        let events = 1_000..1_100;
        for key in events.clone() {
            client.note(&key).await.expect("it is queued");
            world.run_for(millis(10)).await;
        }
        assert!(!store.is_ready(), "the events have come during the copy");

        world.run_for(secs(10)).await;
        let keyspace = stores.get(0).expect("it runs").keyspace("k").expect("a name");
        let noted = keyspace.get_many(events, Quorum).await.expect("all run");
        assert_eq!(noted.iter().flatten().count(), 100);
    });
}

#[test]
fn a_condition_that_has_failed_during_the_copy_refuses_events() {
    check(0..1, |world| async move {
        let nodes = world.cluster(2, chinwag_tests::reports::nothing).await;
        let extension = StoreExtension::new(MemoryStorage::new()).replicas_at_least(1);
        let store = nodes[0].add_extension(extension).await.expect("opened");

        // This condition stands for that of a copying replica.
        let condition = nodes[1].condition("store");
        condition.set_grace(Grace::OneWay);
        nodes[1].add_service(Lookup(store.keyspace("k").expect("a name"))).expect("added");

        let mut client = LookupClient(nodes[0].client(2).sender());
        client.note(&1).await.expect("it is queued");
        client.0.flush().await.expect("it is admitted");

        condition.set_failed("the disk is full");
        client.note(&2).await.expect("it is queued");
        client.0.flush().await.expect_err("it is refused");
    });
}

#[test]
#[ignore = "slow"]
fn without_a_quorum_a_new_replica_invents_no_answer() {
    for may_found in [true, false] {
        check(0..1, move |world| async move {
            let nodes = world.cluster(1, chinwag_tests::reports::nothing).await;
            let extension = StoreExtension::new(MemoryStorage::new()).replicas_at_least(3);
            let store =
                nodes[0].add_extension(extension.may_found(may_found)).await.expect("opened");
            let keyspace = store.keyspace("k").expect("a name");
            nodes[0].add_service(Lookup(keyspace.clone())).expect("added");

            // One that may not found the store has a copy to make, so it refuses the call.
            let failed = has_last_key(&nodes[0]).await.expect_err("no quorum answers");
            let reason = if may_found { "not enough replicas" } else { "not ready yet" };
            assert!(failed.message.contains(reason), "{failed}");

            let began = world.now();
            let error = keyspace.keys(.., 1).await.expect_err("it has no copy");
            assert!(error.to_string().contains("`Store::ready`"), "{error}");
            assert!((secs(5)..millis(5_100)).contains(&(world.now() - began)));
            let is_empty = keyspace.is_empty().await;
            assert_matches!(is_empty, Err(ReadError::NotCopied));
            keyspace.watch("").load().await.expect_err("it has no copy");

            let refused = has_last_key(&nodes[0]).await.expect_err("5 s have passed");
            assert!(refused.code == Code::Unavailable && !refused.may_have_run(), "{refused}");
        });
    }
}

/// Founders have nothing to copy, so their calls wait for the founding.
#[test]
fn no_call_is_refused_when_all_replicas_start_empty() {
    check(0..3, |world| async move {
        let nodes = world.cluster(3, |_| Ok::<(), !>(())).await;
        let disks = Disks::default();
        let serve = async |node: &Node| {
            let store = open(node.clone(), disks.clone()).await.expect("it opens");
            while !store.is_ready() {
                has_last_key(node).await.expect("the call runs");
                node.sleep(millis(2)).await;
            }
        };
        futures_util::future::join_all(nodes.iter().map(serve)).await;
    });
}

#[test]
fn the_first_of_three_replicas_reads_its_own_writes() {
    check(0..2, |world| async move {
        world.spare_hosts(2);
        let disks = Disks::default();
        let (nodes, stores) = world.cluster_of(1, move |node| open(node, disks.clone())).await;
        let keyspace = stores.get(0).expect("it runs").keyspace("k").expect("a name");
        keyspace.put(KEYS - 1, "x", Local).await.expect("it needs no other replica");
        assert!(has_last_key(&nodes[0]).await.expect("calls run during the start"));

        world.run_for(secs(10)).await;
        assert!(keyspace.get(KEYS - 1, Local).await.expect("read").is_some());
        for host in [1, 2] {
            world.start(host).await;
        }
        nodes[0].ready(secs(20)).await.expect("the others have come");
    });
}

#[test]
fn a_restarted_voter_that_is_cut_off_reads_its_file() {
    check(0..1, |world| async move {
        let stores = filled(&world, &Disks::default()).await;
        world.now_goes_wrong().partition([2], [0, 1]);
        let store = restart(&world, &stores).await;
        let node = world.node(2).expect("it runs");
        assert!(has_last_key(&node).await.expect("calls run during the start"));

        world.run_for(secs(10)).await;
        let keyspace = store.keyspace("k").expect("a name");
        assert!(!store.is_ready() && keyspace.get(0, Local).await.expect("read").is_some());
        assert_eq!(keyspace.get(KEYS, Local).await.expect("a miss needs no quorum"), None);
        assert_eq!(keyspace.keys(.., 100).await.expect("it has a copy").items.len() as u64, KEYS);
    });
}

#[test]
#[ignore = "slow"]
fn a_new_replica_lists_its_keyspaces_only_when_it_has_them_all() {
    check(0..1, |world| async move {
        let disks = Disks::default();
        let stores = filled(&world, &disks).await;
        for name in 1..10 {
            let keyspace = stores.get(0).expect("it runs").keyspace(&name.to_string());
            keyspace.expect("a name").put(1, "x", All).await.expect("all are there");
        }

        world.now_goes_wrong().kill(2);
        world.run_for(secs(1)).await;
        disks.lose(id(2));
        stores.start(2).await;

        let names = stores.get(2).expect("it runs").keyspaces().await.expect("it has its copy");
        assert_eq!(names.len(), 10, "{names:?}");
    });
}
