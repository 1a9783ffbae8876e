//! Creates a file, so that it appears only when it is complete, and replaces no other.
//!
//! The file is written under a temporary name. Only the holder of that file's lock removes the
//! name, so concurrent creators take turns, and the next one cleans up after a crash.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;

use redb::{Database, WriteTransaction};

use crate::backend::Backend;
use crate::device::{DatabasePart, Device};
use crate::disk::with_suffix;
use crate::lock::{Lock, wait_while_in_use};
use crate::{Access, Disk, Error, File, Head, Medium, Permissions};

const TEMPORARY_SUFFIX: &str = ".creating";
/// The bytes that redb caches while it writes a new file.
const CACHE_LEN: usize = 256 << 10;

/// A function that writes the first tables of a database.
pub type Fill<'a> = &'a dyn Fn(&WriteTransaction) -> Result<(), redb::Error>;

/// Creates a file at `path`. Without a `head` it has no journal, which suits a file that is only
/// read.
///
/// # Errors
/// `path` exists, or the disk has failed. No file was created, unless only the final sync of its
/// folder has failed.
pub fn create(
    disk: &dyn Disk,
    path: &Path,
    permissions: Permissions<'_>,
    head: Option<Head>,
    fill: Fill<'_>,
) -> Result<(), Error> {
    if !wait_while_in_use(disk, || create_if_missing(disk, path, permissions, head, fill))? {
        let advice = "it exists already; name a new file";
        return Err(io::Error::new(ErrorKind::AlreadyExists, advice).into());
    }
    Ok(disk.sync_folder_of(path)?)
}

/// Like [`create`], but neither waits nor syncs the folder. Returns `false` if `path` exists.
pub(crate) fn create_if_missing(
    disk: &dyn Disk,
    path: &Path,
    permissions: Permissions<'_>,
    head: Option<Head>,
    fill: Fill<'_>,
) -> Result<bool, Error> {
    if disk.exists(path)? {
        return Ok(false);
    }

    let temporary = with_suffix(path, TEMPORARY_SUFFIX);
    let new = create_temporary(disk, &temporary, permissions)?;
    let written = initialize(new.file.clone(), head, fill);
    let named = written.and_then(|()| give_name(disk, &temporary, path));

    // An incomplete file would keep the last free space of a full disk.
    let _left_to_the_next_opening = remove_temporary_name(disk, &new, path);
    named
}

/// Removes the temporary name of `path`, if it leads to the locked file.
pub(crate) fn remove_temporary_name(disk: &dyn Disk, lock: &Lock, path: &Path) -> io::Result<()> {
    let temporary = with_suffix(path, TEMPORARY_SUFFIX);
    if lock.file.is_at(&temporary)? {
        disk.remove_file(&temporary)?;
    }
    Ok(())
}

fn create_temporary(
    disk: &dyn Disk,
    temporary: &Path,
    permissions: Permissions<'_>,
) -> Result<Lock, Error> {
    // The leftover of a crash is not reused, because it may be a second name of a file with data.
    match disk.open(temporary, Access::Write) {
        Ok(leftover) => {
            let _lock = Lock::take(leftover, temporary)?;
            disk.remove_file(temporary)?;
        }
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        Err(error) => {
            let text = format!("{}: {error}", temporary.display());
            return Err(io::Error::new(error.kind(), text).into());
        }
    }

    match disk.create_new(temporary, permissions) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Err(Error::InUse),
        created => Lock::take(created?, temporary),
    }
}

/// Gives the file `temporary` the name `path`. Returns `false` if that name is taken.
fn give_name(disk: &dyn Disk, temporary: &Path, path: &Path) -> Result<bool, Error> {
    // Unlike a rename, a link never replaces a file that another process is using.
    if disk.hard_link(temporary, path).is_ok() {
        return Ok(true);
    }
    if disk.exists(path)? {
        return Ok(false);
    }

    // Not every file system has hard links.
    disk.rename(temporary, path)?;
    Ok(true)
}

/// Writes a closed and synced database into an empty file, behind a journal if there is a `head`.
///
/// # Errors
/// The disk has failed. The file is then incomplete.
pub fn initialize(file: Arc<dyn File>, head: Option<Head>, fill: Fill<'_>) -> Result<(), Error> {
    let start = head.map_or(0, Head::database_offset);
    if let Some(head) = head {
        file.set_len(start)?;
        head.write_empty_journal(&*file)?;
    }

    let part = DatabasePart { device: Device::new(Arc::new(Medium::of(file))), start };
    let database =
        Database::builder().set_cache_size(CACHE_LEN).create_with_backend(Backend(part))?;

    let mut writes = database.begin_write()?;
    writes.set_two_phase_commit(true);
    fill(&writes)?;
    writes.commit()?;

    // Closing commits once more. A drop would hide a failed sync.
    Ok(database.close()?)
}
