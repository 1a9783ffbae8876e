//! Creates files with the [`Permissions`](crate::Permissions) of others.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::Path;

/// The bits of a mode that let the owner read and write.
const OWNER: u32 = 0o600;

pub(super) fn create_as_private_as(path: &Path, other: &Path) -> io::Result<File> {
    let other = fs::metadata(other).ok();
    let group_and_others = other.as_ref().map_or(0, |metadata| metadata.mode() & 0o066);
    let file = create(path, OWNER | group_and_others)?;

    let group = other.map(|metadata| metadata.gid());
    if fchown(&file, None, group).is_err() {
        // The group's permissions would otherwise go to another group.
        let _fails_only_without_modes = file.set_permissions(fs::Permissions::from_mode(OWNER));
    }
    Ok(file)
}

pub(super) fn create_same_as(path: &Path, other: &Path) -> io::Result<File> {
    let other = fs::metadata(other)?;
    let file = create(path, OWNER)?;

    // Only root may give a file away. A process that had access through its group must keep it.
    if_permitted(fchown(&file, Some(other.uid()), None))?;
    if_permitted(fchown(&file, None, Some(other.gid())))?;

    let own = file.metadata()?;
    let mut mode = other.mode() & 0o7777;
    if own.uid() != other.uid() {
        mode |= OWNER;
    }
    if own.gid() != other.gid() {
        // The members of this group had only the permissions of all others.
        mode = (mode & !0o070) | ((mode & 0o007) << 3);
    }
    if_permitted(file.set_permissions(fs::Permissions::from_mode(mode)))?;

    // Later syncs need not save the owner and the mode.
    file.sync_all()?;
    Ok(file)
}

fn create(path: &Path, mode: u32) -> io::Result<File> {
    File::options().read(true).write(true).create_new(true).mode(mode).open(path)
}

/// Ignores that the process or the file system does not allow a change. An id that a container
/// does not know is `InvalidInput`.
fn if_permitted(changed: io::Result<()>) -> io::Result<()> {
    use ErrorKind::{InvalidInput, PermissionDenied, Unsupported};
    match changed {
        Err(error) if matches!(error.kind(), InvalidInput | PermissionDenied | Unsupported) => {
            Ok(())
        }
        changed => changed,
    }
}
