//! [`Lock`]: keeps other processes, and other openings in this one, away from a file.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use crate::{Disk, DiskFile, Error};

/// A node or a process that has just ended may still be closing the file. These pauses give it 1 s.
const PAUSES_MAX: u32 = 50;
const PAUSE: Duration = Duration::from_millis(20);

/// A locked file. Dropping this releases the lock.
#[derive(Debug)]
pub(crate) struct Lock {
    pub(crate) file: Arc<dyn DiskFile>,
}

impl Lock {
    /// Locks `file`, which was opened as `path`.
    ///
    /// # Errors
    /// [`Error::InUse`] if the file is locked, or no longer has that name. The last holder may have
    /// replaced it, and writes to it would then be lost.
    pub(crate) fn take(mut file: Box<dyn DiskFile>, path: &Path) -> Result<Self, Error> {
        if !file.try_lock()? {
            return Err(Error::InUse);
        }

        let lock = Self { file: file.into() };
        if lock.file.is_at(path)? { Ok(lock) } else { Err(Error::InUse) }
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        self.file.unlock();
    }
}

/// Repeats `attempt` for up to 1 s while it fails with [`Error::InUse`].
pub(crate) fn wait_while_in_use<T>(
    disk: &dyn Disk,
    attempt: impl Fn() -> Result<T, Error>,
) -> Result<T, Error> {
    for _ in 0..PAUSES_MAX {
        match attempt() {
            Err(Error::InUse) if disk.sleep(PAUSE) => {}
            result => return result,
        }
    }
    attempt()
}
