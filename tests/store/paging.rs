//! The work of listings, watches and exports, counted in reads of the storage.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};
use std::sync::{Arc, Mutex};

use chinwag::Bytes;
use chinwag::Consistency::None as Local;
use chinwag_sim::{World, check, millis, secs};
use chinwag_store::limits::{BATCH_MAX, VALUE_LEN_MAX};
use chinwag_store::{Key, Keyspace, MemoryStorage, Storage, Store, StoreExtension, Watcher};
use chinwag_tests::hooked::{Call, Hooked, Hooks};
use futures_lite::future::{or, zip};

use crate::cluster::{Stores, open_disk, quick};
use crate::whole_pages::WholePages;

/// Hooks that record the reads.
#[derive(Clone, Default)]
struct Reads {
    /// The number of keys of each `get`, and 0 for each `scan`.
    log: Arc<Mutex<Vec<usize>>>,
    /// While this is locked, a merge takes effect but does not return.
    merges: Arc<tokio::sync::Mutex<()>>,
}

impl Reads {
    /// Returns the reads since the last call.
    fn take(&self) -> Vec<usize> {
        std::mem::take(&mut self.log.lock().expect("whole"))
    }
}

impl Hooks for Reads {
    type Error = !;
    /// Whether the call is a merge.
    type State = bool;

    async fn before(&self, call: Call<'_>) -> Result<bool, !> {
        match call {
            Call::Get(keys) => self.log.lock().expect("whole").push(keys.len()),
            Call::Scan => self.log.lock().expect("whole").push(0),
            _ => {}
        }
        Ok(matches!(call, Call::Merge(_)))
    }

    async fn after(&self, is_merge: bool) -> Result<(), !> {
        if is_merge {
            drop(self.merges.lock().await);
        }
        Ok(())
    }
}

/// Starts a replica whose storage has only the default `get_some`.
async fn start(
    world: &World,
    configure: fn(StoreExtension) -> StoreExtension,
) -> (Store, Keyspace, Reads) {
    start_on(world, |storage| storage, configure).await
}

async fn start_on<S: Storage>(
    world: &World,
    wrap: fn(Hooked<Reads>) -> S,
    configure: fn(StoreExtension) -> StoreExtension,
) -> (Store, Keyspace, Reads) {
    let reads = Reads::default();
    let hooks = reads.clone();
    let open = move |_: &_| wrap(Hooked { below: MemoryStorage::new(), hooks: hooks.clone() });
    let store = Stores::start(world, 1, open, configure).await.at(0).expect("started");
    let keyspace = store.keyspace("k").expect("a name");
    (store, keyspace, reads)
}

async fn fill(keyspace: &Keyspace, keys: Range<u64>, value: &'static str) {
    for batch in Vec::from_iter(keys).chunks(BATCH_MAX) {
        keyspace.put_many(batch.iter().map(|key| (*key, value)), Local).await.expect("local");
    }
}

/// Returns the keys of all pages of `scan`.
async fn scan_all(keyspace: &Keyspace) -> Vec<u64> {
    let mut keys = Vec::new();
    let mut from = Bound::Unbounded;
    loop {
        let page = keyspace.scan((from, Bound::Unbounded), BATCH_MAX).await.expect("read");
        keys.extend(page.items.iter().filter_map(|(key, _)| key.as_u64()));
        let Some(next) = page.next else { return keys };
        from = Bound::Excluded(next);
    }
}

async fn next(watcher: &mut Watcher) -> (u64, Option<Bytes>) {
    let update = watcher.next().await.expect("read");
    (update.key.as_u64().expect("a number"), update.value)
}

#[test]
fn a_listing_reads_no_tombstone() {
    check(0..1, |world| async move {
        let (_, outbox, reads) = start(&world, |extension| extension).await;
        for first in [0, 1_000, 2_000, 3_010, 4_010] {
            outbox.delete_many(first..first + 1_000_u64, Local).await.expect("local");
        }
        fill(&outbox, 3_000..3_010, "x").await;
        reads.take();

        for range in [Key::prefix_range(""), Key::prefix_range([0; 6])] {
            assert_eq!(outbox.scan(range.clone(), 100).await.expect("read").items.len(), 10);
            assert_eq!(reads.take(), [10]);

            assert_eq!(outbox.keys(range, 100).await.expect("read").items.len(), 10);
            assert_eq!(outbox.len().await.expect("read"), 10);
            assert_eq!(reads.take(), [0; 0]);
        }
    });
}

#[test]
fn a_scan_and_an_export_read_whole_pages() {
    check(0..1, |world| async move {
        let (store, keyspace, reads) = start_on(&world, WholePages, |extension| extension).await;
        fill(&keyspace, 0..2_100, "x").await;
        reads.take();

        assert_eq!(scan_all(&keyspace).await, Vec::from_iter(0..2_100));
        assert_eq!(reads.take(), [16, 1_008, 1_024, 52], "the first read finds the storage quick");

        assert_eq!(store.export(Vec::new()).await.expect("exported"), 2_100);
        assert_eq!(reads.take(), [1_024, 1_024, 52]);
    });
}

#[test]
fn a_watcher_reads_documents_and_changes_in_pages() {
    check(0..1, |world| async move {
        let (_, keyspace, reads) = start_on(&world, WholePages, |extension| extension).await;
        fill(&keyspace, 0..3_000, "old").await;
        reads.take();

        let mut watcher = keyspace.watch("");
        assert_eq!(watcher.load().await.expect("read").len(), 3_000);
        let count = reads.take().len();
        assert!(count <= 12, "{count} reads");

        fill(&keyspace, 0..3_000, "new").await;
        for key in 0..3_000 {
            assert_eq!(next(&mut watcher).await, (key, Some("new".into())));
        }
        let count = reads.take().len();
        assert!(count <= 12, "{count} reads");
    });
}

