//! [`Files`]: writes and reads whole log files that no replica has open, for backups and recovery.

use std::path::PathBuf;

use chinwag_journal::{Disk, Head, Permissions, RealDisk};

use super::executor::Executor;
use super::tables::{self, Change, Database, Metadata, StoredSnapshot};
use super::{LogError, LogFault, RedbLog, SEGMENT_LEN};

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

    /// Writes a log with this metadata, this snapshot and no entries. The file appears only when it
    /// is complete, and replaces no other.
    pub(crate) async fn create_log(
        &self,
        path: PathBuf,
        metadata: Metadata,
        snapshot: StoredSnapshot,
    ) -> Result<(), LogError> {
        let head = match self {
            Self::Real { .. } => Head::random(SEGMENT_LEN),
            #[cfg(feature = "sim")]
            Self::Simulated(_) => Head::SIMULATED,
        };
        self.create(path, Some(head), tables::initial(metadata, &snapshot)).await
    }

    /// Like [`Files::create_log`], but without a journal, because a backup is only read.
    pub(crate) async fn create_backup(
        &self,
        path: PathBuf,
        metadata: Metadata,
        snapshot: StoredSnapshot,
    ) -> Result<(), LogError> {
        self.create(path, None, tables::initial(metadata, &snapshot)).await
    }

    async fn create(
        &self,
        path: PathBuf,
        head: Option<Head>,
        changes: Vec<Change>,
    ) -> Result<(), LogError> {
        let source = match self {
            Self::Real { source } => source.clone(),
            #[cfg(feature = "sim")]
            Self::Simulated(_) => None,
        };

        let new = path.clone();
        let create = move |disk: &dyn Disk| {
            let permissions =
                source.as_deref().map_or(Permissions::Usual, Permissions::AsPrivateAs);
            let fill = |writes: &_| tables::fill(writes, &changes);
            chinwag_journal::create(disk, &new, permissions, head, &fill).map_err(LogFault::of_file)
        };
        self.unblock(create).await.map_err(|fault| LogError { path, fault })
    }

    /// Opens a copy in memory of the log or backup at `path`, which is only read.
    pub(crate) async fn load(&self, path: PathBuf) -> Result<RedbLog, LogError> {
        let source = path.clone();
        let load = move |disk: &dyn Disk| {
            Database::load(disk, &source, tables::LAYOUT_OR_BACKUP).map_err(LogFault::of_file)
        };
        RedbLog::new(self.unblock(load).await, path, Executor::InPlace)
    }

    async fn unblock<T: Send + 'static>(
        &self,
        work: impl FnOnce(&dyn Disk) -> T + Send + 'static,
    ) -> T {
        match self {
            Self::Real { .. } => blocking::unblock(|| work(&RealDisk)).await,
            #[cfg(feature = "sim")]
            Self::Simulated(disk) => disk.unblock(|| work(disk)).await,
        }
    }
}
