//! [`State`]: redb, and the changes in memory that it lacks.

use std::mem::take;
use std::ops::Range;
use std::sync::{Arc, RwLock, RwLockReadGuard, RwLockWriteGuard};

use bytes::Bytes;
use redb::{
    CompactionMode, Database, Error, ReadTransaction, ReadableDatabase as _, ReadableTable as _,
    TableDefinition, TableError, WriteTransaction,
};

use crate::buffered_file::BufferedFile;
use crate::error::poisoned;
use crate::{Changes, File as _};

/// The number of the first commit that redb lacks.
const NEXT: TableDefinition<'static, (), u64> = TableDefinition::new("chinwag-journal");

/// The data that readers, the writer and the checkpoint share.
pub(crate) struct State<C> {
    memory: RwLock<Memtables<C>>,
    /// Only a compaction locks this for writing.
    database: RwLock<Database>,
    /// redb's part of the file.
    buffered: BufferedFile,
}

#[derive(Default)]
struct Memtables<C> {
    /// The changes in the segment that takes records.
    current: C,
    full: Option<Arc<FullSegment<C>>>,
    /// redb as readers see it during [`State::save_all`]. They would otherwise lay the changes in
    /// memory over a later commit. It stays if that commit lacks space.
    pinned: Option<Arc<ReadTransaction>>,
}

/// The changes in a segment that awaits its checkpoint.
pub(crate) struct FullSegment<C> {
    pub(crate) changes: C,
    /// The number after that of its last record.
    pub(crate) next: u64,
}

impl<C: Changes> State<C> {
    pub(crate) fn new(
        database: Database,
        buffered: BufferedFile,
        full: Option<FullSegment<C>>,
        current: C,
    ) -> Self {
        let memory = Memtables { current, full: full.map(Arc::new), pinned: None };
        Self { memory: RwLock::new(memory), database: RwLock::new(database), buffered }
    }

    pub(crate) fn read(&self, mut visit: impl FnMut(&C)) -> Result<Arc<ReadTransaction>, Error> {
        let memory = self.memory()?;
        visit(&memory.current);
        if let Some(full) = &memory.full {
            visit(&full.changes);
        }
        match &memory.pinned {
            Some(reads) => Ok(reads.clone()),
            None => Ok(Arc::new(self.database()?.begin_read()?)),
        }
    }

    pub(crate) fn add(&self, body: Bytes) -> Result<(), Error> {
        add(&mut self.memory_mut()?.current, body)
    }

    /// Sets the current changes aside for a checkpoint. They end before the commit `next`.
    pub(crate) fn end_segment(&self, next: u64) -> Result<(), Error> {
        let mut memory = self.memory_mut()?;
        assert!(memory.full.is_none(), "the other segment has had its checkpoint");
        memory.full = Some(Arc::new(FullSegment { changes: take(&mut memory.current), next }));
        Ok(())
    }

    pub(crate) fn full_segment(&self) -> Result<Option<Arc<FullSegment<C>>>, Error> {
        Ok(self.memory()?.full.clone())
    }

    /// Saves the next `parts` of the full segment in one transaction, and releases the segment with
    /// its last part. At most one checkpoint may run at a time.
    pub(crate) fn checkpoint(
        &self,
        full: &FullSegment<C>,
        parts: Range<usize>,
    ) -> Result<(), Error> {
        let is_last = parts.end == full.changes.parts();
        let save = |writes: &WriteTransaction| full.changes.save_parts(parts, writes);
        if is_last { self.release(full, save) } else { self.transact(save) }
    }

    /// Frees the full segment for new records. `write` must save those of its changes that redb
    /// lacks.
    pub(crate) fn release(
        &self,
        full: &FullSegment<C>,
        write: impl FnOnce(&WriteTransaction) -> Result<(), Error>,
    ) -> Result<(), Error> {
        self.transact(|writes| {
            write(writes)?;
            set_next(writes, full.next)
        })?;
        self.memory_mut()?.full = None;
        Ok(())
    }

