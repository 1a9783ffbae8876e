//! The program `raft-kv`, as processes on real sockets.

use std::assert_matches;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use chinwag::admin::Administration;
use chinwag::admin::wire::GetStatus;
use chinwag::codec::CborCodec;
use chinwag::messages::Codec;
use chinwag::raft::openraft::testing::log_id;
use chinwag::raft::openraft::type_config::alias::{SnapshotMetaOf, VoteOf};
use chinwag::raft::openraft::{Membership, StoredMembership, Vote};
use chinwag::tokio::Guest;
use chinwag_tests::child::{KillOnDrop, command_with_fillable_disk};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

type Types = chinwag::raft::bridge::Types<raft_kv::Kv>;

const PROGRAM: &str = env!("CARGO_BIN_EXE_raft-kv");

/// A process, and its address.
type Replica = (KillOnDrop, String);

fn serve(ids: &[&str], folder: &Path, flags: &[&str]) -> Vec<Replica> {
    let mut replicas: Vec<Replica> = Vec::new();
    for id in ids {
        let mut command = command_with_fillable_disk(PROGRAM);
        command.args(["serve", id, "127.0.0.1:0", "--data"]).arg(folder.join(format!("kv.{id}")));
        command.args(flags).args(replicas.iter().flat_map(|replica| ["--seed", &replica.1]));
        let mut child = KillOnDrop::spawn(command.stdout(Stdio::piped()));
        let mut lines = BufReader::new(child.0.stdout.take().expect("piped")).lines();
        replicas.push((child, lines.next().expect("an address").expect("text")));
    }
    replicas
}

/// Returns the output of the program, or its error message.
fn try_run(arguments: &[&str]) -> Result<String, String> {
    let output = Command::new(PROGRAM).args(arguments).output().expect("it runs");
    let text = |bytes| String::from_utf8(bytes).expect("text");
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

fn run(arguments: &[&str]) -> String {
    try_run(arguments).expect("it succeeds")
}

fn put(seed: &str, key: &str, value: &str) {
    // On a busy host, an election can fail a write that is under way.
    assert!((0..5).any(|_| try_run(&["put", seed, key, value]).is_ok()), "no write is confirmed");
}

#[test]
fn a_write_outlives_a_kill_of_every_replica() {
    let folder = tempfile::tempdir().expect("a folder");
    let replicas = serve(&["1", "2", "3"], folder.path(), &[]);
    // Wait for the first election with a read, which unlike a write is safe to retry.
    let absent = Command::new(PROGRAM).args(["get", &replicas[0].1, "colour"]).output();
    assert!(String::from_utf8_lossy(&absent.expect("it runs").stderr).contains("no such key"));
    put(&replicas[0].1, "colour", "green");
    drop(replicas);
    let files = folder.path().read_dir().expect("listed").map(|it| it.expect("a file").file_name());
    assert!(files.collect::<BTreeSet<_>>().iter().eq(["kv.1", "kv.2", "kv.3"]));
    let replicas = serve(&["2", "3"], folder.path(), &[]);
    assert_eq!(run(&["get", &replicas[0].1, "colour"]).trim(), "green");
}

#[test]
fn the_files_of_release_0_1_2_are_converted() {
    let folder = tempfile::tempdir().expect("a folder");
    let at = |index: u64| json!({ "leader_id": { "term": 1, "node_id": 1 }, "index": index });
    let entry = |index, key| {
        let payload = json!({ "Normal": { "key": key, "value": "logged" } });
        (index, json!({ "log_id": at(index), "payload": payload }))
    };
    let voters = Membership::new_with_defaults(vec![BTreeSet::from([1, 2, 3])], []);
    let meta = SnapshotMetaOf::<Types> {
        last_log_id: Some(log_id::<Types>(1, 1, 5)),
        last_membership: StoredMembership::new(Some(log_id::<Types>(0, 1, 0)), voters),
    };
    let old = OldFile {
        vote: Vote::new_committed(1, 1),
        purged: at(4),
        log: [entry(5, "a"), entry(6, "b")].into(),
        snapshot: OldSnapshot { meta, map: json!({ "a": "logged", "c": "in the snapshot" }) },
    };
    for name in ["kv.1", "kv.2"] {
        let bytes = CborCodec::encode(&old).expect("encoded");
        std::fs::write(folder.path().join(name), bytes).expect("written");
    }
    let replicas = serve(&["1", "2"], folder.path(), &[]);
    assert_eq!(run(&["get", &replicas[0].1, "b"]).trim(), "logged");
    assert_eq!(run(&["get", &replicas[0].1, "c"]).trim(), "in the snapshot");
}

/// The data file of 0.1.2.
#[derive(Serialize, Deserialize)]
struct OldFile {
    vote: VoteOf<Types>,
    purged: Value,
    log: BTreeMap<u64, Value>,
    snapshot: OldSnapshot,
}

#[derive(Serialize, Deserialize)]
struct OldSnapshot {
    meta: SnapshotMetaOf<Types>,
    map: Value,
}

/// Follows the steps of "Backup and recovery" in `docs/raft-operations.md`.
#[test]
fn a_backup_revives_a_group_that_has_lost_all_its_files() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = |id| folder.path().join(format!("kv.{id}")).to_str().expect("text").to_owned();
    let replicas = serve(&["1", "2", "3"], folder.path(), &[]);
    put(&replicas[0].1, "colour", "green");
    // Back up every replica, because only the leader is sure to have applied the write.
    let backups = ["1", "2", "3"].map(|id| try_run(&["backup", &replicas[0].1, id]));
    drop(replicas);
    for id in 1..=3 {
        std::fs::remove_file(file(id)).expect("it was there");
    }

    let recover = |backup: &String| {
        let to = format!("{}.recovered", backup.trim());
        let end = run(&["recover", "1", backup.trim(), &to]);
        let term_and_index = end.split_whitespace().map(|it| it.parse::<u64>().expect("a number"));
        (Vec::from_iter(term_and_index), to)
    };
    let (_, newest) = backups.iter().flatten().map(recover).max().expect("a backup");
    std::fs::rename(newest, file(1)).expect("renamed");
    let mut replicas = serve(&["1", "2", "3"], folder.path(), &[]);
    run(&["voters", &replicas[0].1, "1", "2", "3"]);
    put(&replicas[0].1, "shape", "round");
    replicas.remove(0);
    assert_eq!(run(&["get", &replicas[0].1, "colour"]).trim(), "green");
}

