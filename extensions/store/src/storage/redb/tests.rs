//! `RedbStorage` under the storage suite, with invalid files, and on disks that fail at any point.

mod limited_disk;
mod limits;

use std::assert_matches;
use std::future::Future;
use std::pin::Pin;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;
use std::{fs, io};

use chinwag_journal::{File, Medium, Memory, Permissions};
use futures_lite::future::{block_on, poll_fn, poll_once};
use redb::{Database, TableDefinition};
use tempfile::TempDir;

use super::*;
use crate::storage::suite;

const CACHE: usize = 1 << 20;

/// A factory of storage files with the given head.
struct Files(TempDir, Head);

impl suite::Factory for Files {
    type Storage = RedbStorage;

    async fn open(&mut self, name: &str) -> RedbStorage {
        RedbStorage::open_on_thread(self.0.path().join(name), CACHE, self.1)
            .await
            .expect("it opens")
    }
}

#[test]
#[ignore = "slow"]
fn it_passes_the_suite() {
    for head in [Head::random(SEGMENT_LEN), Head::SIMULATED] {
        block_on(suite::run(&mut Files(directory(), head)));
    }
}

#[test]
fn a_file_belongs_to_one_storage_at_a_time() {
    let directory = directory();
    let path = directory.path().join("store");
    let first = block_on(RedbStorage::open(&path)).expect("a new file");
    assert_eq!(first.path(), path);
    let second = block_on(RedbStorage::open(&path)).expect_err("it is open");
    assert_matches!(second, RedbError::InUse);
    drop(first);
    block_on(RedbStorage::open(&path)).expect("closed when its storage is dropped");
    assert_eq!(
        fs::read_dir(directory.path()).expect("listed").count(),
        1,
        "nothing else is left there"
    );
}

#[test]
fn what_is_no_store_is_refused_and_left_alone() {
    let directory = directory();
    let path = directory.path().join("file");
    for text in ["not a database".repeat(1_000), "x".to_owned()] {
        fs::write(&path, &text).expect("written");
        let error = block_on(RedbStorage::open(&path)).expect_err("no database");
        assert_matches!(error, RedbError::NotAStore);
        assert_eq!(fs::read_to_string(&path).expect("read"), text);
    }
    fs::remove_file(&path).expect("removed");

    let others: TableDefinition<'_, u64, u64> = TableDefinition::new("others");
    let database = Database::create(&path).expect("a database of another program");
    let writes = database.begin_write().expect("begun");
    writes.open_table(others).expect("opened").insert(1, 2).expect("inserted");
    writes.commit().expect("committed");
    let unclosed = fs::read(&path).expect("read");
    drop(database);
    for bytes in [Vec::new(), unclosed, fs::read(&path).expect("read")] {
        fs::write(&path, &bytes).expect("written");
        let error = block_on(RedbStorage::open(&path)).expect_err("another program's");
        assert_matches!(error, RedbError::NotAStore);
        assert!(fs::read(&path).expect("read") == bytes, "the file was changed");
    }
    let database = Database::open(&path).expect("still that of the other program");
    let reads = redb::ReadableDatabase::begin_read(&database).expect("begun");
    assert_eq!(reads.list_tables().expect("listed").count(), 1);

    let missing = block_on(RedbStorage::open(directory.path().join("none").join("file")))
        .expect_err("no directory");
    assert_matches!(&missing, RedbError::Io(error) if error.kind() == io::ErrorKind::NotFound,
        "{missing:?}");
}

#[test]
fn a_later_format_is_refused_by_its_number() {
    let directory = directory();
    let path = directory.path().join("file");
    create_plain(&path);
    let database = Database::open(&path).expect("a database");
    let writes = database.begin_write().expect("begun");
    let head: TableDefinition<'_, &str, u64> = TableDefinition::new("chinwag-store");
    writes.open_table(head).expect("opened").insert("format", 7).expect("inserted");
    writes.commit().expect("committed");
    drop(database);
    let error = block_on(RedbStorage::open(&path)).expect_err("a later one");
    assert_matches!(error, RedbError::Format { found: 7, known: layout::FORMAT });
    assert_eq!(error.to_string(), "the file has format 7, and this program knows format 1");
}

