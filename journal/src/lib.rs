#![doc = include_str!("../README.md")]

mod checkpoint;
mod device;
pub mod field;
mod format;
mod full_file;
mod header_last;
mod held;
mod name;
mod open;
mod recovery;
mod state;
mod writer;

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use redb::{Database, Error, ReadTransaction, WriteTransaction};

use crate::device::Device;
pub use crate::device::{Medium, is_lack_of_space};
pub use crate::format::{FORMAT, Head};
pub use crate::full_file::FullFile;
pub use crate::open::{OpenError, create};
use crate::state::State;
use crate::writer::{Room, Writer};

/// The combined effect of consecutive commits, in memory.
///
/// A read may see changes both here and in redb. So they must set or remove values, and must not
/// depend on the earlier ones.
pub trait Changes: Default + Send + Sync + 'static {
    /// Adds the commit with this body. Returns `None` if the body is malformed.
    fn add(&mut self, body: Bytes) -> Option<()>;

    /// Writes the changes into redb's tables.
    fn save(&self, writes: &WriteTransaction) -> Result<(), Error>;

    /// Returns the number of parts, at least one, that a checkpoint may save separately.
    fn parts(&self) -> usize {
        1
    }

    /// Like [`Changes::save`], for some of the parts.
    fn save_parts(&self, _parts: Range<usize>, writes: &WriteTransaction) -> Result<(), Error> {
        self.save(writes)
    }
}

/// An open database, with its journal if the file has one. All methods block the calling thread.
///
/// Dropping it waits for the current transaction of a checkpoint, and closes the file.
pub struct Journal<C> {
    /// `None` for a plain redb file.
    halves: Option<Halves<C>>,
    state: Arc<State<C>>,
    /// `None` for a database from [`Journal::plain`].
    device: Option<Arc<Device>>,
}

struct Halves<C> {
    writer: Mutex<Writer<C>>,
    device: Arc<Device>,
    /// The switch of [`header_last::HeaderLast`].
    is_compacting: Arc<AtomicBool>,
}

impl<C: Changes> Journal<C> {
    /// Wraps a database that has no journal.
    pub fn plain(database: Database) -> Self {
        let state = Arc::new(State::new(database, None, None, C::default()));
        Self { halves: None, state, device: None }
    }

    /// Makes the changes in `body` durable, and then visible to reads.
    ///
    /// # Errors
    /// The disk has failed, now or earlier. Only opening the file again shows whether it has kept
    /// the commit.
    pub fn commit(&self, body: Bytes) -> Result<(), Error> {
        self.commit_within(body, Room::Whole)
    }

    /// Like [`Journal::commit`], but never uses the journal's reserve. That is the last quarter of
    /// the current half, for as long as the other half awaits its checkpoint.
    ///
    /// # Errors
    /// As [`Journal::commit`].
    pub fn commit_leaving_reserve(&self, body: Bytes) -> Result<(), Error> {
        self.commit_within(body, Room::ThreeQuarters)
    }

    fn commit_within(&self, body: Bytes, room: Room) -> Result<(), Error> {
        if let Some(halves) = &self.halves {
            let mut writer = halves.writer.lock()?;
            if writer.takes(&body) {
                return writer.attempt(|writer| writer.append(body, room));
            }
        }
        self.commit_with(body, |_| Ok(()))
    }

    /// Commits `body` straight to redb, in one transaction with the writes of `more`.
    ///
    /// # Errors
    /// As [`Journal::commit`].
    pub fn commit_with(
        &self,
        body: Bytes,
        more: impl FnOnce(&WriteTransaction) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut changes = C::default();
        state::add(&mut changes, body)?;
        let write = |writes: &WriteTransaction| changes.save(writes).and_then(|()| more(writes));
        match &self.halves {
            Some(halves) => halves.writer.lock()?.attempt(|writer| writer.bypass(write)),
            None => self.state.transact(write),
        }
    }

    /// Returns whether the file has a journal, and is not a plain redb file.
    pub fn has_journal(&self) -> bool {
        self.halves.is_some()
    }

    /// Commits `write` straight to redb, while records go on. It has no order among them, so it may
    /// change only tables that neither records nor reads use.
    ///
    /// # Errors
    /// As [`Journal::commit`].
    pub fn commit_aside(
        &self,
        write: impl FnOnce(&WriteTransaction) -> Result<(), Error>,
    ) -> Result<(), Error> {
        self.state.transact(write)
    }

    /// Saves all records in redb, as far as the disk has space. `regroup` gets their changes,
    /// oldest first. It returns groups with the same combined effect, which are saved in order.
    ///
    /// # Errors
    /// The disk has failed, and is not merely full.
    pub fn empty(&self, regroup: impl FnOnce(&[&C]) -> Vec<C>) -> Result<(), Error> {
        let Some(halves) = &self.halves else { return Ok(()) };
        let emptied = halves.writer.lock()?.empty(regroup);
        if self.is_merely_full() { Ok(()) } else { emptied }
    }

    /// Shortens a file with a journal to the pages in use, if that `is_worthwhile`. The function
    /// gets redb's tables, and the bytes of redb's part of the file.
    ///
    /// # Errors
    /// As [`Journal::empty`], or the result of a [`Journal::read`] is still held.
    pub fn compact_if(
        &mut self,
        is_worthwhile: impl FnOnce(&ReadTransaction, u64) -> Result<bool, Error>,
    ) -> Result<(), Error> {
        let Some(halves) = &self.halves else { return Ok(()) };
        halves.writer.lock()?.join_checkpoint()?;
        if !is_worthwhile(&*self.read(|_| {})?, self.state.database_len()?)? {
            return Ok(());
        }
        halves.is_compacting.store(true, Ordering::Relaxed);
        let compacted = self.state.compact();
        halves.is_compacting.store(false, Ordering::Relaxed);
        if self.is_merely_full() { Ok(()) } else { compacted }
    }

    /// Checks that checkpoints have had enough space.
    ///
    /// # Errors
    /// The disk has filled. Commits then succeed only while the journal has room for their records.
    pub fn check_space(&self) -> Result<(), Error> {
        self.state.check_space()
    }

    /// Returns whether the disk has filled, but reads still work. A commit that has failed is then
    /// not in the file.
    pub fn is_merely_full(&self) -> bool {
        let is_readable = self.halves.as_ref().is_some_and(|halves| halves.device.check().is_ok());
        is_readable && self.check_space().is_err()
    }

    /// Returns a warning for the log, once, if the path given to [`Medium::file`] no longer leads
    /// to this file. It works only on Unix.
    pub fn take_warning(&self) -> Option<String> {
        self.device.as_ref()?.medium.name.as_ref()?.take_warning()
    }

    /// Passes the changes in memory to `visit`, newest first, and returns redb as of the same
    /// moment. Commits wait for `visit`, so it should only copy. This does not use the disk.
    ///
    /// # Errors
    /// The disk has failed.
    pub fn read(&self, visit: impl FnMut(&C)) -> Result<Arc<ReadTransaction>, Error> {
        if let Some(halves) = &self.halves {
            halves.device.check()?;
        }
        self.state.read(visit)
    }
}
