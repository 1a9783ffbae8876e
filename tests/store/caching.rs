//! The read cache (PROTOCOL.md §6.1.8). A read of a [`Disk`] takes time, and a hit takes none.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chinwag::{Consistency, Node};
use chinwag_sim::{World, check, millis, secs};
use chinwag_store::{Key, Keyspace, MemoryStorage};
use chinwag_tests::failing::{DiskFault, failing};
use chinwag_tests::hooked::{Call, Hooked, Hooks};
use futures_util::future::join;

use crate::cluster::{Disk, Stores, TINY_CACHE_LEN, open_disk, quick};

fn disk(node: &Node) -> Disk {
    open_disk(MemoryStorage::new(), node)
}

fn keyspace(stores: &Stores, host: usize, name: &str) -> Keyspace {
    stores.at(host).expect("it runs").keyspace(name).expect("a name")
}

/// Checks the local value of `key`, and returns whether it came from the cache.
async fn hits(world: &World, keyspace: &Keyspace, key: u64, expected: Option<&str>) -> bool {
    let began = world.now();
    let found = keyspace.get(key, Consistency::None).await.expect("read");
    assert_eq!(found.as_deref(), expected.map(str::as_bytes), "a read is outdated");
    world.now() == began
}

#[test]
fn a_repeated_read_needs_no_disk_and_sees_every_write() {
    check(0..1, |world| async move {
        let stores = Stores::start(&world, 2, disk, quick).await;
        let own = keyspace(&stores, 0, "k");
        own.put(1, "first", Consistency::All).await.expect("written");
        assert!(!hits(&world, &own, 1, Some("first")).await, "a write adds no key");
        assert!(hits(&world, &own, 1, Some("first")).await);

        for (writer, value) in [(0, "a"), (0, "b"), (1, "c")] {
            keyspace(&stores, writer, "k").put(1, value, Consistency::All).await.expect("written");
            assert!(hits(&world, &own, 1, Some(value)).await);
        }
        assert!(hits(&world, &keyspace(&stores, 0, "other"), 1, None).await);
        let batch = own.get_many([2, 1], Consistency::None).await.expect("read");
        assert_eq!(batch, [None, Some("c".into())]);

        own.delete(1, Consistency::All).await.expect("deleted");
        assert!(hits(&world, &own, 1, None).await);
        world.run_for(secs(10)).await;
        assert_eq!(stores.at(0).expect("it runs").stats().purged, 1);
        assert!(hits(&world, &own, 1, None).await);
    });
}

#[test]
fn the_cache_keeps_to_its_size() {
    check(0..1, |world| async move {
        let own = keyspace(&Stores::start(&world, 1, disk, quick).await, 0, "k");
        let long = "x".repeat(TINY_CACHE_LEN);
        own.put_many((0..20).map(|key| (key, "a")), Consistency::None).await.expect("written");
        own.put(20, long.clone(), Consistency::None).await.expect("written");
        let mut count = 0;
        for key in (0..20).chain((0..20).rev()) {
            count += u32::from(hits(&world, &own, key, Some("a")).await);
            assert!(!hits(&world, &own, 20, Some(&long)).await);
        }
        assert!((1..=3).contains(&count), "{count} hits");
    });
}

#[test]
fn a_write_that_fails_but_takes_effect_is_read() {
    check(0..1, |world| async move {
        let is_failing = Arc::new(AtomicBool::new(false));
        let flag = is_failing.clone();
        let open = move |node: &Node| {
            let flag = flag.clone();
            let fault = move || flag.load(Relaxed).then_some(DiskFault::After);
            failing(disk(node), fault)
        };
        let own = keyspace(&Stores::start(&world, 1, open, |it| it).await, 0, "k");
        own.put(1, "a", Consistency::None).await.expect("written");
        assert!(!hits(&world, &own, 1, Some("a")).await);
        is_failing.store(true, Relaxed);
        own.put(1, "b", Consistency::None).await.expect_err("the disk fails");
        own.get(1, Consistency::None).await.expect_err("the cache does not hide that");
        is_failing.store(false, Relaxed);
        world.run_for(secs(2)).await;
        assert!(!hits(&world, &own, 1, Some("b")).await);

        // A write rebuilds the index, beside which the cache still has the first value.
        own.put(2, "c", Consistency::None).await.expect("written");
        hits(&world, &own, 1, Some("b")).await;
        assert!(hits(&world, &own, 1, Some("b")).await);
    });
}