#[test]
fn another_format_of_redb_is_refused_as_that() {
    let directory = directory();
    let path = directory.path().join("file");
    create_plain(&path);
    let mut bytes = fs::read(&path).expect("read");
    for format in [2, 4] {
        // The first byte of each of the two commit slots.
        bytes[64] = format;
        bytes[192] = format;
        fs::write(&path, &bytes).expect("written");
        let error = block_on(RedbStorage::open(&path)).expect_err("another format");
        assert_matches!(error, RedbError::RedbFormat { found } if found == format);
    }
}

#[test]
fn a_damaged_last_commit_is_an_error_after_a_crash() {
    let head = Head::SIMULATED;
    let directory = directory();
    let path = directory.path().join("file");
    let crashed = directory.path().join("crashed");
    let storage =
        block_on(RedbStorage::open_on_thread(path.clone(), CACHE, head)).expect("a new file");
    let last = b"the last acknowledged value";
    for (key, value) in [(1, &b"an earlier value"[..]), (2, last)] {
        block_on(storage.merge("k", vec![(Key::from(key), document(1, value))])).expect("merged");
    }
    let mut bytes = fs::read(&path).expect("read");
    fs::write(&crashed, &bytes).expect("written");
    let whole = block_on(RedbStorage::open(&crashed)).expect("it is recovered");
    assert_eq!(block_on(whole.scan("k", None, 9)).expect("read").len(), 2);
    drop(whole);
    let at = bytes.windows(last.len()).position(|it| it == last).expect("it is in the file");
    bytes[at] ^= 1;
    fs::write(&crashed, &bytes).expect("written");
    let error = block_on(RedbStorage::open(&crashed)).expect_err("a write would be lost");
    assert_matches!(error, RedbError::Corrupt(_));
}

/// Tries 100 bit flips and 100 truncations. Each file must open with all its documents, or fail
/// with an error.
#[test]
#[ignore = "slow"]
fn a_damaged_file_is_an_error_and_never_a_panic_or_another_answer() {
    [true, false].into_iter().for_each(damage_anywhere);
}

fn damage_anywhere(has_journal: bool) {
    let head = Head::SIMULATED;
    let directory = directory();
    let path = directory.path().join("file");
    let storage =
        block_on(RedbStorage::open_on_thread(path.clone(), CACHE, head)).expect("a new file");
    let all: Vec<_> = (0..60_u64)
        .map(|key| (Key::from(key), document(key + 1, &key.to_le_bytes().repeat(90))))
        .collect();
    block_on(storage.merge("k", all.clone())).expect("merged");
    drop(storage);
    let mut whole = fs::read(&path).expect("read");
    if !has_journal {
        // The batch was too long for a record, so redb has it.
        whole.drain(..usize::try_from(head.database_offset()).expect("it is short"));
    }
    let mut chance = chance();
    let mut refused = 0;
    let mut unhurt = 0;
    for case in 0..200 {
        let mut bytes = whole.clone();
        let at = usize::try_from(chance() % whole.len() as u64).expect("a length");
        // Half of the bit flips hit the first 4 KiB, which hold the header.
        let at = if case % 4 == 0 { at % 4_096 } else { at };
        if case % 2 == 0 {
            bytes[at] ^= 1 << (case / 2 % 8);
        } else {
            bytes.truncate(at);
        }
        fs::write(&path, &bytes).expect("written");
        match block_on(RedbStorage::open_with(&path, CACHE)) {
            Ok(storage) if bytes.is_empty() => drop(storage),
            Ok(storage) => {
                let keys: Vec<Key> = all.iter().map(|(key, _)| key.clone()).collect();
                let read = block_on(storage.get("k", &keys)).expect("what opens can be read");
                let expected: Vec<_> =
                    all.iter().map(|(_, document)| Some(document.clone())).collect();
                assert_eq!(read, expected, "case {case}");
                unhurt += 1;
            }
            Err(error) => {
                assert!(!error.to_string().is_empty());
                refused += 1;
            }
        }
    }
    assert!(refused > 50 && unhurt > 0, "{refused} refused, {unhurt} unhurt");
}

