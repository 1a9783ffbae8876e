//! A backup has the group's writes, or fails and says why.

use std::assert_matches;
use std::fs;
use std::path::Path;

use chinwag::Node;
use chinwag_openraft::{BackupError, RedbLog, Replicated, StateMachine};
use chinwag_sim::fault::DiskFault;
use chinwag_sim::{check, millis, secs};
use chinwag_tests::cases::{case, check_cases, in_turn};
use futures_lite::future::zip;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize, Serializer};

use crate::group::{FILE, Group, id, limit_batches, restart_empty, throttle};
use crate::machine::{Command, Map, put};

async fn refusal(group: &Group, host: u32) -> String {
    group.on(host).backup("data/backup").await.expect_err("it lacks writes").to_string()
}

/// If both other replicas die, none can report that the replica is behind.
#[test]
#[ignore = "slow"]
fn a_replica_that_refills_after_a_lost_file_gives_no_backup() {
    let cases = [case("the others run", [0], false), case("the others die", [1], true)];
    check_cases(0..2, &cases, |world, others_die| async move {
        let (group, [leader, emptied, other]) = Group::formed(&world).await;
        for key in ["a", "b", "c"] {
            group.on(leader).write(put(key, &"x".repeat(600_000))).await.expect("written");
        }
        throttle(&world, leader, emptied, 200_000);
        restart_empty(&world, emptied).await;
        world.run_for(secs(1)).await;
        while group.map(emptied).get("a").is_none() {
            world.run_for(millis(100)).await;
        }
        if others_die {
            [leader, other].into_iter().for_each(|host| world.now_goes_wrong().kill(host));
            world.run_for(millis(1)).await;
        }
        let why = refusal(&group, emptied).await;
        let expected = if others_die { "no leader with a majority" } else { "of at least 4" };
        assert!(why.contains(expected), "{why}");
        assert!(!world.disk(emptied).exists("data/backup").expect("it works"));
    });
}

#[test]
fn a_follower_gives_a_backup_only_with_the_latest_write() {
    check(0..1, |world| async move {
        let (group, [leader, late, other]) = Group::formed(&world).await;
        limit_batches(&world.node(late).expect("it runs"), 0);
        group.on(leader).write(put("a", "1")).await.expect("two of three");
        assert_eq!(group.on(other).backup("data/backup").await.expect("taken"), 2);
        let why = refusal(&group, late).await;
        assert!(why.contains("catching up"), "{why}");
    });
}

/// The follower applies the latest write after 1.4 s, in one batch with later commands that take
/// another 3 s. A backup waits only 2 s for that write.
#[test]
#[ignore = "slow"]
fn a_write_counts_as_applied_before_the_slow_commands_after_it() {
    check(0..1, |world| async move {
        let (group, [leader, busy, _]) = Group::formed(&world).await;
        let handle = group.on(leader);
        let work = async |count| {
            for written in join_all((0..count).map(|_| handle.write(Command::Work(20)))).await {
                written.expect("written");
            }
        };
        world.now_goes_wrong().disk(busy, DiskFault::Slow(millis(1)));
        world.run_for(millis(1)).await;
        work(70).await;
        world.run_for(millis(300)).await;
        handle.write(put("a", "1")).await.expect("written");

        let later_work = async {
            world.run_for(millis(700)).await;
            work(150).await;
        };
        let (backup, ()) = zip(group.on(busy).backup("data/backup"), later_work).await;
        backup.expect("it has applied the write in time");
    });
}

#[test]
#[ignore = "slow"]
fn a_voter_that_is_cut_off_gives_no_backup() {
    let cases = [case("a follower", [0], 1), case("the leader", [1], 0)];
    check_cases(0..2, &cases, |world, rank| async move {
        let (group, hosts) = Group::formed(&world).await;
        let (cut_off, other) = (hosts[rank], hosts[2]);
        group.on(other).write(put("a", "1")).await.expect("written");
        world.now_goes_wrong().partition([cut_off], hosts.into_iter().filter(|it| *it != cut_off));
        world.run_for(secs(3)).await;
        group.on(other).write(put("a", "2")).await.expect("two of three");

        let why = refusal(&group, cut_off).await;
        assert!(why.contains("recover the group from its file"), "{why}");
        assert!(!world.disk(cut_off).exists("data/backup").expect("it works"));
        group.on(other).backup("data/backup").await.expect("two of three");
    });
}

