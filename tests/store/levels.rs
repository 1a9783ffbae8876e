//! The replicas that each consistency level counts, and the fallback to other replicas when one
//! fails or is slow (PROTOCOL.md §6.3.8 to §6.3.10).

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use chinwag::extension::NodeExt;
use chinwag::{Consistency, Node};
use chinwag_sim::{World, check, millis, secs};
use chinwag_store::{IsKept, MemoryStorage, StoreExtension, WriteError};
use chinwag_tests::wait::{holds_by, until};

use crate::cluster::{Disks, Stores, id, open_disk, quick};

use Consistency::{All, EachQuorum, LocalQuorum, None as Local, One, Quorum};

async fn three(world: &World) -> Stores {
    let disks = Disks::default();
    Stores::start(world, 3, move |node| open_disk(disks.of(node.id()), node), quick).await
}

/// A replica that restarts behind a partition still counts the others, so it refuses reads and
/// writes that need a majority.
#[test]
#[ignore = "slow"]
fn a_replica_that_starts_again_alone_is_no_quorum() {
    check(0..5, |world| async move {
        let stores = three(&world).await;
        let keyspace = stores.at(0).expect("started").keyspace("k").expect("a name");
        keyspace.put(1, "first", All).await.expect("all are there");
        world.now_goes_wrong().lasting(secs(20)).partition([0], [1, 2]);
        world.now_goes_wrong().lasting(secs(1)).crash(0);
        let keyspace = stores.next(&world, 0).await.keyspace("k").expect("a name");
        for level in [Quorum, LocalQuorum, EachQuorum, All] {
            let refused = keyspace.put(1, "alone", level).await.expect_err("it is alone");
            assert_matches!(refused, WriteError::Select(_), "{refused}");
            assert_eq!(refused.is_kept(), IsKept::No);
            keyspace.get(1, level).await.expect_err("it is alone");
        }
        let held = keyspace.get(1, Local).await.expect("local");
        assert_eq!(held.as_deref(), Some(&b"first"[..]));
        world.calm().converges_within(secs(60)).await;
        keyspace.put(1, "again", All).await.expect("all are there");
    });
}

/// Before the replicas have found each other, levels count the number in `replicas_at_least`.
#[test]
fn the_first_writes_wait_for_the_replicas_that_there_must_be() {
    check(0..5, |world| async move {
        let nodes = world.cluster(3, |_: &Node| Ok::<(), !>(())).await;
        let of_three =
            || StoreExtension::new(MemoryStorage::new()).timeout(secs(2)).replicas_at_least(3);
        let begun = world.now();
        let first = nodes[0].add_extension(of_three()).await.expect("it starts");
        let keyspace = first.keyspace("k").expect("a name");
        let alone = keyspace.put(1, "x", Quorum).await.expect_err("there is no other");
        assert_eq!(alone.is_kept(), IsKept::No, "{alone}");
        assert!(world.now() - begun >= secs(2) && !first.is_ready());
        let second = nodes[1].add_extension(of_three()).await.expect("it starts");
        let written = second.keyspace("k").expect("a name").put(1, "x", Quorum).await;
        assert_eq!(written.expect_err("a new store needs all three").is_kept(), IsKept::No);
        let third = nodes[2].add_extension(of_three()).await.expect("it starts");
        let written = third.keyspace("k").expect("a name").put(1, "y", All).await;
        assert_eq!(written.expect("all").replicas.len(), 3);
    });
}

/// When `ready` returns, the replica holds all writes that were acknowledged while it was down.
#[test]
#[ignore = "slow"]
fn a_replica_is_ready_once_it_has_caught_up() {
    check(0..10, |world| async move {
        let stores = three(&world).await;
        let store = stores.at(0).expect("started");
        store.ready().await.expect("it runs");
        world.now_goes_wrong().lasting(secs(3)).crash(2);
        world.run_for(millis(500)).await;
        let keyspace = store.keyspace("k").expect("a name");
        for part in 0..10_u64 {
            let keys = (part * 100..(part + 1) * 100).map(|key| (key, "while it was away"));
            keyspace.put_many(keys, Quorum).await.expect("two of three");
        }
        let back = stores.next(&world, 2).await;
        assert!(!back.is_ready() && back.stats().documents == 0);
        back.ready().await.expect("it runs");
        assert_eq!(back.keyspace("k").expect("a name").len().await.expect("it has a copy"), 1_000);
    });
}

/// `Store::ready` fails if the node shuts down before the replica is ready.
#[test]
fn nobody_waits_for_a_replica_that_has_ended() {
    check(0..2, |world| async move {
        let nodes = world.cluster(1, |_: &Node| Ok::<(), !>(())).await;
        let extension = StoreExtension::new(MemoryStorage::new()).replicas_at_least(2);
        let store = nodes[0].add_extension(extension).await.expect("it starts");
        drop(nodes);
        world.shut_down(0).await;
        store.ready().await.expect_err("the node has ended");
    });
}

