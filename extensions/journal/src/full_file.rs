//! [`FullFile`]: opens a file again once its disk has room.
//!
//! Opening reads the whole file, and nothing else can read it meanwhile. So the operation that has
//! lacked space is tried first. Asking the file system for its free space would miss a quota, and a
//! trial file would take the last room from other files.
//!
//! The new opening uses the old descriptor. A path could lead to another file by now, or to none.

use std::io;
use std::path::Path;
use std::sync::Arc;

use crate::device::{Device, Operation};
use crate::lock::Lock;
use crate::{Changes, Error, Head, Journal, Layout};

/// A file whose only error was a lack of space. It keeps the file open and locked.
#[derive(Clone, Debug)]
pub struct FullFile {
    device: Arc<Device>,
    refused: Operation,
    head: Head,
    /// The number of the journal's next commit.
    next_commit: u64,
    layout: Layout,
    lock: Option<Arc<Lock>>,
}

impl<C: Changes> Journal<C> {
    /// Returns the file, if its disk has filled and has had no other error.
    pub fn full_file(&self) -> Option<FullFile> {
        let refused = self.device.refused()?;
        let (head, next_commit) = self.writer().ok()?.position();
        Some(FullFile {
            device: self.device.clone(),
            refused,
            head,
            next_commit,
            layout: self.layout,
            lock: self.lock.clone(),
        })
    }
}

impl FullFile {
    /// Returns the file's path, if the file was deleted, moved or replaced. It works only on Unix.
    pub fn lost_path(&self) -> Option<&Path> {
        self.device.medium.name.as_ref()?.lost_path()
    }

    /// Repeats the operation that has lacked space, without changing any stored byte. The file's
    /// [`Journal`] must not be committing.
    ///
    /// # Errors
    /// The disk is still full, or has failed.
    pub fn check_room(&self) -> io::Result<()> {
        let file = &self.device.medium.file;
        match self.refused {
            Operation::Write { offset, len } => {
                let mut stored = vec![0; len];
                file.read(offset, &mut stored)?;
                file.write(offset, &stored)?;
            }
            Operation::SetLen(len) => file.set_len(len.max(file.len()?))?,
            Operation::Sync => {}
        }
        // The system reports a lost write to one sync only, which a working device must get.
        if self.device.check().is_err() { file.sync_data() } else { Ok(()) }
    }

    /// Opens the file like [`Journal::open`]. Its earlier `Journal` must have been dropped.
    ///
    /// # Errors
    /// As [`Journal::open`], or another file was copied over this one.
    pub fn reopen<C: Changes>(&self) -> Result<Journal<C>, Error> {
        let overwritten = || Error::Damaged("it was overwritten while it was open".into());
        let medium = self.device.medium.clone();
        if Head::read(&*medium.file)? != Some(self.head) {
            return Err(overwritten());
        }

        let journal = Journal::open_locked(medium, self.lock.clone(), self.layout)?;
        let (_, next_commit) = journal.writer()?.position();
        if next_commit < self.next_commit {
            return Err(overwritten());
        }
        Ok(journal)
    }
}
