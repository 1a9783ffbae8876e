//! [`Name`]: notices that an open file was deleted, moved or replaced.
//!
//! Unix lets writes to such a file succeed, but the next start does not find them. The file's link
//! count would show only a deletion, and reading it would take a third descriptor for each file.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

/// The path of an open file, and the inode to which it led at first.
#[derive(Debug)]
pub(crate) struct Name {
    path: PathBuf,
    inode: u64,
    is_reported: AtomicBool,
}

impl Name {
    /// Returns `None` if the system does not identify the file at `path`.
    pub(crate) fn of(path: &Path) -> Option<Self> {
        let path = std::path::absolute(path).ok()?;
        Some(Self { inode: inode(&path).ok()?, path, is_reported: AtomicBool::new(false) })
    }

    /// Returns the path, if it no longer leads to the file.
    pub(crate) fn lost_path(&self) -> Option<&Path> {
        let is_lost = match inode(&self.path) {
            Ok(inode) => inode != self.inode,
            Err(error) => error.kind() == io::ErrorKind::NotFound,
        };
        is_lost.then_some(&self.path)
    }

    /// See [`Journal::take_warning`](crate::Journal::take_warning).
    pub(crate) fn take_warning(&self) -> Option<String> {
        let is_lost = self.lost_path().is_some();
        let was_reported = self.is_reported.swap(is_lost, Ordering::Relaxed);
        if !is_lost || was_reported {
            return None;
        }
        Some(format!(
            "the file {:?} was deleted, moved or replaced while it is open: the next start will \
             not find this replica's data",
            self.path
        ))
    }
}

#[cfg(unix)]
fn inode(path: &Path) -> io::Result<u64> {
    // Once a file's times were read, Linux updates them at the next write. That would lengthen each
    // commit, so this asks only for the inode.
    #[cfg(target_os = "linux")]
    {
        use rustix::fs::{AtFlags, CWD, StatxFlags, statx};
        if let Ok(status) = statx(CWD, path, AtFlags::empty(), StatxFlags::INO) {
            return Ok(status.stx_ino);
        }
    }
    Ok(std::os::unix::fs::MetadataExt::ino(&path.metadata()?))
}

#[cfg(not(unix))]
fn inode(_: &Path) -> io::Result<u64> {
    Err(io::ErrorKind::Unsupported.into())
}