/// One of three replicas crashes during the writes. The other two remain a majority.
#[test]
#[ignore = "slow"]
fn no_write_fails_while_the_level_can_be_met() {
    let slowest = AtomicU64::new(0);
    check(0..20, |world| {
        let slowest = &slowest;
        async move {
            let disks = Disks::default();
            let open = move |node: &Node| {
                // All replicas share a data centre, so that `EachQuorum` tolerates the crash.
                node.set_metadata_entry("dc", "here").expect("there is room");
                open_disk(disks.of(node.id()), node)
            };
            let stores = Stores::start(&world, 3, open, quick).await;
            let keyspace = stores.at(0).expect("started").keyspace("k").expect("a name");
            let dead = 1 + world.choose(2);
            world.at(world.now() + millis(500)).crash(dead);
            // When the store yields, the test resumes only at the simulator's next event. This
            // timer provides an event every 10 ms.
            let node = world.node(0).expect("it runs");
            let runtime = node.runtime();
            node.spawn(async move {
                loop {
                    runtime.sleep(millis(10)).await;
                }
            });
            for (key, level) in (0..60_u64).zip([EachQuorum, Quorum, One].into_iter().cycle()) {
                let begun = world.now();
                let written = keyspace.put(key, "x", level).await;
                let written = written.unwrap_or_else(|why| panic!("{key}: {why}"));
                assert!(written.replicas.len() >= 2);
                keyspace.get(key, level).await.unwrap_or_else(|why| panic!("{key}: {why}"));
                let took = u64::try_from((world.now() - begun).as_millis()).expect("short");
                slowest.fetch_max(took, Relaxed);
                world.run_for(millis(100)).await;
            }
        }
    });
    let slowest = slowest.into_inner();
    println!("a write and a read take {slowest} ms at most");
    assert!(slowest < 300, "{slowest} ms: more than two backup requests and their disks need");
}

#[test]
#[ignore = "slow"]
fn a_slow_replica_gets_the_write_in_the_background() {
    check(0..5, |world| async move {
        let disks = Disks::default();
        let (opened, stalls) = (disks.clone(), Arc::new(AtomicU64::new(0)));
        let slow = stalls.clone();
        let open = move |node: &Node| {
            let mut disk = open_disk(opened.of(node.id()), node);
            if node.id() == id(1) {
                disk.hooks.stalls = slow.clone();
            }
            disk
        };
        let stores = Stores::start(&world, 3, open, quick).await;
        let keyspace = stores.at(0).expect("started").keyspace("k").expect("a name");
        for key in 0..20_u64 {
            keyspace.put(key, "x", Quorum).await.expect("all are there");
        }
        stalls.store(400, Relaxed);
        for key in 20..40_u64 {
            let begun = world.now();
            let written = keyspace.put(key, "x", Quorum).await.expect("two are well");
            assert_eq!(written.replicas, [id(0), id(2)]);
            assert!(world.now() - begun < Duration::from_millis(100), "{:?}", world.now() - begun);
        }
        world.run_for(secs(3)).await;
        assert_eq!(stores.at(1).expect("started").stats().documents, 40);
    });
}

/// PROTOCOL.md §6.4.3: a new replica catches up without waiting for a periodic exchange, even if
/// six join at once.
#[test]
#[ignore = "slow"]
fn replicas_that_join_are_whole_soon() {
    check(0..5, |world| async move {
        let nodes = world.cluster(10, |_: &Node| Ok::<(), !>(())).await;
        let open = async |at: usize| {
            let extension = StoreExtension::new(MemoryStorage::new()).replicas_at_least(1);
            nodes[at].add_extension(extension).await.expect("it starts")
        };
        let (first, _second, _third) = (open(0).await, open(1).await, open(2).await);
        world.run_for(secs(20)).await;
        let keyspace = first.keyspace("k").expect("a name");
        let keys = (0..1_000_u64).map(|key| (key, "a document"));
        keyspace.put_many(keys, All).await.expect("three of three");
        for (joiners, within) in [(3..4, secs(1)), (4..10, secs(2))] {
            let begun = world.now();
            let mut stores = Vec::new();
            for at in joiners {
                stores.push(open(at).await);
            }
            let len = |store: &chinwag_store::Store| store.stats().documents;
            let have_all = async || stores.iter().all(|store| len(store) >= 1_000);
            let have_all = holds_by(&world, begun + within, millis(10), have_all).await;
            let lens: Vec<u64> = stores.iter().map(len).collect();
            assert!(have_all && world.now() - begun <= within, "{lens:?} after {within:?}");
        }
    });
}

