//! Tests that the store's resource use stays bounded.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use chinwag::{Consistency, Node};
use chinwag_sim::{check, secs};
use chinwag_store::MemoryStorage;
use chinwag_store::limits::{TAKEN_LEN_MAX, VALUE_LEN_MAX};

use crate::cluster::{Disks, Stores, UnderWay, id, open_disk, quick};

/// PROTOCOL.md §6.5.3: one purge round removes all tombstones that are old enough, however many.
#[test]
#[ignore = "slow"]
fn deletes_do_not_pile_up() {
    check(0..2, |world| async move {
        let stores = Stores::start(
            &world,
            3,
            |_| MemoryStorage::new(),
            |extension| quick(extension).purge_interval(secs(20)),
        )
        .await;
        let keyspace = stores.at(0).expect("started").keyspace("k").expect("a name");
        for part in 0..3_u64 {
            let keys = part * 1_000..(part + 1) * 1_000;
            keyspace.delete_many(keys, Consistency::All).await.expect("all are there");
        }
        world.run_for(secs(25)).await;
        for at in 0..3 {
            let stats = stores.at(at).expect("started").stats();
            // Before all replicas have purged, an exchange may restore a few tombstones. They stay
            // until the next round.
            assert!(stats.purged >= 2_900 && stats.tombstones < 100, "{stats:?}");
        }
    });
}

/// PROTOCOL.md §6.6: a replica whose storage stalls holds a bounded amount of its peers' writes.
#[test]
#[ignore = "slow"]
fn a_storage_that_stalls_piles_up_nothing() {
    check(0..1, |world| async move {
        let (disks, under_way) = (Disks::default(), Arc::new(UnderWay::default()));
        let seen = under_way.clone();
        let open = move |node: &Node| {
            let mut disk = open_disk(disks.of(node.id()), node);
            if node.id() == id(1) {
                disk.hooks.under_way = seen.clone();
                disk.hooks.stalls.store(3_600_000, Relaxed);
            }
            disk
        };
        let stores = Stores::start(&world, 2, open, quick).await;
        let keyspace = stores.at(0).expect("started").keyspace("k").expect("a name");
        let value = chinwag::Bytes::from(vec![7; VALUE_LEN_MAX]);
        for _ in 0..15 {
            let values = (0..3_u64).map(|key| (key, value.clone()));
            keyspace.put_many(values, Consistency::One).await.expect_err("the other one stalls");
        }
        let most = under_way.most.load(Relaxed);
        assert!((1..=TAKEN_LEN_MAX as u64).contains(&most), "{most} bytes");
    });
}

#[test]
fn writes_that_nobody_polls_keep_no_room() {
    check(0..1, |world| async move {
        let stores =
            Stores::start(&world, 1, |node| open_disk(MemoryStorage::new(), node), quick).await;
        let keyspace = stores.at(0).expect("started").keyspace("k").expect("a name");
        let value = chinwag::Bytes::from(vec![7; VALUE_LEN_MAX]);
        let put = |_| Box::pin(keyspace.put(1, value.clone(), Consistency::None));
        put(0).await.expect("the store is ready");
        let mut held: Vec<_> = (0..3 * TAKEN_LEN_MAX / VALUE_LEN_MAX).map(put).collect();
        for put in &mut held {
            let cx = &mut std::task::Context::from_waker(std::task::Waker::noop());
            assert!(put.as_mut().poll(cx).is_pending());
        }
        put(0).await.expect("it gets its turn");
    });
}
