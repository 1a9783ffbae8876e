//! Scenario tests of the store.

use crate::cluster::{Disks, Stores, contents, equal_within, id, open_disk, quick};
use std::assert_matches;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use chinwag::Consistency;
use chinwag_sim::{Finding, check, millis, secs};
use chinwag_store::IsKept;
use chinwag_tests::failing::{DiskFault, failing};
use chinwag_tests::wait::holds_by;

use Consistency::{All, None as Local, One, Quorum};

#[test]
fn what_is_written_is_read_everywhere() {
    check(0..5, |world| async move {
        let disks = Disks::default();
        let opened = disks.clone();
        let stores =
            Stores::start(&world, 3, move |node| open_disk(opened.of(node.id()), node), quick)
                .await;
        let keyspaces: Vec<_> = (0..3)
            .map(|at| stores.at(at).expect("started").keyspace("k").expect("a name"))
            .collect();
        let written = keyspaces[0].put(1, "one", Quorum).await.expect("all are there");
        assert_eq!(
            (written.replicas.len(), written.is_superseded(), written.version.node),
            (2, false, id(0))
        );
        for keyspace in &keyspaces {
            assert_eq!(keyspace.get(1, Quorum).await.expect("read").as_deref(), Some(&b"one"[..]));
        }
        let written =
            keyspaces[1].put_many([(1, "two"), (2, "three")], All).await.expect("all are there");
        assert_eq!(written.replicas[0], id(1), "the local one first");
        assert_eq!(BTreeSet::from_iter(written.replicas), BTreeSet::from([id(0), id(1), id(2)]));
        for keyspace in &keyspaces {
            let values = keyspace.get_many([2, 1, 3], Local).await.expect("read");
            let values: Vec<_> = values.iter().map(|value| value.as_deref()).collect();
            assert_eq!(values, [Some(&b"three"[..]), Some(b"two"), None]);
        }
        keyspaces[2].delete_many([1, 2], One).await.expect("one is there");
        assert_eq!(keyspaces[0].get(2, All).await.expect("read"), None);
        assert!(
            keyspaces[0].documents([1], All).await.expect("read")[0]
                .as_ref()
                .is_some_and(|d| d.is_tombstone())
        );
        equal_within(&world, &disks, &[0, 1, 2], secs(10)).await;
    });
}

#[test]
#[ignore = "slow"]
fn writes_spread_in_the_background() {
    check(0..5, |world| async move {
        let disks = Disks::default();
        let opened = disks.clone();
        let stores =
            Stores::start(&world, 3, move |node| open_disk(opened.of(node.id()), node), quick)
                .await;
        let store = stores.at(0).expect("started");
        let keyspace = store.keyspace("k").expect("a name");
        for key in 0..100_u64 {
            keyspace.put(key, "x", Local).await.expect("local");
        }
        world.run_for(millis(200)).await;
        for at in 0..3 {
            assert_eq!(contents(&disks.of(id(at))).len(), 100);
        }
        assert!(store.stats().spread >= 200 && store.stats().written == 100, "{:?}", store.stats());
    });
}

#[test]
#[ignore = "slow"]
fn a_failed_write_says_what_is_left_of_it() {
    check(0..5, |world| async move {
        let disks = Disks::default();
        let opened = disks.clone();
        let stores =
            Stores::start(&world, 3, move |node| open_disk(opened.of(node.id()), node), quick)
                .await;
        let keyspace = stores.at(0).expect("started").keyspace("k").expect("a name");
        let three =
            keyspace.put(1, "x", Consistency::Three).await.expect_err("there are two others");
        assert_eq!(three.is_kept(), IsKept::No, "{three}");
        assert_eq!(keyspace.get(1, All).await.expect("read"), None);
        // Host 0 writes before it has detected the partition.
        world.now_goes_wrong().lasting(secs(30)).partition([0], [1, 2]);
        world.run_for(millis(10)).await;
        let cut = keyspace.put(1, "kept", Quorum).await.expect_err("cut off");
        assert_eq!(cut.is_kept(), IsKept::Yes, "{cut}");
        let text = cut.to_string();
        assert!(text.contains("1 of 2 replicas answered"), "{text}");
        assert_eq!(keyspace.get(1, Local).await.expect("read").as_deref(), Some(&b"kept"[..]));
        world.run_for(secs(30)).await;
        world.calm().converges_within(secs(60)).await;
        let held = equal_within(&world, &disks, &[0, 1, 2], secs(30)).await;
        assert_eq!(held.len(), 1, "it has spread: {held:?}");
    });
}

