//! [`State`]: redb, and the changes in memory that it lacks.

use std::mem::take;
use std::sync::{Arc, RwLock};

use bytes::Bytes;
use redb::{
    Database, Error, ReadTransaction, ReadableDatabase as _, TableDefinition, TableError,
    WriteTransaction,
};

use crate::Changes;

/// The number of the first commit that redb lacks.
const NEXT: TableDefinition<'static, (), u64> = TableDefinition::new("chinwag-journal");

/// The data that readers, the writer and the checkpoint share.
pub(crate) struct State<C> {
    memory: RwLock<Memory<C>>,
    database: Database,
}

#[derive(Default)]
struct Memory<C> {
    /// The changes in the half that takes records.
    current: C,
    full: Option<Arc<FullHalf<C>>>,
    /// redb as readers see it during [`State::save_all`]. They would otherwise lay the changes in
    /// memory over a later commit.
    pinned: Option<Arc<ReadTransaction>>,
}

/// The changes in a half that awaits its checkpoint.
pub(crate) struct FullHalf<C> {
    pub(crate) changes: C,
    /// The number after that of its last record.
    pub(crate) next: u64,
}

impl<C: Changes> State<C> {
    pub(crate) fn new(database: Database, full: Option<FullHalf<C>>, current: C) -> Self {
        let memory = Memory { current, full: full.map(Arc::new), pinned: None };
        Self { memory: RwLock::new(memory), database }
    }

    pub(crate) fn read(&self, mut visit: impl FnMut(&C)) -> Result<Arc<ReadTransaction>, Error> {
        let memory = self.memory.read()?;
        visit(&memory.current);
        if let Some(full) = &memory.full {
            visit(&full.changes);
        }
        match &memory.pinned {
            Some(reads) => Ok(reads.clone()),
            None => Ok(Arc::new(self.database.begin_read()?)),
        }
    }

    pub(crate) fn add(&self, body: Bytes) -> Result<(), Error> {
        add(&mut self.memory.write()?.current, body)
    }

    /// Sets the current changes aside for a checkpoint. They end before the commit `next`.
    pub(crate) fn end_half(&self, next: u64) -> Result<(), Error> {
        let mut memory = self.memory.write()?;
        assert!(memory.full.is_none(), "the other half has had its checkpoint");
        memory.full = Some(Arc::new(FullHalf { changes: take(&mut memory.current), next }));
        Ok(())
    }

    pub(crate) fn has_full_half(&self) -> Result<bool, Error> {
        Ok(self.memory.read()?.full.is_some())
    }

    /// Saves the full half in redb, if there is one. At most one checkpoint may run at a time.
    pub(crate) fn checkpoint(&self) -> Result<(), Error> {
        let Some(full) = self.memory.read()?.full.clone() else { return Ok(()) };
        self.transact(|writes| {
            full.changes.save(writes)?;
            set_next(writes, full.next)
        })?;
        self.memory.write()?.full = None;
        Ok(())
    }

    /// Saves all changes and then those of `write`, which is the commit before `next`. No
    /// checkpoint may be running.
    pub(crate) fn save_all(
        &self,
        next: u64,
        write: impl FnOnce(&WriteTransaction) -> Result<(), Error>,
    ) -> Result<(), Error> {
        self.memory.write()?.pinned = Some(Arc::new(self.database.begin_read()?));
        let saved = self.transact(|writes| {
            let memory = self.memory.read()?;
            if let Some(full) = &memory.full {
                full.changes.save(writes)?;
            }
            memory.current.save(writes)?;
            write(writes)?;
            set_next(writes, next)
        });
        let mut memory = self.memory.write()?;
        match saved {
            Ok(()) => *memory = Memory::default(),
            Err(_) => memory.pinned = None,
        }
        saved
    }

    pub(crate) fn transact(
        &self,
        write: impl FnOnce(&WriteTransaction) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut writes = self.database.begin_write()?;
        // With one phase, redb silently drops a damaged last commit. After a failed sync it could
        // also adopt a commit that is only in the page cache.
        writes.set_two_phase_commit(true);
        write(&writes)?;
        Ok(writes.commit()?)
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
