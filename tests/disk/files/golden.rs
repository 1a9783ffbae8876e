//! The releases' files without a journal (`tests/upgrade/golden/README.md`), and their contents as
//! redb alone reads them.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use redb::backends::InMemoryBackend;
use redb::{
    Database, Key, ReadTransaction, ReadableDatabase, ReadableTable, StorageBackend,
    TableDefinition, TableHandle, Value,
};

pub(crate) const STORE: &str = "bfe90230/store.redb";
pub(crate) const LOG: &str = "bfe90230/raft/2.redb";
pub(crate) const BACKUP: &str = "c5a69bc1/raft/backup.redb";

/// The bytes of each key and value, by the name of their table.
pub(crate) type Tables = BTreeMap<String, Vec<[Vec<u8>; 2]>>;

pub(crate) fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("upgrade/golden").join(name)
}

pub(crate) fn read(name: &str) -> Vec<u8> {
    fs::read(path(name)).expect("a golden file")
}

pub(crate) fn is_log(name: &str) -> bool {
    name.contains("raft")
}

/// Returns the names of all files of replicas that have no journal.
pub(crate) fn plain_files() -> Vec<String> {
    let mut names = Vec::new();
    let mut unvisited = vec![path("")];
    while let Some(next) = unvisited.pop() {
        if let Ok(entries) = next.read_dir() {
            unvisited.extend(entries.map(|entry| entry.expect("listed").path()));
            continue;
        }
        let name = next.strip_prefix(path("")).expect("below").to_str().expect("text");
        if name.ends_with(".redb") && !name.contains("backup") && !has_journal(&read(name)) {
            names.push(name.to_owned());
        }
    }
    assert!(names.len() >= 54, "{names:?}");
    names.sort();
    names
}

pub(crate) fn has_journal(file: &[u8]) -> bool {
    file.starts_with(b"chinwag journal\n")
}

/// Returns the tables in redb's part of a file, without the journal's own.
pub(crate) fn tables(mut file: &[u8]) -> Tables {
    if has_journal(file) {
        let segment_len = u32::from_le_bytes(file[20..24].try_into().expect("four bytes"));
        file = &file[4_096 + 2 * segment_len as usize..];
    }
    let copy = InMemoryBackend::new();
    copy.set_len(file.len() as u64).expect("grown");
    copy.write(0, file).expect("copied");
    let database = Database::builder().create_with_backend(copy).expect("it opens");
    let reads = database.begin_read().expect("read");

    type Place = (&'static str, &'static [u8]);
    let mut tables = Tables::new();
    for table in reads.list_tables().expect("listed") {
        let name = table.name();
        let rows = match name {
            "chinwag-journal" => continue,
            "chinwag-store" | "chinwag-raft" => rows::<&str, u64>(&reads, name),
            "marks" => rows::<&str, &[u8]>(&reads, name),
            "versions" => rows::<Place, (u64, u64, bool)>(&reads, name),
            "values" => rows::<Place, &[u8]>(&reads, name),
            _ => rows::<u64, &[u8]>(&reads, name),
        };
        tables.insert(name.to_owned(), rows);
    }
    assert!(!tables["marks"].is_empty(), "nothing would be compared");
    tables
}

fn rows<K, V>(reads: &ReadTransaction, name: &str) -> Vec<[Vec<u8>; 2]>
where
    K: Key + 'static,
    V: Value + 'static,
{
    let table = reads.open_table(TableDefinition::<K, V>::new(name)).expect("it exists");
    let mut rows = Vec::new();
    for row in table.iter().expect("read") {
        let (key, value) = row.expect("read");
        let key = K::as_bytes(&key.value()).as_ref().to_vec();
        let value = V::as_bytes(&value.value()).as_ref().to_vec();
        rows.push([key, value]);
    }
    rows
}