/// PROTOCOL.md §6.3.3: the caller cancels a write while the local disk is busy. The write still
/// reaches the other replicas, without waiting for an exchange.
#[test]
fn a_write_that_nobody_waits_for_spreads() {
    check(0..3, |world| async move {
        let (disks, stalls) = (Disks::default(), Arc::new(AtomicU64::new(0)));
        let slow = stalls.clone();
        let open = move |node: &chinwag::Node| {
            let mut disk = open_disk(disks.of(node.id()), node);
            disk.hooks.stalls = slow.clone();
            disk
        };
        let seldom = |extension| quick(extension).exchange_interval(secs(3_600));
        let stores = Stores::start(&world, 3, open, seldom).await;
        world.run_for(secs(5)).await;
        stalls.store(200, Relaxed);
        let keyspace = stores.at(0).expect("started").keyspace("k").expect("a name");
        let impatient = world.node(0).expect("it runs").sleep(millis(50));
        let put = async { drop(keyspace.put(1, "x", Quorum).await) };
        futures_lite::future::or(put, impatient).await;
        assert!(keyspace.is_empty().await.expect("it has a copy"), "the disk is busy");
        world.run_for(secs(2)).await;
        for at in 0..3 {
            assert_eq!(
                stores
                    .at(at)
                    .expect("started")
                    .keyspace("k")
                    .expect("a name")
                    .len()
                    .await
                    .expect("it has a copy"),
                1
            );
        }
        assert_eq!(stores.at(0).expect("started").stats().written, 1, "it is counted, too");
    });
}

/// A replica that was down during a delete does not restore the document, because the others keep
/// the tombstone until it returns.
#[test]
#[ignore = "slow"]
fn a_deleted_key_stays_deleted_when_one_comes_back() {
    check(0..10, |world| async move {
        let disks = Disks::default();
        let opened = disks.clone();
        let stores =
            Stores::start(&world, 3, move |node| open_disk(opened.of(node.id()), node), quick)
                .await;
        let keyspace = stores.at(0).expect("started").keyspace("k").expect("a name");
        keyspace.put(1, "old", All).await.expect("all are there");
        world.now_goes_wrong().lasting(secs(40)).crash(2);
        world.run_for(secs(20)).await;
        keyspace.delete(1, All).await.expect_err("one is away");
        keyspace.delete(1, Quorum).await.expect("of those that are left");
        world.run_for(secs(15)).await;
        assert_eq!(contents(&disks.of(id(0))).len(), 1, "the tombstone waits");
        assert!(stores.at(0).expect("started").stats().purges_failed > 0);
        world.calm().converges_within(secs(60)).await;
        let is_purged = async || (0..3).all(|at| contents(&disks.of(id(at))).is_empty());
        let is_purged = holds_by(&world, world.now() + secs(60), millis(500), is_purged).await;
        assert!(is_purged, "purged in the end: {:?}", stores.at(0).expect("started").stats());
        for at in 0..3 {
            let store = stores.at(at).expect("started");
            let keyspace = store.keyspace("k").expect("a name");
            assert_eq!(keyspace.get(1, Quorum).await.expect("read"), None);
            assert_eq!(store.stats().dropped, 0);
        }
        // A new write of the key must be newer than the purged tombstone.
        keyspace.put(1, "new", Quorum).await.expect("all are there");
        let held = equal_within(&world, &disks, &[0, 1, 2], secs(10)).await;
        assert_eq!(held.len(), 1);
    });
}

/// A replica returns after `forget_after`. It drops the documents that predate the missed purge and
/// that the others lack, keeps the newer ones, and counts the dropped ones in its stats.
#[test]
#[ignore = "slow"]
fn a_forgotten_replica_is_cleansed() {
    check(0..10, |world| async move {
        let disks = Disks::default();
        let opened = disks.clone();
        let stores = Stores::start(
            &world,
            3,
            move |node| open_disk(opened.of(node.id()), node),
            |extension| quick(extension).forget_after(secs(5)),
        )
        .await;
        let keyspace = stores.at(0).expect("started").keyspace("k").expect("a name");
        keyspace.put_many([(1, "deleted"), (2, "stays")], All).await.expect("all are there");
        world.now_goes_wrong().lasting(secs(60)).partition([0, 1], [2]);
        world.run_for(secs(20)).await;
        let away = stores.at(2).expect("started").keyspace("k").expect("a name");
        away.put(3, "before the delete", Local).await.expect("local");
        world.run_for(secs(1)).await;
        keyspace.delete(1, All).await.expect("of those that are left");
        world.run_for(secs(25)).await;
        assert_eq!(contents(&disks.of(id(0))).len(), 1, "purged without the one that is away");
        away.put(4, "after it", Local).await.expect("local");
        world.run_for(secs(20)).await;
        world.calm().converges_within(secs(60)).await;
        let held = equal_within(&world, &disks, &[0, 1, 2], secs(60)).await;
        let keys: Vec<_> = held.keys().map(|(_, key)| key.as_u64().expect("a number")).collect();
        assert_eq!(keys, [2, 4], "{held:?}");
        let stats = stores.at(2).expect("started").stats();
        assert_eq!(stats.dropped, 2, "{stats:?}");
        // From now on, the returned replica takes writes like any other.
        away.delete(2, All).await.expect("all are there");
        equal_within(&world, &disks, &[0, 1, 2], secs(10)).await;
    });
}

