//! The layout of a log in redb. Entries and metadata are CBOR, as they are on the wire.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use chinwag::Bytes;
use chinwag_journal::{Changes as _, Disk, Error, Head, Journal, Layout};
use redb::{
    ReadTransaction, ReadableDatabase as _, ReadableTable as _, TableDefinition, WriteTransaction,
};

use super::error::LogFault;
use super::recent::{self, Recent};

/// The open file of a log.
pub(super) type Database = Journal<Recent>;

/// The version of this layout.
const FORMAT: u64 = 1;
/// The bytes of the file that redb caches in memory. Each shard has its own cache, and writes fill
/// it. It can be small, because recent entries are read from the tail, and the system caches the
/// file too.
const CACHE_LEN: usize = 256 << 10;
/// The bytes of a snapshot that one value holds. It is just under 1 MiB, because redb rounds a
/// value and its header up to a power of two.
const CHUNK_LEN: usize = (1 << 20) - 4096;

/// The file of a replica.
pub(super) const LAYOUT: Layout =
    Layout { fill: |writes| fill(writes, &[]), check: check_log, cache_len: CACHE_LEN };
/// A file that is only read.
pub(super) const LAYOUT_OR_BACKUP: Layout = Layout { check: check_format, ..LAYOUT };

/// The table that holds [`FORMAT_KEY`], and the end of each [`SnapshotSlot`].
const HEAD: TableDefinition<'static, &str, u64> = TableDefinition::new("chinwag-raft");
/// The entries by their index.
pub(super) const ENTRIES: TableDefinition<'static, u64, &[u8]> = TableDefinition::new("entries");
pub(super) const METADATA_TABLE: TableDefinition<'static, &str, &[u8]> =
    TableDefinition::new("marks");
/// The snapshot: its metadata under key 0, and its data in chunks under the keys from 1.
const SNAPSHOT: TableDefinition<'static, u64, &[u8]> = TableDefinition::new("snapshot");
/// The table into which the next snapshot is written, before it trades names with [`SNAPSHOT`]. It
/// may be missing, and its contents are never read.
const SPARE: TableDefinition<'static, u64, &[u8]> = TableDefinition::new("spare snapshot");
/// The name of the old snapshot during that trade, within one transaction.
const RETIRED: TableDefinition<'static, u64, &[u8]> = TableDefinition::new("retired snapshot");
/// The witness, laid out like [`SNAPSHOT`], and written through [`SPARE`] too. It may be missing.
const WITNESS: TableDefinition<'static, u64, &[u8]> = TableDefinition::new("v1.witness");

const FORMAT_KEY: &str = "format";
const SNAPSHOT_END_KEY: &str = "snapshot end";
const WITNESS_END_KEY: &str = "v1.witness end";

/// One of the two copies of the state that a log can hold.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum SnapshotSlot {
    /// The copy that replaces the entries up to its end.
    Snapshot,
    /// The copy from the latest leave, which a replay of those entries must reproduce.
    Witness,
}

impl SnapshotSlot {
    const fn table(self) -> TableDefinition<'static, u64, &'static [u8]> {
        match self {
            Self::Snapshot => SNAPSHOT,
            Self::Witness => WITNESS,
        }
    }

    const fn end_key(self) -> &'static str {
        match self {
            Self::Snapshot => SNAPSHOT_END_KEY,
            Self::Witness => WITNESS_END_KEY,
        }
    }
}

/// The key of a metadata record, which is a single value that the log saves beside its entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum MetadataKey {
    Vote,
    /// The id of the last entry that was purged.
    Purged,
    /// The id of an entry that is known to be committed.
    Committed,
    /// The name of the group and the id of the node that the log belongs to.
    Owner,
    /// The vote watermark (see `Member::watermark`) with which the replica was admitted to its
    /// group.
    VoteWatermark,
    /// The id that tells the replica's group from other groups of the same name.
    Group,
    /// Present if the file is a backup, on which no replica may start.
    Backup,
    /// Whether the replica has joined a group that has had none of the voters which it names.
    AwaitsFounder,
    /// The name of the cluster in which the replica was first ready.
    Cluster,
}

