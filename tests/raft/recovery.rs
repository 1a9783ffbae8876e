//! Backups, and the recovery of a group from one file.

use std::assert_matches;
use std::fs;

use chinwag::Node;
use chinwag_openraft::{BackupError, LogFault, RedbLog, ReplicaError, Replicated, Settings};
use chinwag_sim::{check, millis, secs};
use raft_kv::Kv;

use crate::group::{FILE, Group, VOTERS};
use crate::machine::{Map, put};

/// The leader has saved a write that it could not commit, and then its followers lose their files.
#[test]
#[ignore = "slow"]
fn one_file_revives_a_group_and_a_forgotten_replica_ends() {
    check(0..1, |world| async move {
        let group = Group::start(&world, 3, Settings::default().snapshot_every(3)).await;
        let [survivor, emptied, forgotten] = group.hosts().await;
        for key in ["a", "b", "c"] {
            group.on(survivor).write(put(key, "committed")).await.expect("written");
        }
        [emptied, forgotten].into_iter().for_each(|host| world.now_goes_wrong().kill(host));
        world.run_for(millis(1)).await;
        let alone = group.on(survivor).timeout(secs(1));
        alone.write(put("d", "only saved")).await.expect_err("no majority");
        alone.backup("data/backup").await.expect_err("it needs a majority");
        world.now_goes_wrong().kill(survivor);
        world.run_for(millis(1)).await;

        let (disk, id) = (world.disk(survivor), u64::from(survivor) + 1);
        let before = disk.read(FILE).expect("read");
        let recovered = Replicated::recover_simulated(&disk, FILE, "new", id, Map::default(), 7);
        assert_eq!(recovered.await.expect("recovered").index, 5);
        assert!(disk.read(FILE).expect("read") == before, "the source was changed");
        disk.rename("new", FILE).expect("renamed");
        world.disk(emptied).remove_file(FILE).expect("it was there");
        for host in [survivor, emptied, forgotten] {
            world.start(host).await;
        }
        world.run_for(millis(100)).await;
        let handle = group.on(survivor);
        handle.timeout(secs(4)).set_voters(VOTERS).await.expect_err("one has the old file");
        let end = group.on(forgotten).stopped().await;
        assert_matches!(end, ReplicaError::OtherGroup { .. }, "{end}");

        crate::group::restart_empty(&world, forgotten).await;
        handle.set_voters(VOTERS).await.expect("all have joined");
        world.now_goes_wrong().kill(survivor);
        world.run_for(millis(100)).await;
        for (key, value) in [("a", "committed"), ("c", "committed"), ("d", "only saved")] {
            let read = group.on(emptied).read(key.into()).await.expect("two of three");
            assert_eq!(read.as_deref(), Some(value));
        }
    });
}

#[tokio::test]
async fn a_source_or_a_target_that_cannot_be_used_is_refused_by_name() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = |name: &str| folder.path().join(name);
    let recover =
        async |from, to| Replicated::recover(path(from), path(to), 1, Map::default()).await;
    let fault = async |from, to| match recover(from, to).await {
        Err(BackupError::Log(error)) => error,
        other => panic!("{other:?}"),
    };
    let node = chinwag_tokio::Node::builder(1, ([127, 0, 0, 1], 0).into()).start().await;
    let node: Node = node.expect("starts").into();
    let open = async |name| RedbLog::open(path(name)).await.expect("it opens");
    let handle = Replicated::start(&node, [1], open("log").await, Map::default()).await;
    let handle = handle.expect("starts").timeout(secs(60));
    handle.write(put("a", "1")).await.expect("written");
    assert_eq!(handle.backup(path("backup")).await.expect("taken"), 2);
    let twice = handle.backup(path("backup")).await.expect_err("it exists");
    assert!(twice.to_string().contains("exists already"), "{twice}");
    assert_matches!(fault("log", "new").await.fault, LogFault::InUse);
    handle.stop().await;
    assert_matches!(handle.backup(path("late")).await, Err(BackupError::NoReplica));

    let on_backup = Replicated::start(&node, [1], open("backup").await, Map::default()).await;
    assert!(on_backup.expect_err("a backup").to_string().contains("is a backup"));
    open("empty").await.close().await.expect("closed");
    assert_matches!(recover("empty", "new").await, Err(BackupError::Empty));
    assert_eq!(fault("missing", "new").await.path, path("missing"));
    assert_eq!(fault("backup", "log").await.path, path("log"));
    let whole = fs::read(path("log")).expect("read");
    fs::write(path("cut"), &whole[..whole.len() / 2]).expect("written");
    fs::write(path("text"), "no log").expect("written");
    for (source, why) in [("cut", "is damaged"), ("text", "is neither a Raft log nor a backup")] {
        let error = recover(source, "new").await.expect_err("a bad source").to_string();
        assert!(error.contains(why) && error.contains("keep it"), "{error}");
    }
    let foreign = Replicated::recover(path("backup"), path("new"), 1, Kv::default()).await;
    assert_matches!(foreign, Err(BackupError::OtherName(name)) if name == "map");
    assert_eq!(folder.path().read_dir().expect("listed").count(), 5, "a failure has left a file");

    let end = recover("log", "new").await.expect("recovered");
    assert_eq!((end.index, end.was_catching_up), (2, false));
    assert!(fs::read(path("log")).expect("read") == whole, "the source was changed");
}
