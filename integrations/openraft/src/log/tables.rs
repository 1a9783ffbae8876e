//! The layout of a log in redb. Entries and marks are CBOR, as they are on the wire.

use std::collections::BTreeMap;
use std::ops::Range;

use chinwag::Bytes;
use redb::{
    Builder, Database, ReadTransaction, ReadableDatabase as _, ReadableTable as _, StorageBackend,
    TableDefinition, WriteTransaction,
};

use super::error::LogFault;

/// The version of this layout.
const FORMAT: u64 = 1;
/// The bytes of the file that redb caches in memory. Its own default is 1 GiB.
const CACHE_LEN: usize = 16 << 20;
/// The bytes of a snapshot that one value holds. It is just under 1 MiB, because redb rounds a
/// value and its header up to a power of two.
const CHUNK_LEN: usize = (1 << 20) - 4096;

/// The table that holds [`FORMAT_KEY`] and [`SNAPSHOT_END_KEY`].
const HEAD: TableDefinition<'static, &str, u64> = TableDefinition::new("chinwag-raft");
/// The entries by their index.
const ENTRIES: TableDefinition<'static, u64, &[u8]> = TableDefinition::new("entries");
const MARKS: TableDefinition<'static, &str, &[u8]> = TableDefinition::new("marks");
/// The snapshot: its metadata under key 0, and its data in chunks under the keys from 1.
const SNAPSHOT: TableDefinition<'static, u64, &[u8]> = TableDefinition::new("snapshot");
/// The table into which the next snapshot is written, before it trades names with [`SNAPSHOT`]. It
/// may be missing, and its contents are never read.
const SPARE: TableDefinition<'static, u64, &[u8]> = TableDefinition::new("spare snapshot");
/// The name of the old snapshot during that trade, within one transaction.
const RETIRED: TableDefinition<'static, u64, &[u8]> = TableDefinition::new("retired snapshot");

const FORMAT_KEY: &str = "format";
const SNAPSHOT_END_KEY: &str = "snapshot end";

/// The name of a single value that the log saves beside its entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Mark {
    Vote,
    /// The id of the last entry that was purged.
    Purged,
    /// The id of an entry that is known to be committed.
    Committed,
    /// The name of the group and the id of the node that the log belongs to.
    Owner,
    /// The floor (see `Member::floor`) with which the replica was admitted to its group.
    Floor,
    /// The id that tells the replica's group from other groups of the same name.
    Group,
    /// Present if the file is a backup, on which no replica may start.
    Backup,
    /// Whether the replica has joined a group that has had none of the voters which it names.
    AwaitsFounder,
}

impl Mark {
    const ALL: [Self; 8] = [
        Self::Vote,
        Self::Purged,
        Self::Committed,
        Self::Owner,
        Self::Floor,
        Self::Group,
        Self::Backup,
        Self::AwaitsFounder,
    ];

    const fn key(self) -> &'static str {
        match self {
            Self::Vote => "vote",
            Self::Purged => "purged",
            Self::Committed => "committed",
            Self::Owner => "owner",
            Self::Floor => "floor",
            Self::Group => "group",
            Self::Backup => "backup",
            Self::AwaitsFounder => "v1.awaits founder",
        }
    }
}

/// A snapshot as it is saved.
pub(crate) struct StoredSnapshot {
    /// The index after the last entry that the snapshot covers.
    pub(crate) end: u64,
    pub(crate) meta: Bytes,
    pub(crate) data: Bytes,
}

impl StoredSnapshot {
    /// Returns the changes that save this snapshot, in their order. There is at least one.
    pub(super) fn parts(&self) -> impl Iterator<Item = Change> + use<> {
        let (end, meta, data) = (self.end, self.meta.clone(), self.data.clone());
        let count = data.len().div_ceil(CHUNK_LEN).max(1);
        (1..=count).map(move |number| {
            let chunk = data.slice((number - 1) * CHUNK_LEN..data.len().min(number * CHUNK_LEN));
            let completes = (number == count).then(|| (end, meta.clone()));
            Change::SnapshotPart(SnapshotPart { key: number as u64, chunk, completes })
        })
    }
}

/// One chunk of a snapshot's data, and its key in the table.
pub(super) struct SnapshotPart {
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
    /// Removes the entries before `end`, and sets [`Mark::Purged`].
    Purge {
        end: u64,
        mark: Bytes,
    },
    Mark(Mark, Bytes),
    SnapshotPart(SnapshotPart),
}

/// Makes a log in an empty file, and applies `changes` to it.
pub(super) fn create(
    backend: impl StorageBackend,
    changes: &[Change],
) -> Result<Database, LogFault> {
    let database = builder().create_with_backend(backend)?;
    let writes = begin_write(&database)?;
    writes.open_table(HEAD)?.insert(FORMAT_KEY, FORMAT)?;
    drop((writes.open_table(ENTRIES)?, writes.open_table(MARKS)?, writes.open_table(SNAPSHOT)?));
    apply(&writes, changes)?;
    writes.commit()?;
    Ok(database)
}

pub(super) fn open(backend: impl StorageBackend) -> Result<Database, LogFault> {
    // redb would initialise an empty file as a new database.
    if backend.len()? == 0 {
        return Err(LogFault::NotALog);
    }
    let database = builder().set_check_integrity_on_open(true).create_with_backend(backend)?;
    let format = database.begin_read()?.open_table(HEAD)?.get(FORMAT_KEY)?.map(|it| it.value());
    match format {
        Some(FORMAT) => Ok(database),
        Some(found) => Err(LogFault::Format { found, known: FORMAT }),
        None => Err(LogFault::NotALog),
    }
}

