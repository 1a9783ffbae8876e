#![doc = include_str!("../README.md")]
// Only the store and Raft use the items, so the rustdoc shows only the format.
#![doc(hidden)]

mod backend;
mod buffered_file;
mod checkpoint;
mod create;
mod device;
mod disk;
mod error;
pub mod field;
mod format;
mod full_file;
mod header_last;
mod load;
mod lock;
mod migration;
mod name;
mod open;
mod recovery;
mod state;
mod writer;

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use redb::{ReadTransaction, WriteTransaction};

pub use crate::create::{Fill, create, initialize};
use crate::device::Device;
pub use crate::device::{Medium, is_lack_of_space};
pub use crate::disk::{Access, Disk, DiskFile, File, Memory, Permissions, RealDisk};
pub use crate::error::Error;
use crate::error::poisoned;
pub use crate::format::Head;
pub use crate::full_file::FullFile;
use crate::lock::Lock;
pub use crate::open::Layout;
use crate::state::State;
use crate::writer::{FillLimit, Writer};

/// The combined effect of consecutive commits, in memory.
///
/// A read may see changes both here and in redb. So they must set or remove values, and must not
/// depend on the earlier ones.
pub trait Changes: Default + Send + Sync + 'static {
    /// Adds the commit with this body. Returns `None` if the body is malformed.
    fn add(&mut self, body: Bytes) -> Option<()>;

    /// Writes the changes into redb's tables.
    fn save(&self, writes: &WriteTransaction) -> Result<(), redb::Error>;

    /// Returns the number of parts, at least one, that a checkpoint may save separately.
    fn parts(&self) -> usize {
        1
    }

    /// Like [`Changes::save`], for some of the parts.
    fn save_parts(
        &self,
        _parts: Range<usize>,
        writes: &WriteTransaction,
    ) -> Result<(), redb::Error> {
        self.save(writes)
    }
}

/// An open database, with its journal. All methods block the calling thread.
///
/// Dropping it waits for the current transaction of a checkpoint, and closes the file.
pub struct Journal<C> {
    writer: Mutex<Writer<C>>,
    state: Arc<State<C>>,
    device: Arc<Device>,
    /// The switch of [`header_last::HeaderLast`].
    is_compacting: Arc<AtomicBool>,
    layout: Layout,
    /// Declared last, so that it is released after the database has closed.
    lock: Option<Arc<Lock>>,
}

impl<C: Changes> Journal<C> {
    /// Makes the changes in `body` durable, and then visible to reads.
    ///
    /// # Errors
    /// The disk has failed, now or earlier. Only opening the file again shows whether it has kept
    /// the commit.
    pub fn commit(&self, body: Bytes) -> Result<(), redb::Error> {
        self.commit_within(body, FillLimit::Whole)
    }

    /// Like [`Journal::commit`], but never uses the journal's reserve. That is the last quarter of
    /// the current segment, for as long as the other segment awaits its checkpoint.
    ///
    /// # Errors
    /// As [`Journal::commit`].
    pub fn commit_leaving_reserve(&self, body: Bytes) -> Result<(), redb::Error> {
        self.commit_within(body, FillLimit::ThreeQuarters)
    }

    fn commit_within(&self, body: Bytes, room: FillLimit) -> Result<(), redb::Error> {
        let mut writer = self.writer()?;
        if writer.takes(&body) {
            return writer.attempt(|writer| writer.append(body, room));
        }

        drop(writer);
        self.commit_with(body, |_| Ok(()))
    }

    /// Commits `body` straight to redb, in one transaction with the writes of `more`.
    ///
    /// # Errors
    /// As [`Journal::commit`].
    pub fn commit_with(
        &self,
        body: Bytes,
        more: impl FnOnce(&WriteTransaction) -> Result<(), redb::Error>,
    ) -> Result<(), redb::Error> {
        let mut changes = C::default();
        state::add(&mut changes, body)?;
        let write = |writes: &WriteTransaction| changes.save(writes).and_then(|()| more(writes));
        self.writer()?.attempt(|writer| writer.bypass(write))
    }

    /// Commits `write` straight to redb, while records go on. It has no order among them, so it may
    /// change only tables that neither records nor reads use.
    ///
    /// # Errors
    /// As [`Journal::commit`].
    pub fn commit_aside(
        &self,
        write: impl FnOnce(&WriteTransaction) -> Result<(), redb::Error>,
    ) -> Result<(), redb::Error> {
        self.state.transact(write)
    }

    /// Saves all records in redb, as far as the disk has space. `regroup` gets their changes,
    /// oldest first. It returns groups with the same combined effect, which are saved in order.
    ///
    /// # Errors
    /// The disk has failed, and is not merely full.
    pub fn empty(&self, regroup: impl FnOnce(&[&C]) -> Vec<C>) -> Result<(), redb::Error> {
        let emptied = self.writer()?.empty(regroup);
        if self.is_merely_full() { Ok(()) } else { emptied }
    }

    /// Shortens the file to the pages in use, if that `is_worthwhile`. The function
    /// gets redb's tables, and the bytes of redb's part of the file.
    ///
    /// # Errors
    /// As [`Journal::empty`], or the result of a [`Journal::read`] is still held.
    pub fn compact_if(
        &mut self,
        is_worthwhile: impl FnOnce(&ReadTransaction, u64) -> Result<bool, redb::Error>,
    ) -> Result<(), redb::Error> {
        self.writer()?.join_checkpoint()?;
        if !is_worthwhile(&*self.read(|_| {})?, self.state.database_len()?)? {
            return Ok(());
        }
        self.is_compacting.store(true, Ordering::Relaxed);
        let compacted = self.state.compact();
        self.is_compacting.store(false, Ordering::Relaxed);
        if self.is_merely_full() { Ok(()) } else { compacted }
    }

    /// Checks that checkpoints have had enough space.
    ///
    /// # Errors
    /// The disk has filled. Commits then succeed only while the journal has room for their records.
    pub fn check_space(&self) -> Result<(), redb::Error> {
        self.state.check_space()
    }

    /// Returns whether the disk has filled, but reads still work. A commit that has failed is then
    /// not in the file.
    pub fn is_merely_full(&self) -> bool {
        self.device.check().is_ok() && self.check_space().is_err()
    }

    /// Returns a warning for the log, once, if the path given to [`Journal::open`] no longer leads
    /// to this file. It works only on a real disk, on Unix.
    pub fn take_warning(&self) -> Option<String> {
        self.device.medium.name.as_ref()?.take_warning()
    }

    /// Passes the changes in memory to `visit`, newest first, and returns redb as of the same
    /// moment. Commits wait for `visit`, so it should only copy. This does not use the disk.
    ///
    /// # Errors
    /// The disk has failed.
    pub fn read(&self, visit: impl FnMut(&C)) -> Result<Arc<ReadTransaction>, redb::Error> {
        self.device.check()?;
        self.state.read(visit)
    }

    fn writer(&self) -> Result<MutexGuard<'_, Writer<C>>, redb::Error> {
        self.writer.lock().map_err(poisoned)
    }
}
