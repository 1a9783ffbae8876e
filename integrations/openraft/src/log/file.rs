//! Opens or creates the file of a log on a real disk.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use redb::Database;
use redb::backends::FileBackend;

use super::error::LogFault;
use super::tables;

/// The number of attempts to lock the file, [`LOCK_PAUSE`] apart. A node or a process that has just
/// ended may still be closing it.
const LOCK_ATTEMPTS: u32 = 50;
const LOCK_PAUSE: Duration = Duration::from_millis(20);

/// Opens the log at `path`, and creates an empty one if there is none. Blocks the calling thread.
pub(super) fn open(path: &Path) -> Result<Database, LogFault> {
    if !path.try_exists()? {
        create(path)?;
    }
    let open_once =
        || tables::open(FileBackend::new(File::options().read(true).write(true).open(path)?)?);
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
    // Sync the directory at every start, because the process that created the file may have died
    // before it did so. Only Unix can open a directory.
    if cfg!(unix) {
        let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
        File::open(parent.unwrap_or(Path::new(".")))?.sync_all()?;
    }
    Ok(database)
}

/// Creates an empty log under a temporary name, and moves it to `path` when it is complete.
fn create(path: &Path) -> Result<(), LogFault> {
    static COUNT: AtomicU64 = AtomicU64::new(0);
    let mut new = path.as_os_str().to_owned();
    new.push(format!(".new.{}.{}", std::process::id(), COUNT.fetch_add(1, Ordering::Relaxed)));
    // An earlier process with the same process id may have left this file behind.
    let _usually_missing = fs::remove_file(&new);
    let file = File::create_new(&new)?;
    let created = FileBackend::new(file).map_err(LogFault::from).and_then(tables::create).map(drop);
    let named = created.and_then(|()| match fs::hard_link(&new, path) {
        // Fall back to a rename on a file system without hard links. A rename would replace the
        // file of a concurrent process, so it is not the first choice.
        Err(error) if error.kind() != ErrorKind::AlreadyExists => Ok(fs::rename(&new, path)?),
        _ => Ok(()),
    });
    let _may_be_renamed = fs::remove_file(&new);
    named
}
