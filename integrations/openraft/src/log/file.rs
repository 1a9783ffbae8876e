//! Opens or creates the file of a log on a real disk.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::ops::Bound::Unbounded;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use chinwag::text::sync_folder_of;
use chinwag_journal::{Head, Medium};
use redb::StorageBackend as _;
use redb::backends::FileBackend;

use super::error::LogFault;
use super::offline::exists;
use super::tables::{self, Change, Database};

/// The number of attempts to lock the file, [`LOCK_PAUSE`] apart. A node or a process that has just
/// ended may still be closing it.
const LOCK_ATTEMPTS: u32 = 50;
const LOCK_PAUSE: Duration = Duration::from_millis(20);

/// Opens the log at `path`, and creates an empty one with `head` if there is none. Blocks the
/// calling thread.
pub(super) fn open(path: &Path, head: Option<Head>) -> Result<Database, LogFault> {
    if !path.try_exists()? {
        match create(path, head, &[], None) {
            // A concurrent process was faster.
            Err(LogFault::Io(error)) if error.kind() == ErrorKind::AlreadyExists => {}
            created => created?,
        }
    }
    let open_once = || tables::open(Medium::file(path)?, tables::CACHE_LEN);
    let mut database = open_once();
    for _ in 1..LOCK_ATTEMPTS {
        if !matches!(database, Err(LogFault::InUse)) {
            break;
        }
        #[expect(clippy::disallowed_methods, reason = "this thread is one for blocking work")]
        std::thread::sleep(LOCK_PAUSE);
        database = open_once();
    }
    let database = database?;
    // The process that created the file may have died before it synced the directory.
    sync_folder_of(path)?;
    Ok(database)
}

/// Creates a log with `changes` under a temporary name, and moves it to `path` when it is complete.
/// Fails if `path` exists. `source` is the file from which the data comes. Blocks the calling
/// thread.
pub(super) fn create(
    path: &Path,
    head: Option<Head>,
    changes: &[Change],
    source: Option<&Path>,
) -> Result<(), LogFault> {
    static COUNT: AtomicU64 = AtomicU64::new(0);
    if path.try_exists()? {
        return Err(exists());
    }
    let mut new = path.as_os_str().to_owned();
    new.push(format!(".new.{}.{}", std::process::id(), COUNT.fetch_add(1, Ordering::Relaxed)));
    // An earlier process with the same process id may have left this file behind.
    let _usually_missing = fs::remove_file(&new);
    let file = match source {
        #[cfg(unix)]
        Some(source) => create_as_private_as(new.as_ref(), source)?,
        _ => File::create_new(&new)?,
    };
    let created = FileBackend::new(file).map_err(LogFault::from);
    let created = created.and_then(|backend| tables::create_and_close(backend, head, changes));
    let named = created.and_then(|()| match fs::hard_link(&new, path) {
        Ok(()) => Ok(()),
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Err(exists()),
        // Fall back to a rename on a file system without hard links. A rename would replace the
        // file of a concurrent process, so it is not the first choice.
        Err(_) => Ok(fs::rename(&new, path)?),
    });
    let _may_be_renamed = fs::remove_file(&new);
    named.and_then(|()| Ok(sync_folder_of(path)?))
}

/// Creates a file with the group and the mode of `source`, less the umask. The owner may always
/// read and write it, and is the only one who may if `source` is gone or its group cannot be set.
#[cfg(unix)]
fn create_as_private_as(path: &Path, source: &Path) -> std::io::Result<File> {
    use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
    let source = fs::metadata(source).ok();
    let mode = 0o600 | source.as_ref().map_or(0, |metadata| metadata.mode() & 0o066);
    let file = File::options().read(true).write(true).create_new(true).mode(mode).open(path)?;
    if fchown(&file, None, source.map(|metadata| metadata.gid())).is_err() {
        let _fails_only_without_modes = file.set_permissions(fs::Permissions::from_mode(0o600));
    }
    Ok(file)
}

/// Returns the bytes of the log at `path`, unless a replica has it open. Blocks the calling thread.
pub(super) fn read(path: &Path) -> Result<Vec<u8>, LogFault> {
    // Take only the lock. A read-only database would parse pages that it has not checked.
    let lock = FileBackend::new(File::open(path)?)?;
    // An error means that the file system has no locks.
    if let Ok(false) = lock.try_lock_shared_range(Unbounded, Unbounded) {
        return Err(LogFault::InUse);
    }
    let bytes = fs::read(path);
    lock.close()?;
    Ok(bytes?)
}
