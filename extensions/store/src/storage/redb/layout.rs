//! The layout of the file: four tables, read by [`TableReader`] and written by [`WriteTables`].
//!
//! Versions and values are in separate tables, so that the scan at startup and the version check
//! before a write read no values.

use std::ops::Bound;

use chinwag::{Bytes, NodeId, Timestamp};
use chinwag_journal::{Error, Layout};
use redb::{
    Database, ReadOnlyTable, ReadTransaction, ReadableDatabase as _, ReadableTable as _, Table,
    TableDefinition, TableHandle as _, WriteTransaction,
};

use crate::model::document::{Document, Entry, Version};
use crate::model::key::Key;

/// The version of this file layout, stored in the table [`HEAD`].
pub(super) const FORMAT: u64 = 1;

/// The table key of a document: its keyspace's name, then its key.
pub(super) type RowKey = (&'static str, &'static [u8]);
/// A document's row in the versions table: its timestamp, its writer's node id, and whether it is a
/// tombstone.
pub(super) type StoredVersion = (u64, u64, bool);

const HEAD: TableDefinition<'static, &str, u64> = TableDefinition::new("chinwag-store");
const VERSIONS: TableDefinition<'static, RowKey, StoredVersion> = TableDefinition::new("versions");
/// The table of document values. A tombstone (a deleted key) has no row here.
const VALUES: TableDefinition<'static, RowKey, &[u8]> = TableDefinition::new("values");
const MARKS: TableDefinition<'static, &str, &[u8]> = TableDefinition::new("marks");

const FORMAT_ENTRY: &str = "format";

/// The size of the smallest database that is worth compacting.
const COMPACTED_LEN_MIN: u64 = 2 << 20;

/// Returns the layout of a store's file, of which redb caches up to `cache_len` bytes.
pub(super) fn with_cache(cache_len: usize) -> Layout {
    Layout { fill, check: prepare, cache_len }
}

/// Creates the store's tables in an empty database, or checks the format version of an existing
/// one. Fails if the version differs or the tables belong to another program.
fn prepare(database: &Database) -> Result<(), Error> {
    match contents(database)? {
        TableKind::Nothing => Ok(create_tables(database)?),
        TableKind::Store { format: FORMAT } => Ok(()),
        TableKind::Store { format } => Err(Error::Format { found: format, known: FORMAT }),
        TableKind::Foreign => Err(Error::Foreign),
    }
}

/// The kind of tables that a database has.
enum TableKind {
    Nothing,
    Store {
        format: u64,
    },
    /// The tables belong to another program.
    Foreign,
}

fn contents(database: &Database) -> Result<TableKind, redb::Error> {
    let reads = database.begin_read()?;
    let mut tables = reads.list_tables()?;
    if tables.any(|table| table.name() == HEAD.name()) {
        let found = reads.open_table(HEAD)?.get(FORMAT_ENTRY)?.map(|found| found.value());
        return Ok(found.map_or(TableKind::Foreign, |format| TableKind::Store { format }));
    }

    // Without the table `HEAD`, any other table belongs to another program.
    if reads.list_tables()?.next().is_some() || reads.list_multimap_tables()?.next().is_some() {
        return Ok(TableKind::Foreign);
    }
    Ok(TableKind::Nothing)
}

fn create_tables(database: &Database) -> Result<(), redb::Error> {
    let mut writes = database.begin_write()?;
    // After a commit with one phase, redb adopts any newer one that it can read. A failed sync may
    // have left that one only in the page cache, so a power cut would damage the file.
    writes.set_two_phase_commit(true);
    fill(&writes)?;
    Ok(writes.commit()?)
}

pub(super) fn fill(writes: &WriteTransaction) -> Result<(), redb::Error> {
    writes.open_table(HEAD)?.insert(FORMAT_ENTRY, FORMAT)?;
    WriteTables::open(writes).map(drop)
}

/// Returns whether the documents take under a sixteenth of a database of `len` bytes. redb's own
/// slack can explain an eighth. This reads no more documents than that.
pub(super) fn is_nearly_empty(reads: &ReadTransaction, len: u64) -> Result<bool, redb::Error> {
    if len < COMPACTED_LEN_MIN {
        return Ok(false);
    }

    let place_len = |(keyspace, key): (&str, &[u8])| keyspace.len() + key.len();
    let values = reads.open_table(VALUES)?;
    let value_lens = values
        .iter()?
        .map(|row| row.map(|(place, value)| place_len(place.value()) + value.value().len()));
    let versions = reads.open_table(VERSIONS)?;
    let version_lens = versions
        .iter()?
        .map(|row| row.map(|(place, _)| place_len(place.value()) + size_of::<StoredVersion>()));

    let mut total = 0;
    for row_len in value_lens.chain(version_lens) {
        total += row_len? as u64;
        if total >= len / 16 {
            return Ok(false);
        }
    }
    Ok(true)
}

