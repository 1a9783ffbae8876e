//! Files on full and throttled disks. `TEST_FULL_SIZE=1` runs these tests at eight times their
//! usual size, and `--nocapture` shows their figures.

use std::ops::Range;
use std::time::Duration;

use chinwag::protocol::rng::Rng;
use chinwag_journal::Head;
use futures_lite::future::block_on;

use super::limited_disk::LimitedDisk;
use super::{all, document};
use crate::model::document::Document;
use crate::model::key::Key;
use crate::storage::Storage;
use crate::storage::redb::{RedbError, RedbStorage, SEGMENT_LEN};

const WRITERS: usize = 64;
const BATCH: usize = 256;

/// Returns the factor by which the numbers of keys, the journal and the disk are reduced.
fn reduction() -> u32 {
    if std::env::var_os("TEST_FULL_SIZE").is_some() { 1 } else { 8 }
}

fn head() -> Head {
    Head::random(SEGMENT_LEN / reduction())
}

fn key(number: u64) -> Key {
    Key::new(format!("key:{number:012}")).expect("a key")
}

fn value(stamp: u64) -> Document {
    document(stamp, &[7; 100])
}

fn tombstone() -> Document {
    Document { value: None, ..document(9, &[]) }
}

/// Stores `document` under each of the numbers, in batches.
fn write(
    storage: &RedbStorage,
    numbers: impl Iterator<Item = u64>,
    document: &Document,
) -> Result<(), RedbError> {
    let documents = Vec::from_iter(numbers.map(|number| (key(number), document.clone())));
    documents.chunks(BATCH).try_for_each(|group| block_on(storage.merge("k", group.to_vec())))
}

/// Stores `document` under the numbers until a write fails. Returns the first one that is left.
fn write_until_full(storage: &RedbStorage, numbers: Range<u64>, document: &Document) -> u64 {
    let fails = |first: &u64| write(storage, (*first..).take(BATCH), document).is_err();
    numbers.step_by(BATCH).find(fails).expect("the disk fills")
}

/// Opens the file and saves a new mark, as the start of a replica does.
fn start(disk: &LimitedDisk, term: u8) -> RedbStorage {
    let storage = disk.open();
    block_on(storage.save_mark("term", vec![term; 300].into())).expect("the replica starts");
    storage
}

#[track_caller]
fn assert_holds(storage: &RedbStorage, numbers: Range<u64>, document: &Document) {
    let found = block_on(storage.get("k", &Vec::from_iter(numbers.map(key)))).expect("read");
    assert!(found.iter().all(|found| found.as_ref() == Some(document)), "a write is lost");
}

/// Fills the disk with keys, and returns their number.
fn fill(disk: &LimitedDisk) -> u64 {
    disk.state().capacity = Some((64 << 20) / reduction() as usize);
    write_until_full(&start(disk, 0), 0..u64::MAX, &value(1))
}

fn free_a_tenth(disk: &LimitedDisk) {
    let used = disk.used();
    disk.state().capacity = Some(used + used / 10);
}

#[test]
#[ignore = "slow"]
fn a_full_disk_is_read_after_a_start_and_takes_deletes_once_a_tenth_is_free() {
    let disk = LimitedDisk::new(head());
    let count = fill(&disk);
    for term in 1..3 {
        assert_holds(&start(&disk, term), 0..count, &value(1));
    }
    free_a_tenth(&disk);
    let storage = start(&disk, 3);
    write(&storage, 0..count, &tombstone()).expect("deleted");
    write(&storage, count..count + count / 4, &value(1)).expect("there is room again");
    assert_holds(&storage, 0..count, &tombstone());
}

#[test]
#[ignore = "slow"]
fn a_full_disk_is_read_while_writes_arrive_and_both_segments_fill() {
    let disk = LimitedDisk::new(head());
    let count = fill(&disk);
    // These keys do not exist, so their tombstones free nothing.
    let mut next = count;
    for term in 1..5 {
        let storage = start(&disk, term);
        next = write_until_full(&storage, next..u64::MAX, &tombstone());
        write(&storage, 0..1, &value(2)).expect_err("the disk is full");
        assert_holds(&storage, 0..count, &value(1));
    }
    disk.state().capacity = None;
    let storage = start(&disk, 5);
    assert_holds(&storage, 0..count, &value(1));
    assert_holds(&storage, count..next, &tombstone());
    write(&storage, 0..1, &value(2)).expect("there is room again");
}

