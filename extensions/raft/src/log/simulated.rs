//! [`RedbLog`] on a disk of the simulator, with the same file format and without threads.

use std::path::PathBuf;

use chinwag_journal::{Head, Layout};
use chinwag_sim::disk::Disk;

use super::executor::Executor;
use super::{LogError, RedbLog, tables};

/// The bytes that redb caches. They stand in for the system's page cache too, because a slow
/// simulated disk delays every read.
const CACHE_LEN: usize = 16 << 20;

impl RedbLog {
    /// [`RedbLog::open`] on a disk of the simulator: feature `sim`. A slow disk delays the log, and
    /// does not block the process.
    ///
    /// `Replicated::backup` then writes to that disk, and `Replicated::recover_simulated` reads
    /// from it.
    ///
    /// # Errors
    /// As [`RedbLog::open`].
    pub fn open_simulated(disk: &Disk, path: impl Into<PathBuf>) -> Result<Self, LogError> {
        let path = path.into();
        let layout = Layout { cache_len: CACHE_LEN, ..tables::LAYOUT };
        let database = tables::open(disk, &path, Head::SIMULATED, layout);
        Self::new(database, path, Executor::Simulated(disk.clone()))
    }
}
