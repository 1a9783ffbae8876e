//! [`Disk`] and [`File`]: the operations that a real and a simulated file system provide.

mod memory;
mod real;
#[cfg(feature = "sim")]
mod simulated;

use std::fmt::Debug;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

pub use self::memory::Memory;
pub use self::real::RealDisk;
use crate::Medium;

/// A file system. Methods without a description act as their namesakes in [`std::fs`].
#[expect(missing_docs, reason = "see `std::fs`")]
pub trait Disk {
    /// Returns whether the name is taken, even by a symbolic link that leads nowhere.
    fn exists(&self, path: &Path) -> io::Result<bool>;

    /// Returns the name of the file itself, if `path` is a symbolic link, and otherwise `path`.
    fn follow_links(&self, path: &Path) -> io::Result<PathBuf>;

    /// Opens an existing file.
    fn open(&self, path: &Path, access: Access) -> io::Result<Box<dyn DiskFile>>;

    /// Creates a file for reading and writing. Fails if the name is taken.
    fn create_new(
        &self,
        path: &Path,
        permissions: Permissions<'_>,
    ) -> io::Result<Box<dyn DiskFile>>;

    fn read(&self, path: &Path) -> io::Result<Vec<u8>>;

    fn hard_link(&self, original: &Path, link: &Path) -> io::Result<()>;

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    fn remove_file(&self, path: &Path) -> io::Result<()>;

    /// Makes the names in the folder of `path` survive a power cut.
    fn sync_folder_of(&self, path: &Path) -> io::Result<()>;

    /// Blocks the thread for `time`. Returns `false` at once if no lock can be released meanwhile.
    fn sleep(&self, time: Duration) -> bool;

    /// Returns the medium of `file`, which is locked and has the name `path`.
    fn medium(&self, file: Arc<dyn DiskFile>, path: &Path) -> io::Result<Medium>;
}

/// The bytes of a file.
#[expect(clippy::len_without_is_empty, reason = "it mirrors redb's `StorageBackend`")]
pub trait File: Debug + Send + Sync + 'static {
    /// Returns the length in bytes.
    fn len(&self) -> io::Result<u64>;

    /// Fills `out` from `offset` on. Fails if the file ends first.
    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()>;

    /// Shortens the file, or extends it with a hole.
    fn set_len(&self, len: u64) -> io::Result<()>;

    /// Makes the bytes and the length survive a power cut.
    fn sync_data(&self) -> io::Result<()>;

    /// Writes all of `data` at `offset`, within the file's length.
    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()>;
}

/// A file that a [`Disk`] has opened.
pub trait DiskFile: File {
    /// Locks the file for its [`Access`]. Returns `false` if another opening prevents that.
    fn try_lock(&mut self) -> io::Result<bool>;

    /// Releases the lock, although a thread may still have the file open.
    fn unlock(&self);

    /// Returns whether `path` leads to this file.
    fn is_at(&self, path: &Path) -> io::Result<bool>;
}

/// The purpose for which a file is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Only reading, which also works on read-only media.
    Read,
    /// Reading and writing, under an exclusive lock.
    Write,
}

/// The owner and the mode of a new file, on Unix.
#[derive(Clone, Copy, Debug)]
pub enum Permissions<'a> {
    /// The permissions of any new file of this process.
    Usual,
    /// The group and the mode of this other file, less the umask. The owner may always read and
    /// write, and is the only one who may if the other file is gone or its group cannot be set.
    AsPrivateAs(&'a Path),
    /// The owner, the group and the mode of this other file, as far as the process may set them.
    SameAs(&'a Path),
}

/// Returns `path` with `suffix` added to its file name.
pub(crate) fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}
