//! Runs `Replicated` on the files of release 7cbe2b11, and compares the bytes that it sends and
//! saves with those of the release. Real replicas receive these bytes, so they are read too.
//!
//! A *round* writes each of the [`shapes`] once. `log.redb` is the file of a lone voter, with one
//! round in its snapshot and another in its entries. `backup.redb` has the same state.

use std::path::{Path, PathBuf};

use chinwag::Node;
use chinwag_journal::Head;
use chinwag_openraft::{Once, RedbLog, Replicated, Settings};
use chinwag_sim::disk::Disk;
use chinwag_sim::{World, check, secs};
use chinwag_tests::reports::nothing;
use openraft::Vote;
use openraft::storage::RaftLogStorage;
use redb::backends::InMemoryBackend;
use redb::{Database, Key, ReadableDatabase, ReadableTable, StorageBackend, TableDefinition};

use super::relay::{Relay, Transcript, line};
use super::shapes::{Kind, Shapes, shapes};
use crate::bare::Types;

#[test]
fn a_group_keeps_its_bytes() {
    check(0..1, add_a_voter_and_write::<Shapes>);
}

#[test]
fn a_group_in_once_keeps_its_bytes() {
    check(0..1, add_a_voter_and_write::<Once<Shapes>>);
}

#[test]
fn backups_and_recovered_files_keep_their_bytes() {
    check(0..1, back_up_and_recover::<Shapes>);
    check(0..1, back_up_and_recover::<Once<Shapes>>);
}

#[test]
fn writes_of_the_release_are_repeated_with_their_saved_outputs() {
    check(0..1, |world| async move {
        let nodes = hosts::<Once<Shapes>>(&world, 1).await;
        recover::<Once<Shapes>>(&world.disk(0), "backup.redb", "recovered").await;
        let replica = start::<Once<Shapes>>(&world, &nodes[0], "recovered").await;
        write_round(&replica, 1).await;
        assert_rounds(&replica, 2).await;
    });
}

async fn add_a_voter_and_write<S: Kind>(world: World) {
    let nodes = hosts::<S>(&world, 2).await;
    let transcript = Transcript::default();
    nodes[0].add_service(Relay::<true, false>(transcript.clone())).expect("added");
    nodes[1].add_service(Relay::<false, true>(transcript.clone())).expect("added");
    let leader = start::<S>(&world, &nodes[0], "log.redb").await;
    assert_rounds(&leader, 2).await;

    let log = RedbLog::open_simulated(&world.disk(1), "copy").expect("it opens");
    let settings = Settings::default().shard(0);
    let follower = Replicated::start_with(&nodes[1], [1], log, S::empty(), settings).await;
    let follower = follower.expect("started");
    leader.set_voters([1, 2]).await.expect("changed");
    write_round(&follower, 2).await;
    assert_rounds(&follower, 3).await;
    world.run_for(secs(1)).await;
    for shape in shapes() {
        let expected = leader.read(shape.clone()).await.expect("read");
        assert_eq!(follower.read_stale(shape).await.expect("read"), expected);
    }

    for method in ["write", "read", "install snapshot", "append verbatim"] {
        assert_golden::<S>(&method.replace(' ', "-"), &transcript.of(method));
    }
    nodes[0].ready(secs(30)).await.expect("it leads the group");
    follower.stop().await;
    empty_the_journal(&world.disk(1), "copy").await;
    let copy = world.disk(1).read("copy").expect("read");
    let saved = table::<u64>(&copy, "snapshot") + &table::<u64>(&copy, "entries");
    assert_golden::<S>("follower", &saved);
}

async fn back_up_and_recover<S: Kind>(world: World) {
    let nodes = hosts::<S>(&world, 1).await;
    let disk = world.disk(0);
    for (from, to) in [("log.redb", "from log"), ("backup.redb", "from backup")] {
        recover::<S>(&disk, from, to).await;

        // The only difference from the release is that the vote has won.
        let lines = marks_and_snapshot(&disk, to);
        let (before, after) = lines.split_once(r"icommitted\xf5").expect("the vote has won");
        assert_golden::<S>("recovered", &format!(r"{before}icommitted\xf4{after}"));
    }
    let replica = start::<S>(&world, &nodes[0], "from backup").await;
    assert_rounds(&replica, 2).await;
    replica.backup("new backup").await.expect("taken");
    assert_golden::<S>("next-backup", &marks_and_snapshot(&disk, "new backup"));
}