impl MetadataKey {
    const ALL: [Self; 9] = [
        Self::Vote,
        Self::Purged,
        Self::Committed,
        Self::Owner,
        Self::VoteWatermark,
        Self::Group,
        Self::Backup,
        Self::AwaitsFounder,
        Self::Cluster,
    ];

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Vote => "vote",
            Self::Purged => "purged",
            Self::Committed => "committed",
            Self::Owner => "owner",
            Self::VoteWatermark => "floor",
            Self::Group => "group",
            Self::Backup => "backup",
            Self::AwaitsFounder => "v1.awaits founder",
            Self::Cluster => "v1.cluster",
        }
    }
}

/// The metadata records of a new file, with their values encoded.
pub(super) type Metadata = Vec<(MetadataKey, Bytes)>;

/// A snapshot as it is saved.
#[derive(Clone)]
pub(crate) struct StoredSnapshot {
    /// The index after the last entry that the snapshot covers.
    pub(crate) end: u64,
    pub(crate) meta: Bytes,
    pub(crate) data: Bytes,
}

impl StoredSnapshot {
    /// Returns the changes that save this copy in `slot`, in their order. There is at least one.
    pub(super) fn parts(&self, slot: SnapshotSlot) -> impl Iterator<Item = Change> + use<> {
        let end = self.end;
        let meta = self.meta.clone();
        let data = self.data.clone();
        // Even a snapshot without data needs a part, which carries its end and its metadata.
        let count = data.len().div_ceil(CHUNK_LEN).max(1);

        (1..=count).map(move |number| {
            let chunk_start = (number - 1) * CHUNK_LEN;
            let chunk_end = data.len().min(number * CHUNK_LEN);
            let chunk = data.slice(chunk_start..chunk_end);

            let completes = if number == count { Some((end, meta.clone())) } else { None };
            Change::SnapshotPart(SnapshotPart { slot, key: number as u64, chunk, completes })
        })
    }
}

/// One chunk of a snapshot's data, and its key in the table.
pub(super) struct SnapshotPart {
    slot: SnapshotSlot,
    key: u64,
    chunk: Bytes,
    /// The snapshot's end and metadata, if this is the last chunk. It then replaces the saved one.
    completes: Option<(u64, Bytes)>,
}

/// One change of the file.
pub(super) enum Change {
    Append(Vec<(u64, Bytes)>),
    /// Removes the entries from this index on.
    Truncate(u64),
    /// Removes the entries before `end`, and sets [`MetadataKey::Purged`].
    Purge {
        end: u64,
        last_id: Bytes,
    },
    Metadata(MetadataKey, Bytes),
    SnapshotPart(SnapshotPart),
}

/// Returns the changes that give a new log this metadata and this snapshot.
pub(super) fn initial(metadata: Metadata, snapshot: &StoredSnapshot) -> Vec<Change> {
    let metadata = metadata.into_iter().map(|(key, value)| Change::Metadata(key, value));
    metadata.chain(snapshot.parts(SnapshotSlot::Snapshot)).collect()
}

/// Creates the tables of a new log, and applies `changes` to them.
pub(super) fn fill(writes: &WriteTransaction, changes: &[Change]) -> Result<(), redb::Error> {
    writes.open_table(HEAD)?.insert(FORMAT_KEY, FORMAT)?;
    // Opening the table creates it, so that the first snapshot can trade names with it.
    writes.open_table(SNAPSHOT)?;

    let mut recent = Recent::default();
    let body = recent::encode(changes)?;
    recent.add(body).expect("it was just encoded");
    recent.save(writes)?;
    write_parts(writes, changes)
}

/// Opens the log at `path`, as [`Journal::open`] does. Of a backup it opens a copy in memory, which
/// takes no changes.
pub(super) fn open(
    disk: &dyn Disk,
    path: &Path,
    head: Head,
    layout: Layout,
) -> Result<Database, LogFault> {
    let opened = match Database::open(disk, path, head, layout) {
        Err(Error::Backup) => Database::load(disk, path, LAYOUT_OR_BACKUP),
        opened => opened,
    };
    opened.map_err(LogFault::of_file)
}

