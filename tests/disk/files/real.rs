//! Real files and processes.

use std::assert_matches;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;
use std::{env, fs};

use chinwag_openraft::RedbLog;
use chinwag_store::{RedbError, RedbStorage, Storage};
use chinwag_tests::child::KillOnDrop;
use futures_lite::future::block_on;
use tempfile::TempDir;

use super::golden::{self, LOG, STORE, has_journal, is_log, tables};

/// The environment variables that tell a child process its file, and the mark to save in it.
const CHILD_FILE: &str = "FILES_CHILD_FILE";
const CHILD_MARK: &str = "FILES_CHILD_MARK";

/// Returns a new folder, and the path of a file with these bytes in it.
pub(crate) fn folder_with(bytes: &[u8]) -> (TempDir, PathBuf) {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("file");
    fs::write(&path, bytes).expect("written");
    (folder, path)
}

pub(crate) fn file_count(folder: &TempDir) -> usize {
    folder.path().read_dir().expect("listed").count()
}

/// Opens and closes `path` as the kind of file that the golden file `name` is.
fn open(name: &str, path: &Path) -> Result<(), String> {
    if is_log(name) {
        let log = block_on(RedbLog::open(path)).map_err(|error| error.to_string())?;
        block_on(log.close()).map_err(|error| error.to_string())
    } else {
        block_on(RedbStorage::open(path)).map(drop).map_err(|error| error.to_string())
    }
}

#[test]
#[ignore = "slow"]
fn each_file_without_a_journal_gets_one_and_keeps_its_rows() {
    for name in golden::plain_files() {
        let plain = golden::read(&name);
        let (folder, path) = folder_with(&plain);
        open(&name, &path).expect("it opens");

        let migrated = fs::read(&path).expect("read");
        assert!(has_journal(&migrated), "{name} has no journal");
        assert!(tables(&migrated) == tables(&plain), "{name} has changed");
        assert_eq!(file_count(&folder), 1, "{name}");
    }
}

/// The store has the larger journal: two segments of 4 MiB, and a head of 4 KiB.
#[test]
fn a_migration_needs_room_for_the_file_plus_9_mib() {
    for name in [STORE, LOG] {
        let plain = golden::read(name);
        let (_folder, path) = folder_with(&plain);
        open(name, &path).expect("it opens");

        let added = fs::read(&path).expect("read").len() - plain.len();
        assert!(added <= 9 << 20, "{name} has grown by {added} bytes");
    }
}

#[test]
fn the_last_commit_of_a_process_that_was_killed_is_migrated() {
    let (_folder, path) = folder_with(&golden::read(STORE));
    let database = redb::Database::open(&path).expect("it opens");
    let mut writes = database.begin_write().expect("begun");
    writes.set_two_phase_commit(true);
    let marks = redb::TableDefinition::<&str, &[u8]>::new("marks");
    // Most pages of this value are zeros, and become holes.
    let value = [vec![0; 100_000], vec![7]].concat();
    writes.open_table(marks).expect("a table").insert("last", &value[..]).expect("written");
    writes.commit().expect("committed");

    let (_other, unclosed) = folder_with(&fs::read(&path).expect("read"));
    let storage = block_on(RedbStorage::open(unclosed)).expect("it opens");
    assert!(block_on(storage.load_mark("last")).expect("read") == Some(value.into()));
}

#[test]
#[cfg(unix)]
fn a_migration_follows_links_and_keeps_the_owner_the_mode_and_holes() {
    use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};

    for (name, journal_len) in [("c5a69bc1/forgotten/1.redb", 8 << 20), (LOG, 512 << 10)] {
        let plain = golden::read(name);
        let (folder, path) = folder_with(&plain);
        // Only root may give a file away.
        _ = chown(&path, Some(1_234), Some(5_678));
        fs::set_permissions(&path, fs::Permissions::from_mode(0o662)).expect("set");
        let before = path.metadata().expect("it exists");

        let links = tempfile::tempdir().expect("a folder");
        symlink(&path, links.path().join("absolute")).expect("linked");
        symlink("absolute", links.path().join("relative")).expect("linked");
        open(name, &links.path().join("relative")).expect("it opens");

        assert!(has_journal(&fs::read(&path).expect("read")), "{name} has no journal");
        assert!(["absolute", "relative"].iter().all(|it| links.path().join(it).is_symlink()));
        assert_eq!((file_count(&folder), file_count(&links)), (1, 2));

        let after = path.metadata().expect("it exists");
        assert_eq!((after.uid(), after.gid()), (before.uid(), before.gid()));
        assert_eq!(after.mode(), before.mode());
        let data_len = 4_096 * plain.chunks(4_096).filter(|it| *it != [0; 4_096]).count() as u64;
        assert!(512 * after.blocks() < journal_len + data_len + (256 << 10), "{name} has no holes");

        open(name, &path).expect("it opens again");
        assert_eq!(path.metadata().expect("it exists").ino(), after.ino(), "it is migrated once");
    }
}

