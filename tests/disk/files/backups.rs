//! Backups and the sources of a recovery are only read, and a recovered log has a journal.

use std::fs;

use chinwag_openraft::bridge::Types;
use chinwag_openraft::{RedbLog, Replicated, StateMachine};
use futures_lite::future::block_on;
use openraft::Vote;
use openraft::storage::RaftLogStorage;

use super::golden::{self, BACKUP, LOG, has_journal};
use super::real::{file_count, folder_with};

/// The state machine of the golden files, which lists its commands.
#[derive(Default)]
struct History(Vec<u64>);

impl StateMachine for History {
    const NAME: &'static str = "history";
    type Command = u64;
    type Output = ();
    type Query = ();
    type Answer = ();
    type Snapshot = Vec<u64>;

    fn apply(&mut self, command: u64) {
        self.0.push(command);
    }

    fn query(&self, (): ()) {}

    fn snapshot(&self) -> Vec<u64> {
        self.0.clone()
    }

    fn restore(&mut self, snapshot: Vec<u64>) {
        self.0 = snapshot;
    }
}

#[tokio::test]
async fn a_recovery_only_reads_its_source_and_writes_a_log_with_a_journal() {
    for name in [BACKUP, LOG] {
        let plain = golden::read(name);
        let (folder, from) = folder_with(&plain);
        let mut permissions = from.metadata().expect("it exists").permissions();
        permissions.set_readonly(true);
        fs::set_permissions(&from, permissions).expect("set");

        let (_other, to) = folder_with(&[]);
        let to = to.with_file_name("new");
        let end = Replicated::recover(&from, &to, 1, History::default()).await.expect("recovered");
        assert!(end.index > 20, "{name}: {end:?}");
        assert!(fs::read(&from).expect("read") == plain && file_count(&folder) == 1, "{name}");
        assert!(has_journal(&fs::read(to).expect("read")), "the log from {name} has no journal");
    }
}

/// As in `zcat backup.gz | program recover /dev/stdin`.
#[tokio::test]
#[cfg(target_os = "linux")]
async fn a_backup_is_recovered_from_a_pipe() {
    use std::os::fd::AsRawFd as _;
    use std::process::{Command, Stdio};

    use chinwag_tests::child::KillOnDrop;

    let mut command = Command::new("cat");
    let writer = KillOnDrop::spawn(command.arg(golden::path(BACKUP)).stdout(Stdio::piped()));
    let pipe = writer.0.stdout.as_ref().expect("it is piped");
    let from = format!("/dev/fd/{}", pipe.as_raw_fd());

    let folder = tempfile::tempdir().expect("a folder");
    let to = folder.path().join("new");
    let end = Replicated::recover(from, to, 1, History::default()).await.expect("recovered");
    assert_eq!(end.index, 21);
}

#[test]
fn a_backup_that_is_opened_as_a_log_is_only_read() {
    let backup = golden::read(BACKUP);
    let (folder, path) = folder_with(&backup);
    let mut log = block_on(RedbLog::open(&path)).expect("it opens");

    let saved = block_on(RaftLogStorage::<Types<History>>::save_vote(&mut log, &Vote::new(1, 1)));
    let error = saved.expect_err("the vote would be lost");
    assert!(error.to_string().contains("is a backup"), "{error}");

    block_on(log.close()).expect("closed");
    assert!(fs::read(&path).expect("read") == backup && file_count(&folder) == 1);
}
