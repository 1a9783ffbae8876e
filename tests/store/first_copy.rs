//! Calls and local reads on a replica that is not ready yet (PROTOCOL.md §6.4.7).

use chinwag::Consistency::{All, None as Local};
use chinwag::{Code, Node, Status, service};
use chinwag_sim::fault::Quality;
use chinwag_sim::{World, check, millis, secs};
use chinwag_store::{Keyspace, MemoryStorage, OpenError, Store, StoreExtension};
use chinwag_tests::log::Log;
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

#[test]
#[ignore = "slow"]
fn calls_are_refused_while_a_replica_makes_its_first_copy() {
    check(0..2, |world| async move {
        let disks = Disks::default();
        let stores = filled(&world, &disks).await;
        disks.lose(id(2));
        let store = restart(&world, &stores).await;
        let node = world.node(2).expect("it runs");
        node.wait_for(|view| view.live() > 1, secs(30)).await.expect("it joins");
        // The replica learns of the voters from the same event. Until then it could be the first.
        world.run_for(millis(1)).await;

        let mut refusals = 0;
        while !store.is_ready() {
            match has_last_key(&node).await {
                Ok(has) => assert!(has, "a call has run before the copy"),
                Err(status) => {
                    assert!(status.code == Code::Unavailable && !status.may_have_run(), "{status}");
                    refusals += 1;
                }
            }
            world.run_for(millis(20)).await;
        }
        assert!(refusals > 20, "{refusals}");
        assert!(has_last_key(&node).await.expect("it is ready"));
    });
}

#[test]
#[ignore = "slow"]
fn the_first_local_read_before_the_end_of_the_first_copy_warns() {
    for read in ["get", "get_many", "scan", "len", "watch", "early watch", "none"] {
        check(0..1, move |world| async move {
            let log = Log::warnings();
            let disks = Disks::default();
            let stores = filled(&world, &disks).await;
            disks.lose(id(2));
            let store = restart(&world, &stores).await;
            if read != "early watch" {
                let node = world.node(2).expect("it runs");
                node.wait_for(|view| view.live() > 1, secs(30)).await.expect("it joins");
                world.run_for(millis(200)).await;
            }

            let keyspace = store.keyspace("k").expect("a name");
            for _ in 0..2 {
                let finds_nothing = match read {
                    "get" => keyspace.get(0, Local).await.expect("read").is_none(),
                    "get_many" => keyspace.get_many([0], Local).await.expect("read") == [None],
                    "scan" => keyspace.scan(.., 1).await.expect("read").items.is_empty(),
                    "len" => keyspace.is_empty(),
                    "none" => true,
                    _ => keyspace.watch("").is_loaded(),
                };
                assert!(finds_nothing, "{read}");
            }

            store.ready().await.expect("it catches up");
            keyspace.get(0, Local).await.expect("read").expect("it was copied");
            assert_eq!(log.take("`Store::ready`").len(), usize::from(read != "none"), "{read}");
        });
    }
}

#[test]
fn an_empty_replica_that_may_not_found_refuses_calls_before_it_meets_a_voter() {
    check(0..1, |world| async move {
        let nodes = world.cluster(1, |_| Ok::<(), std::convert::Infallible>(())).await;
        let extension = StoreExtension::new(MemoryStorage::new()).may_found(false);
        let store = nodes[0].add_extension(extension).await.expect("it opens");
        nodes[0].add_service(Lookup(store.keyspace("k").expect("a name"))).expect("added");

        let status = has_last_key(&nodes[0]).await.expect_err("it lacks the documents");
        assert!(status.code == Code::Unavailable && !status.may_have_run(), "{status}");
    });
}

/// Founders have nothing to copy, so their calls wait for the founding.
#[test]
fn no_call_is_refused_when_all_replicas_start_empty() {
    check(0..3, |world| async move {
        let nodes = world.cluster(3, |_| Ok::<(), std::convert::Infallible>(())).await;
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
        let log = Log::warnings();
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
        assert_eq!(log.take("`Store::ready`"), [""; 0]);
    });
}

#[test]
fn a_restarted_voter_that_is_cut_off_reads_its_file() {
    check(0..1, |world| async move {
        let log = Log::warnings();
        let stores = filled(&world, &Disks::default()).await;
        world.now_goes_wrong().partition([2], [0, 1]);
        let store = restart(&world, &stores).await;
        let node = world.node(2).expect("it runs");
        assert!(has_last_key(&node).await.expect("calls run during the start"));

        world.run_for(secs(10)).await;
        let keyspace = store.keyspace("k").expect("a name");
        assert!(!store.is_ready() && keyspace.get(0, Local).await.expect("read").is_some());
        assert_eq!(log.take("`Store::ready`"), [""; 0]);
    });
}
