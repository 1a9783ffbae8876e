#![doc = include_str!("../README.md")]

mod device;
pub mod field;
mod format;
mod held;
mod open;
mod recovery;
mod state;
mod writer;

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use redb::{Database, Error, ReadTransaction, WriteTransaction};

use crate::device::Device;
pub use crate::device::Medium;
pub use crate::format::{FORMAT, Head};
pub use crate::open::{OpenError, create};
use crate::state::State;
use crate::writer::Writer;

/// The combined effect of consecutive commits, in memory.
///
/// A read may see changes both here and in redb. So they must set or remove values, and must not
/// depend on the earlier ones.
pub trait Changes: Default + Send + Sync + 'static {
    /// Adds the commit with this body. Returns `None` if the body is malformed.
    fn add(&mut self, body: Bytes) -> Option<()>;

    /// Writes the changes into redb's tables.
    fn save(&self, writes: &WriteTransaction) -> Result<(), Error>;
}

/// An open database, with its journal if the file has one. All methods block the calling thread.
///
/// Dropping it waits for a running checkpoint, and closes the file.
pub struct Journal<C> {
    /// `None` for a plain redb file.
    halves: Option<Halves<C>>,
    state: Arc<State<C>>,
}

struct Halves<C> {
    writer: Mutex<Writer<C>>,
    device: Arc<Device>,
}

impl<C: Changes> Journal<C> {
    /// Wraps a database that has no journal.
    pub fn plain(database: Database) -> Self {
        Self { halves: None, state: Arc::new(State::new(database, None, C::default())) }
    }

    /// Makes the changes in `body` durable, and then visible to reads.
    ///
    /// # Errors
    /// The disk has failed, now or earlier. Only opening the file again shows whether it has kept
    /// the commit.
    pub fn commit(&self, body: Bytes) -> Result<(), Error> {
        if let Some(halves) = &self.halves {
            let mut writer = halves.writer.lock()?;
            if writer.takes(&body) {
                return writer.append(body);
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
            Some(halves) => halves.writer.lock()?.bypass(write),
            None => self.state.transact(write),
        }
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
