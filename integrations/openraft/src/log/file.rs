//! Opens or creates the file of a log on a real disk.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::ops::Bound::Unbounded;
use std::path::{Path, PathBuf};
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

    let database = open_when_unlocked(path)?;
    // The process that created the file may have died before it synced the directory.
    sync_folder_of(path)?;
    Ok(database)
}

/// Opens the existing log at `path`. Tries again for a while if the file is in use.
fn open_when_unlocked(path: &Path) -> Result<Database, LogFault> {
    let open_once = || {
        let medium = Medium::file(path).map_err(LogFault::of_redb)?;
        tables::open(medium, tables::CACHE_LEN)
    };

    let mut database = open_once();
    for _ in 1..LOCK_ATTEMPTS {
        if !matches!(database, Err(LogFault::InUse)) {
            break;
        }
        #[expect(clippy::disallowed_methods, reason = "this thread is one for blocking work")]
        std::thread::sleep(LOCK_PAUSE);
        database = open_once();
    }
    database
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
    if path.try_exists()? {
        return Err(exists());
    }

    let new = temporary_name(path);
    // An earlier process with the same process id may have left this file behind.
    let _usually_missing = fs::remove_file(&new);
    let file = match source {
        #[cfg(unix)]
        Some(source) => create_as_private_as(&new, source)?,
        _ => File::create_new(&new)?,
    };

    // The temporary name must also go after a failure, so the error is returned only afterwards.
    let written = write_log(file, head, changes);
    let named = written.and_then(|()| give_name(&new, path));
    let _may_be_renamed = fs::remove_file(&new);
    named?;

    Ok(sync_folder_of(path)?)
}

/// Returns a name beside `path` that has the id of this process, and a new number at each call.
fn temporary_name(path: &Path) -> PathBuf {
    static COUNT: AtomicU64 = AtomicU64::new(0);
    let process = std::process::id();
    let number = COUNT.fetch_add(1, Ordering::Relaxed);

    let mut name = path.as_os_str().to_owned();
    name.push(format!(".new.{process}.{number}"));
    PathBuf::from(name)
}

/// Writes a log with `changes` into the empty `file`, and closes it.
fn write_log(file: File, head: Option<Head>, changes: &[Change]) -> Result<(), LogFault> {
    let backend = FileBackend::new(file).map_err(LogFault::of_redb)?;
    tables::create_and_close(backend, head, changes)
}

/// Gives the file `new` the name `path`. It may keep its old name too.
fn give_name(new: &Path, path: &Path) -> Result<(), LogFault> {
    match fs::hard_link(new, path) {
        Ok(()) => Ok(()),
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Err(exists()),
        // Fall back to a rename on a file system without hard links. A rename would replace the
        // file of a concurrent process, so it is not the first choice.
        Err(_) => Ok(fs::rename(new, path)?),
    }
}

/// Creates a file with the group and the mode of `source`, less the umask. The owner may always
/// read and write it, and is the only one who may if `source` is gone or its group cannot be set.
#[cfg(unix)]
fn create_as_private_as(path: &Path, source: &Path) -> std::io::Result<File> {
    use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown};

    let source = fs::metadata(source).ok();
    let group_and_others = source.as_ref().map_or(0, |metadata| metadata.mode() & 0o066);
    let mode = 0o600 | group_and_others;
    let file = File::options().read(true).write(true).create_new(true).mode(mode).open(path)?;

    let group = source.map(|metadata| metadata.gid());
    if fchown(&file, None, group).is_err() {
        // The group's permissions would otherwise go to another group than that of `source`.
        let _fails_only_without_modes = file.set_permissions(fs::Permissions::from_mode(0o600));
    }
    Ok(file)
}

/// Returns the bytes of the log at `path`, unless a replica has it open. Blocks the calling thread.
pub(super) fn read(path: &Path) -> Result<Vec<u8>, LogFault> {
    // Take only the lock. A read-only database would parse pages that it has not checked.
    let lock = FileBackend::new(File::open(path)?).map_err(LogFault::of_redb)?;
    // An error means that the file system has no locks.
    if let Ok(false) = lock.try_lock_shared_range(Unbounded, Unbounded) {
        return Err(LogFault::InUse);
    }

    let bytes = fs::read(path);
    lock.close()?;
    Ok(bytes?)
}