/// The storage can show such a write to a scan before the index has it.
#[test]
fn a_key_that_is_being_written_is_read_from_the_disk() {
    check(0..1, |world| async move {
        let slow = |node: &Node| {
            let disk = disk(node);
            disk.hooks.stalls.store(100, Relaxed);
            disk
        };
        let own = keyspace(&Stores::start(&world, 1, slow, quick).await, 0, "k");
        own.put(1, "a", Consistency::None).await.expect("written");
        assert!(!hits(&world, &own, 1, Some("a")).await);
        let read = async {
            world.run_for(millis(50)).await;
            assert!(!hits(&world, &own, 1, Some("a")).await);
        };
        let put = own.put(1, "a", Consistency::None);
        join(put, read).await.0.expect("written");
    });
}

const READ_TIME: Duration = Duration::from_millis(100);

/// The keys of each read, over all replicas.
type ReadLog = Arc<Mutex<Vec<Vec<Key>>>>;

/// Hooks with which a read waits for `READ_TIME` before it looks at the storage.
struct SlowReads {
    world: World,
    log: ReadLog,
}

impl Hooks for SlowReads {
    type Error = !;
    type State = ();

    async fn before(&self, call: Call<'_>) -> Result<(), !> {
        if let Call::Get(keys) = call {
            self.log.lock().expect("whole").push(keys.to_vec());
            self.world.run_for(READ_TIME).await;
        }
        Ok(())
    }
}

/// Starts `count` replicas that hold the keys 1 and 2, of which the first replica has read key 1.
async fn with_one_key_cached(world: &World, count: usize) -> (Keyspace, ReadLog) {
    let log = ReadLog::default();
    let open = {
        let world = world.clone();
        let log = log.clone();
        move |_: &Node| {
            let hooks = SlowReads { world: world.clone(), log: log.clone() };
            Hooked { below: MemoryStorage::new(), hooks }
        }
    };
    let own = keyspace(&Stores::start(world, count, open, |it| it).await, 0, "k");
    own.put_many([(1, "old"), (2, "old")], Consistency::All).await.expect("written");
    world.run_for(secs(1)).await;

    // The store learns from its first read that the storage waits, and caches from then on.
    own.get(1, Consistency::None).await.expect("read");
    own.get(1, Consistency::None).await.expect("read");
    log.lock().expect("whole").clear();
    (own, log)
}

#[test]
fn only_the_misses_of_a_batch_reach_the_disk() {
    check(0..1, |world| async move {
        let (own, log) = with_one_key_cached(&world, 1).await;

        let found = own.get_many([1, 2, 3], Consistency::None).await.expect("read");
        assert_eq!(found, [Some("old".into()), Some("old".into()), None]);
        assert_eq!(*log.lock().expect("whole"), [[Key::from(2)]]);
    });
}

#[test]
fn a_partly_cached_read_shows_all_of_a_batch_or_none() {
    check(0..1, |world| async move {
        let (own, _) = with_one_key_cached(&world, 1).await;

        let write = async {
            world.run_for(READ_TIME / 2).await;
            own.put_many([(1, "new"), (2, "new")], Consistency::None).await.expect("written");
        };
        let (found, ()) = join(own.get_many([1, 2], Consistency::None), write).await;
        assert_eq!(found.expect("read"), [Some("new".into()), Some("new".into())]);
    });
}

#[test]
fn a_quorum_read_asks_its_peer_while_the_disk_reads() {
    check(0..1, |world| async move {
        let (own, _) = with_one_key_cached(&world, 3).await;
        world.now_goes_wrong().delay(READ_TIME / 2, Duration::ZERO);
        world.run_for(secs(1)).await;

        let began = world.now();
        let found = own.get(2, Consistency::Quorum).await.expect("read");
        let took = world.now() - began;
        assert_eq!(found, Some("old".into()));
        assert!(READ_TIME <= took && took < READ_TIME * 3 / 2, "{took:?}");
    });
}
