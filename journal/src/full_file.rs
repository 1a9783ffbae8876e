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

use redb::{Database, Error};

use crate::device::{Device, Operation};
use crate::{Changes, Head, Journal, OpenError};

/// A file whose only error was a lack of space. It keeps the file's descriptor open.
#[derive(Clone, Debug)]
pub struct FullFile {
    device: Arc<Device>,
    refused: Operation,
    /// The journal's head, and the number of its next commit.
    position: Option<(Head, u64)>,
}

impl<C: Changes> Journal<C> {
    /// Returns the file, if its disk has filled and has had no other error.
    pub fn full_file(&self) -> Option<FullFile> {
        let device = self.device.as_ref()?;
        let refused = device.refused()?;
        Some(FullFile { device: device.clone(), refused, position: self.position() })
    }

    fn position(&self) -> Option<(Head, u64)> {
        Some(self.halves.as_ref()?.writer.lock().ok()?.position())
    }
}

impl FullFile {
    /// Returns the file's path, if the file was deleted, moved or replaced. It works only on Unix.
    pub fn lost_path(&self) -> Option<&Path> {
        self.device.medium.name.as_ref()?.lost_path()
    }

    /// Repeats the operation that has lacked space, without changing any stored byte. The file's
    /// [`Journal`] must be open, because it holds the lock, and must not be committing.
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
    pub fn reopen<C: Changes, E>(
        &self,
        cache_len: usize,
        check: impl FnOnce(&Database) -> Result<(), E>,
    ) -> Result<Journal<C>, OpenError<E>> {
        let overwritten = || Error::Corrupted("it was overwritten while it was open".into()).into();
        let medium = self.device.medium.clone();
        let (head, next_commit) = self.position.unzip();
        if medium.file.len()? == 0 || Head::read(&*medium.file)? != head {
            return Err(overwritten());
        }
        let journal = Journal::open_medium(medium, head, cache_len, check)?;
        if journal.position().map(|(_, next)| next) < next_commit {
            return Err(overwritten());
        }
        Ok(journal)
    }
}
