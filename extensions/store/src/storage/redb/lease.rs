//! [`Lease`]: keeps the file open, and refuses calls after an error of the disk.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_channel::Sender;

use super::error::RedbError;
use super::recent::Database;

/// A shared handle that keeps the database file open. The storage, its writer thread and each
/// running read hold one.
#[derive(Clone)]
pub(super) struct Lease {
    // Declared before `_open`, so that the file is closed before `RedbStorage::closed` signals it.
    database: Arc<Database>,
    _open: Sender<Infallible>,
    has_failed: Arc<AtomicBool>,
}

impl Lease {
    /// The last clone drops `open` after it has closed the file.
    pub(super) fn new(database: Database, open: Sender<Infallible>) -> Self {
        Self { database: Arc::new(database), _open: open, has_failed: Arc::default() }
    }

    /// Returns `RedbError::Failed` if any earlier call had a disk error.
    pub(super) fn check(&self) -> Result<(), RedbError> {
        if self.has_failed.load(Ordering::Acquire) { Err(RedbError::Failed) } else { Ok(()) }
    }

    /// Runs `read`, unless the disk has failed in another way than by filling. redb alone would
    /// still serve reads from its cache, which may lack a commit that the disk has kept.
    pub(super) fn read<T>(
        &self,
        read: impl FnOnce(&Database) -> Result<T, RedbError>,
    ) -> Result<T, RedbError> {
        if !self.database.is_merely_full() {
            self.check()?;
        }
        read(&self.database).inspect_err(|error| self.note(error))
    }

    /// Runs `write`, unless the disk has failed. `RedbError::Failed` means that it has not run.
    pub(super) fn write(
        &self,
        write: impl FnOnce(&Database) -> Result<(), RedbError>,
    ) -> Result<(), RedbError> {
        self.check()?;
        match write(&self.database).inspect_err(|error| self.note(error)) {
            Err(RedbError::Failed) => Err(io::Error::other(RedbError::Failed).into()),
            result => result,
        }
    }

    pub(super) fn warn_if_deleted(&self) {
        if let Some(warning) = self.database.take_warning() {
            tracing::warn!(target: "chinwag::store", "{warning}");
        }
    }

    fn note(&self, error: &RedbError) {
        if matches!(error, RedbError::Io(_) | RedbError::Failed) {
            self.has_failed.store(true, Ordering::Release);
        }
    }
}
