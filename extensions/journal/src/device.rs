//! Access to the one file that the journal and redb share.

use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::{fmt, io};

use crate::File;
use crate::name::Name;

/// A file to open, and the way to run its checkpoints.
#[derive(Debug)]
pub struct Medium {
    pub(crate) file: Arc<dyn File>,
    /// A second opening of the file, on which each write syncs its own bytes and no others. With
    /// it, a record does not wait for the pages of a checkpoint. It is closed once the file's
    /// lock has refused it a write.
    pub(crate) synchronous: Mutex<Option<Box<dyn File>>>,
    pub(crate) name: Option<Name>,
    pub(crate) has_threads: bool,
    pub(crate) scope: CheckpointScope,
}

/// A function that runs the work which it is given.
type Scope = dyn Fn(&mut dyn FnMut()) + Send + Sync;

/// The context of each checkpoint that runs within a commit. It must run the checkpoint at once.
pub(crate) struct CheckpointScope(pub(crate) Box<Scope>);

impl fmt::Debug for CheckpointScope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CheckpointScope")
    }
}

impl Medium {
    /// Each checkpoint of `file` runs on a thread, while commits go on.
    pub fn threaded(file: impl File) -> Self {
        Self { has_threads: true, ..Self::inline(file) }
    }

    /// Each checkpoint of `file` runs within the commit that needs its segment.
    pub fn inline(file: impl File) -> Self {
        Self::of(Arc::new(file))
    }

    /// Like [`Medium::inline`], for a file that is shared.
    pub(crate) fn of(file: Arc<dyn File>) -> Self {
        let scope = CheckpointScope(Box::new(|checkpoint| checkpoint()));
        Self { file, synchronous: Mutex::new(None), name: None, has_threads: false, scope }
    }
}

/// A file that repeats its first error for all later operations.
#[derive(Debug)]
pub(crate) struct Device {
    pub(crate) medium: Arc<Medium>,
    failure: OnceLock<io::Error>,
    /// The first operation that has lacked space.
    refused: OnceLock<Operation>,
    /// Held during a sync. The system reports a lost write only once for each opening, so of two
    /// concurrent syncs the wrong one could succeed.
    sync: Mutex<()>,
}

/// An operation that can lack space.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Operation {
    Write { offset: u64, len: usize },
    SetLen(u64),
    Sync,
}

impl Device {
    pub(crate) fn new(medium: Arc<Medium>) -> Arc<Self> {
        Arc::new(Self {
            medium,
            failure: OnceLock::new(),
            refused: OnceLock::new(),
            sync: Mutex::new(()),
        })
    }

    /// Returns the first error, if there was one.
    pub(crate) fn check(&self) -> io::Result<()> {
        self.failure.get().map_or(Ok(()), |error| Err(copy(error)))
    }

    /// Returns the first operation that has lacked space, unless the disk has had another error.
    pub(crate) fn refused(&self) -> Option<Operation> {
        match self.failure.get() {
            Some(error) if !is_lack_of_space(error) => None,
            _ => self.refused.get().copied(),
        }
    }

    pub(crate) fn fail(&self, error: &io::Error) {
        self.failure.get_or_init(|| copy(error));
    }

    pub(crate) fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.attempt(|| self.medium.file.read(offset, out))
    }

    pub(crate) fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.attempt(|| self.write_to(&*self.medium.file, offset, data))
    }

    pub(crate) fn sync(&self) -> io::Result<()> {
        let _alone = self.sync.lock();
        self.attempt(|| self.noted(Operation::Sync, self.medium.file.sync_data()))
    }

    pub(crate) fn write_and_sync(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        if self.attempt(|| self.write_synchronously(offset, data))? {
            return Ok(());
        }
        self.write(offset, data)?;
        self.sync()
    }

    /// Writes through the second opening. Returns `false` if there is none that may write.
    fn write_synchronously(&self, offset: u64, data: &[u8]) -> io::Result<bool> {
        let mut second = self.medium.synchronous.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(file) = &*second else { return Ok(false) };

        match self.write_to(&**file, offset, data) {
            // The locks of SMB are mandatory, so only the opening that holds one may write.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                *second = None;
                Ok(false)
            }
            written => written.map(|()| true),
        }
    }

    fn write_to(&self, file: &dyn File, offset: u64, data: &[u8]) -> io::Result<()> {
        self.noted(Operation::Write { offset, len: data.len() }, file.write(offset, data))
    }

    /// Returns the `result` of `operation`, and records a lack of space.
    fn noted(&self, operation: Operation, result: io::Result<()>) -> io::Result<()> {
        if result.as_ref().is_err_and(is_lack_of_space) {
            self.refused.get_or_init(|| operation);
        }
        result
    }

    fn attempt<T>(&self, operation: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        self.check()?;
        operation().inspect_err(|error| self.fail(error))
    }

    /// Like `attempt`, but does not repeat a lack of space, which harms no earlier write.
    fn attempt_growth(&self, operation: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        self.check()?;
        operation().inspect_err(|error| {
            if !is_lack_of_space(error) {
                self.fail(error);
            }
        })
    }
}

/// Returns whether `error` reports a full disk, a quota, or a limit on the size of files.
pub fn is_lack_of_space(error: &io::Error) -> bool {
    use io::ErrorKind::{FileTooLarge, QuotaExceeded, StorageFull};
    matches!(error.kind(), StorageFull | QuotaExceeded | FileTooLarge)
}

pub(crate) fn copy(error: &io::Error) -> io::Error {
    match error.raw_os_error() {
        Some(code) => io::Error::from_raw_os_error(code),
        None => io::Error::new(error.kind(), error.to_string()),
    }
}

/// redb's part of the file, from `start` on.
#[derive(Debug)]
pub(crate) struct DatabasePart {
    pub(crate) device: Arc<Device>,
    pub(crate) start: u64,
}

impl File for DatabasePart {
    fn len(&self) -> io::Result<u64> {
        Ok(self.device.medium.file.len()?.saturating_sub(self.start))
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.device.read(self.start.saturating_add(offset), out)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let len = self.start.saturating_add(len);
        let device = &self.device;
        device.attempt_growth(|| {
            device.noted(Operation::SetLen(len), device.medium.file.set_len(len))
        })
    }

    fn sync_data(&self) -> io::Result<()> {
        self.device.sync()
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let offset = self.start.saturating_add(offset);
        self.device.attempt_growth(|| self.device.write_to(&*self.device.medium.file, offset, data))
    }
}

#[cfg(test)]
mod tests;