/// `All` does not count a replica that has left, not even on a replica that joined after the leave.
#[test]
#[ignore = "slow"]
fn who_has_left_counts_nowhere() {
    check(0..5, |world| async move {
        let nodes = world.cluster(5, |_: &Node| Ok::<(), !>(())).await;
        let open = async |at: usize| {
            let extension = quick(StoreExtension::new(MemoryStorage::new()).replicas_at_least(1));
            nodes[at].add_extension(extension).await.expect("it starts")
        };
        let stores = [open(0).await, open(1).await, open(2).await, open(3).await];
        let keyspace = stores[0].keyspace("k").expect("a name");
        world.run_for(secs(5)).await;
        keyspace.put(1, "x", All).await.expect("all are there");
        nodes[3].leave().await.expect("in good order");
        world.run_for(secs(5)).await;
        keyspace.put(2, "x", All).await.expect("who has left is not waited for");
        let newcomer = open(4).await.keyspace("k").expect("a name");
        for key in 3..30 {
            newcomer.put(key, "x", All).await.expect("nor by one that has never met it");
            world.run_for(millis(500)).await;
        }
    });
}

/// A replica that left and returned counts again, even on a replica that was closed during the
/// return. If it then crashes, levels must not treat it as having left.
#[test]
#[ignore = "slow"]
fn who_left_and_came_back_counts_again() {
    check(0..3, |world| async move {
        let nodes = world.cluster(3, |_: &Node| Ok::<(), !>(())).await;
        let disks = Disks::default();
        let open = async |node: &Node| {
            let extension = quick(StoreExtension::new(disks.of(node.id())).replicas_at_least(1));
            node.add_extension(extension).await.expect("it starts")
        };
        let (first, _second, _third) =
            (open(&nodes[0]).await, open(&nodes[1]).await, open(&nodes[2]).await);
        world.run_for(secs(5)).await;
        first.keyspace("k").expect("a name").put(1, "x", All).await.expect("all are there");
        world.now_goes_wrong().lasting(secs(4)).leave(2);
        world.run_for(secs(3)).await;
        first.close().await;
        world.run_for(secs(5)).await;
        let _third = open(&world.node(2).expect("it is back")).await;
        world.run_for(secs(5)).await;
        let again = open(&nodes[0]).await;
        let keyspace = again.keyspace("k").expect("a name");
        again.ready().await.expect("it runs");
        assert_eq!(keyspace.put(2, "x", All).await.expect("all are there").replicas.len(), 3);
        world.now_goes_wrong().crash(2);
        while again.replicas().len() == 2 {
            world.run_for(millis(100)).await;
        }
        let refused = keyspace.put(3, "x", All).await.expect_err("one is away, and has not left");
        assert_matches!(refused, WriteError::Select(_), "{refused}");
    });
}

/// A node that left and restarts without a store is not an absent replica. If it were, `All` would
/// count it until `forget_after`.
#[test]
#[ignore = "slow"]
fn who_is_back_without_a_store_counts_no_more() {
    check(0..3, |world| async move {
        let nodes = world.cluster(3, |_: &Node| Ok::<(), !>(())).await;
        let mut stores = Vec::new();
        for node in &nodes {
            let extension = quick(StoreExtension::new(MemoryStorage::new()).replicas_at_least(1));
            stores.push(node.add_extension(extension).await.expect("it starts"));
        }
        world.run_for(secs(5)).await;
        let keyspace = stores[0].keyspace("k").expect("a name");
        keyspace.put(1, "x", All).await.expect("all are there");
        world.now_goes_wrong().lasting(secs(3)).leave(2);
        world.run_for(secs(15)).await;
        assert!(world.node(2).is_some() && nodes[0].members().live() == 3, "it is back");
        let written = keyspace.put(2, "x", All).await.expect("of those that have a store");
        assert_eq!(written.replicas, [id(0), id(1)]);
    });
}

/// Starts three replicas with a `forget_after` of 20 s.
async fn three_that_forget(world: &World) -> Stores {
    let disks = Disks::default();
    let open = move |node: &Node| disks.of(node.id());
    Stores::start(world, 3, open, |extension| quick(extension).forget_after(secs(20))).await
}

/// PROTOCOL.md §6.8.6: a restarted replica does not wait again for a peer that was forgotten.
#[test]
#[ignore = "slow"]
fn who_was_forgotten_stays_so_when_others_restart() {
    check(0..3, |world| async move {
        let stores = three_that_forget(&world).await;
        let keyspace = stores.at(0).expect("started").keyspace("k").expect("a name");
        keyspace.put(1, "x", All).await.expect("all are there");
        world.now_goes_wrong().crash(2);
        world.run_for(secs(10)).await;
        keyspace.put(2, "x", All).await.expect_err("one is away");
        world.run_for(secs(25)).await;
        keyspace.put(3, "x", All).await.expect("it is forgotten");
        world.now_goes_wrong().lasting(secs(1)).crash(0);
        let store = stores.next(&world, 0).await;
        store.ready().await.expect("it runs");
        let keyspace = store.keyspace("k").expect("a name");
        let written = keyspace.delete(1, All).await;
        assert_eq!(written.expect("it stays forgotten").replicas, [id(0), id(1)]);
        world.run_for(secs(10)).await;
        assert_eq!(store.stats().tombstones, 0, "it does not hold back purges either");
    });
}

