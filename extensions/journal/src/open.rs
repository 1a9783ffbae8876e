//! Opens the file of a replica. It is created if it is missing, and migrated if it has no journal.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};

use redb::{Database, WriteTransaction};

use crate::backend::Backend;
use crate::buffered_file::BufferedFile;
use crate::create::{create_if_missing, remove_temporary_name};
use crate::device::{DatabasePart, Device};
use crate::header_last::HeaderLast;
use crate::lock::{Lock, wait_while_in_use};
use crate::migration::{migrate, refuse_stranded_copy};
use crate::recovery::Recovery;
use crate::state::{self, State};
use crate::writer::Writer;
use crate::{Access, Changes, Disk, Error, File, Head, Journal, Medium, Permissions};

/// The tables of one kind of file, and the memory for them.
#[derive(Clone, Copy, Debug)]
pub struct Layout {
    /// Writes the tables of a new file.
    pub fill: fn(&WriteTransaction) -> Result<(), redb::Error>,
    /// Decides whether a database is of this kind, before the file is changed in any way.
    pub check: fn(&Database) -> Result<(), Error>,
    /// The most bytes that redb caches.
    pub cache_len: usize,
}

impl<C: Changes> Journal<C> {
    /// Locks, checks and opens the file at `path`. Waits up to 1 s for the lock. A file that is
    /// missing, or has no journal, gets one with `head`.
    ///
    /// # Errors
    /// See [`Error`]. A file that is refused for its contents is not changed.
    pub fn open(disk: &dyn Disk, path: &Path, head: Head, layout: Layout) -> Result<Self, Error> {
        let found = wait_while_in_use(disk, || {
            refuse_stranded_copy(disk, path)?;
            create_if_missing(disk, path, Permissions::Usual, Some(head), &layout.fill)?;
            Lock::take(disk.open(path, Access::Write)?, path)
        })?;
        let own_name = disk.follow_links(path)?;
        let _harmless_if_it_stays = remove_temporary_name(disk, &found, &own_name);

        let mut migrated = None;
        if Head::read(&*found.file)?.is_none() {
            inspect(found.file.clone(), None, layout)?;
            migrated = Some(migrate(disk, &found, &own_name, head)?);
        }
        // Also a process that has created or migrated the file may have died before this sync.
        disk.sync_folder_of(&own_name)?;

        let lock = migrated.unwrap_or(found);
        let medium = disk.medium(lock.file.clone(), path)?;
        Self::open_locked(Arc::new(medium), Some(Arc::new(lock)), layout)
    }

    /// Checks and opens a file that has a journal and needs no lock.
    ///
    /// # Errors
    /// As [`Journal::open`].
    pub fn open_medium(medium: Medium, layout: Layout) -> Result<Self, Error> {
        Self::open_locked(Arc::new(medium), None, layout)
    }

    pub(crate) fn open_locked(
        medium: Arc<Medium>,
        lock: Option<Arc<Lock>>,
        layout: Layout,
    ) -> Result<Self, Error> {
        let head = Head::read(&*medium.file)?.ok_or(Error::Foreign)?;
        let device = Device::new(medium);
        let part = DatabasePart { device: device.clone(), start: head.database_offset() };
        let is_compacting = Arc::new(AtomicBool::new(false));
        let buffered = BufferedFile::new(HeaderLast::new(part, is_compacting.clone()));
        let database = open_database(&buffered, Some(head), layout)?;

        let mut recovery = Recovery::read(&device, head, state::next(&database)?)?;
        // redb rewrites and syncs its header here. Only then is its last checkpoint surely on the
        // disk, so that the repair may overwrite the records which it covers.
        buffered.release()?;
        recovery.repair(&device)?;

        let (full, current, cursor) = recovery.finish();
        let state = Arc::new(State::new(database, buffered, full, current));
        let writer = Writer::new(head, cursor, device.clone(), state.clone());
        writer.seal()?;
        Ok(Self { writer: Mutex::new(writer), state, device, is_compacting, layout, lock })
    }
}

/// Checks redb's part of a file with this `head`, or all of a plain file. Writes nothing.
pub(crate) fn inspect(
    file: Arc<dyn File>,
    head: Option<Head>,
    layout: Layout,
) -> Result<(), Error> {
    // redb would make a new database of an empty file.
    if file.len()? == 0 {
        return Err(Error::Foreign);
    }

    let device = Device::new(Arc::new(Medium::of(file)));
    let part = DatabasePart { device, start: head.map_or(0, Head::database_offset) };
    open_database(&BufferedFile::new(part), head, layout).map(drop)
}

fn open_database(
    file: &BufferedFile,
    head: Option<Head>,
    layout: Layout,
) -> Result<Database, Error> {
    // Without the check, damage would show later as a wrong result or a panic.
    let database = Database::builder()
        .set_cache_size(layout.cache_len)
        .set_check_integrity_on_open(true)
        .create_with_backend(Backend(file.clone()))
        .map_err(|error| explain(error.into(), head))?;
    (layout.check)(&database)?;
    Ok(database)
}

/// Converts the errors of I/O by which redb reports a short file, or a missing magic number.
fn explain(error: Error, head: Option<Head>) -> Error {
    let Error::Io(cause) = &error else { return error };
    match (cause.kind(), head) {
        (ErrorKind::UnexpectedEof, _) => Error::Damaged("the file is cut short".into()),
        (ErrorKind::InvalidData, None) => Error::Foreign,
        (ErrorKind::InvalidData, Some(_)) => {
            Error::Damaged("the header of its database is unreadable".into())
        }
        _ => error,
    }
}