fn check_log(database: &redb::Database) -> Result<(), Error> {
    check_format(database)?;
    let metadata = database.begin_read()?.open_table(METADATA_TABLE)?;
    let is_backup = metadata.get(MetadataKey::Backup.name())?.is_some();
    if is_backup { Err(Error::Backup) } else { Ok(()) }
}

fn check_format(database: &redb::Database) -> Result<(), Error> {
    let head = database.begin_read()?.open_table(HEAD)?;
    match head.get(FORMAT_KEY)?.map(|format| format.value()) {
        Some(FORMAT) => Ok(()),
        Some(found) => Err(Error::Format { found, known: FORMAT }),
        None => Err(Error::Foreign),
    }
}

/// Makes all changes durable in one transaction.
pub(super) fn commit(database: &Database, changes: &[Change]) -> Result<(), redb::Error> {
    if let Some(warning) = database.take_warning() {
        tracing::warn!(target: "chinwag::raft", "{warning}");
    }
    // Otherwise a failed checkpoint would show only when the journal has no room left.
    database.check_space()?;

    // The body of a record cannot hold the parts of a snapshot, so those go into the tables.
    let body = recent::encode(changes)?;
    let has_snapshot = changes.iter().any(|change| matches!(change, Change::SnapshotPart(_)));
    if has_snapshot {
        database.commit_with(body, |writes| write_parts(writes, changes))
    } else {
        database.commit(body)
    }
}

/// Saves a part of a snapshot, which must not be its last, while other commits go on.
pub(super) fn commit_aside(database: &Database, part: Change) -> Result<(), redb::Error> {
    database.commit_aside(|writes| write_parts(writes, &[part]))
}

fn write_parts(writes: &WriteTransaction, changes: &[Change]) -> Result<(), redb::Error> {
    for change in changes {
        if let Change::SnapshotPart(part) = change {
            write_part(writes, part)?;
        }
    }
    Ok(())
}

/// Writes a chunk into the spare table, and makes that table the slot's after the last chunk. The
/// old copy becomes the spare table, because deleting it would read all its pages at once.
fn write_part(writes: &WriteTransaction, part: &SnapshotPart) -> Result<(), redb::Error> {
    let mut spare = writes.open_table(SPARE)?;
    spare.insert(part.key, &part.chunk[..])?;
    let Some((end, meta)) = &part.completes else { return Ok(()) };

    spare.insert(0, &meta[..])?;
    // The table may still hold further chunks of an earlier, longer snapshot.
    spare.retain_in(part.key + 1.., |_, _| false)?;
    drop(spare);

    // Opening the table creates it, if this is the first witness.
    let table = part.slot.table();
    writes.open_table(table)?;
    for (from, to) in [(table, RETIRED), (SPARE, table), (RETIRED, SPARE)] {
        writes.rename_table(from, to)?;
    }
    writes.open_table(HEAD)?.insert(part.slot.end_key(), end)?;

    if part.slot == SnapshotSlot::Snapshot {
        drop_passed_witness(writes, *end)?;
    }
    Ok(())
}

/// Deletes the witness unless it covers more entries than a snapshot with this end.
fn drop_passed_witness(writes: &WriteTransaction, snapshot_end: u64) -> Result<(), redb::Error> {
    let mut head = writes.open_table(HEAD)?;
    let is_passed = head.get(WITNESS_END_KEY)?.is_some_and(|end| end.value() <= snapshot_end);
    if is_passed {
        head.remove(WITNESS_END_KEY)?;
        writes.delete_table(WITNESS)?;
    }
    Ok(())
}

/// The file as it was at one moment, with only some of its entries.
pub(super) struct FileReader {
    tables: Arc<ReadTransaction>,
    recent: Recent,
}

impl FileReader {
    /// Returns a reader that sees the entries with these `indices`.
    pub(super) fn new(database: &Database, indices: Range<u64>) -> Result<Self, redb::Error> {
        let mut recent = Recent::keeping(indices);
        let tables = database.read(|earlier| recent.add_earlier(earlier))?;
        Ok(Self { tables, recent })
    }