/// PROTOCOL.md §6.3.8: a replica that was forgotten and has come back counts when it dies
/// again.
#[test]
#[ignore = "slow"]
fn who_was_forgotten_and_came_back_counts_again() {
    check(0..3, |world| async move {
        let stores = three_that_forget(&world).await;
        let store = stores.at(0).expect("started");
        let keyspace = store.keyspace("k").expect("a name");
        keyspace.put(1, "x", All).await.expect("all are there");
        world.now_goes_wrong().lasting(secs(40)).crash(2);
        world.run_for(secs(35)).await;
        keyspace.put(2, "x", All).await.expect("it is forgotten");
        let back = stores.next(&world, 2).await;
        back.ready().await.expect("it runs");
        world.run_for(secs(5)).await;
        let written = keyspace.put(3, "x", All).await.expect("all are there");
        assert_eq!(written.replicas.len(), 3);
        world.now_goes_wrong().crash(2);
        while store.replicas().len() == 2 {
            world.run_for(millis(100)).await;
        }
        let refused = keyspace.put(4, "x", All).await.expect_err("it is away");
        assert_matches!(refused, WriteError::Select(_), "{refused}");
    });
}

/// PROTOCOL.md §6.3.8: a member whose metadata announces a store, but which has never sent a store
/// message, counts for `All` only while it is live. It delays no purge after its death. A damaged
/// datagram can create such a member, or revive one that has left.
#[test]
#[ignore = "slow"]
fn who_has_never_spoken_counts_no_more_when_it_has_died() {
    for has_left in [false, true] {
        check(0..3, |world| async move {
            let nodes = world.cluster(4, |_: &Node| Ok::<(), !>(())).await;
            let mut stores = Vec::new();
            for node in &nodes[..if has_left { 4 } else { 3 }] {
                let extension =
                    quick(StoreExtension::new(MemoryStorage::new()).replicas_at_least(1));
                stores.push(node.add_extension(extension).await.expect("it starts"));
            }
            let keyspace = stores[0].keyspace("k").expect("a name");
            stores[0].ready().await.expect("it runs");
            stores.truncate(3);
            let see = async |count: usize| {
                let goal = format!("they see {count} others");
                let do_see = async || stores.iter().all(|store| store.replicas().len() == count);
                until(&world, world.now() + secs(60), millis(100), &goal, do_see).await;
            };
            if has_left {
                see(3).await;
                keyspace.put(1, "x", All).await.expect("all are there");
                world.now_goes_wrong().lasting(secs(3)).leave(3);
                world.run_for(secs(10)).await;
            }
            see(2).await;
            let silent = world.node(3).expect("it runs");
            silent.set_store_entry("2").expect("there is room");
            drop(silent);
            see(3).await;
            world.run_for(secs(3)).await;
            keyspace.delete(1, Quorum).await.expect("it is no voter");
            world.now_goes_wrong().crash(3);
            see(2).await;
            for store in &stores {
                let keyspace = store.keyspace("k").expect("a name");
                keyspace.put(2, "x", All).await.expect("of those that have spoken");
            }
            world.run_for(secs(10)).await;
            assert!(stores.iter().all(|store| store.stats().tombstones == 0));
        });
    }
}

/// A replica that restarts with an empty disk knows of no peers at first. That must not make it
/// ready.
#[test]
#[ignore = "slow"]
fn a_replica_without_its_disk_is_ready_once_it_has_caught_up() {
    check(0..5, |world| async move {
        let disks = Disks::default();
        let opened = disks.clone();
        let open = move |node: &Node| opened.of(node.id());
        // The long timeout lets the replica find its peers, which list its previous run for some
        // seconds.
        let stores =
            Stores::start(&world, 3, open, |extension| quick(extension).timeout(secs(20))).await;
        let keyspace = stores.at(0).expect("started").keyspace("k").expect("a name");
        let keys = (0..1_000_u64).map(|key| (key, "a document"));
        keyspace.put_many(keys, All).await.expect("all are there");
        world.now_goes_wrong().lasting(secs(3)).crash(2);
        world.run_for(millis(500)).await;
        disks.lose(id(2));
        let back = stores.next(&world, 2).await;
        assert!(!back.is_ready());
        back.ready().await.expect("it runs");
        assert_eq!(back.keyspace("k").expect("a name").len().await.expect("it has a copy"), 1_000);
    });
}
