//! Journals in memory: an empty one, or the copy of a file that must not be changed.

use std::path::Path;
use std::sync::Arc;

use crate::lock::{Lock, wait_while_in_use};
use crate::open::inspect;
use crate::{
    Access, Changes, Disk, Error, File as _, Head, Journal, Layout, Medium, Memory, initialize,
};

/// The offset of the flags in redb's header, and the flag of a two-phase commit.
const FLAGS_OFFSET: u64 = 9;
const TWO_PHASE: u8 = 4;

impl<C: Changes> Journal<C> {
    /// Returns an empty database that is lost when it is dropped.
    ///
    /// # Errors
    /// A function of `layout` has failed.
    pub fn in_memory(layout: Layout) -> Result<Self, Error> {
        let file = Memory::default();
        initialize(Arc::new(file.clone()), Some(Head::IN_MEMORY), &layout.fill)?;
        Self::open_medium(Medium::inline(file), layout)
    }

    /// Opens a copy in memory of the file at `path`, with a journal or without. The file is only
    /// read.
    ///
    /// # Errors
    /// As [`Journal::open`].
    pub fn load(disk: &dyn Disk, path: &Path, layout: Layout) -> Result<Self, Error> {
        let lock = wait_while_in_use(disk, || Lock::take(disk.open(path, Access::Read)?, path))?;
        // The file may be a pipe, which has no length and no offsets.
        let bytes = disk.read(path)?;
        drop(lock);

        Self::open_newest(Memory::new(bytes), layout).map_err(|error| match error {
            // Memory does not fail, so the contents are the cause.
            Error::Io(cause) => Error::Damaged(cause.to_string()),
            Error::Other(cause) => Error::Damaged(cause.to_string()),
            error => error,
        })
    }

    /// Opens the newest complete transaction in `copy`.
    ///
    /// redb keeps two transactions, and no checksum covers the flag that names the current one. So
    /// a flipped bit could drop the last commits unnoticed. Without its two-phase flag, redb takes
    /// the newer one, but would silently skip a damaged one. So the unchanged bytes are checked
    /// first.
    fn open_newest(mut copy: Memory, layout: Layout) -> Result<Self, Error> {
        let head = Head::read(&copy)?;
        inspect(Arc::new(copy.clone()), head, layout)?;
        if head.is_none() {
            copy = Memory::new([Head::IN_MEMORY.empty_journal(), copy.take()].concat());
        }

        let offset = head.unwrap_or(Head::IN_MEMORY).database_offset() + FLAGS_OFFSET;
        let mut flags = [0];
        copy.read(offset, &mut flags)?;
        copy.write(offset, &[flags[0] & !TWO_PHASE])?;
        Self::open_medium(Medium::inline(copy), layout)
    }
}