#[test]
fn a_storage_without_its_own_get_some_is_asked_for_16_keys_at_most() {
    check(0..1, |world| async move {
        let (store, keyspace, reads) = start(&world, |extension| extension).await;
        fill(&keyspace, 0..500, "x").await;
        reads.take();

        assert_eq!(scan_all(&keyspace).await, Vec::from_iter(0..500));
        assert_eq!(store.export(Vec::new()).await.expect("exported"), 500);
        assert_eq!(keyspace.watch("").load().await.expect("read").len(), 500);
        assert_eq!(reads.take().into_iter().max(), Some(16));
    });
}

#[test]
fn long_values_after_short_ones_are_read_few_at_a_time() {
    check(0..1, |world| async move {
        let (_, keyspace, reads) = start(&world, |extension| extension).await;
        fill(&keyspace, 0..100, "x").await;
        let long = Bytes::from(vec![7; VALUE_LEN_MAX]);
        for key in 100..140_u64 {
            keyspace.put(key, long.clone(), Local).await.expect("local");
        }
        reads.take();

        assert_eq!(scan_all(&keyspace).await, Vec::from_iter(0..140));
        assert!(reads.take().iter().all(|keys| *keys <= 16));

        assert_eq!(keyspace.watch("").load().await.expect("read").len(), 140);
        let log = reads.take();
        assert!(log.iter().all(|keys| *keys <= 16), "{log:?}");
        assert!(log.ends_with(&[1; 30]), "a watcher reads no long value ahead: {log:?}");
    });
}

#[test]
fn a_watcher_rereads_a_key_that_changes_after_its_page() {
    check(0..1, |world| async move {
        let (store, keyspace, _) = start(&world, quick).await;
        fill(&keyspace, 0..30, "old").await;
        let mut watcher = keyspace.watch("");
        for key in 0..20 {
            assert_eq!(next(&mut watcher).await, (key, Some("old".into())));
        }

        keyspace.put(21, "new", Local).await.expect("local");
        keyspace.delete(23, Local).await.expect("local");
        world.run_for(secs(10)).await;
        assert_eq!(store.stats().purged, 1);

        for key in 20..30 {
            let value = match key {
                21 => Some("new".into()),
                23 => None,
                _ => Some("old".into()),
            };
            assert_eq!(next(&mut watcher).await, (key, value));
        }
    });
}

/// A listing never lacks what an earlier read has shown.
#[test]
fn a_listing_shows_a_write_that_the_storage_has_yet_to_confirm() {
    check(0..1, |world| async move {
        let (_, keyspace, reads) = start(&world, |extension| extension).await;
        fill(&keyspace, 2..6, "x").await;

        let held = reads.merges.lock().await;
        let put = async {
            fill(&keyspace, 1..3, "y").await;
        };
        let look = async {
            world.run_for(millis(100)).await;
            assert_eq!(keyspace.get(1, Local).await.expect("read"), Some("y".into()));
            assert_eq!(scan_all(&keyspace).await, [1, 2, 3, 4, 5]);
            assert_eq!(keyspace.keys(.., 2).await.expect("read").items, [1, 2].map(Key::from));
            drop(held);
        };
        zip(put, look).await;

        let held = reads.merges.lock().await;
        let look = async {
            world.run_for(millis(100)).await;
            assert_eq!(keyspace.get(1, Local).await.expect("read"), None);
            assert_eq!(keyspace.keys(.., 2).await.expect("read").items, [4, 5].map(Key::from));
            drop(held);
        };
        zip(keyspace.delete_many(1..4_u64, Local), look).await.0.expect("local");
    });
}

/// Batches are written, deleted and purged while the watcher reads its pages.
#[test]
fn a_slow_mirror_is_never_behind_a_finished_write() {
    check(0..3, |world| async move {
        let open = |node: &_| open_disk(MemoryStorage::new(), node);
        let store = Stores::start(&world, 1, open, quick).await.at(0).expect("started");
        let keyspace = store.keyspace("k").expect("a name");
        // The round of the last finished write of each key.
        let finished = Mutex::new(BTreeMap::new());
        let mut mirror = BTreeMap::new();
        let mut watcher = keyspace.watch("");

        let write = async {
            for round in 0..100_u8 {
                let first = u64::from(world.choose(100));
                let keys = first..first + 20;
                let written = if world.choose(2) == 0 {
                    keyspace.delete_many(keys.clone(), Local).await
                } else {
                    keyspace.put_many(keys.clone().map(|key| (key, vec![round])), Local).await
                };
                written.expect("local");
                finished.lock().expect("whole").extend(keys.map(|key| (key, round)));
                world.run_for(millis(world.choose(100).into())).await;
            }
            world.run_for(secs(5)).await;
        };
        let follow = async {
            loop {
                let due = finished.lock().expect("whole").clone();
                let (key, value) = next(&mut watcher).await;
                mirror.remove(&key);
                if let Some(value) = value {
                    assert!(value.first() >= due.get(&key), "key {key} is outdated");
                    mirror.insert(key, value);
                }
                world.run_for(millis(world.choose(20).into())).await;
            }
        };
        or(write, follow).await;

        let held = keyspace.scan(.., BATCH_MAX).await.expect("read").items.into_iter();
        let held = held.filter_map(|(key, document)| Some((key.as_u64()?, document.value?)));
        assert_eq!(mirror, held.collect());
    });
}
