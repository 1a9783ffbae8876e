//! Tests of `RedbLog` without a Raft group.

use std::assert_matches;
use std::fs;

use chinwag::Node;
use chinwag_openraft::bridge::{Machine, Proposal};
use chinwag_openraft::{LogFault, RedbLog};
use chinwag_sim::fault::DiskFault;
use chinwag_sim::{check, millis, secs};
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, RaftLogStorage, RaftLogStorageExt};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::testing::log_id;
use openraft::type_config::alias::EntryOf;
use openraft::{RaftLogReader, StorageError};

use crate::bare::Types;
use crate::group::FILE;
use crate::machine::{Map, put};

fn entry(term: u64, index: u64, len: usize) -> EntryOf<Types> {
    EntryOf::<Types>::new_normal(
        log_id::<Types>(term, 1, index),
        Proposal(put("a", &"x".repeat(len))),
    )
}

/// Returns the term and the index of each entry.
async fn ids(log: &mut RedbLog) -> Vec<(u64, u64)> {
    let entries = RaftLogReader::<Types>::try_get_log_entries(log, ..).await.expect("read");
    entries.iter().map(|entry| (entry.log_id.leader_id.term, entry.index())).collect()
}

struct InFiles;

impl StoreBuilder<Types, RedbLog, Machine<Map>, tempfile::TempDir> for InFiles {
    async fn build(
        &self,
    ) -> Result<(tempfile::TempDir, RedbLog, Machine<Map>), StorageError<Types>> {
        let folder = tempfile::tempdir().expect("a folder");
        let log = RedbLog::open(folder.path().join("log")).await.expect("it opens");
        Ok((folder, log.clone(), Machine::new(Map::default(), log)))
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn it_passes_the_tests_that_openraft_has_for_a_storage() {
    let node = chinwag_tokio::Node::builder(1, ([127, 0, 0, 1], 0).into()).start().await;
    let node = node.expect("starts");
    node.runtime().scope(Suite::test_all(InFiles)).await.expect("it passes");
}

#[tokio::test]
async fn entries_are_read_from_the_file_and_from_memory_alike() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut log = RedbLog::open(folder.path().join("log")).await.expect("it opens");
    // The entries are so large that only the last three stay in memory.
    let entries = (0..6).map(|index| entry(1, index, 300_000));
    RaftLogStorageExt::<Types>::blocking_append(&mut log, entries).await.expect("saved");
    assert!(ids(&mut log).await.into_iter().eq((0..6).map(|index| (1, index))));
    let at = |index| log_id::<Types>(1, 1, index);
    RaftLogStorage::<Types>::truncate_after(&mut log, Some(at(1))).await.expect("truncated");
    RaftLogStorage::<Types>::purge(&mut log, at(0)).await.expect("purged");
    log.append([entry(2, 2, 1)], IOFlushed::<Types>::noop()).await.expect("queued");
    assert_eq!(ids(&mut log).await, [(1, 1), (2, 2)]);
    RaftLogStorage::<Types>::save_committed(&mut log, Some(at(1))).await.expect("noted");
    log.close().await.expect("closed");

    let mut log = RedbLog::open(folder.path().join("log")).await.expect("it opens again");
    assert_eq!(ids(&mut log).await, [(1, 1), (2, 2)]);
    assert_eq!(RaftLogStorage::<Types>::read_committed(&mut log).await.expect("read"), Some(at(1)));
}

#[test]
fn entries_that_wait_for_a_slow_disk_share_a_transaction() {
    check(0..1, |world| async move {
        let nodes = world.cluster(1, |_: &Node| Ok::<(), String>(())).await;
        let mut log = RedbLog::open_simulated(&world.disk(0), FILE).expect("it opens");
        world.now_goes_wrong().disk(0, DiskFault::Slow(millis(10)));
        world.run_for(millis(1)).await;
        let (runtime, began) = (nodes[0].runtime(), world.now());
        let appends = async {
            for index in 0..100 {
                log.append([entry(1, index, 1)], IOFlushed::<Types>::noop()).await.expect("queued");
                runtime.sleep(millis(1)).await;
            }
            log.close().await.expect("saved");
        };
        runtime.scope(appends).await;
        // A hundred transactions would take 2 s for their records and syncs alone.
        assert!(world.now() - began < secs(1), "{:?}", world.now() - began);
        let mut log = RedbLog::open_simulated(&world.disk(0), FILE).expect("it opens");
        assert_eq!(ids(&mut log).await.len(), 100);
    });
}

/// The faults hit the creation of the file too.
#[test]
fn acknowledged_entries_outlive_failed_syncs_and_power_cuts() {
    check(0..16, |world| async move {
        world.cluster(1, |_: &Node| Ok::<(), String>(())).await;
        let mut acknowledged = 0;
        for round in 0..5 {
            let goes_wrong = world.now_goes_wrong().lasting(millis(100));
            match world.choose(4) {
                0 => goes_wrong.power_off_in_write(0),
                1 => goes_wrong.disk(0, DiskFault::FailingSyncs),
                2 => goes_wrong.disk(0, DiskFault::Full),
                _ => {}
            }
            world.run_for(millis(1)).await;
            if let Ok(mut log) = RedbLog::open_simulated(&world.disk(0), FILE) {
                let next = ids_len(&mut log).await;
                for index in next..next + 12 {
                    let entries =
                        [entry(1, index, if world.choose(12) == 0 { 5_000 } else { 1_500 })];
                    if RaftLogStorageExt::<Types>::blocking_append(&mut log, entries).await.is_ok()
                    {
                        acknowledged = index + 1;
                    }
                }
            }
            world.run_for(millis(200)).await;
            if round == 4 || world.choose(2) == 1 {
                world.now_goes_wrong().power_off(0);
                world.start(0).await;
            }
        }
        let mut log = RedbLog::open_simulated(&world.disk(0), FILE).expect("it opens");
        assert!(ids_len(&mut log).await >= acknowledged);
    });
}

async fn ids_len(log: &mut RedbLog) -> u64 {
    let ids = ids(log).await;
    assert!(ids.iter().map(|id| id.1).eq(0..ids.len() as u64), "{ids:?}");
    ids.len() as u64
}

#[tokio::test]
async fn a_file_that_cannot_be_used_is_refused_by_name_and_kept() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("log");
    let fault = async || {
        let error = RedbLog::open(&path).await.expect_err("it is refused");
        assert!(error.to_string().contains(path.to_str().expect("text")), "{error}");
        error.fault
    };
    for text in ["", "notes"] {
        fs::write(&path, text).expect("written");
        assert_matches!(fault().await, LogFault::NotALog);
        assert_eq!(fs::read(&path).expect("kept"), text.as_bytes());
    }
    fs::remove_file(&path).expect("removed");
    drop(redb::Database::create(&path).expect("a database of another program"));
    assert_matches!(fault().await, LogFault::NotALog);

    fs::remove_file(&path).expect("removed");
    let mut log = RedbLog::open(&path).await.expect("created");
    assert_matches!(fault().await, LogFault::InUse);
    RaftLogStorageExt::<Types>::blocking_append(&mut log, [entry(1, 0, 64)]).await.expect("saved");
    log.close().await.expect("closed");
    let whole = fs::read(&path).expect("read");
    let mut damaged = whole.clone();
    damaged[whole.windows(64).position(|it| it == [b'x'; 64]).expect("the entry")] = b'y';
    for bytes in [&damaged[..], &whole[..whole.len() / 2]] {
        fs::write(&path, bytes).expect("written");
        assert_matches!(fault().await, LogFault::Damaged(_));
    }

    fs::remove_file(&path).expect("removed");
    let database = redb::Database::create(&path).expect("created");
    let writes = database.begin_write().expect("begun");
    let head = redb::TableDefinition::<&str, u64>::new("chinwag-raft");
    writes.open_table(head).expect("the head").insert("format", 2).expect("written");
    writes.commit().expect("committed");
    drop(database);
    assert_matches!(fault().await, LogFault::Format { found: 2, known: 1 });
}