#[test]
fn a_foreign_or_damaged_file_is_not_migrated() {
    for (name, other) in [(STORE, LOG), (LOG, STORE)] {
        let whole = golden::read(name);
        let [_, mark] =
            tables(&whole)["marks"].iter().max_by_key(|it| it[1].len()).cloned().expect("one");
        let mut damaged = whole.clone();
        for at in 0..whole.len() {
            damaged[at] ^= u8::from(whole[at..].starts_with(&mark));
        }

        for bytes in [&golden::read(other)[..], &damaged, &whole[..whole.len() / 2]] {
            let (folder, path) = folder_with(bytes);
            open(name, &path).expect_err("it is refused");
            assert!(fs::read(&path).expect("read") == bytes, "a refused file was changed");
            assert_eq!(file_count(&folder), 1);
        }
    }
}

/// redb alone holds the lock, as in a process of an older release.
#[test]
#[ignore = "slow"]
#[expect(clippy::disallowed_methods, clippy::disallowed_types, reason = "the wait is real")]
fn a_file_that_another_process_holds_is_refused_after_a_second() {
    for name in [STORE, LOG] {
        let (folder, path) = folder_with(&golden::read(name));
        let holder = redb::Database::open(&path).expect("it opens");
        let began = std::time::Instant::now();
        let error = open(name, &path).expect_err("it is held");
        assert!(error.contains("in use"), "{error}");
        assert!(began.elapsed() >= Duration::from_secs(1), "{name}: {:?}", began.elapsed());

        drop(holder);
        assert!(!has_journal(&fs::read(&path).expect("read")) && file_count(&folder) == 1);
        open(name, &path).expect("it is free");
    }
}

/// redb alone asks for the lock, as a process of an older release does.
#[test]
fn an_older_release_cannot_take_a_file_that_was_just_migrated() {
    let (_folder, path) = folder_with(&golden::read(STORE));
    let _storage = block_on(RedbStorage::open(&path)).expect("it opens");
    let refused = redb::Database::open(&path).expect_err("it is held");
    assert_matches!(refused, redb::DatabaseError::DatabaseAlreadyOpen, "{refused}");
}

/// A snapshot of a folder is often made of hard links.
#[test]
fn another_hard_link_keeps_the_plain_file() {
    let plain = golden::read(STORE);
    let (folder, path) = folder_with(&plain);
    let link = folder.path().join("link");
    fs::hard_link(&path, &link).expect("linked");

    open(STORE, &path).expect("it opens");
    assert!(has_journal(&fs::read(path).expect("read")));
    assert!(fs::read(link).expect("read") == plain);
}

/// Each process saves a mark of its own. A mark in a replaced file would be lost.
#[test]
#[ignore = "slow"]
fn processes_that_open_one_file_at_once_lose_nothing() {
    if let Some(path) = env::var_os(CHILD_FILE) {
        return open_as_child(path.as_ref());
    }

    let marks = ["one", "two", "three"];
    for name in [Some(STORE), Some(LOG), None].repeat(4) {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join(if name == Some(LOG) { "log" } else { "store" });
        if let Some(name) = name {
            fs::write(&path, golden::read(name)).expect("written");
        }

        let mut children = marks.map(|mark| {
            let mut command = Command::new(env::current_exe().expect("this program"));
            command.args(["open_one_file_at_once", "--ignored"]);
            command.env(CHILD_FILE, &path).env(CHILD_MARK, mark);
            KillOnDrop::spawn(command.stdin(Stdio::piped()).stdout(Stdio::null()))
        });
        children.iter_mut().for_each(|child| drop(child.0.stdin.take()));
        assert!(children.iter_mut().all(|child| child.0.wait().expect("it ends").success()));
        assert_eq!(file_count(&folder), 1);

        if name != Some(LOG) {
            let storage = block_on(RedbStorage::open(&path)).expect("it opens");
            for mark in marks {
                assert!(block_on(storage.load_mark(mark)).expect("read").is_some(), "{mark}");
            }
        }
        if let Some(name) = name {
            let file = fs::read(&path).expect("read");
            let mut found = tables(&file);
            let saved = found.get_mut("marks").expect("a table");
            saved.retain(|[key, _]| !marks.iter().any(|mark| mark.as_bytes() == key));
            assert!(has_journal(&file) && found == tables(&golden::read(name)), "{name}");
        }
    }
}

fn open_as_child(path: &Path) {
    // The end of the input starts all children together.
    io::stdin().read_to_end(&mut Vec::new()).expect("read");
    if path.ends_with("log") {
        while let Err(error) = open(LOG, path) {
            assert!(error.contains("in use"), "{error}");
        }
        return;
    }

    let storage = loop {
        match block_on(RedbStorage::open(path)) {
            Err(RedbError::InUse) => {}
            opened => break opened.expect("it opens"),
        }
    };
    let mark = env::var_os(CHILD_MARK).expect("a mark");
    block_on(storage.save_mark(mark.to_str().expect("text"), "saved".into())).expect("saved");
}