/// A disk in memory that outlives its storage, and fails when it is asked to.
#[derive(Clone, Debug)]
struct Disk(Arc<DiskState>);

#[derive(Debug)]
struct DiskState {
    bytes: Memory,
    /// The capacity in bytes.
    room: AtomicU64,
    /// The number of changes that succeed before the disk fails.
    good: AtomicU64,
    syncs: AtomicU64,
    /// Bytes that were written.
    written: AtomicU64,
    /// Held by a test that keeps the disk busy.
    busy: Mutex<()>,
}

impl Disk {
    fn new() -> Self {
        let room = AtomicU64::new(u64::MAX);
        let good = AtomicU64::new(u64::MAX);
        Self(Arc::new(DiskState {
            bytes: Memory::default(),
            room,
            good,
            syncs: AtomicU64::new(0),
            written: AtomicU64::new(0),
            busy: Mutex::default(),
        }))
    }

    fn open(&self) -> Result<RedbStorage, RedbError> {
        if self.len()? == 0 {
            initialize(self.clone(), Head::random(64 << 10))?;
        }
        let database = open_database(Medium::threaded(self.clone()), CACHE)?;
        RedbStorage::start(database, PathBuf::new(), Pacing::none())
    }

    fn change(&self) -> io::Result<()> {
        let took =
            self.0.good.try_update(Ordering::SeqCst, Ordering::SeqCst, |good| good.checked_sub(1));
        if took.is_err() { Err(io::Error::other("the disk is gone")) } else { Ok(()) }
    }

    /// Ends all faults of the disk.
    fn heal(&self) {
        self.0.good.store(u64::MAX, Ordering::SeqCst);
        self.0.room.store(u64::MAX, Ordering::SeqCst);
    }
}

