//! Access to the one file that the journal and redb share.

use std::fs::File;
use std::path::Path;
use std::sync::{Arc, Mutex, OnceLock};
use std::{fmt, io};

use redb::StorageBackend;
use redb::backends::FileBackend;

use crate::name::Name;

/// A file to open, and the way to run its checkpoints.
#[derive(Debug)]
pub struct Medium {
    pub(crate) file: Box<dyn StorageBackend>,
    /// A second opening of the file, on which each write syncs its own bytes and no others. With
    /// it, a record does not wait for the pages of a checkpoint.
    pub(crate) synchronous: Option<FileBackend>,
    pub(crate) name: Option<Name>,
    pub(crate) has_threads: bool,
    pub(crate) scope: CheckpointScope,
}

/// A function that runs the work which it is given.
type Scope = dyn Fn(&mut dyn FnMut()) + Send + Sync;

/// The context of each checkpoint that runs within a commit.
pub(crate) struct CheckpointScope(pub(crate) Box<Scope>);

impl fmt::Debug for CheckpointScope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CheckpointScope")
    }
}

impl Medium {
    /// Opens the existing file at `path`. Its checkpoints run on threads.
    pub fn file(path: &Path) -> Result<Self, redb::Error> {
        let file = File::options().read(true).write(true).open(path)?;
        let synchronous = open_synchronous(path, &file)?.map(FileBackend::new).transpose()?;
        Ok(Self { synchronous, name: Name::of(path), ..Self::threaded(FileBackend::new(file)?) })
    }

    /// Each checkpoint of `file` runs on a thread, while commits go on.
    pub fn threaded(file: impl StorageBackend) -> Self {
        Self { has_threads: true, ..Self::inline(file) }
    }

    /// Each checkpoint of `file` runs within the commit that needs its half.
    pub fn inline(file: impl StorageBackend) -> Self {
        Self::scoped(file, |checkpoint| checkpoint())
    }

    /// Like [`Medium::inline`], but `scope` gets each checkpoint, and must run it at once. A
    /// simulation can thus keep the checkpoint's syncs from delaying the commit, as a thread would.
    pub fn scoped(
        file: impl StorageBackend,
        scope: impl Fn(&mut dyn FnMut()) + Send + Sync + 'static,
    ) -> Self {
        let scope = CheckpointScope(Box::new(scope));
        Self { file: Box::new(file), synchronous: None, name: None, has_threads: false, scope }
    }
}

#[cfg(target_os = "linux")]
fn open_synchronous(path: &Path, first: &File) -> io::Result<Option<File>> {
    use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
    let second = File::options().write(true).custom_flags(libc::O_DSYNC).open(path)?;
    let identity = |file: &File| file.metadata().map(|metadata| (metadata.dev(), metadata.ino()));
    if identity(first)? != identity(&second)? {
        return Err(io::Error::other("the file was replaced while it was being opened"));
    }
    Ok(Some(second))
}

/// On macOS, `O_DSYNC` does not flush the disk's cache. On Windows, redb's lock forbids writes
/// through a second opening.
#[cfg(not(target_os = "linux"))]
fn open_synchronous(_: &Path, _: &File) -> io::Result<Option<File>> {
    Ok(None)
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
        match &self.medium.synchronous {
            Some(file) => self.attempt(|| self.write_to(file, offset, data)),
            None => self.write(offset, data).and_then(|()| self.sync()),
        }
    }

    fn write_to(&self, file: &dyn StorageBackend, offset: u64, data: &[u8]) -> io::Result<()> {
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

/// Implements `close` and the locks of a `StorageBackend` by those of the named field.
macro_rules! forward_locks {
    ($($field:ident).+) => {
        fn close(&self) -> std::io::Result<()> {
            self.$($field).+.close()
        }

        forward_locks!($($field).+, try_lock_range -> bool);
        forward_locks!($($field).+, try_lock_shared_range -> bool);
        forward_locks!($($field).+, query_lock_range -> bool);
        forward_locks!($($field).+, lock_range -> ());
        forward_locks!($($field).+, lock_shared_range -> ());
        forward_locks!($($field).+, unlock_range -> ());
    };
    ($($field:ident).+, $method:ident -> $output:ty) => {
        fn $method(
            &self,
            start: std::ops::Bound<u64>,
            end: std::ops::Bound<u64>,
        ) -> Result<$output, redb::BackendError> {
            self.$($field).+.$method(start, end)
        }
    };
}
pub(crate) use forward_locks;

/// redb's part of the file, from `start` on. Its locks are not shifted, so they cover the journal
/// too.
#[derive(Debug)]
pub(crate) struct DatabasePart {
    pub(crate) device: Arc<Device>,
    pub(crate) start: u64,
}

impl StorageBackend for DatabasePart {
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

    forward_locks!(device.medium.file);
}
