//! [`RedbLog`] on a disk of the simulator, with the same file format and without threads.

use std::io;
use std::path::{Path, PathBuf};

use chinwag_journal::{Head, Medium};
use chinwag_sim::disk::{Disk, File};
use futures_util::FutureExt as _;
use redb::StorageBackend;

use super::executor::Executor;
use super::offline::exists;
use super::tables::{self, Change, Database};
use super::{LogError, LogFault, RedbLog};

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
        let database = open(disk, &path, Some(Head::SIMULATED));
        Self::new(database, path, Executor::Simulated(disk.clone()))
    }

    /// Like [`RedbLog::open_simulated`], but a new file gets the format of release 0.1.6.
    #[doc(hidden)]
    pub fn open_simulated_without_journal(
        disk: &Disk,
        path: impl Into<PathBuf>,
    ) -> Result<Self, LogError> {
        let path = path.into();
        let database = open(disk, &path, None);
        Self::new(database, path, Executor::Simulated(disk.clone()))
    }
}

/// Opens or creates the log on a simulated disk, by the same steps as
/// [`file::open`](super::file::open).
fn open(disk: &Disk, path: &Path, head: Option<Head>) -> Result<Database, LogFault> {
    if !disk.exists(path)? {
        create(disk, path, head, &[])?;
    }

    let backend = Backend::lock(disk.open(path)?)?;
    let database = tables::open(medium(disk.clone(), backend), CACHE_LEN)?;
    disk.sync_dir(directory(path))?;
    Ok(database)
}

/// Returns the medium of `backend`. No commit waits for the syncs of a checkpoint, because a real
/// one has its own thread.
fn medium(disk: Disk, backend: Backend) -> Medium {
    Medium::scoped(backend, move |checkpoint| _ = disk.unblock(checkpoint).now_or_never())
}

/// [`file::create`](super::file::create) on a simulated disk.
pub(super) fn create(
    disk: &Disk,
    path: &Path,
    head: Option<Head>,
    changes: &[Change],
) -> Result<(), LogFault> {
    if disk.exists(path)? {
        return Err(exists());
    }

    let mut new = path.as_os_str().to_owned();
    new.push(".new");
    let backend = Backend::lock(disk.create(&new)?)?;
    tables::create_and_close(backend, head, changes)?;

    disk.rename(&new, path)?;
    Ok(disk.sync_dir(directory(path))?)
}

/// [`file::read`](super::file::read) on a simulated disk.
pub(super) fn read(disk: &Disk, path: &Path) -> Result<Vec<u8>, LogFault> {
    let _lock = Backend::lock(disk.open(path)?)?;
    Ok(disk.read(path)?)
}

/// Returns the directory that holds `path`.
fn directory(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        // The parent of a bare file name is the empty path.
        _ => Path::new("."),
    }
}

/// A simulated file as redb's storage. This process holds the file's lock.
#[derive(Debug)]
struct Backend(File);

impl Backend {
    fn lock(mut file: File) -> Result<Self, LogFault> {
        match file.try_lock() {
            Ok(()) => Ok(Self(file)),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Err(LogFault::InUse),
            Err(error) => Err(error.into()),
        }
    }
}

impl StorageBackend for Backend {
    fn len(&self) -> io::Result<u64> {
        self.0.size()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.0.read_exact_at(out, offset)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.0.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.0.write_all_at(data, offset)
    }
}
