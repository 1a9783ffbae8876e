//! [`RedbStorage`] on a simulated disk, with the same file format but no threads.

use std::io;
use std::path::{Path, PathBuf};

use chinwag_journal::{Head, Medium};
use chinwag_sim::disk::{Disk, File};
use futures_util::FutureExt as _;
use redb::StorageBackend;

use super::{CACHE_LEN_DEFAULT, Pacing, RedbError, RedbStorage, initialize};

impl RedbStorage {
    /// Opens the file like [`RedbStorage::open`], but on a simulated disk. Requires the feature
    /// `sim`.
    ///
    /// A simulation has one thread, so every call does its work on the caller's thread. Each write
    /// is a transaction of its own. A slow disk delays writes, and blocks the whole process only
    /// for reads and for opening.
    ///
    /// # Errors
    /// As [`RedbStorage::open`].
    pub fn open_simulated(disk: &Disk, path: impl Into<PathBuf>) -> Result<Self, RedbError> {
        Self::open_on(disk, path.into(), Some(Head::SIMULATED))
    }

    /// Like [`RedbStorage::open_simulated`], but a new file gets the format of release 0.1.6.
    #[doc(hidden)]
    pub fn open_simulated_without_journal(
        disk: &Disk,
        path: impl Into<PathBuf>,
    ) -> Result<Self, RedbError> {
        Self::open_on(disk, path.into(), None)
    }

    fn open_on(disk: &Disk, path: PathBuf, head: Option<Head>) -> Result<Self, RedbError> {
        if !disk.exists(&path)? {
            create(disk, &path, head)?;
        }
        // Sync at every start: the process that created the file may have died before syncing it.
        disk.sync_dir(path.parent().unwrap_or(Path::new("")))?;

        let backend = Backend::new(disk.open(&path)?)?;
        let medium = medium(disk.clone(), backend);
        let mut storage = Self::without_threads(medium, CACHE_LEN_DEFAULT, path, Pacing::none())?;
        storage.disk = Some(disk.clone());
        Ok(storage)
    }
}

/// Returns the medium of `backend`. No commit waits for the syncs of a checkpoint, because a real
/// one has its own thread.
fn medium(disk: Disk, backend: Backend) -> Medium {
    Medium::scoped(backend, move |checkpoint| _ = disk.unblock(checkpoint).now_or_never())
}

/// Creates an empty store under a temporary name and then renames it to `path`, so that a crash
/// leaves no partial file there.
fn create(disk: &Disk, path: &Path, head: Option<Head>) -> Result<(), RedbError> {
    let mut new = path.as_os_str().to_owned();
    new.push(".new");
    let backend = Backend::new(disk.create(&new)?)?;
    initialize(backend, head)?;
    Ok(disk.rename(&new, path)?)
}

/// A redb backend on a simulated file, which this process has locked.
#[derive(Debug)]
struct Backend(File);

impl Backend {
    fn new(mut file: File) -> Result<Self, RedbError> {
        match file.try_lock() {
            Ok(()) => Ok(Self(file)),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Err(RedbError::InUse),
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