/// Moves a shard to another node as in `docs/raft-operations.md`. The key `colour` is in shard 2 of
/// 4, and `shape` is in another shard.
#[test]
#[ignore = "slow"]
fn a_shard_moves_to_another_node_with_only_its_keys() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = |name| folder.path().join(name).to_str().expect("text").to_owned();
    let mut replicas = serve(&["1", "2", "3", "4"], folder.path(), &["--shards", "4"]);
    let (last, seed) = replicas.pop().expect("four");
    put(&seed, "colour", "green");
    put(&seed, "shape", "other");
    let refuses = |arguments: &[&str], text| {
        let error = try_run(arguments).expect_err("it is refused");
        assert!(error.contains(text), "{error}");
    };
    refuses(&["--shards", "5", "get", &seed, "colour"], "has 4, this command has 5");
    refuses(&["voters", &seed, "4"], "from 0 to 3");
    refuses(&["voters", &seed, "--shard", "4", "4"], "from 0 to 3");
    run(&["voters", &seed, "--shard", "2", "4"]);
    assert_eq!(run(&["get", &seed, "shape"]).trim(), "other");
    drop(replicas);
    assert_eq!(run(&["get", &seed, "colour"]).trim(), "green");

    let backup = run(&["backup", &seed, "4", "--shard", "2"]);
    let bytes = std::fs::read(backup.trim()).expect("a backup");
    #[cfg(unix)]
    {
        use std::os::unix::fs::MetadataExt as _;
        assert_eq!(std::fs::metadata(backup.trim()).expect("it exists").mode() & 0o777, 0o600);
    }
    let holds = |text| String::from_utf8_lossy(&bytes).contains(text);
    assert!(holds("green") && !holds("shape"));
    drop(last);
    for entry in folder.path().join("kv.4").read_dir().expect("listed") {
        let path = entry.expect("a file").path();
        if !backup.contains(path.file_name().and_then(|it| it.to_str()).expect("text")) {
            std::fs::write(path, "damaged").expect("written");
        }
    }
    let alone = serve(&["4"], folder.path(), &["--shards", "4", "--join"]);
    assert_eq!(run(&["get", &alone[0].1, "colour"]).trim(), "green", "the others are damaged");
    let again = ["serve", "4", "127.0.0.1:0", "--data", &file("kv.4"), "--shards", "8"];
    refuses(&again, "made with `--shards 4`");
    refuses(&again[..5], "needs `--shards`");
}