/// Saves the mark of [`start`] again, as a replica does to test its storage.
fn probe(storage: &RedbStorage) -> Result<(), RedbError> {
    block_on(storage.save_mark("term", vec![0; 300].into()))
}

/// Returns a storage that has filled a small disk, and the number of its keys.
fn full_storage(disk: &LimitedDisk) -> (RedbStorage, u64) {
    let used = disk.used();
    disk.state().capacity = Some(used + (256 << 10));
    let storage = start(disk, 0);
    let count = write_until_full(&storage, 0..u64::MAX, &value(1));
    (storage, count)
}

#[test]
#[ignore = "slow"]
fn a_full_storage_recovers_only_once_it_has_room() {
    let disk = LimitedDisk::new(head());
    let (storage, count) = full_storage(&disk);
    disk.state().largest_sync = 0;
    for _ in 0..1_000 {
        assert!(probe(&storage).expect_err("it is full").is_recoverable());
    }
    assert_eq!(disk.state().largest_sync, 0, "it is neither reopened nor written");
    free_a_tenth(&disk);
    assert!(probe(&storage).expect_err("that is too little").is_recoverable());
    assert_holds(&storage, 0..count, &value(1));
    let used = disk.used();
    disk.state().capacity = Some(used + (20 << 20));
    probe(&storage).expect("it recovers");
    write(&storage, count..count + 9, &value(1)).expect("there is room again");
    assert_holds(&disk.after_kill().open(), 0..count + 9, &value(1));
}

#[test]
#[ignore = "slow"]
fn a_storage_that_was_opened_on_a_full_disk_fails_no_put_once_it_has_room() {
    let disk = LimitedDisk::new(head());
    drop(full_storage(&disk));
    let storage = start(&disk, 1);
    disk.state().capacity = None;
    write(&storage, 0..1, &value(2)).expect("there is room again");
}

#[test]
#[ignore = "slow"]
fn a_full_storage_adopts_neither_another_file_nor_an_older_copy() {
    for is_own_copy in [false, true] {
        let disk = LimitedDisk::new(head());
        let other = if is_own_copy { disk.after_kill() } else { LimitedDisk::new(head()) };
        let (storage, _) = full_storage(&disk);
        *disk.state() = other.state().clone();
        let error = probe(&storage).expect_err("its documents are gone");
        assert!(!error.is_recoverable() && error.to_string().contains("overwritten"), "{error}");
        block_on(storage.keyspaces()).expect_err("nothing is read from it");
    }
}

#[test]
#[ignore = "slow"]
fn a_file_grows_little_by_overwrites_and_shrinks_after_a_purge() {
    let count = 300_000 / u64::from(reduction());
    let disk = LimitedDisk::new(head());
    let storage = start(&disk, 0);
    write(&storage, 0..count, &value(1)).expect("written");
    let filled = disk.used();
    // The factor is a prime, so this scatters the keys without repeating one.
    let scattered = (0..count).map(|number| number * 104_729 % count);
    let third = (0..count / 3).zip(scattered).map(|(_, number)| number);
    write(&storage, third, &value(2)).expect("written");
    let overwritten = disk.used();
    write(&storage, 0..count, &tombstone()).expect("deleted");
    let entries = Vec::from_iter((0..count).map(|number| (key(number), tombstone().version)));
    for batch in entries.chunks(1_024) {
        block_on(storage.purge("k", batch)).expect("purged");
    }
    drop(storage);
    let _storage = start(&disk, 1);
    let purged = disk.used();
    println!("{filled} bytes, {overwritten} overwritten, {purged} purged");
    // The parts of a checkpoint are not reduced, so they weigh more in a small file.
    assert!(overwritten < filled + (filled / 2).max(5 << 20), "it grows");
    assert!(purged < filled / 2, "it does not shrink");
}

