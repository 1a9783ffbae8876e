//! Files with and without `Once`, and sessions across a recovery.

use std::assert_matches;

use chinwag::Node;
use chinwag_openraft::{
    BackupError, Once, RedbLog, ReplicaError, Replicated, Settings, StateMachine,
};
use chinwag_sim::disk::Disk;
use chinwag_sim::{World, check};
use chinwag_tests::reports::nothing;
use openraft::Vote;
use openraft::storage::RaftLogStorage;

use super::{Counter, add};
use crate::bare::Types;
use crate::ledger::{Ledger, New};
use crate::machine::{Map, put};

/// The only voter of a group.
struct Voter {
    node: Node,
    disk: Disk,
    settings: Settings,
}

impl Voter {
    async fn new(world: &World, settings: Settings) -> Self {
        let node = world.cluster(1, nothing).await.remove(0);
        Self { disk: world.disk_of(&node), node, settings }
    }

    async fn start<S: StateMachine>(
        &self,
        file: &str,
        state: S,
    ) -> Result<Replicated<S>, ReplicaError> {
        let log = RedbLog::open_simulated(&self.disk, file).expect("it opens");
        Replicated::start_with(&self.node, [1], log, state, self.settings).await
    }

    /// Recovers `file` into the file `recovered`.
    async fn recover(&self, file: &str, state: impl StateMachine) -> Result<(), BackupError> {
        Replicated::recover_simulated(&self.disk, file, "recovered", 1, state, 7).await.map(drop)
    }

    /// Asserts that `start` and `recover` refuse `file` for `state`, with `words` in their errors.
    async fn assert_refused<S: StateMachine>(&self, file: &str, state: fn() -> S, words: &str) {
        let started = self.start(file, state()).await;
        let Err(error @ ReplicaError::OtherKind { .. }) = started else {
            panic!("`start` does not notice the other kind: {started:?}");
        };
        assert!(error.to_string().contains(words), "{error}");
        let recovered = self.recover(file, state()).await;
        let Err(error @ BackupError::OtherKind { .. }) = recovered else {
            panic!("`recover` does not notice the other kind: {recovered:?}");
        };
        assert!(error.to_string().contains(words), "{error}");
    }
}

fn wrapped() -> Once<Ledger<New>> {
    Once::new(Ledger::unchecked())
}

#[test]
fn a_file_without_the_wrapper_is_refused_and_kept() {
    check(0..1, |world| async move {
        let voter = Voter::new(&world, Settings::default()).await;
        let map = voter.start("log", Map::default()).await.expect("starts");
        map.write(put("a", "1")).await.expect("written");
        map.backup("backup").await.expect("taken");
        map.stop().await;
        voter.assert_refused("log", wrapped, "written without `").await;
        let refused = voter.recover("backup", wrapped()).await;
        assert_matches!(refused, Err(BackupError::OtherKind { needs_once: false, .. }));
        let map = voter.start("log", Map::default()).await.expect("it has kept its marks");
        assert_eq!(map.read("a".into()).await.expect("read").as_deref(), Some("1"));
    });
}

#[test]
fn a_file_of_bare_openraft_is_refused_and_kept() {
    check(0..1, |world| async move {
        let voter = Voter::new(&world, Settings::default()).await;
        let mut log = RedbLog::open_simulated(&voter.disk, "log").expect("it opens");
        RaftLogStorage::<Types>::save_vote(&mut log, &Vote::new(1, 1)).await.expect("saved");
        log.close().await.expect("closed");
        voter.assert_refused("log", wrapped, "written without `").await;
        voter.start("log", Map::default()).await.expect("it has kept its marks");
    });
}

#[test]
fn a_file_with_the_wrapper_is_refused_and_kept() {
    check(0..1, |world| async move {
        let voter = Voter::new(&world, Settings::default()).await;
        let counter = Counter::new(voter.start("log", wrapped()).await.expect("starts"));
        add(&counter, 1).await.expect("written");
        counter.backup("backup").await.expect("taken");
        counter.stop().await;
        voter.assert_refused("log", Map::default, "written with `").await;
        let refused = voter.recover("backup", Map::default()).await;
        assert_matches!(refused, Err(BackupError::OtherKind { needs_once: true, .. }));
        voter.recover("backup", wrapped()).await.expect("recovered");
        voter.assert_refused("recovered", Map::default, "written with `").await;
        for file in ["log", "recovered"] {
            let counter = voter.start(file, wrapped()).await.expect("it has kept its marks");
            assert_eq!(counter.read(()).await.expect("read"), [1]);
            counter.stop().await;
        }
    });
}

/// Files hold these bytes. Never change them.
#[test]
fn the_owner_of_a_file_keeps_its_golden_bytes() {
    check(0..1, |world| async move {
        let voter = Voter::new(&world, Settings::default().shard(5)).await;
        let replica = voter.start("log", wrapped()).await.expect("starts");
        replica.report().await.expect("it leads");
        replica.backup("backup").await.expect("taken");
        let golden_owner = b"\x82\x78\x18map shard 5 in Once (v1)\x01";
        let backup = voter.disk.read("backup").expect("read");
        assert!(backup.windows(golden_owner.len()).any(|bytes| bytes == golden_owner));
    });
}

/// Two clients open their sessions at the same value of the counter, before and after a recovery.
#[test]
fn a_recovered_group_issues_no_id_again() {
    check(0..1, |world| async move {
        let voter = Voter::new(&world, Settings::default().shard(5)).await;
        let client = || Counter::new(Replicated::client(&voter.node, [1])).shard(5);
        let replica = voter.start("log", wrapped()).await.expect("starts");
        let in_backup = client();
        add(&in_backup, 1).await.expect("written");
        replica.backup("backup").await.expect("taken");
        let after_backup = client();
        add(&after_backup, 2).await.expect("written");
        replica.stop().await;

        voter.recover("backup", wrapped()).await.expect("recovered");
        let replica = voter.start("recovered", wrapped()).await.expect("starts");
        let after_recovery = client();
        add(&after_recovery, 3).await.expect("written");
        add(&after_recovery, 4).await.expect("written");
        add(&after_backup, 5).await.expect("written");
        add(&in_backup, 6).await.expect("written");
        assert_eq!(replica.read(()).await.expect("read"), [1, 3, 4, 5, 6], "an id is shared");
    });
}