fn builder() -> Builder {
    let mut builder = Database::builder();
    builder.set_cache_size(CACHE_LEN);
    builder
}

fn begin_write(database: &Database) -> Result<WriteTransaction, LogFault> {
    let mut writes = database.begin_write()?;
    // With one phase, redb silently drops a damaged last commit. After a failed sync it could also
    // adopt a commit that is only in the page cache.
    writes.set_two_phase_commit(true);
    Ok(writes)
}

/// Makes all changes durable in one transaction.
pub(super) fn commit(database: &Database, changes: &[Change]) -> Result<(), LogFault> {
    let writes = begin_write(database)?;
    apply(&writes, changes)?;
    Ok(writes.commit()?)
}

fn apply(writes: &WriteTransaction, changes: &[Change]) -> Result<(), LogFault> {
    let (mut entries, mut marks) = (writes.open_table(ENTRIES)?, writes.open_table(MARKS)?);
    for change in changes {
        match change {
            Change::Append(appended) => {
                for (index, entry) in appended {
                    entries.insert(index, &entry[..])?;
                }
            }
            Change::Truncate(start) => entries.retain_in(*start.., |_, _| false)?,
            Change::Purge { end, mark } => {
                entries.retain_in(..*end, |_, _| false)?;
                marks.insert(Mark::Purged.key(), &mark[..])?;
            }
            Change::Mark(mark, value) => drop(marks.insert(mark.key(), &value[..])?),
            Change::SnapshotPart(part) => write_part(writes, part)?,
        }
    }
    Ok(())
}

/// Writes a chunk into the spare table, and makes that table the snapshot after the last chunk. The
/// old snapshot becomes the spare table, because deleting it would read all its pages at once.
fn write_part(writes: &WriteTransaction, part: &SnapshotPart) -> Result<(), LogFault> {
    let mut spare = writes.open_table(SPARE)?;
    spare.insert(part.key, &part.chunk[..])?;
    let Some((end, meta)) = &part.completes else { return Ok(()) };
    spare.insert(0, &meta[..])?;
    spare.retain_in(part.key + 1.., |_, _| false)?;
    drop(spare);
    for (from, to) in [(SNAPSHOT, RETIRED), (SPARE, SNAPSHOT), (RETIRED, SPARE)] {
        writes.rename_table(from, to)?;
    }
    writes.open_table(HEAD)?.insert(SNAPSHOT_END_KEY, end)?;
    Ok(())
}

/// A read transaction, which sees the file as it was when the transaction began.
pub(super) struct Reader(ReadTransaction);

impl Reader {
    pub(super) fn new(database: &Database) -> Result<Self, LogFault> {
        Ok(Self(database.begin_read()?))
    }

    pub(super) fn marks(&self) -> Result<BTreeMap<Mark, Bytes>, LogFault> {
        let (table, mut marks) = (self.0.open_table(MARKS)?, BTreeMap::new());
        for mark in Mark::ALL {
            marks.extend(
                table.get(mark.key())?.map(|it| (mark, Bytes::copy_from_slice(it.value()))),
            );
        }
        Ok(marks)
    }

    /// Returns the indices of all entries.
    pub(super) fn indices(&self) -> Result<Range<u64>, LogFault> {
        let table = self.0.open_table(ENTRIES)?;
        let ends = table.first()?.zip(table.last()?);
        Ok(ends.map_or(0..0, |(first, last)| first.0.value()..last.0.value() + 1))
    }

    /// Returns the encoded entries in `range`. Stops after the entry with which they reach
    /// `len_max` bytes.
    pub(super) fn entries(
        &self,
        range: Range<u64>,
        len_max: usize,
    ) -> Result<Vec<Bytes>, LogFault> {
        let (table, mut entries, mut len) = (self.0.open_table(ENTRIES)?, Vec::new(), 0);
        for found in table.range(range)? {
            let entry = Bytes::copy_from_slice(found?.1.value());
            len += entry.len();
            entries.push(entry);
            if len >= len_max {
                break;
            }
        }
        Ok(entries)
    }

    /// See [`RedbLog::last_outweighing`](super::RedbLog::last_outweighing).
    pub(super) fn last_outweighing(&self, last: u64, len: usize) -> Result<Option<u64>, LogFault> {
        let (table, mut total) = (self.0.open_table(ENTRIES)?, 0);
        for found in table.range(..=last)?.rev() {
            let (index, entry) = found?;
            total += entry.value().len();
            if total > len {
                return Ok(Some(index.value()));
            }
        }
        Ok(None)
    }

    pub(super) fn snapshot_end(&self) -> Result<Option<u64>, LogFault> {
        Ok(self.0.open_table(HEAD)?.get(SNAPSHOT_END_KEY)?.map(|it| it.value()))
    }

    pub(super) fn snapshot(&self) -> Result<Option<StoredSnapshot>, LogFault> {
        let Some(end) = self.snapshot_end()? else { return Ok(None) };
        let (table, mut meta, mut data) = (self.0.open_table(SNAPSHOT)?, Vec::new(), Vec::new());
        for found in table.iter()? {
            let (key, part) = found?;
            if key.value() == 0 { &mut meta } else { &mut data }.extend_from_slice(part.value());
        }
        Ok(Some(StoredSnapshot { end, meta: meta.into(), data: data.into() }))
    }
}
