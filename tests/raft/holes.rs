//! Logs that do not lead up to their snapshot without a gap.
//!
//! In each, the leader of term 3 has left an entry at index 2 that was never committed. The leader
//! of term 4 has then sent a snapshot that ends at term 2, index 6, and a crash has lost the purge.

use std::collections::{BTreeMap, BTreeSet};

use chinwag::codec::CborCodec;
use chinwag::messages::Codec;
use chinwag_openraft::bridge::{Machine, Proposal};
use chinwag_openraft::{RedbLog, Replicated};
use chinwag_sim::{World, check, millis, secs};
use chinwag_tests::cases::{case, check_cases};
use chinwag_tests::reports::assert_says;
use openraft::entry::RaftEntry;
use openraft::storage::{RaftLogStorage, RaftLogStorageExt, RaftStateMachine};
use openraft::testing::log_id;
use openraft::type_config::alias::{EntryOf, LogIdOf, SnapshotMetaOf};
use openraft::{Membership, RaftLogReader, StoredMembership, Vote};
use redb::TableDefinition;

use crate::bare::{self, Types};
use crate::founding::nodes;
use crate::group::FILE;
use crate::machine::{Map, put};

fn at(term: u64, index: u64) -> LogIdOf<Types> {
    log_id::<Types>(term, 2, index)
}

fn put_at(term: u64, index: u64, key: &str) -> EntryOf<Types> {
    EntryOf::<Types>::new_normal(at(term, index), Proposal(put(key, "")))
}

fn only_node_1() -> Membership<u64, openraft::EmptyNode> {
    Membership::new_with_defaults(vec![BTreeSet::from([1])], [])
}

/// Returns a file with the entries 0 to 2, and with those of term 4 from index 7 up to `end`. It is
/// written with redb alone, because a log takes no entry behind a gap.
fn file_up_to(end: u64) -> Vec<u8> {
    let founding = EntryOf::<Types>::new_membership(at(0, 0), only_node_1());
    let early = [founding, put_at(1, 1, "1"), put_at(3, 2, "never committed")];
    let late = (7..end).map(|index| put_at(4, index, &index.to_string()));

    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("log");
    let database = redb::Database::create(&path).expect("created");
    let writes = database.begin_write().expect("begun");
    let head = TableDefinition::<&str, u64>::new("chinwag-raft");
    writes.open_table(head).expect("a table").insert("format", 1).expect("written");
    writes.open_table(TableDefinition::<&str, &[u8]>::new("marks")).expect("a table");
    writes.open_table(TableDefinition::<u64, &[u8]>::new("snapshot")).expect("a table");

    let entries = TableDefinition::<u64, &[u8]>::new("entries");
    let mut entries = writes.open_table(entries).expect("a table");
    for entry in early.into_iter().chain(late) {
        let bytes = CborCodec::encode(&entry).expect("encoded");
        entries.insert(entry.index(), &bytes[..]).expect("written");
    }
    drop(entries);
    writes.commit().expect("committed");
    drop(database);
    std::fs::read(path).expect("read")
}

/// Gives host 0 this `file`, with the vote of term 4 and a snapshot up to `last`.
async fn place(world: &World, file: &[u8], last: LogIdOf<Types>) {
    world.disk(0).write(FILE, file).expect("written");
    let mut log = RedbLog::open_simulated(&world.disk(0), FILE).expect("it opens");
    let vote = Vote::new_committed(4, 2);
    RaftLogStorage::<Types>::save_vote(&mut log, &vote).await.expect("saved");

    let last_membership = StoredMembership::new(Some(at(0, 0)), only_node_1());
    let meta = SnapshotMetaOf::<Types> { last_log_id: Some(last), last_membership };
    let state = (1..=last.index).map(|index| (index.to_string(), String::new()));
    let data = CborCodec::encode(&BTreeMap::from_iter(state)).expect("encoded");
    let mut machine = Machine::new(Map::default(), log.clone());
    machine.install_snapshot(&meta, data.into()).await.expect("saved");
    log.close().await.expect("closed");
}

