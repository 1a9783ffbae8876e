//! [`StoreFile`]: refuses calls after an error of the disk, and recovers from a full one.

use std::io;
use std::sync::{Mutex, PoisonError, RwLock, RwLockReadGuard};

use chinwag_journal::FullFile;

use super::ceilings::StampCeilings;
use super::error::RedbError;
use super::layout;
use super::pacing::Pacing;
use super::reads;
use super::recent::{Database, RecentWrites};
use crate::model::lock;

/// The file of a storage. Only one thread may write to it or recover it at a time.
pub(super) struct StoreFile {
    /// Only a reopening locks this for writing, so reads wait for it and do not fail.
    state: RwLock<FileState>,
    /// The error for calls after a failure of the disk.
    refusal: Mutex<Option<RedbError>>,
    pacing: Pacing,
    /// They outlast a reopening, because no other process can write to the file meanwhile.
    pub(super) ceilings: Mutex<StampCeilings>,
}

enum FileState {
    Open(Database),
    /// The last reopening has lacked space.
    Full(FullFile),
    /// The last reopening has failed in another way.
    Broken(RedbError),
}

impl StoreFile {
    pub(super) fn new(database: Database, pacing: Pacing) -> Result<Self, RedbError> {
        let database = finish_opening(database)?;
        let latest = reads::latest_stamp(&database).map_err(RedbError::of_redb)?;
        let ceilings = Mutex::new(StampCeilings::new(latest));
        let state = RwLock::new(FileState::Open(database));
        Ok(Self { state, refusal: Mutex::default(), pacing, ceilings })
    }

    /// Fails after a disk error from which the file has not recovered.
    pub(super) fn check(&self) -> Result<(), RedbError> {
        lock(&self.refusal).clone().map_or(Ok(()), Err)
    }

    /// Runs `read`, unless the disk has failed in another way than by filling. redb alone would
    /// still serve reads from its cache, which may lack a commit that the disk has kept.
    pub(super) fn read<T>(
        &self,
        read: impl FnOnce(&Database) -> Result<T, redb::Error>,
    ) -> Result<T, RedbError> {
        let FileState::Open(database) = &*self.state() else { return Err(RedbError::Failed) };
        if !database.is_merely_full() {
            self.check()?;
        }
        read(database).map_err(RedbError::of_redb).inspect_err(|error| self.note(error))
    }

    /// Runs `write`, unless the disk has failed. `RedbError::Failed` means that it has not run.
    pub(super) fn write(
        &self,
        write: impl FnOnce(&Database) -> Result<(), redb::Error>,
    ) -> Result<(), RedbError> {
        self.check()?;

        // A checkpoint may have lacked space that is free by now. If not, deletes can still work.
        if let Err(error) = self.recover()
            && !self.is_merely_full()
        {
            *lock(&self.refusal) = Some(RedbError::Failed);
            return Err(error);
        }

        let FileState::Open(database) = &*self.state() else { return Err(RedbError::Failed) };
        match write(database).map_err(RedbError::of_redb).inspect_err(|error| self.note(error)) {
            // The write has run, so its error must not claim that it had no effect.
            Err(RedbError::Failed) => Err(io::Error::other(RedbError::Failed).into()),
            result => result,
        }
    }

    /// Opens the file again if its disk was full and has room now. Succeeds if it takes writes.
    pub(super) fn recover(&self) -> Result<(), RedbError> {
        let file = match &*self.state() {
            FileState::Open(database) => {
                let Some(file) = database.full_file() else { return self.check() };
                self.check_path(&file)?;
                file.check_room()?;
                file
            }
            FileState::Full(file) => {
                self.check_path(file)?;
                file.clone()
            }
            FileState::Broken(error) => return Err(error.clone()),
        };

        self.pacing.run(|| self.reopen(&file))?
    }

    /// Fails if the next start would not find `file`, because its new writes would then be lost.
    fn check_path(&self, file: &FullFile) -> Result<(), RedbError> {
        let gone = file.lost_path().map(|path| RedbError::Gone(path.into()));
        if let Some(refusal) = &mut *lock(&self.refusal) {
            *refusal = gone.clone().unwrap_or(RedbError::Failed);
        }
        gone.map_or(Ok(()), Err)
    }

    /// Closes the database and opens `file` again. Writes stay refused unless that succeeds.
    fn reopen(&self, file: &FullFile) -> Result<(), RedbError> {
        let mut state = self.state.write().unwrap_or_else(PoisonError::into_inner);
        *state = FileState::Full(file.clone()); // closes the database

        match file.reopen().map_err(RedbError::of_file).and_then(finish_opening) {
            Ok(database) => {
                let space = database.check_space();
                *state = FileState::Open(database);
                // Writes stay refused while the disk is full, or they would use up the reserve.
                space.map_err(RedbError::of_redb)?;
                *lock(&self.refusal) = None;
                Ok(())
            }
            Err(error) => {
                *lock(&self.refusal) = Some(RedbError::Failed);
                if !error.is_recoverable() {
                    *state = FileState::Broken(error.clone());
                }
                Err(error)
            }
        }
    }

    pub(super) fn is_merely_full(&self) -> bool {
        matches!(&*self.state(), FileState::Open(database) if database.is_merely_full())
    }

    pub(super) fn warn_if_deleted(&self) {
        if let FileState::Open(database) = &*self.state()
            && let Some(warning) = database.take_warning()
        {
            tracing::warn!(target: "chinwag::store", "{warning}");
        }
    }

    /// Refuses later calls if `error` is a failure of the disk.
    fn note(&self, error: &RedbError) {
        if matches!(error, RedbError::Io(_) | RedbError::Failed) {
            *lock(&self.refusal) = Some(RedbError::Failed);
        }
    }

    fn state(&self) -> RwLockReadGuard<'_, FileState> {
        self.state.read().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Saves the journal's records in a database that has just opened, as far as the disk has space.
fn finish_opening(mut database: Database) -> Result<Database, RedbError> {
    // A checkpoint does not record its progress, so writes would wait while it is repeated.
    database.empty(RecentWrites::removals_first).map_err(RedbError::of_redb)?;
    database.compact_if(layout::is_nearly_empty).map_err(RedbError::of_redb)?;
    Ok(database)
}
