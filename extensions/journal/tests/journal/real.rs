//! Real files, threads and processes.

use std::env;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;

use chinwag_journal::{Error, Head, Journal, Medium, RealDisk};

use crate::disk::Disk;
use crate::map::{self, Map};

/// The environment variable that passes the journal's path to a child process.
const CHILD_FILE: &str = "JOURNAL_CHILD_FILE";

fn try_open(path: &Path) -> Result<Journal<Map>, Error> {
    Journal::open(&RealDisk, path, Head::random(8 << 10), map::LAYOUT)
}

fn open(path: &Path) -> Journal<Map> {
    try_open(path).expect("it opens")
}

/// Checks that the journal holds exactly the commits up to some number, which is at least the
/// model's. Advances the model to it.
fn catch_up(model: &mut Map, journal: &Journal<Map>) {
    let found = Map::read(journal).expect("read");
    for number in model.number() + 1..=found.number() {
        model.apply(&Map::any_commit(number));
    }
    assert!(found == *model, "the state after commit {} is wrong", found.number());
}

/// Returns whether a full segment of the journal is still being checkpointed.
fn has_full_segment(journal: &Journal<Map>) -> bool {
    let mut segments = 0;
    journal.read(|_| segments += 1).expect("read");
    segments == 2
}

/// Parses a line of the child: the number of a commit, and whether a checkpoint was running.
fn parse_commit(line: &str) -> Option<(u64, bool)> {
    let (number, is_full) = line.split_once(' ')?;
    Some((number.parse().ok()?, is_full.parse().ok()?))
}

#[test]
#[ignore = "slow"]
fn processes_that_are_killed_in_checkpoints_lose_nothing() {
    if let Some(path) = env::var_os(CHILD_FILE) {
        let journal = open(path.as_ref());
        // This loop cannot outlive the parent, because printing to a closed pipe panics.
        for number in Map::read(&journal).expect("read").number() + 1..u64::MAX {
            journal.commit(Map::any_commit(number).body()).expect("committed");
            println!("\n{number} {}", has_full_segment(&journal));
        }
    }
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("file");
    let mut model = Map::default();
    let mut in_checkpoints = 0;
    for kills in 1..10_000 {
        let mut child = Command::new(env::current_exe().expect("this program"))
            .args(["killed_in_checkpoints", "--ignored", "--nocapture"])
            .env(CHILD_FILE, &path)
            .stdout(Stdio::piped())
            .spawn()
            .expect("it starts");
        let lines = BufReader::new(child.stdout.take().expect("piped")).lines();
        let mut commits = lines.filter_map(|line| parse_commit(&line.expect("text")));
        let in_checkpoint = commits.by_ref().filter(|(_, is_full)| *is_full).nth(kills % 3);
        let seen = in_checkpoint.expect("the child commits");
        child.kill().and_then(|()| child.wait()).expect("it is killed");
        let (acknowledged, _) = commits.last().unwrap_or(seen);

        let journal = open(&path);
        catch_up(&mut model, &journal);
        assert!(model.number() >= acknowledged, "commit {acknowledged} is lost");
        in_checkpoints += u32::from(has_full_segment(&journal));
        if in_checkpoints == 200 {
            return println!("{kills} kills, {} commits", model.number());
        }
    }
    panic!("only {in_checkpoints} kills have hit a checkpoint");
}

#[test]
#[ignore = "slow"]
fn a_concurrent_read_sees_whole_commits_and_never_goes_back() {
    let disk = Disk::new(0);
    map::create(disk.clone(), Head::SIMULATED).expect("created");
    let journal = map::open(Medium::threaded(disk)).expect("it opens");
    let mut model = Map::default();
    thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for number in 1..=1_000 {
                journal.commit(Map::any_commit(number).body()).expect("committed");
            }
        });
        while !writer.is_finished() {
            catch_up(&mut model, &journal);
            thread::yield_now();
        }
    });
    catch_up(&mut model, &journal);
    assert_eq!(model.number(), 1_000);
}

#[test]
fn a_file_is_locked_until_it_is_dropped_even_in_a_checkpoint() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("file");
    let journal = open(&path);
    assert!(matches!(try_open(&path), Err(Error::InUse)));
    // The last commit is the first in the second segment. The checkpoint has one part.
    for _ in 1..=17 {
        journal.commit(Map::commit(1, 0).body()).expect("committed");
    }
    drop(journal);
    assert!(!has_full_segment(&open(&path)));
}

/// A read can outlast the journal, on a thread whose caller has given up.
#[test]
fn a_read_does_not_keep_a_closed_file_locked() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("file");
    let _reads = open(&path).read(|_| {}).expect("read");
    open(&path);
}

#[test]
#[cfg(unix)]
fn a_file_that_is_deleted_or_replaced_gives_one_warning() {
    for is_replaced in [false, true] {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("file");
        let journal = open(&path);
        assert_eq!(journal.take_warning(), None);
        std::fs::remove_file(&path).expect("removed");
        if is_replaced {
            drop(open(&path));
        }
        let warning = journal.take_warning().expect("it is noticed");
        assert!(warning.contains(path.to_str().expect("text")), "{warning}");
        assert_eq!(journal.take_warning(), None);
    }
}
