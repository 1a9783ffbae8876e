//! [`Files`]: writes and reads whole log files that no replica has open, for backups and recovery.

use std::io;
use std::path::PathBuf;

use chinwag::Bytes;
use chinwag_journal::{Head, Medium};
use redb::StorageBackend;
use redb::backends::InMemoryBackend;

use super::executor::Executor;
use super::tables::{self, Change, Database, Mark, StoredSnapshot};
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
        match &log.inner.executor {
            Executor::Pool => Self::Real { source: Some(log.inner.path.clone()) },
            Executor::InPlace => Self::Real { source: None },
            #[cfg(feature = "sim")]
            Executor::Simulated(disk) => Self::Simulated(disk.clone()),
        }
    }

    /// Writes a log with these marks, this snapshot and no entries. The file appears only when it
    /// is complete, and replaces no other. It has no journal.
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
                let path = path.clone();
                let source = source.clone();
                let create = move || file::create(&path, None, &changes, source.as_deref());
                blocking::unblock(create).await
            }
            #[cfg(feature = "sim")]
            Self::Simulated(disk) => {
                disk.unblock(|| super::simulated::create(disk, &path, None, &changes)).await
            }
        };
        created.map_err(|fault| LogError { path, fault })
    }

    /// Opens a copy in memory of the log at `path`. Opening the file itself would write to it.
    pub(crate) async fn load(&self, path: PathBuf) -> Result<RedbLog, LogError> {
        let database = match self {
            Self::Real { .. } => {
                let path = path.clone();
                blocking::unblock(move || open_newest(&file::read(&path)?)).await
            }
            #[cfg(feature = "sim")]
            Self::Simulated(disk) => {
                disk.unblock(|| open_newest(&super::simulated::read(disk, &path)?)).await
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
fn open_newest(bytes: &[u8]) -> Result<Database, LogFault> {
    /// The offset of the flags in redb's header, and the flag of a two-phase commit.
    const FLAGS: u64 = 9;
    const TWO_PHASE: u8 = 4;

    drop(open_copy(copy_of(bytes)?)?);

    let copy = copy_of(bytes)?;
    let head = Head::read(&copy).map_err(LogFault::at_open)?;
    let offset = head.map_or(0, Head::database_offset) + FLAGS;

    let mut flags = [0];
    copy.read(offset, &mut flags)?;
    copy.write(offset, &[flags[0] & !TWO_PHASE])?;
    open_copy(copy)
}

fn copy_of(bytes: &[u8]) -> io::Result<InMemoryBackend> {
    let copy = InMemoryBackend::new();
    copy.set_len(bytes.len() as u64)?;
    copy.write(0, bytes)?;
    Ok(copy)
}

fn open_copy(copy: InMemoryBackend) -> Result<Database, LogFault> {
    tables::open(Medium::inline(copy), tables::CACHE_LEN).map_err(|fault| match fault {
        // Memory does not fail, so the contents are the cause.
        LogFault::Io(error) => LogFault::Damaged(error.to_string()),
        fault => fault,
    })
}

/// Returns the fault of creating a file that exists.
pub(super) fn exists() -> LogFault {
    io::Error::new(io::ErrorKind::AlreadyExists, "it exists already; name a new file").into()
}