#[tokio::test]
#[ignore = "slow"]
async fn a_restarted_node_is_unready_until_all_its_shards_have_loaded() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut replicas = serve(&["1", "2", "3"], folder.path(), &["--shards", "4"]);
    put(&replicas[0].1, "colour", "green");
    replicas.pop();
    let guest = Guest::builder([replicas[0].1.clone()]).cluster("raft-kv");
    let guest = guest.connect().await.expect("connected");
    let mut command = Command::new(PROGRAM);
    command.args(["serve", "3", "127.0.0.1:0", "--shards", "4", "--seed", &replicas[0].1]);
    command.arg("--data").arg(folder.path().join("kv.3")).stdout(Stdio::null());
    let _restarted = KillOnDrop::spawn(&mut command);
    let first_ready = async {
        loop {
            if let Ok(status) = guest.client::<Administration>(3).call(&GetStatus).await
                && status.conditions.iter().all(|it| it.reason.is_none())
            {
                return status;
            }
            guest.runtime().sleep(Duration::from_millis(5)).await;
        }
    };
    let status = guest.runtime().timeout(Duration::from_mins(2), first_ready).await;
    let status = status.expect("it becomes ready");
    assert_eq!(status.parts.iter().filter(|it| it.version.1 > 0).count(), 4);
}

#[tokio::test]
async fn a_damaged_file_fails_the_condition_of_its_group() {
    let folder = tempfile::tempdir().expect("a folder");
    std::fs::create_dir(folder.path().join("kv.1")).expect("created");
    std::fs::write(folder.path().join("kv.1/0-of-2"), "damaged").expect("written");
    let replicas = serve(&["1"], folder.path(), &["--shards", "2"]);
    let guest = Guest::builder([replicas[0].1.clone()]).cluster("raft-kv");
    let guest = guest.connect().await.expect("connected");
    let status = guest.client::<Administration>(1).call(&GetStatus).await.expect("a status");
    let states = status.conditions.iter().map(|it| (it.name.as_str(), it.has_failed));
    let expected = [("raft kv.raft shard 0", true), ("raft kv.raft shard 1", false)];
    assert_eq!(BTreeMap::from_iter(states), BTreeMap::from(expected));
}

#[test]
#[ignore = "slow"]
#[cfg(target_os = "linux")]
fn the_measurement_of_many_groups_runs_to_its_end() {
    let folder = env!("CARGO_TARGET_TMPDIR");
    let output = run(&["scaling", folder, "--groups", "3", "--idle", "1", "--seconds", "1"]);
    assert!(output.contains("all have leaders after") && output.contains("leaves in"), "{output}");
}

#[test]
#[ignore = "slow"]
#[cfg(target_os = "linux")]
fn a_full_disk_ends_the_process_although_its_other_shards_are_idle() {
    let folder = tempfile::tempdir().expect("a folder");
    let flags = ["--shards", "4"];
    let mut replicas = serve(&["1", "2", "3"], folder.path(), &flags);
    let (mut full, _) = replicas.pop().expect("there are three");
    let put = || try_run(&["put", &replicas[0].1, "colour", "green"]);
    assert!((0..10).any(|_| put().is_ok()));
    chinwag_tests::child::set_disk_full(full.0.id(), true);
    let ended = (0..600).find_map(|_| {
        _ = put();
        full.0.try_wait().expect("a child")
    });
    // If stderr is a file, that is full too, and printing the error panics.
    assert_matches!(ended.expect("it ends").code(), Some(1 | 101));
}
