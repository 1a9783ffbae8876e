//! [`RedbStorage`] on a simulated disk, with the same file format but no threads.

use std::path::PathBuf;

use chinwag_journal::Head;
use chinwag_sim::disk::Disk;

use super::{CACHE_LEN_DEFAULT, Database, Pacing, RedbError, RedbStorage, layout};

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
        let path = path.into();
        let layout = layout::with_cache(CACHE_LEN_DEFAULT);
        let database = Database::open(disk, &path, Head::SIMULATED, layout);
        let database = database.map_err(RedbError::of_file)?;

        let mut storage = Self::without_threads(database, path, Pacing::none())?;
        storage.disk = Some(disk.clone());
        Ok(storage)
    }
}