/// PROTOCOL.md §6.5.3: while most replicas restart, the remaining one does not purge. Otherwise the
/// majority would not know of the purge, and the two sides would refuse each other for ever.
#[test]
#[ignore = "slow"]
fn nobody_is_forgotten_while_most_restart() {
    check(0..10, |world| async move {
        let disks = Disks::default();
        let opened = disks.clone();
        let stores =
            Stores::start(&world, 3, move |node| open_disk(opened.of(node.id()), node), quick)
                .await;
        let keyspace = stores.at(0).expect("started").keyspace("k").expect("a name");
        keyspace.put_many([(1, "deleted"), (2, "stays")], All).await.expect("all are there");
        keyspace.delete(1, All).await.expect("all are there");
        world.now_goes_wrong().lasting(secs(10)).leave(1);
        world.now_goes_wrong().lasting(secs(10)).leave(2);
        world.run_for(secs(9)).await;
        assert_eq!(stores.at(0).expect("started").stats().purged, 0, "it is alone");
        world.run_for(secs(10)).await;
        keyspace.put(3, "later", All).await.expect("all are back");
        world.run_for(secs(10)).await;
        let held = equal_within(&world, &disks, &[0, 1, 2], secs(10)).await;
        assert_eq!(held.len(), 2, "purged with all: {held:?}");
    });
}

/// PROTOCOL.md §6.8.6: a store that has shrunk to two replicas purges again after a while.
#[test]
#[ignore = "slow"]
fn a_leaver_among_three_holds_back_purges_until_forget_after() {
    check(0..1, |world| async move {
        let disks = Disks::default();
        let open = move |node: &chinwag::Node| open_disk(disks.of(node.id()), node);
        let configure = |extension| quick(extension).forget_after(secs(3_800));
        let store = Stores::start(&world, 3, open, configure).await.at(0).expect("started");
        store.keyspace("k").expect("a name").delete(1, All).await.expect("all are there");
        world.now_goes_wrong().leave(2);
        for (time, purged) in [(1_850, 0), (1_850, 0), (200, 1)] {
            world.run_for(secs(time)).await;
            assert_eq!(store.stats().purged, purged);
        }
    });
}

/// PROTOCOL.md §6.5.3: while some replicas restart, a purge fails because only those with clocks
/// ahead confirm it. However many have confirmed, they must not refuse the returning replicas.
#[test]
#[ignore = "slow"]
fn a_purge_that_fails_keeps_nobody_out() {
    for (count, ahead, away) in [(5, 1, 1), (6, 2, 2), (7, 2, 3), (7, 3, 2), (9, 3, 4)] {
        check(0..2, |world| async move {
            let disks = Disks::default();
            let opened = disks.clone();
            let open = move |node: &chinwag::Node| open_disk(opened.of(node.id()), node);
            let configure = |extension| quick(extension).purge_after(secs(200));
            let all: Vec<usize> = (0..count as usize).collect();
            let stores = Stores::start(&world, all.len(), open, configure).await;
            let keyspace = stores.at(0).expect("started").keyspace("k").expect("a name");
            keyspace.put(1, "deleted", All).await.expect("all are there");
            keyspace.delete(1, All).await.expect("all are there");
            for host in 0..ahead {
                world.now_goes_wrong().clock(host, chinwag_sim::step(secs(205)));
            }
            for host in count - away..count {
                world.now_goes_wrong().lasting(secs(4)).leave(host);
            }
            world.run_for(secs(4)).await;
            let stats = stores.at(0).expect("started").stats();
            assert!(stats.purges_failed > 0 && stats.purged == 0, "{stats:?}");
            world.run_for(secs(40)).await;
            let back = stores.at(all.len() - 1).expect("again").keyspace("k").expect("a name");
            back.put(2, "later", All).await.expect("nobody refuses it");
            equal_within(&world, &disks, &all, secs(10)).await;
        });
    }
}