impl File for Disk {
    fn len(&self) -> io::Result<u64> {
        self.0.bytes.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.0.bytes.read(offset, out)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.change()?;
        if len > self.0.room.load(Ordering::SeqCst) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.0.bytes.set_len(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.change()?;
        drop(self.0.busy.lock().expect("no test panics with it"));
        self.0.syncs.fetch_add(1, Ordering::SeqCst);
        self.0.bytes.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.change()?;
        self.0.written.fetch_add(data.len() as u64, Ordering::SeqCst);
        self.0.bytes.write(offset, data)
    }
}

#[test]
fn the_creation_of_a_file_reports_an_error_in_any_of_its_changes() {
    let create = |good| {
        let disk = Disk::new();
        disk.0.good.store(good, Ordering::SeqCst);
        let created = initialize(disk.clone(), Head::random(4 << 10));
        created.map(|()| good - disk.0.good.load(Ordering::SeqCst))
    };
    let changes = create(u64::MAX).expect("created");
    for good in 0..changes {
        assert!(create(good).is_err(), "after {good} of {changes} changes");
    }
}

#[test]
fn a_full_disk_is_an_error_and_all_that_was_acknowledged_is_there_afterwards() {
    let disk = Disk::new();
    let storage = disk.open().expect("a new disk");
    disk.0.room.store(4 << 20, Ordering::SeqCst);
    let value = vec![7; 100_000];
    let mut acknowledged = 0_u64;
    let error = loop {
        match block_on(storage.merge("k", vec![(Key::from(acknowledged), document(1, &value))])) {
            Ok(()) => acknowledged += 1,
            Err(error) => break error,
        }
        assert!(acknowledged < 1_000, "the disk gets full");
    };
    assert_matches!(&error, RedbError::Io(error) if error.kind() == io::ErrorKind::StorageFull,
        "{error:?}");
    assert!(acknowledged > 5, "{acknowledged}");
    let after =
        block_on(storage.merge("k", vec![(Key::from(0), document(2, b""))])).expect_err("still");
    assert_matches!(after, RedbError::Failed);
    let entries = block_on(storage.scan("k", None, 1_000)).expect("documents stay readable");
    assert_eq!(entries.len() as u64, acknowledged);
    let mark = block_on(storage.load_mark("any")).expect_err("programs reopen after this error");
    assert_matches!(mark, RedbError::Failed);
    drop(storage);

    disk.heal();
    let storage = disk.open().expect("there is room again");
    let entries = block_on(storage.scan("k", None, 1_000)).expect("read");
    assert!(entries.len() as u64 >= acknowledged, "{} of {acknowledged}", entries.len());
    block_on(storage.merge("k", vec![(Key::from(0), document(2, b""))])).expect("well again");
}

/// Writes ten batches to the same five keys, on a disk that fails after each possible number of
/// changes. Acknowledged batches must survive, and no batch may be stored in part.
#[test]
#[ignore = "slow"]
fn a_disk_that_goes_away_at_any_moment_loses_nothing_acknowledged_and_tears_nothing() {
    let keys: Vec<Key> = (0..5_u64).map(Key::from).collect();
    let mut was_cut = 0;
    for good in 0.. {
        // Create the file before the fault, because a real file gets its name only when it is
        // complete.
        let disk = Disk::new();
        drop(disk.open().expect("a new disk"));
        disk.0.good.store(good, Ordering::SeqCst);
        let mut acknowledged = 0;
        let mut attempted = 0;
        if let Ok(storage) = disk.open() {
            for batch in 1..=10_u64 {
                attempted = batch;
                let documents =
                    keys.iter().map(|key| (key.clone(), document(batch, &batch.to_le_bytes())));
                if block_on(storage.merge("k", documents.collect())).is_err() {
                    was_cut += 1;
                    break;
                }
                acknowledged = batch;
            }
        }
        disk.heal();
        let storage = disk.open().unwrap_or_else(|error| panic!("after {good} changes: {error}"));
        let read = block_on(storage.get("k", &keys)).expect("read");
        let stamps: Vec<u64> = read
            .iter()
            .map(|document| document.as_ref().map_or(0, |document| document.version.stamp.get()))
            .collect();
        assert!(
            stamps.windows(2).all(|pair| pair[0] == pair[1]),
            "torn after {good} changes: {stamps:?}"
        );
        assert!(
            (acknowledged..=attempted).contains(&stamps[0]),
            "{acknowledged} acknowledged, {stamps:?}"
        );
        if acknowledged == 10 {
            break;
        }
    }
    assert!(was_cut > 20, "cut in {was_cut} places");
}

/// PROTOCOL.md §6.4.6: batches in the order of keys, as a joining replica stores them.
#[test]
fn a_copy_in_the_order_of_keys_writes_little() {
    let disk = Disk::new();
    let storage = disk.open().expect("a new disk");
    for batch in 0..3_u64 {
        let before = disk.0.written.load(Ordering::SeqCst);
        let keys = batch * 1_024..(batch + 1) * 1_024;
        let documents = keys.map(|key| (Key::from(key), document(1, &[7; 100])));
        block_on(storage.merge("k", documents.collect())).expect("merged");
        let each = (disk.0.written.load(Ordering::SeqCst) - before) / 1_024;
        assert!((100..1_000).contains(&each), "{each} bytes for a value of 100");
    }
}

/// Writes that queue up while the disk is busy share one transaction.
#[test]
fn many_writers_share_syncs() {
    let disk = Disk::new();
    let storage = disk.open().expect("a new disk");
    let before = disk.0.syncs.load(Ordering::SeqCst);
    block_on(storage.merge("k", vec![(Key::from(1_000), document(1, b"alone"))])).expect("merged");
    let alone = disk.0.syncs.load(Ordering::SeqCst) - before;
    assert!(alone >= 1, "a write is synced before it is acknowledged");
    let before = disk.0.syncs.load(Ordering::SeqCst);
    let busy = disk.0.busy.lock().expect("no test panics with it");
    let merges = (0..200_u64)
        .map(|key| storage.merge("k", vec![(Key::from(key), document(1, b"together"))]));
    let mut merges = Box::pin(all(merges.collect()));
    assert!(block_on(poll_once(&mut merges)).is_none(), "acknowledged before it is synced");
    drop(busy);
    for merged in block_on(merges) {
        merged.expect("merged");
    }
    let together = disk.0.syncs.load(Ordering::SeqCst) - before;
    assert!(together <= 3 * alone, "{together} syncs for 200 writes, {alone} for one");
    assert_eq!(block_on(storage.scan("k", None, 1_000)).expect("read").len(), 201);
}

/// The keys lie in both segments of the journal and in redb, and are changed in each of them.
#[test]
#[ignore = "slow"]
fn it_reads_as_a_storage_in_memory_across_checkpoints_and_starts() {
    async fn step(storage: &impl Storage, seed: u64) -> String {
        let mut rng = chinwag::protocol::rng::Rng::new(seed);
        let name = ["a", "b"][rng.index(2)];
        let keys = Vec::from_iter((0..rng.index(6)).map(|_| Key::from(rng.below_u64(12))));
        let found = storage.scan(name, keys.first(), rng.index(14)).await.expect("read");
        let written = match rng.index(5) {
            0 => storage.save_mark(name, seed.to_string().into()).await,
            1 => {
                let entries = Vec::from_iter(found.iter().map(|it| (it.key.clone(), it.version)));
                storage.purge(name, &entries).await
            }
            _ => {
                let documents = keys.iter().map(|key| {
                    let mut document = document(seed + rng.below_u64(30), &vec![7; rng.index(400)]);
                    if rng.index(4) == 0 {
                        document.value = None;
                    }
                    (key.clone(), document)
                });
                storage.merge(name, documents.collect()).await
            }
        };
        written.expect("written");
        let documents = storage.get(name, &keys).await.expect("read");
        let page = storage.get(name, &Vec::from_iter((0..12).map(Key::from))).await.expect("read");
        let names = storage.keyspaces().await.expect("read");
        let mark = storage.load_mark(name).await.expect("read");
        format!("{found:?} {documents:?} {page:?} {names:?} {mark:?}")
    }

    let disk = Disk::new();
    initialize(disk.clone(), Head::random(4 << 10)).expect("created");
    let model = crate::MemoryStorage::new();
    for first in (0..1_500).step_by(50) {
        let database = open_database(Medium::inline(disk.clone()), CACHE).expect("opened");
        let storage =
            RedbStorage::without_threads(database, PathBuf::new(), Pacing::none()).expect("opened");
        for seed in first..first + 50 {
            assert_eq!(block_on(step(&storage, seed)), block_on(step(&model, seed)), "{seed}");
        }
    }
}

/// The file has documents in redb and in both segments of the journal, and a record of each kind.
#[test]
fn the_golden_file_is_read_whole_and_its_journal_is_written_alike() {
    let disk = Disk::new();
    initialize(disk.clone(), Head::SIMULATED).expect("created");
    let database = open_database(Medium::inline(disk.clone()), CACHE).expect("opened");
    let storage =
        RedbStorage::without_threads(database, PathBuf::new(), Pacing::none()).expect("opened");
    let keys = Vec::from_iter((0..13).map(Key::from));
    let mut documents = Vec::from_iter((0..13).map(|n| document(u64::from(n) + 5, &[n; 1_000])));
    documents[12].value = None;
    for pair in keys.iter().cloned().zip(documents.clone()) {
        block_on(storage.merge("k", vec![pair])).expect("merged");
    }
    block_on(storage.purge("k", &[(keys[0].clone(), documents.remove(0).version)]))
        .expect("purged");
    block_on(storage.save_mark("name", "value".into())).expect("saved");
    drop(storage);

    let golden =
        concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/upgrade/golden/journal/store.redb");
    let golden = fs::read(golden).expect("golden");
    let mut journal = vec![0; Head::SIMULATED.database_offset().try_into().expect("it is short")];
    disk.read(0, &mut journal).expect("read");
    assert!(golden.starts_with(&journal));
    disk.set_len(golden.len() as u64).and_then(|()| disk.write(0, &golden)).expect("written");
    let storage = disk.open().expect("it opens");
    assert!(block_on(storage.get("k", &keys)).expect("read").into_iter().flatten().eq(documents));
    assert_eq!(block_on(storage.load_mark("name")).expect("read"), Some("value".into()));
}

/// Polls all `futures` concurrently, and returns their outputs in order.
async fn all<F: Future>(futures: Vec<F>) -> Vec<F::Output> {
    let mut futures: Vec<Pin<Box<F>>> = futures.into_iter().map(Box::pin).collect();
    let mut outputs: Vec<Option<F::Output>> = futures.iter().map(|_| None).collect();
    poll_fn(|cx| {
        for (future, output) in futures.iter_mut().zip(&mut outputs) {
            if output.is_none()
                && let Poll::Ready(ready) = future.as_mut().poll(cx)
            {
                *output = Some(ready);
            }
        }
        if outputs.iter().all(Option::is_some) { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
    outputs.into_iter().map(|output| output.expect("all are ready")).collect()
}

/// Makes a store in an empty file.
fn initialize(file: impl File, head: Head) -> Result<(), RedbError> {
    chinwag_journal::initialize(Arc::new(file), Some(head), &layout::fill)
        .map_err(RedbError::of_file)
}

/// Creates an empty store that has no journal, so that redb alone can change it.
fn create_plain(path: &Path) {
    chinwag_journal::create(&RealDisk, path, Permissions::Usual, None, &layout::fill)
        .expect("created");
}

fn open_database(medium: Medium, cache_len: usize) -> Result<recent::Database, RedbError> {
    recent::Database::open_medium(medium, layout::with_cache(cache_len)).map_err(RedbError::of_file)
}

fn directory() -> TempDir {
    tempfile::tempdir().expect("there is room for files")
}

fn document(stamp: u64, value: &[u8]) -> Document {
    let version = Version { stamp: chinwag::Timestamp::from_raw(stamp), node: 1.into() };
    Document { version, value: Some(Bytes::copy_from_slice(value)) }
}

/// Returns a xorshift generator with a fixed seed.
fn chance() -> impl FnMut() -> u64 {
    let mut state = 0x9e37_79b9_7f4a_7c15_u64;
    move || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state
    }
}

/// So a page takes one read even after a restart, when the store knows no lengths.
#[test]
fn a_partial_read_is_limited_by_bytes_and_not_by_keys() {
    use crate::storage::any::AnyStorage;

    let directory = directory();
    let file = block_on(RedbStorage::open(directory.path().join("store"))).expect("a new file");
    let shared = Arc::new(crate::MemoryStorage::new());
    let storages: [&dyn AnyStorage; 2] = [&Arc::new(file), &Arc::new(shared)];

    let version = Version { stamp: chinwag::Timestamp::from_raw(1), node: 1.into() };
    let document = Document { version, value: Some(vec![7; 10].into()) };
    let keys = Vec::from_iter((0..500).map(Key::from));
    for storage in storages {
        let documents = keys.iter().map(|key| (key.clone(), document.clone())).collect();
        block_on(storage.merge("k".to_owned(), documents)).expect("written");

        for (len_max, count) in [(1, 1), (995, 100), (1 << 20, 500)] {
            let found = block_on(storage.get_some("k".to_owned(), keys.clone(), len_max));
            assert_eq!(found.expect("read"), vec![Some(document.clone()); count]);
        }
    }
}
