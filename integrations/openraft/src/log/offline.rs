//! [`Files`]: writes and reads whole log files that no replica has open, for backups and recovery.

use std::io;
use std::path::PathBuf;

use chinwag::Bytes;
use redb::StorageBackend;
use redb::backends::InMemoryBackend;

use super::journal::Executor;
use super::tables::{self, Change, Mark, StoredSnapshot};
use super::{LogError, LogFault, RedbLog, file};

/// A file system.
pub(crate) enum Files {
    /// The real one. New files get the permissions of the file `source`, if there is one.
    Real { source: Option<PathBuf> },
    #[cfg(feature = "sim")]
    Simulated(chinwag_sim::disk::Disk),
}

impl Files {
    /// Returns the file system of `log`. For a log in memory it is the real one.
    pub(crate) fn of(log: &RedbLog) -> Self {
        match &log.journal.executor {
            Executor::Pool => Self::Real { source: Some(log.journal.path.clone()) },
            Executor::InPlace => Self::Real { source: None },
            #[cfg(feature = "sim")]
            Executor::Simulated(disk) => Self::Simulated(disk.clone()),
        }
    }

    /// Writes a log with these marks, this snapshot and no entries. The file appears only when it
    /// is complete, and replaces no other.
    pub(crate) async fn create(
        &self,
        path: PathBuf,
        marks: Vec<(Mark, Bytes)>,
        snapshot: StoredSnapshot,
    ) -> Result<(), LogError> {
        let marks = marks.into_iter().map(|(mark, value)| Change::Mark(mark, value));
        let changes: Vec<Change> = marks.chain(snapshot.parts()).collect();
        let created = match self {
            Self::Real { source } => {
                let (path, source) = (path.clone(), source.clone());
                blocking::unblock(move || file::create(&path, &changes, source.as_deref())).await
            }
            #[cfg(feature = "sim")]
            Self::Simulated(disk) => {
                disk.unblock(|| super::simulated::create(disk, &path, &changes)).await
            }
        };
        created.map_err(|fault| LogError { path, fault })
    }

    /// Opens a copy in memory of the log at `path`. Opening the file itself would write to it.
    pub(crate) async fn load(&self, path: PathBuf) -> Result<RedbLog, LogError> {
        let database = match self {
            Self::Real { .. } => {
                let path = path.clone();
                blocking::unblock(move || open_newest(file::read(&path)?)).await
            }
            #[cfg(feature = "sim")]
            Self::Simulated(disk) => {
                disk.unblock(|| open_newest(super::simulated::read(disk, &path)?)).await
            }
        };
        RedbLog::new(database, path, Executor::InPlace)
    }
}

/// Opens the newest complete transaction in `bytes`.
///
/// redb keeps two transactions, and no checksum covers the flag that names the current one. So a
/// flipped bit could drop the last entries unnoticed. Without its two-phase flag, redb takes the
/// newer one, but would silently skip a damaged one. So the unchanged bytes must open first.
fn open_newest(mut bytes: Vec<u8>) -> Result<redb::Database, LogFault> {
    /// The offset of the flags in redb's header, and the flag of a two-phase commit.
    const FLAGS: usize = 9;
    const TWO_PHASE: u8 = 4;
    drop(open_copy(&bytes)?);
    bytes[FLAGS] &= !TWO_PHASE;
    open_copy(&bytes)
}

fn open_copy(bytes: &[u8]) -> Result<redb::Database, LogFault> {
    let backend = InMemoryBackend::new();
    backend.set_len(bytes.len() as u64)?;
    backend.write(0, bytes)?;
    tables::open(backend).map_err(|fault| match fault {
        // Memory does not fail, so the contents are the cause.
        LogFault::Io(error) => LogFault::Damaged(error.to_string()),
        fault => fault,
    })
}

/// Returns the fault of creating a file that exists.
pub(super) fn exists() -> LogFault {
    io::Error::new(io::ErrorKind::AlreadyExists, "it exists already; name a new file").into()
}
