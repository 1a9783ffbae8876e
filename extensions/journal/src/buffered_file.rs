//! [`BufferedFile`]: keeps redb from changing a file until the file is known to be usable, and
//! after its disk has filled.
//!
//! redb writes to a file while it checks or recovers it. Opening the file read-only first does not
//! work: redb then refuses a file that was not closed cleanly, and may panic on a damaged one.
//!
//! After one failed write, redb fails its reads too. So it is not told of a full disk: its further
//! changes stay in memory, and the file is left as if the process had been killed at that write.

use std::io;
use std::sync::{Arc, OnceLock, PoisonError, RwLock, RwLockReadGuard};

use crate::File;
use crate::device::{copy, is_lack_of_space};

/// A file that buffers all changes in memory until [`BufferedFile::release`], so that a file that
/// is refused stays unmodified. Reads see the buffered changes.
///
/// It buffers again from the first change that lacks space. So a commit of redb is durable only if
/// [`BufferedFile::check_space`] succeeds after it.
#[derive(Clone, Debug)]
pub(crate) struct BufferedFile {
    below: Arc<dyn File>,
    /// The buffered changes, oldest first. `None` after `release`, when changes go straight to the
    /// file.
    changes: Arc<RwLock<Option<Vec<FileChange>>>>,
    /// The error with which the disk has filled.
    lack_of_space: Arc<OnceLock<io::Error>>,
}

#[derive(Debug)]
enum FileChange {
    Write { offset: u64, data: Vec<u8> },
    SetLen(u64),
    Sync,
}

impl BufferedFile {
    pub(crate) fn new(below: impl File) -> Self {
        let changes = Arc::new(RwLock::new(Some(Vec::new())));
        Self { below: Arc::new(below), changes, lack_of_space: Arc::default() }
    }

    pub(crate) fn check_space(&self) -> io::Result<()> {
        self.lack_of_space.get().map_or(Ok(()), |error| Err(copy(error)))
    }

    /// Returns whether a write of redb's header is buffered. Each commit ends with one.
    pub(crate) fn holds_header(&self) -> bool {
        let is_header = |change: &FileChange| matches!(change, FileChange::Write { offset: 0, .. });
        self.changes().iter().flatten().any(is_header)
    }

    /// Applies the buffered writes, resizes and syncs to the file in order, and stops buffering.
    pub(crate) fn release(&self) -> io::Result<()> {
        let mut changes = self.changes.write().unwrap_or_else(PoisonError::into_inner);
        for change in changes.iter().flatten() {
            match change {
                FileChange::Write { offset, data } => self.below.write(*offset, data)?,
                FileChange::SetLen(len) => self.below.set_len(*len)?,
                FileChange::Sync => self.below.sync_data()?,
            }
        }
        *changes = None;
        Ok(())
    }

    fn changes(&self) -> RwLockReadGuard<'_, Option<Vec<FileChange>>> {
        self.changes.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Buffers the change that `change` builds and returns `true`. After `release` it returns
    /// `false`, and the caller must apply the change to the file itself.
    fn buffer(&self, change: impl FnOnce() -> FileChange) -> bool {
        if self.changes().is_none() {
            return false;
        }
        let mut changes = self.changes.write().unwrap_or_else(PoisonError::into_inner);
        changes.as_mut().map(|changes| changes.push(change())).is_some()
    }

    /// Buffers `change` if necessary, and otherwise makes it by calling `apply`.
    fn buffer_or_apply(
        &self,
        change: impl Fn() -> FileChange,
        apply: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        if self.buffer(&change) {
            return Ok(());
        }
        match apply() {
            Err(error) if is_lack_of_space(&error) => {
                self.lack_of_space.get_or_init(|| error);
                let mut changes = self.changes.write().unwrap_or_else(PoisonError::into_inner);
                changes.get_or_insert_default().push(change());
                Ok(())
            }
            result => result,
        }
    }
}

