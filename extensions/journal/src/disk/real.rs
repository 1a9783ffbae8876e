//! [`RealDisk`]: the file system of the host.

#[cfg(unix)]
mod permissions;

use std::ops::Bound::Unbounded;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fs, io};

use redb::backends::FileBackend;
use redb::{BackendError, StorageBackend as _};

use super::{Access, Disk, DiskFile, File, Permissions};
use crate::Medium;
use crate::name::Name;

/// The longest chain of symbolic links, as on Linux.
const LINKS_MAX: usize = 40;

/// The file system of the host. The checkpoints of its files run on threads.
#[derive(Clone, Copy, Debug)]
pub struct RealDisk;

impl Disk for RealDisk {
    fn exists(&self, path: &Path) -> io::Result<bool> {
        match fs::symlink_metadata(path) {
            Ok(_) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// `fs::canonicalize` would also need access to all folders above the working directory.
    fn follow_links(&self, path: &Path) -> io::Result<PathBuf> {
        let mut path = path.to_owned();
        for _ in 0..=LINKS_MAX {
            if !fs::symlink_metadata(&path)?.is_symlink() {
                return Ok(path);
            }
            let target = fs::read_link(&path)?;
            path.pop();
            path.push(target);
        }
        Err(io::Error::other("its symbolic links form a loop"))
    }

    fn open(&self, path: &Path, access: Access) -> io::Result<Box<dyn DiskFile>> {
        let file = fs::File::options().read(true).write(access == Access::Write).open(path)?;
        Ok(Box::new(RealFile::new(file, access)?))
    }

    fn create_new(
        &self,
        path: &Path,
        permissions: Permissions<'_>,
    ) -> io::Result<Box<dyn DiskFile>> {
        let file = match permissions {
            #[cfg(unix)]
            Permissions::AsPrivateAs(other) => permissions::create_as_private_as(path, other)?,
            #[cfg(unix)]
            Permissions::SameAs(other) => permissions::create_same_as(path, other)?,
            _ => fs::File::create_new(path)?,
        };
        Ok(Box::new(RealFile::new(file, Access::Write)?))
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        fs::read(path)
    }

    fn hard_link(&self, original: &Path, link: &Path) -> io::Result<()> {
        fs::hard_link(original, link)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn sync_folder_of(&self, path: &Path) -> io::Result<()> {
        chinwag::extension::sync_folder_of(path)
    }

    #[expect(clippy::disallowed_methods, reason = "the thread is one for blocking work")]
    fn sleep(&self, time: Duration) -> bool {
        std::thread::sleep(time);
        true
    }

    fn medium(&self, file: Arc<dyn DiskFile>, path: &Path) -> io::Result<Medium> {
        let mut medium = Medium::of(file.clone());
        medium.has_threads = true;
        medium.name = Name::of(path);

        if let Some(second) = open_synchronous(path)? {
            if !second.is_at(path)? || !file.is_at(path)? {
                return Err(io::Error::other("the file was replaced while it was being opened"));
            }
            medium.synchronous = Mutex::new(Some(Box::new(second)));
        }
        Ok(medium)
    }
}

#[cfg(target_os = "linux")]
fn open_synchronous(path: &Path) -> io::Result<Option<RealFile>> {
    use std::os::unix::fs::OpenOptionsExt;
    let file = fs::File::options().write(true).custom_flags(libc::O_DSYNC).open(path)?;
    RealFile::new(file, Access::Write).map(Some)
}

/// On macOS, `O_DSYNC` does not flush the disk's cache. On Windows, the lock forbids writes through
/// a second opening.
#[cfg(not(target_os = "linux"))]
fn open_synchronous(_: &Path) -> io::Result<Option<RealFile>> {
    Ok(None)
}

#[derive(Debug)]
struct RealFile {
    /// redb's wrapper has portable reads and writes, and the kind of lock that all releases take.
    file: FileBackend,
    identity: Identity,
    access: Access,
}

impl RealFile {
    fn new(file: fs::File, access: Access) -> io::Result<Self> {
        let identity = Identity::of(&file)?;
        Ok(Self { file: FileBackend::new(file), identity, access })
    }
}

impl File for RealFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.file.len()?)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        Ok(self.file.read(offset, out)?)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        Ok(self.file.set_len(len)?)
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(self.file.sync_data()?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        Ok(self.file.write(offset, data)?)
    }
}

impl DiskFile for RealFile {
    fn try_lock(&mut self) -> io::Result<bool> {
        match self.access {
            // A backup must stay readable on a file system whose locks fail.
            Access::Read => {
                Ok(self.file.try_lock_shared_range(Unbounded, Unbounded).unwrap_or(true))
            }
            Access::Write => match self.file.try_lock_range(Unbounded, Unbounded) {
                Err(BackendError::Unsupported) => Ok(true),
                locked => Ok(locked?),
            },
        }
    }

    fn unlock(&self) {
        let _ends_with_the_descriptor_anyway = self.file.unlock_range(Unbounded, Unbounded);
    }

    fn is_at(&self, path: &Path) -> io::Result<bool> {
        match Identity::at(path) {
            Ok(identity) => Ok(identity == self.identity),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(error),
        }
    }
}

/// The numbers of a file's device and inode. The handle of `same_file` would take a descriptor.
#[cfg(unix)]
#[derive(Debug, PartialEq)]
struct Identity(u64, u64);

#[cfg(unix)]
impl Identity {
    fn of(file: &fs::File) -> io::Result<Self> {
        Ok(Self::new(&file.metadata()?))
    }

    fn at(path: &Path) -> io::Result<Self> {
        Ok(Self::new(&path.metadata()?))
    }

    fn new(metadata: &fs::Metadata) -> Self {
        use std::os::unix::fs::MetadataExt;
        Self(metadata.dev(), metadata.ino())
    }
}

/// A handle that equals all others of the same file.
#[cfg(not(unix))]
#[derive(Debug, PartialEq)]
struct Identity(same_file::Handle);

#[cfg(not(unix))]
impl Identity {
    fn of(file: &fs::File) -> io::Result<Self> {
        same_file::Handle::from_file(file.try_clone()?).map(Self)
    }

    fn at(path: &Path) -> io::Result<Self> {
        same_file::Handle::from_path(path).map(Self)
    }
}
