//! Builds the bytes of a log file in memory, for a backup that is sent to another host.

use std::io;
use std::sync::{Arc, Mutex};

use chinwag::Bytes;
use redb::StorageBackend;

use super::executor::Executor;
use super::tables::{self, Change, Mark, StoredSnapshot};
use super::{LogError, LogFault, RedbLog};
use crate::lock;

impl RedbLog {
    /// Returns the file that [`Files::create`](super::Files::create) would write.
    pub(crate) async fn image(
        &self,
        marks: Vec<(Mark, Bytes)>,
        snapshot: StoredSnapshot,
    ) -> Result<Bytes, LogError> {
        let marks = marks.into_iter().map(|(mark, value)| Change::Mark(mark, value));
        let changes: Vec<Change> = marks.chain(snapshot.parts()).collect();

        let build = move || {
            let memory = Memory::default();
            drop(tables::create(memory.clone(), None, &changes).map_err(LogFault::of_redb)?);
            let bytes = std::mem::take(&mut *lock(&memory.0));
            Ok(bytes.into())
        };

        let built = match self.inner.executor {
            Executor::Pool => blocking::unblock(build).await,
            _ => build(),
        };
        built.map_err(|fault| LogError { path: "in memory".into(), fault })
    }
}

/// Storage whose bytes outlive the database. redb's own in memory would have to be copied.
#[derive(Clone, Debug, Default)]
struct Memory(Arc<Mutex<Vec<u8>>>);

impl Memory {
    /// Calls `access` with the `len` bytes at `offset`. Fails if they reach beyond the end.
    fn at(&self, offset: u64, len: usize, access: impl FnOnce(&mut [u8])) -> io::Result<()> {
        let start = usize::try_from(offset).map_err(io::Error::other)?;
        let mut bytes = lock(&self.0);
        let range = bytes.get_mut(start..).and_then(|rest| rest.get_mut(..len));
        let Some(range) = range else { return Err(io::ErrorKind::UnexpectedEof.into()) };

        access(range);
        Ok(())
    }
}

impl StorageBackend for Memory {
    fn len(&self) -> io::Result<u64> {
        Ok(lock(&self.0).len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.at(offset, out.len(), |range| out.copy_from_slice(range))
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        lock(&self.0).resize(len.try_into().map_err(io::Error::other)?, 0);
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.at(offset, data.len(), |range| range.copy_from_slice(data))
    }
}