/// Returns the length of a file of `len` bytes after `changes`.
fn len_after(len: u64, changes: &[FileChange]) -> u64 {
    changes.iter().fold(len, |len, change| match change {
        FileChange::Write { offset, data } => len.max(offset + data.len() as u64),
        FileChange::SetLen(len) => *len,
        FileChange::Sync => len,
    })
}

/// Returns how many of the `len` bytes that start at `offset` lie before the position `end`.
fn before(end: u64, offset: u64, len: usize) -> usize {
    usize::try_from(end.saturating_sub(offset)).map_or(len, |count| count.min(len))
}

impl File for BufferedFile {
    fn len(&self) -> io::Result<u64> {
        Ok(len_after(self.below.len()?, self.changes().as_deref().unwrap_or_default()))
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let changes = self.changes();
        let Some(changes) = &*changes else { return self.below.read(offset, out) };
        let file_len = self.below.len()?;
        let len = out.len();
        if before(len_after(file_len, changes), offset, len) < len {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let (stored, rest) = out.split_at_mut(before(file_len, offset, len));
        if !stored.is_empty() {
            self.below.read(offset, stored)?;
        }
        rest.fill(0);
        for change in changes {
            match change {
                FileChange::Write { offset: at, data } => {
                    let to = &mut out[before(*at, offset, len)..];
                    let from = &data[before(offset, *at, data.len())..];
                    let count = to.len().min(from.len());
                    to[..count].copy_from_slice(&from[..count]);
                }
                FileChange::SetLen(end) => out[before(*end, offset, len)..].fill(0),
                FileChange::Sync => {}
            }
        }
        Ok(())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.buffer_or_apply(|| FileChange::SetLen(len), || self.below.set_len(len))
    }

    fn sync_data(&self) -> io::Result<()> {
        if self.buffer(|| FileChange::Sync) { Ok(()) } else { self.below.sync_data() }
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let change = || FileChange::Write { offset, data: data.to_vec() };
        self.buffer_or_apply(change, || self.below.write(offset, data))
    }
}

#[cfg(test)]
mod tests {
    use fastrand::Rng;

    use super::*;
    use crate::Memory;

    fn bytes(backend: &dyn File, offset: u64, len: u64) -> Vec<u8> {
        let mut out = vec![0xff; usize::try_from(len).expect("short")];
        backend.read(offset, &mut out).expect("it is within the file");
        out
    }

    #[test]
    fn it_reads_as_a_file_that_has_the_changes() {
        for seed in 0..50 {
            let file = Memory::default();
            let plain = Memory::default();
            let mut rng = Rng::with_seed(seed);
            for backend in [&file, &plain] {
                backend.set_len(40).and_then(|()| backend.write(0, &[7; 40])).expect("in memory");
            }
            let buffered = BufferedFile::new(file);
            let mut len = 40;
            for step in 0..20 {
                if rng.u8(..3) == 0 {
                    len = 1 + rng.u64(..80);
                    buffered.set_len(len).and(plain.set_len(len)).expect("in memory");
                }
                let mut part = || {
                    let offset = rng.u64(..len);
                    (offset, 1 + rng.u64(..len - offset))
                };
                let (at, count) = part();
                let (from, read) = part();
                let data = vec![100 + step; usize::try_from(count).expect("short")];
                buffered.write(at, &data).and(plain.write(at, &data)).expect("in memory");
                assert_eq!(
                    bytes(&buffered, from, read),
                    bytes(&plain, from, read),
                    "{seed} {step}"
                );
                assert_eq!(buffered.len().ok(), Some(len));
                buffered.read(len, &mut [0]).expect_err("past the end");
            }
            assert_eq!(bytes(&*buffered.below, 0, 40), [7; 40]);
            buffered.release().expect("in memory");
            assert_eq!(bytes(&*buffered.below, 0, len), bytes(&plain, 0, len));
        }
    }
}
