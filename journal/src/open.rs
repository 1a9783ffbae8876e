//! Creates and opens files, with a journal or without.

use std::io;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};

use redb::{Database, Error, StorageBackend};

use crate::device::{DatabasePart, Device};
use crate::format::PAGE_LEN;
use crate::header_last::HeaderLast;
use crate::held::Held;
use crate::recovery::Recovery;
use crate::state::{self, State};
use crate::writer::Writer;
use crate::{Changes, Halves, Head, Journal, Medium};

/// The reason why a file did not open.
#[derive(Debug)]
pub enum OpenError<E> {
    /// The file has this format, which is not [`FORMAT`](crate::FORMAT).
    Format(u32),
    /// The caller's check has refused the database.
    Refused(E),
    /// An error of redb or of the disk. A damaged journal is `Corrupted`, and a file that is no
    /// database is `InvalidData`.
    Database(Error),
}

impl<E, Cause: Into<Error>> From<Cause> for OpenError<E> {
    fn from(cause: Cause) -> Self {
        Self::Database(cause.into())
    }
}

/// Makes a database in an empty file, with a journal if there is a `head`, and returns it so that
/// the caller can add its tables. redb caches up to `cache_len` bytes.
///
/// A crash can leave the file incomplete, so it should have a temporary name.
pub fn create(
    file: impl StorageBackend,
    head: Option<Head>,
    cache_len: usize,
) -> Result<Database, Error> {
    let start = head.map_or(0, Head::database_offset);
    if let Some(head) = head {
        file.set_len(start)?;
        // With zeros instead of a hole, a record needs no free space, and its sync no metadata.
        // After one large write, Linux would cache them in large units, and each record would
        // dirty a whole unit.
        for (index, page) in (0..).zip(head.empty_journal().chunks(PAGE_LEN as usize)) {
            file.write(index * u64::from(PAGE_LEN), page)?;
        }
    }
    let part = DatabasePart { device: Device::new(Arc::new(Medium::inline(file))), start };
    Ok(Database::builder().set_cache_size(cache_len).create_with_backend(part)?)
}

impl<C: Changes> Journal<C> {
    /// Locks, checks and opens a file. redb caches up to `cache_len` bytes. `check` decides whether
    /// the database is the caller's, before any record is replayed.
    ///
    /// # Errors
    /// See [`OpenError`]. A file that is refused for its contents is not changed.
    pub fn open<E>(
        mut medium: Medium,
        cache_len: usize,
        check: impl FnOnce(&Database) -> Result<(), E>,
    ) -> Result<Self, OpenError<E>> {
        // redb would make a new database of an empty file.
        if medium.file.len()? == 0 {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the file is empty").into());
        }
        // These fields never change, so they can be read before redb takes the lock.
        let head = Head::read(&*medium.file)?;
        if head.is_none() {
            medium.synchronous = None;
        }
        Self::open_medium(Arc::new(medium), head, cache_len, check)
    }

    pub(crate) fn open_medium<E>(
        medium: Arc<Medium>,
        head: Option<Head>,
        cache_len: usize,
        check: impl FnOnce(&Database) -> Result<(), E>,
    ) -> Result<Self, OpenError<E>> {
        let device = Device::new(medium);
        let start = head.map_or(0, Head::database_offset);
        let part = DatabasePart { device: device.clone(), start };
        let is_compacting = Arc::new(AtomicBool::new(false));
        let part = HeaderLast::new(part, is_compacting.clone());
        let held = if head.is_some() { Held::hiding_a_full_disk(part) } else { Held::new(part) };
        // Without the check, damage would show later as a wrong result or a panic.
        let database = Database::builder()
            .set_cache_size(cache_len)
            .set_check_integrity_on_open(true)
            .create_with_backend(held.clone())
            .map_err(|error| if head.is_some() { as_damage(error.into()) } else { error.into() })?;
        check(&database).map_err(OpenError::Refused)?;
        let Some(head) = head else {
            held.release()?;
            return Ok(Self { device: Some(device), ..Self::plain(database) });
        };

        let mut recovery = Recovery::read(&device, head, state::next(&database)?)?;
        // redb rewrites and syncs its header here. Only then is its last checkpoint surely on the
        // disk, so that the repair may overwrite the records which it covers.
        held.release()?;
        recovery.repair(&device)?;
        let (full, current, cursor) = recovery.finish();
        let state = Arc::new(State::new(database, Some(held), full, current));
        let writer = Writer::new(head, cursor, device.clone(), state.clone());
        writer.seal()?;
        let halves = Halves { writer: Mutex::new(writer), device: device.clone(), is_compacting };
        Ok(Self { halves: Some(halves), state, device: Some(device) })
    }
}

/// Converts redb's errors for a foreign or short file. Behind an intact head, both are damage.
fn as_damage(error: Error) -> Error {
    match error {
        Error::Io(cause) if cause.kind() == io::ErrorKind::InvalidData => {
            Error::Corrupted("the header of its database is unreadable".into())
        }
        Error::Io(cause) if cause.kind() == io::ErrorKind::UnexpectedEof => {
            Error::Corrupted("the file is cut short".into())
        }
        error => error,
    }
}