/// After a restart with an earlier clock, a replica's new writes still supersede its old ones.
#[test]
#[ignore = "slow"]
fn a_clock_that_was_set_back_loses_no_write() {
    check(0..5, |world| async move {
        let disks = Disks::default();
        let opened = disks.clone();
        let stores =
            Stores::start(&world, 3, move |node| open_disk(opened.of(node.id()), node), quick)
                .await;
        let keyspace = stores.at(2).expect("started").keyspace("k").expect("a name");
        let first = keyspace.put(1, "first", All).await.expect("all are there");
        world.now_goes_wrong().clock(2, chinwag_sim::step_back(secs(3_600)));
        world.now_goes_wrong().lasting(secs(2)).crash(2);
        world.run_for(secs(15)).await;
        let keyspace = stores.at(2).expect("again").keyspace("k").expect("a name");
        let second = keyspace.put(1, "second", Quorum).await.expect("all are there");
        assert!(second.version > first.version && !second.is_superseded());
        let other = stores.at(0).expect("started").keyspace("k").expect("a name");
        assert_eq!(other.get(1, All).await.expect("read").as_deref(), Some(&b"second"[..]));
    });
}

/// After a storage error, a write may or may not be on the disk. The store reports that, and reads
/// the disk again before it continues (PROTOCOL.md §6.1.3).
#[test]
#[ignore = "slow"]
fn a_disk_that_fails_is_believed_nothing() {
    for fault in DiskFault::ALL {
        check(0..3, |world| async move {
            if fault == DiskFault::Panics {
                world.tolerate(Finding::Panic);
            }

            let fails = Arc::new(AtomicBool::new(false));
            let disks = Disks::default();
            let (opened, switch) = (disks.clone(), fails.clone());
            let open = move |node: &chinwag::Node| {
                let fails = if node.id() == id(0) { switch.clone() } else { Arc::default() };
                let fault = move || fails.load(Relaxed).then_some(fault);
                failing(open_disk(opened.of(node.id()), node), fault)
            };
            let stores = Stores::start(&world, 3, open, quick).await;
            let store = stores.at(0).expect("started");
            let keyspace = store.keyspace("k").expect("a name");
            keyspace.put(1, "first", All).await.expect("all are there");
            fails.store(true, Relaxed);
            let failed = keyspace.put(1, "second", All).await.expect_err("the disk fails");
            assert_eq!(failed.is_kept(), IsKept::Maybe, "{failed}");
            let other = stores.at(1).expect("started").keyspace("k").expect("a name");
            let refused = other.put(2, "x", All).await.expect_err("one has not kept it");
            assert_eq!(refused.is_kept(), IsKept::Yes, "{refused}");
            assert!(refused.to_string().contains("2 of 3 replicas answered"), "{refused}");
            fails.store(false, Relaxed);
            let third = keyspace.put(1, "third", All).await.expect("the disk is well");
            assert!(!third.is_superseded());
            let held = equal_within(&world, &disks, &[0, 1, 2], secs(20)).await;
            assert_eq!(held.len(), 2);
            assert!(held.values().any(|document| document.version == third.version));
            assert!(store.stats().storage_errors > 0);
            let digests: Vec<_> =
                (0..3).map(|at| stores.at(at).expect("started").digests()).collect();
            assert!(digests[0] == digests[1] && digests[1] == digests[2], "{digests:?}");
        });
    }
}

/// A replica whose clock is decades behind fails its first write with `WriteError::Clock`. It must
/// detect the skew although it rejects its peers' timestamps as future ones (PROTOCOL.md §6.2.5).
#[test]
#[ignore = "slow"]
fn a_clock_that_is_decades_behind_writes_nothing() {
    check(0..3, |world| async move {
        let disks = Disks::default();
        let opened = disks.clone();
        let open = move |node: &chinwag::Node| open_disk(opened.of(node.id()), node);
        let stores = Stores::start(&world, 3, open, quick).await;
        let keyspace = stores.at(0).expect("started").keyspace("k").expect("a name");
        keyspace.put(1, "old", All).await.expect("all are there");
        keyspace.delete(2, All).await.expect("all are there");
        // Wait for the purge of the tombstone, which raises the GC watermark.
        world.run_for(secs(20)).await;
        let behind = chinwag_sim::step_back(secs(30 * 365 * 24 * 3_600));
        world.now_goes_wrong().lasting(secs(60)).clock(2, behind);
        world.now_goes_wrong().lasting(secs(1)).crash(2);
        let store = stores.next(&world, 2).await;
        // The peers first answer the replica's previous run, so wait until it has asked again.
        world.run_for(secs(20)).await;
        let refused = store.keyspace("k").expect("a name").put(1, "lost", Local).await;
        assert_matches!(refused, Err(chinwag_store::WriteError::Clock));
    });
}