/// A dead follower never learns of its removal.
#[test]
#[ignore = "slow"]
fn a_removed_voter_gives_no_backup() {
    #[derive(Clone, Copy, Debug, PartialEq)]
    enum Voter {
        Leader,
        Follower,
        DeadFollower,
    }

    let cases = in_turn("removed", [Voter::Leader, Voter::Follower, Voter::DeadFollower]);

    check_cases(0..3, &cases, |world, voter| async move {
        let (group, [leader, follower, stays]) = Group::formed(&world).await;
        let removed = if voter == Voter::Leader { leader } else { follower };
        group.on(stays).write(put("a", "1")).await.expect("written");
        if voter == Voter::DeadFollower {
            world.now_goes_wrong().kill(removed);
        }
        let voters = (0..3).filter(|&host| host != removed).map(id);
        group.on(stays).set_voters(voters).await.expect("changed");
        group.on(stays).write(put("a", "2")).await.expect("written");
        world.start(removed).await;
        world.run_for(secs(1)).await;
        let why = refusal(&group, removed).await;
        assert!(why.contains("was removed"), "{why}");

        (0..3).filter(|&it| it != removed).for_each(|it| world.now_goes_wrong().kill(it));
        world.run_for(millis(10)).await;
        let why = refusal(&group, removed).await;
        assert!(why.contains("no leader with a majority"), "{why}");
    });
}

#[test]
fn a_backup_right_after_a_start_waits_for_the_other_replicas() {
    let cases = [case("it still votes", [0], false), case("it was removed while down", [1], true)];
    check_cases(0..2, &cases, |world, is_removed| async move {
        let (group, [leader, away, other]) = Group::formed(&world).await;
        world.now_goes_wrong().kill(away);
        group.on(leader).write(put("a", "1")).await.expect("two of three");
        if is_removed {
            group.on(leader).set_voters([id(leader), id(other)]).await.expect("changed");
        }
        world.now_goes_wrong().delay(millis(40), millis(0));
        world.start(away).await;
        world.run_for(millis(20)).await;
        match (is_removed, group.on(away).backup("data/backup").await) {
            (false, Ok(2)) | (true, Err(BackupError::NotAVoter { .. })) => {}
            (_, result) => panic!("{result:?}"),
        }
    });
}

#[test]
fn a_backup_during_a_change_of_the_leader_has_the_latest_write() {
    let cases = [case("from the old leader", [0], true), case("from a follower", [1], false)];
    check_cases(0..2, &cases, |world, is_from_old| async move {
        let (group, [old, one, _]) = Group::formed(&world).await;
        let source = if is_from_old { old } else { one };
        let began = world.now();
        if source == old {
            world.now_goes_wrong().lasting(secs(3)).pause(old);
            world.run_for(millis(2_500)).await;
        }
        group.on(one).write(put("a", "1")).await.expect("written");
        if source == old {
            world.run_for(secs(3) - (world.now() - began)).await;
        } else {
            world.now_goes_wrong().kill(old);
            world.run_for(millis(1)).await;
        }
        assert_eq!(group.on(source).backup("data/backup").await.expect("taken"), 3);
    });
}

/// Starts a group of one voter on the real file `path`, and writes the key `a`.
async fn start_alone(path: &Path) -> (Node, Replicated<Map>) {
    let node = chinwag_tokio::Node::builder(1, ([127, 0, 0, 1], 0).into()).start().await;
    let node: Node = node.expect("starts").into();
    let log = RedbLog::open(path).await.expect("it opens");
    let handle = Replicated::start(&node, [1], log, Map::default()).await;
    let handle = handle.expect("starts").timeout(secs(60));
    handle.write(put("a", "1")).await.expect("written");
    (node, handle)
}

#[cfg(unix)]
#[tokio::test]
async fn a_backup_and_a_recovered_log_are_as_private_as_their_source() {
    use std::os::unix::fs::PermissionsExt;
    let folder = tempfile::tempdir().expect("a folder");
    let path = |name: &str| folder.path().join(name);
    let mode = |name| fs::metadata(path(name)).expect("a file").permissions().mode() & 0o777;
    let set_mode = |name, mode| fs::set_permissions(path(name), fs::Permissions::from_mode(mode));
    let (_node, handle) = start_alone(&path("log")).await;
    handle.backup(path("usual")).await.expect("taken");
    assert_eq!(mode("usual"), mode("log"));

    set_mode("log", 0o600).expect("set");
    handle.backup(path("backup")).await.expect("taken");
    assert_eq!(mode("backup"), 0o600);
    set_mode("backup", 0o400).expect("set");
    Replicated::recover(path("backup"), path("new"), 1, Map::default()).await.expect("recovered");
    assert_eq!(mode("new"), 0o600);
    fs::remove_file(path("log")).expect("removed");
    handle.backup(path("rescue")).await.expect("the state is in memory");
    assert_eq!(mode("rescue"), 0o600);
}