/// Starts `count` nodes. The first has the release's files on its disk.
async fn hosts<S: Kind>(world: &World, count: usize) -> Vec<Node> {
    let nodes = world.cluster(count, nothing).await;
    for file in ["log.redb", "backup.redb"] {
        let bytes = std::fs::read(golden::<S>(file)).expect("a golden file");
        world.disk(0).write(file, bytes).expect("copied");
    }
    nodes
}

async fn start<S: Kind>(world: &World, node: &Node, file: &str) -> Replicated<S> {
    let log = RedbLog::open_simulated(&world.disk_of(node), file).expect("it opens");
    Replicated::start(node, [1], log, S::empty()).await.expect("started")
}

async fn recover<S: Kind>(disk: &Disk, from: &str, to: &str) {
    Replicated::recover_simulated(disk, from, to, 1, S::empty(), 7).await.expect("recovered");
}

/// Writes the round with this number, counted from 0.
async fn write_round<S: Kind>(group: &Replicated<S>, round: usize) {
    for (position, shape) in (round * shapes().len()..).zip(shapes()) {
        let output = group.write(S::command(position, shape.clone())).await.expect("written");
        assert_eq!(S::shape_in(output), shape);
    }
}

/// Asserts that the state consists of `count` rounds.
async fn assert_rounds<S: Kind>(group: &Replicated<S>, count: usize) {
    for (first, shape) in shapes().into_iter().enumerate() {
        let positions = (first..).step_by(shapes().len()).take(count).collect();
        assert_eq!(group.read(shape.clone()).await.expect("read"), (shape, positions));
    }
}

/// Fills both segments of a log's journal with votes, so that redb gets all earlier changes.
async fn empty_the_journal(disk: &Disk, file: &str) {
    let mut log = RedbLog::open_simulated(disk, file).expect("it opens");
    for term in 0..40 {
        RaftLogStorage::<Types>::save_vote(&mut log, &Vote::new(term, 1)).await.expect("saved");
    }
    log.close().await.expect("closed");
}

fn marks_and_snapshot(disk: &Disk, file: &str) -> String {
    let file = disk.read(file).expect("read");
    table::<&str>(&file, "marks") + &table::<u64>(&file, "snapshot")
}

/// Returns a line for each row of a table in redb's part of a file.
fn table<K: Key + 'static>(mut file: &[u8], name: &str) -> String {
    if !file.starts_with(b"redb") {
        file = &file[Head::SIMULATED.database_offset().try_into().expect("it is short")..];
    }
    let copy = InMemoryBackend::new();
    copy.set_len(file.len() as u64).expect("grown");
    copy.write(0, file).expect("copied");
    let database = Database::builder().create_with_backend(copy).expect("it opens");
    let reads = database.begin_read().expect("read");
    let table = reads.open_table(TableDefinition::<K, &[u8]>::new(name)).expect("it exists");
    let rows = table.iter().expect("read").map(|row| row.expect("read"));
    rows.map(|(key, value)| line(&format!("{name} {:?}", key.value()), value.value())).collect()
}

fn assert_golden<S: Kind>(name: &str, lines: &str) {
    let path = golden::<S>(name).with_extension("txt");
    let recorded = std::fs::read_to_string(&path).expect("a golden file");
    for (number, (line, recorded)) in (1..).zip(lines.lines().zip(recorded.lines())) {
        assert_eq!(line, recorded, "line {number} of {path:?}");
    }
    assert_eq!(lines.lines().count(), recorded.lines().count(), "the lines of {path:?}");
}

fn golden<S: Kind>(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("upgrade/golden/7cbe2b11/raft")
        .join(S::FOLDER)
        .join(file)
}
