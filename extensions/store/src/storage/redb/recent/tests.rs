use std::cell::Cell;
use std::path::Path;

use chinwag_journal::{Head, RealDisk};

use super::*;
use crate::storage::redb::layout::{self, TableReader};

thread_local! {
    /// The number of changed keys that this thread has visited.
    static STEPS: Cell<usize> = const { Cell::new(0) };
}

pub(super) fn count_step() {
    STEPS.set(STEPS.get() + 1);
}

/// Adds a tombstone for each of `keys`.
fn delete(recent: &mut RecentWrites, keyspace: &str, keys: Range<u64>) {
    let version = Version { stamp: Timestamp::from_raw(1), node: NodeId::new(1) };
    let tombstone = Document { version, value: None };
    let mut body = Vec::new();
    for key in keys {
        put_document(&mut body, keyspace, &Key::from(key), Some(&tombstone)).expect("short");
    }
    recent.add(body.into()).expect("well-formed");
}

fn open(folder: &Path) -> Database {
    let layout = layout::with_cache(1 << 20);
    Database::open(&RealDisk, &folder.join("store"), Head::SIMULATED, layout).expect("it opens")
}

/// Returns the number of rows in redb's tables.
fn rows(database: &Database) -> usize {
    let reader = TableReader::new(&database.read(|_| {}).expect("read")).expect("read");
    let count = |name: &String| reader.scan(name, None, usize::MAX, |_| true).expect("read").len();
    reader.keyspaces().expect("read").iter().map(count).sum()
}

#[test]
fn a_part_of_a_checkpoint_does_not_visit_the_earlier_parts() {
    let folder = tempfile::tempdir().expect("a folder");
    let database = open(folder.path());
    let mut recent = RecentWrites::default();
    for (keyspace, keys) in [("a", 900..1_924), ("b", 500..503), ("c", 0..2_000), ("d", 0..9)] {
        delete(&mut recent, keyspace, keys);
    }
    let keys = 3_036;

    for part in 0..recent.parts() {
        database.commit_aside(|writes| recent.save_parts(part..part + 1, writes)).expect("saved");
        assert_eq!(rows(&database), keys.min((part + 1) * PART_KEYS));
    }
    assert!(STEPS.get() <= 2 * keys, "{} steps for {keys} keys", STEPS.get());

    // A transaction can fail, and further changes then move the borders of the parts.
    delete(&mut recent, "a", 0..700);
    database.commit_aside(|writes| recent.save(writes)).expect("saved");
    assert_eq!(rows(&database), keys + 700);
}