async fn indices(log: &mut RedbLog) -> Vec<u64> {
    let entries = RaftLogReader::<Types>::try_get_log_entries(log, ..).await.expect("read");
    entries.iter().map(RaftEntry::index).collect()
}

async fn start(world: &World, host: u32) -> (Replicated<Map>, Map) {
    let node = world.node(host).expect("it runs");
    let log = RedbLog::open_simulated(&world.disk(host), FILE).expect("it opens");
    let map = Map::default();
    (Replicated::start(&node, [1], log, map.clone()).await.expect("it starts"), map)
}

#[test]
#[ignore = "slow"]
fn a_replica_that_leads_after_the_crash_sends_only_committed_entries() {
    let cases = [
        case("the log ends before the snapshot", [0], (3, at(2, 6))),
        case("release 0.2.0 has appended behind the gap", [1], (12, at(2, 6))),
        case("it has taken a snapshot since", [2], (12, at(4, 9))),
    ];
    check_cases(0..3, &cases, |world, (end, last)| async move {
        nodes(&world, 2).await;
        place(&world, &file_up_to(end), last).await;
        let (leader, _) = start(&world, 0).await;
        leader.write(put("new", "")).await.expect("written");

        let (follower, map) = start(&world, 1).await;
        leader.set_voters([1, 2]).await.expect("the follower copies the state");
        follower.catch_up().await.expect("caught up");
        assert_eq!(map.get("never committed"), None);
        for key in (1..end.max(7)).map(|index| index.to_string()).chain(["new".into()]) {
            assert!(map.get(&key).is_some(), "{key} is lost");
        }

        world.restart(0).await;
        start(&world, 0).await.0.write(put("after a restart", "")).await.expect("written");
    });
}

#[test]
fn a_plain_member_purges_through_its_snapshot_at_its_start() {
    check(0..1, |world| async move {
        nodes(&world, 1).await;
        place(&world, &file_up_to(3), at(2, 6)).await;
        let mut log = RedbLog::open_simulated(&world.disk(0), FILE).expect("it opens");
        let node = world.node(0).expect("it runs");
        let _raft = bare::start(&node, bare::config(), log.clone()).await.expect("it starts");

        // It has elected itself by then, and has appended its first entry.
        world.run_for(secs(5)).await;
        assert_eq!(indices(&mut log).await, [7]);
    });
}

#[test]
fn a_start_keeps_the_entries_that_lead_up_to_the_snapshot() {
    check(0..1, |world| async move {
        nodes(&world, 1).await;
        place(&world, &file_up_to(3), at(1, 1)).await;
        let mut log = RedbLog::open_simulated(&world.disk(0), FILE).expect("it opens");
        let node = world.node(0).expect("it runs");
        let _raft = bare::start(&node, bare::config(), log.clone()).await.expect("it starts");

        world.run_for(millis(1)).await;
        assert_eq!(indices(&mut log).await[..3], [0, 1, 2]);
    });
}

#[tokio::test]
async fn a_log_takes_no_entry_behind_a_gap() {
    async fn append(log: &mut RedbLog, indices: &[u64]) -> Result<(), String> {
        let entries = Vec::from_iter(indices.iter().map(|index| put_at(1, *index, "a")));
        let appended = RaftLogStorageExt::<Types>::blocking_append(log, entries).await;
        appended.map_err(|error| error.to_string())
    }

    let mut log = RedbLog::in_memory();
    append(&mut log, &[0, 1, 2]).await.expect("saved");
    assert_says(&append(&mut log, &[7]).await.expect_err("a gap"), &["entry 7", "lacks entry 3"]);
    assert_says(&append(&mut log, &[3, 5]).await.expect_err("a gap"), &["lacks entry 4"]);
    assert_eq!(indices(&mut log).await, [0, 1, 2]);

    RaftLogStorage::<Types>::purge(&mut log, at(1, 6)).await.expect("purged");
    assert_says(&append(&mut log, &[8]).await.expect_err("a gap"), &["lacks entry 7"]);
    append(&mut log, &[7]).await.expect("it follows the purged entries");
}