/// Flips one bit in each of the 320 bytes of redb's header, and in bytes of every used page.
#[tokio::test]
#[ignore = "slow"]
async fn a_flipped_bit_makes_a_bad_source_or_changes_nothing() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = |name: &str| folder.path().join(name);
    let (_node, handle) = start_alone(&path("log")).await;
    handle.backup(path("backup")).await.expect("taken");
    let whole = fs::read(path("backup")).expect("read");
    let in_pages = (320..whole.len()).filter(|&at| at % 4096 < 24 && whole[at] != 0);
    let mut errors = Vec::new();
    for at in (0..320).chain(in_pages) {
        let (mut bytes, map) = (whole.clone(), Map::default());
        bytes[at] ^= 1 << (at % 8);
        fs::write(path("flipped"), bytes).expect("written");
        match Replicated::recover(path("flipped"), path("new"), 1, map.clone()).await {
            Ok(end) => {
                assert_eq!((end.index, map.get("a").as_deref()), (2, Some("1")), "byte {at}");
                fs::remove_file(path("new")).expect("removed");
            }
            Err(error) => errors.push((at, error)),
        }
    }
    assert!(errors.len() > 100, "{}", errors.len());
    errors.retain(|(_, error)| !matches!(error, BackupError::BadSource { .. }));
    assert!(errors.is_empty(), "{errors:?}");
}

/// Byte 9 has redb's flags. One of them names the current transaction.
#[test]
fn a_flipped_flag_in_the_log_of_a_killed_replica_loses_no_write() {
    check(0..1, |world| async move {
        let (group, [leader, ..]) = Group::formed(&world).await;
        group.on(leader).write(put("a", "1")).await.expect("written");
        world.now_goes_wrong().kill(leader);
        world.run_for(millis(1)).await;
        for bit in 0..3 {
            let (disk, to) = (world.disk(leader), format!("new.{bit}"));
            let mut bytes = disk.read(FILE).expect("read");
            bytes[9] ^= 1 << bit;
            disk.write("flipped", bytes).expect("written");
            match Replicated::recover_simulated(&disk, "flipped", to, 1, Map::default(), 7).await {
                Ok(end) => assert_eq!(end.index, 2, "bit {bit}"),
                Err(error) => assert_matches!(error, BackupError::BadSource { .. }, "{error}"),
            }
        }
    });
}

/// A state machine whose snapshot panics when it is encoded.
#[derive(Deserialize)]
struct Unencodable;

impl Serialize for Unencodable {
    fn serialize<S: Serializer>(&self, _: S) -> Result<S::Ok, S::Error> {
        panic!("a planted defect")
    }
}

impl StateMachine for Unencodable {
    const NAME: &'static str = "unencodable";
    type Command = ();
    type Output = ();
    type Query = ();
    type Answer = ();
    type Snapshot = Self;

    fn apply(&mut self, (): ()) {}

    fn query(&self, (): ()) {}

    fn snapshot(&self) -> Self {
        Self
    }

    fn restore(&mut self, _: Self) {}
}

/// It needs a real runtime, because a task's panic fails a simulation.
#[tokio::test]
async fn a_panic_in_the_encoding_of_a_backup_is_named() {
    let builder = chinwag_tokio::Node::builder(1, ([127, 0, 0, 1], 0).into());
    let node = builder.start().await.expect("started");
    let group = Replicated::start(&node, [1], RedbLog::in_memory(), Unencodable).await;
    let group = group.expect("started").timeout(secs(60));
    group.write(()).await.expect("written");
    let folder = tempfile::tempdir().expect("a folder");
    let error = group.backup(folder.path().join("backup")).await.expect_err("it panics");
    assert!(error.to_string().contains("has panicked"), "{error}");
    group.write(()).await.expect("the replica goes on");
}
