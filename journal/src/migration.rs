//! Gives a journal to a plain redb file, by replacing it with a copy behind an empty journal.
//!
//! The plain file is never written, and the rename is atomic. So after a crash the name leads to
//! one of two files with the same contents.

use std::io::{self, ErrorKind};
use std::path::Path;

use crate::disk::with_suffix;
use crate::format::PAGE_LEN;
use crate::lock::Lock;
use crate::{Disk, Error, File, Head, Permissions, is_lack_of_space};

/// Only the holder of the plain file's lock uses this name, so it can be the same each time.
const TEMPORARY_SUFFIX: &str = ".migrating";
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
    let error = match replace(disk, plain, path, &temporary, head) {
        Ok(new) => return Ok(new),
        Err(error) => error,
    };

    let _left_to_the_next_attempt = disk.remove_file(&temporary);
    let Error::Io(cause) = error else { return Err(error) };
    let need = match cause.kind() {
        _ if is_lack_of_space(&cause) => {
            format!("{} MiB of free space", room_needed(&*plain.file, head)?.div_ceil(1 << 20))
        }
        // A file that is mounted by itself is busy.
        ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem | ErrorKind::ResourceBusy => {
            "a writable folder, in which the file can be replaced".to_owned()
        }
        _ => "a working disk".to_owned(),
    };
    let text = format!(
        "the file is unchanged, but must be copied once to get a journal, which needs {need}: \
         {cause}"
    );
    Err(io::Error::new(cause.kind(), text).into())
}

fn replace(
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
    disk.rename(temporary, path)?;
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