/// Only the run at full size takes real time. The assertion counts pages.
#[test]
#[ignore = "slow"]
fn no_sync_is_long_on_a_throttled_disk_even_after_a_kill() {
    let count = 1_000_000 / u64::from(reduction());
    let mut disk = LimitedDisk::new(head());
    write(&disk.open(), 0..count, &value(1)).expect("written");
    if reduction() == 1 {
        disk.state().operation_time = Duration::from_secs(1) / 3_000;
    }
    // Each run ends in its third checkpoint.
    let puts = 90_000 / reduction() as usize;
    for (stamp, run) in [(2, "first run"), (3, "after a kill")] {
        let (storage, opening) = block_on(timed(async { disk.open() }));
        disk.state().largest_sync = 0;
        let (slowest, time) = block_on(timed(put_at_random(&storage, count, puts, stamp)));
        disk = disk.after_kill();
        let rate = puts as f64 / time.as_secs_f64();
        let pages = disk.state().largest_sync;
        println!(
            "{run}: opens in {opening:.1?}, {rate:.0} puts a second, the slowest \
                 takes {slowest:.0?}, the largest sync has {pages} pages"
        );
        assert!(pages < 1_500, "{run}: a sync has {pages} pages");
    }
}

/// Lets the writers overwrite `puts` of `count` keys. Returns the time of the slowest put.
async fn put_at_random(storage: &RedbStorage, count: u64, puts: usize, stamp: u64) -> Duration {
    let writer = async |number: u64| {
        let mut rng = Rng::new(stamp << 32 | number);
        let mut slowest = Duration::ZERO;
        for _ in 0..puts / WRITERS {
            let put = storage.merge("k", vec![(key(rng.below_u64(count)), value(stamp))]);
            let (result, time) = timed(put).await;
            result.expect("written");
            slowest = slowest.max(time);
        }
        slowest
    };
    all((0..).take(WRITERS).map(writer).collect()).await.into_iter().max().unwrap_or_default()
}

#[expect(clippy::disallowed_methods, clippy::disallowed_types, reason = "it is only printed")]
async fn timed<T>(work: impl Future<Output = T>) -> (T, Duration) {
    let began = std::time::Instant::now();
    (work.await, began.elapsed())
}

/// Saves a mark once in each simulated second, as a replica does. Returns the time that the storage
/// has taken in `time`, or `None` as soon as it works.
fn probe_for(disk: &LimitedDisk, storage: &RedbStorage, time: Duration) -> Option<Duration> {
    let end = disk.state().now + time;
    let mut busy = Duration::ZERO;
    while disk.state().now < end {
        disk.state().now += Duration::from_secs(1);
        let began = disk.state().now;
        let error = block_on(storage.save_mark("probe", "x".into())).err()?;
        assert!(error.is_recoverable(), "{error}");
        busy += disk.state().now - began;
    }
    Some(busy)
}

#[test]
#[ignore = "slow"]
fn a_disk_that_is_full_only_at_a_sync_is_read_for_a_fifth_of_the_time() {
    let disk = LimitedDisk::new(head());
    let storage = disk.open();
    write(&storage, 0..2_000, &value(1)).expect("there is room");
    drop(storage);

    // Count the reads of an opening, and let them take a second together.
    disk.state().read_time = Duration::from_millis(1);
    let storage = disk.open();
    let reads = u32::try_from(disk.state().now.as_millis()).expect("few");
    let opening = Duration::from_secs(1);
    disk.state().read_time = opening / reads;

    disk.state().is_full_at_sync = true;
    write(&storage, 0..1, &value(2)).expect_err("the disk is full");
    let time = Duration::from_mins(2);
    let busy = probe_for(&disk, &storage, time).expect("the disk is full");
    // The pause after the last reopening may lie beyond `time`. Reopening reads a little more.
    assert!(busy <= time / 5 + 2 * opening, "{busy:?}");

    disk.state().is_full_at_sync = false;
    assert_eq!(probe_for(&disk, &storage, Duration::from_secs(30)), None);
    write(&storage, 0..1, &value(3)).expect("it has recovered");
    assert_eq!(block_on(storage.scan("k", None, 5_000)).expect("read").len(), 2_000);
}
