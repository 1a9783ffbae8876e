//! Gives a journal to a plain redb file, by replacing it with a copy behind an empty journal.
//!
//! The plain file is never written, and the rename is atomic. So after a crash the name leads to
//! one of two files with the same contents. The exception is SMB, whose rename can remove the plain
//! file and then fail. The copy has the only data then, so it stays.

use std::io::{self, ErrorKind};
use std::path::Path;

use crate::disk::with_suffix;
use crate::format::PAGE_LEN;
use crate::lock::Lock;
use crate::{Disk, Error, File, Head, Permissions, is_lack_of_space};

/// Only the holder of the plain file's lock uses this name, so it can be the same each time.
const TEMPORARY_SUFFIX: &str = ".migrating";
/// The need that a read-only folder fails, and so does a file that is mounted by itself.
const REPLACEABLE: &str = "a writable folder, in which the file can be replaced";
/// The bytes that are read at once.
const CHUNK_LEN: usize = 1 << 20;
const PAGE: usize = PAGE_LEN as usize;

/// Replaces the `plain` file, whose own name is `path`, and returns the new one. The caller must
/// have checked the contents, and must sync the folder before it writes to the new file.
pub(crate) fn migrate(
    disk: &dyn Disk,
    plain: &Lock,
    path: &Path,
    head: Head,
) -> Result<Lock, Error> {
    let temporary = with_suffix(path, TEMPORARY_SUFFIX);
    let new = match write_copy(disk, plain, path, &temporary, head) {
        Ok(new) => new,
        Err(error) => return Err(give_up(disk, plain, &temporary, head, error)?),
    };

    let Err(cause) = disk.rename(&temporary, path) else { return Ok(new) };
    // A full disk needs its room back. After any other error the file may be gone although its name
    // still shows, because an SMB server removes a file only when it is closed.
    if is_lack_of_space(&cause) && plain.file.is_at(path)? {
        return Err(give_up(disk, plain, &temporary, head, cause.into())?);
    }

    let text = format!(
        "the file must be replaced once by a copy with a journal, which needs {REPLACEABLE}: \
         {cause}; if the file is gone now, rename the complete copy {} to it",
        temporary.display()
    );
    Err(io::Error::new(cause.kind(), text).into())
}

/// Fails if the file `path` is missing, and the copy from its migration is there. A new file would
/// start the replica without its data.
pub(crate) fn refuse_stranded_copy(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    let temporary = with_suffix(path, TEMPORARY_SUFFIX);
    if disk.exists(path)? || !disk.exists(&temporary)? {
        return Ok(());
    }

    // The copy may also be incomplete, if an operator has removed the file after a crash.
    Err(io::Error::other(format!(
        "the file is missing, but a migration has left its copy {}; rename the copy to the file, \
         or remove it if you have removed the file on purpose",
        temporary.display()
    )))
}

/// Removes the copy while the `plain` file is in place, and returns `error` with its remedy.
fn give_up(
    disk: &dyn Disk,
    plain: &Lock,
    temporary: &Path,
    head: Head,
    error: Error,
) -> io::Result<Error> {
    let _left_to_the_next_attempt = disk.remove_file(temporary);
    let Error::Io(cause) = error else { return Ok(error) };

    let need = match cause.kind() {
        _ if is_lack_of_space(&cause) => {
            format!("{} MiB of free space", room_needed(&*plain.file, head)?.div_ceil(1 << 20))
        }
        ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => REPLACEABLE.to_owned(),
        _ => "a working disk".to_owned(),
    };
    let text = format!(
        "the file is unchanged, but must be copied once to get a journal, which needs {need}: \
         {cause}"
    );
    Ok(io::Error::new(cause.kind(), text).into())
}

/// Returns a complete and synced copy of the `plain` file, under the name `temporary`.
fn write_copy(
    disk: &dyn Disk,
    plain: &Lock,
    path: &Path,
    temporary: &Path,
    head: Head,
) -> Result<Lock, Error> {
    match disk.remove_file(temporary) {
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        removed => removed?,
    }

    // The copy is locked before it has the name, so that no other process gets either file.
    let new = Lock::take(disk.create_new(temporary, Permissions::SameAs(path))?, temporary)?;
    copy(&*plain.file, &*new.file, head)?;
    new.file.sync_data()?;

    // A long copy leaves time to move the file away, and to start another one under its name.
    if !plain.file.is_at(path)? {
        return Err(Error::InUse);
    }
    Ok(new)
}

fn copy(plain: &dyn File, new: &dyn File, head: Head) -> io::Result<()> {
    let start = head.database_offset();
    new.set_len(start + plain.len()?)?;
    head.write_empty_journal(new)?;
    for_each_page(plain, |offset, page| new.write(start + offset, page))
}

/// Returns the bytes that the copy takes on the disk, with a margin for the file system's records.
fn room_needed(plain: &dyn File, head: Head) -> io::Result<u64> {
    let mut len = head.database_offset();
    if cfg!(unix) {
        for_each_page(plain, |_, page| {
            len += page.len() as u64;
            Ok(())
        })?;
    } else {
        // Files have no holes there.
        len += plain.len()?;
    }
    Ok(len + len / 128)
}

/// Calls `visit` with the offset and the bytes of each page that is not all zeros, as holes are.
fn for_each_page(
    file: &dyn File,
    mut visit: impl FnMut(u64, &[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let file_len = file.len()?;
    let mut buffer = vec![0; CHUNK_LEN];
    for start in (0..file_len).step_by(CHUNK_LEN) {
        let rest = usize::try_from(file_len - start).unwrap_or(usize::MAX);
        let chunk = &mut buffer[..rest.min(CHUNK_LEN)];
        file.read(start, chunk)?;

        for (offset, page) in (start..).step_by(PAGE).zip(chunk.chunks(PAGE)) {
            if page != &[0; PAGE][..page.len()] {
                visit(offset, page)?;
            }
        }
    }
    Ok(())
}