    pub(super) fn metadata(&self) -> Result<BTreeMap<MetadataKey, Bytes>, redb::Error> {
        let table = self.tables.open_table(METADATA_TABLE)?;
        let mut metadata = BTreeMap::new();
        for key in MetadataKey::ALL {
            if let Some(value) = self.recent.metadata.get(key.name()) {
                metadata.insert(key, value.clone());
            } else if let Some(value) = table.get(key.name())? {
                metadata.insert(key, Bytes::copy_from_slice(value.value()));
            }
        }
        Ok(metadata)
    }

    /// Returns the indices of the entries.
    pub(super) fn indices(&self) -> Result<Range<u64>, redb::Error> {
        let mut indices = self.map_entries(|index, _| index)?;
        let Some(first) = indices.next().transpose()? else { return Ok(0..0) };
        let last = indices.next_back().transpose()?.unwrap_or(first);
        Ok(first..last + 1)
    }

    /// Returns the number of the entries.
    pub(super) fn count(&self) -> Result<u64, redb::Error> {
        Ok(self.map_entries(|_, _| 1)?.sum::<redb::Result<u64>>()?)
    }

    /// Returns the encoded entries. Stops after the entry with which they reach `len_max` bytes.
    pub(super) fn entries(&self, len_max: usize) -> Result<Vec<Bytes>, redb::Error> {
        let mut entries = Vec::new();
        let mut len = 0;
        for entry in self.map_entries(|_, entry| Bytes::copy_from_slice(entry))? {
            let entry = entry?;
            len += entry.len();
            entries.push(entry);
            if len >= len_max {
                break;
            }
        }
        Ok(entries)
    }

    /// See [`RedbLog::last_outweighing`](super::RedbLog::last_outweighing).
    pub(super) fn last_outweighing(&self, len: usize) -> Result<Option<u64>, redb::Error> {
        let mut total = 0;
        for found in self.map_entries(|index, entry| (index, entry.len()))?.rev() {
            let (index, entry_len) = found?;
            total += entry_len;
            if total > len {
                return Ok(Some(index));
            }
        }
        Ok(None)
    }

    /// Returns the results of `map` for the index and the bytes of each entry, in order.
    fn map_entries<T>(
        &self,
        map: fn(u64, &[u8]) -> T,
    ) -> Result<impl DoubleEndedIterator<Item = redb::Result<T>>, redb::Error> {
        let older = self.tables.open_table(ENTRIES)?.range_owned(self.recent.kept.clone())?;
        let older =
            older.map(move |row| row.map(|(index, entry)| map(index.value(), entry.value())));

        let newer = self.recent.entries.iter().map(move |(index, entry)| Ok(map(*index, entry)));
        Ok(older.chain(newer))
    }

    /// Returns the [`StoredSnapshot::end`] of the copy in `slot`, if there is one. A witness that
    /// the snapshot has passed counts as none: release 0.2.0 leaves it in the file.
    pub(super) fn end(&self, slot: SnapshotSlot) -> Result<Option<u64>, redb::Error> {
        let end = self.tables.open_table(HEAD)?.get(slot.end_key())?.map(|end| end.value());
        let is_passed = slot == SnapshotSlot::Witness && end <= self.end(SnapshotSlot::Snapshot)?;
        Ok(if is_passed { None } else { end })
    }

    /// Returns the [`StoredSnapshot::meta`] of the snapshot, and reads none of its data.
    pub(super) fn snapshot_meta(&self) -> Result<Option<Bytes>, redb::Error> {
        let table = self.tables.open_table(SNAPSHOT)?;
        Ok(table.get(0)?.map(|meta| Bytes::copy_from_slice(meta.value())))
    }

    pub(super) fn copy(&self, slot: SnapshotSlot) -> Result<Option<StoredSnapshot>, redb::Error> {
        let Some(end) = self.end(slot)? else { return Ok(None) };
        let table = self.tables.open_table(slot.table())?;

        let mut meta = Vec::new();
        let mut data = Vec::new();
        for found in table.iter()? {
            let (key, part) = found?;
            if key.value() == 0 {
                meta.extend_from_slice(part.value());
            } else {
                data.extend_from_slice(part.value());
            }
        }
        Ok(Some(StoredSnapshot { end, meta: meta.into(), data: data.into() }))
    }
}