    /// Saves the groups that `regroup` makes of all changes, with one transaction for each part.
    pub(crate) fn save_regrouped(
        &self,
        regroup: impl FnOnce(&[&C]) -> Vec<C>,
    ) -> Result<(), Error> {
        let memory = self.memory()?;
        let groups = match &memory.full {
            Some(full) => regroup(&[&full.changes, &memory.current]),
            None => regroup(&[&memory.current]),
        };
        drop(memory);
        for group in groups {
            for part in 0..group.parts() {
                self.transact(|writes| group.save_parts(part..part + 1, writes))?;
            }
        }
        Ok(())
    }

    /// Saves all changes and then those of `write`, which is the commit before `next`. No
    /// checkpoint may be running.
    pub(crate) fn save_all(
        &self,
        next: u64,
        write: impl FnOnce(&WriteTransaction) -> Result<(), Error>,
    ) -> Result<(), Error> {
        self.memory_mut()?.pinned = Some(Arc::new(self.database()?.begin_read()?));
        let saved = self.transact(|writes| {
            let memory = self.memory()?;
            if let Some(full) = &memory.full {
                full.changes.save(writes)?;
            }
            memory.current.save(writes)?;
            write(writes)?;
            set_next(writes, next)
        });
        let mut memory = self.memory_mut()?;
        match saved {
            Ok(()) => *memory = Memtables::default(),
            Err(_) if self.check_space().is_err() => {}
            Err(_) => memory.pinned = None,
        }
        saved
    }

    pub(crate) fn transact(
        &self,
        write: impl FnOnce(&WriteTransaction) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut writes = self.database()?.begin_write()?;
        self.check_space()?;
        // With one phase, redb silently drops a damaged last commit. After a failed sync it could
        // also adopt a commit that is only in the page cache.
        writes.set_two_phase_commit(true);
        write(&writes)?;
        writes.commit()?;
        self.check_space()
    }

    /// Returns the bytes of redb's part of the file.
    pub(crate) fn database_len(&self) -> Result<u64, Error> {
        Ok(self.buffered.len()?)
    }

    /// No transaction may be running.
    pub(crate) fn compact(&self) -> Result<(), Error> {
        self.check_space()?;
        self.database.write().map_err(poisoned)?.compact(CompactionMode::Balanced)?;
        Ok(())
    }

    /// Fails if redb has ever lacked space. Its later changes are only in memory.
    pub(crate) fn check_space(&self) -> Result<(), Error> {
        Ok(self.buffered.check_space()?)
    }

    /// Returns whether the space ran out before the last transaction took effect in the file.
    pub(crate) fn lacks_last_transaction(&self) -> bool {
        self.buffered.holds_header()
    }

    fn memory(&self) -> Result<RwLockReadGuard<'_, Memtables<C>>, Error> {
        self.memory.read().map_err(poisoned)
    }

    fn memory_mut(&self) -> Result<RwLockWriteGuard<'_, Memtables<C>>, Error> {
        self.memory.write().map_err(poisoned)
    }

    fn database(&self) -> Result<RwLockReadGuard<'_, Database>, Error> {
        self.database.read().map_err(poisoned)
    }
}

pub(crate) fn add(changes: &mut impl Changes, body: Bytes) -> Result<(), Error> {
    changes.add(body).ok_or_else(|| Error::Corrupted("a record of the journal is malformed".into()))
}

/// Returns the number of the first commit that `database` lacks.
pub(crate) fn next(database: &Database) -> Result<u64, Error> {
    match database.begin_read()?.open_table(NEXT) {
        Err(TableError::TableDoesNotExist(_)) => Ok(0),
        table => Ok(table?.get(())?.map_or(0, |next| next.value())),
    }
}

fn set_next(writes: &WriteTransaction, next: u64) -> Result<(), Error> {
    writes.open_table(NEXT)?.insert((), next)?;
    Ok(())
}