/// A read-only snapshot of the documents in redb, from one read transaction.
pub(super) struct TableReader {
    pub(super) versions: ReadOnlyTable<RowKey, StoredVersion>,
    pub(super) values: ReadOnlyTable<RowKey, &'static [u8]>,
}

impl TableReader {
    pub(super) fn new(reads: &ReadTransaction) -> Result<Self, redb::Error> {
        Ok(Self { versions: reads.open_table(VERSIONS)?, values: reads.open_table(VALUES)? })
    }

    /// Returns the sorted names of the keyspaces. It seeks past each keyspace, so it reads one row
    /// per name.
    pub(super) fn keyspaces(&self) -> Result<Vec<String>, redb::Error> {
        let mut names: Vec<String> = Vec::new();
        let mut from = String::new();
        while let Some(first) = self.versions.range((from.as_str(), &[][..])..)?.next() {
            let (place, _) = first?;
            let name = place.value().0.to_owned();
            // The smallest string greater than `name`.
            from = name.clone() + "\0";
            names.push(name);
        }
        Ok(names)
    }

    /// Returns the first `max` entries after the key `after` whose keys are wanted.
    pub(super) fn scan(
        &self,
        keyspace: &str,
        after: Option<&Key>,
        max: usize,
        is_wanted: impl Fn(&Key) -> bool,
    ) -> Result<Vec<Entry>, redb::Error> {
        let from = match after {
            Some(key) => Bound::Excluded((keyspace, key.as_bytes())),
            None => Bound::Included((keyspace, &[][..])),
        };

        let mut entries = Vec::new();
        for found in self.versions.range((from, Bound::Unbounded))? {
            let (place, held) = found?;
            let (row_keyspace, key) = place.value();
            if row_keyspace != keyspace || entries.len() == max {
                break;
            }

            let key =
                Key::try_from(key).map_err(|error| redb::Error::Corrupted(error.to_string()))?;
            let (version, is_tombstone) = version(held.value());
            if is_wanted(&key) {
                entries.push(Entry { key, version, is_tombstone });
            }
        }
        Ok(entries)
    }

    /// Returns the greatest stamp of all documents. It reads every version.
    pub(super) fn latest_stamp(&self) -> Result<Timestamp, redb::Error> {
        let mut latest = Timestamp::default();
        for row in self.versions.iter()? {
            let (version, _) = version(row?.1.value());
            latest = latest.max(version.stamp);
        }
        Ok(latest)
    }

    pub(super) fn version(
        &self,
        keyspace: &str,
        key: &Key,
    ) -> Result<Option<Version>, redb::Error> {
        Ok(self.versions.get((keyspace, key.as_bytes()))?.map(|held| version(held.value()).0))
    }
}

pub(super) fn mark(reads: &ReadTransaction, name: &str) -> Result<Option<Bytes>, redb::Error> {
    Ok(reads.open_table(MARKS)?.get(name)?.map(|mark| Bytes::copy_from_slice(mark.value())))
}

/// The store's tables, opened in one write transaction.
pub(super) struct WriteTables<'a> {
    versions: Table<'a, RowKey, StoredVersion>,
    values: Table<'a, RowKey, &'static [u8]>,
    marks: Table<'a, &'static str, &'static [u8]>,
}

impl<'a> WriteTables<'a> {
    pub(super) fn open(writes: &'a WriteTransaction) -> Result<Self, redb::Error> {
        Ok(Self {
            versions: writes.open_table(VERSIONS)?,
            values: writes.open_table(VALUES)?,
            marks: writes.open_table(MARKS)?,
        })
    }

    /// Stores `document` under `key`, or else removes the key.
    pub(super) fn set(
        &mut self,
        keyspace: &str,
        key: &Key,
        document: Option<&Document>,
    ) -> Result<(), redb::Error> {
        let place = (keyspace, key.as_bytes());
        match document {
            Some(document) => {
                let Version { stamp, node } = document.version;
                let row = (stamp.get(), node.get(), document.is_tombstone());
                self.versions.insert(place, row)?;
            }
            None => drop(self.versions.remove(place)?),
        }

        match document.and_then(|document| document.value.as_deref()) {
            Some(value) => drop(self.values.insert(place, value)?),
            None => drop(self.values.remove(place)?),
        }
        Ok(())
    }

    pub(super) fn set_mark(&mut self, name: &str, mark: &[u8]) -> Result<(), redb::Error> {
        self.marks.insert(name, mark)?;
        Ok(())
    }
}

pub(super) fn version((stamp, node, is_tombstone): StoredVersion) -> (Version, bool) {
    (Version { stamp: Timestamp::from_raw(stamp), node: NodeId::new(node) }, is_tombstone)
}
