//! The writing of small files, so that a crash leaves either the old or the new content.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Write as _};
use std::path::Path;

/// Atomically replaces the file at `path` with one that contains `text`. On Unix the new file has
/// the permissions `mode`, less the umask.
pub(crate) fn replace(path: &Path, text: &str, mode: u32) -> io::Result<()> {
    let mut fresh = path.as_os_str().to_owned();
    fresh.push(".new");
    // Remove a temporary file left by a crash, which would keep its old permissions.
    let _missing = fs::remove_file(&fresh);
    write_new(fresh.as_ref(), text, mode)?;
    fs::rename(&fresh, path)?;
    sync_folder_of(path)
}

/// Syncs the directory that holds `path`, so that the file's new name survives a power cut.
///
/// It does nothing where that is impossible: on systems other than Unix, on a file system that
/// cannot sync directories, and in a directory that the process may not read. A power cut can undo
/// the name there.
///
/// # Errors
/// The operating system's other errors. They do not name the path.
pub fn sync_folder_of(path: &Path) -> io::Result<()> {
    use ErrorKind::{InvalidInput, PermissionDenied, Unsupported};
    if !cfg!(unix) {
        return Ok(());
    }
    let folder = path.parent().filter(|folder| *folder != Path::new("")).unwrap_or(Path::new("."));
    match File::open(folder).and_then(|folder| folder.sync_all()) {
        Err(error) if matches!(error.kind(), InvalidInput | PermissionDenied | Unsupported) => {
            Ok(())
        }
        synced => synced,
    }
}

/// Creates a file with `text` and syncs it to disk. Fails if the file exists. Permissions are as
/// for [`replace`].
#[cfg_attr(not(unix), expect(unused_variables, reason = "only Unix has modes"))]
pub(crate) fn write_new(path: &Path, text: &str, mode: u32) -> io::Result<()> {
    let mut options = OpenOptions::new();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, mode);
    let mut file = options.write(true).create_new(true).open(path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;

    /// procfs refuses to sync a directory, as some shared folders do.
    #[test]
    fn only_a_folder_that_cannot_be_synced_is_tolerated() {
        let refusal = File::open("/proc").and_then(|it| it.sync_all()).expect_err("refused");
        assert_eq!(refusal.kind(), ErrorKind::InvalidInput);
        sync_folder_of(Path::new("/proc/version")).expect("tolerated");
        sync_folder_of(Path::new("in the working directory")).expect("synced");
        let error = sync_folder_of(Path::new("no such folder/file")).expect_err("missing");
        assert_eq!(error.kind(), ErrorKind::NotFound);
    }
}
