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

/// A node or a process that has just ended may still be closing the file. Opening waits for it in
/// so many steps of [`LOCK_PAUSE`].
const LOCK_ATTEMPTS: u32 = 50;
const LOCK_PAUSE: Duration = Duration::from_millis(20);

/// Blocks the calling thread.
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
    // At every start, because the process that created the file may have died before this sync.
    // Only Unix can open a directory.
    if cfg!(unix) {
        let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
        File::open(parent.unwrap_or(Path::new(".")))?.sync_all()?;
    }
    Ok(database)
}

/// Makes an empty log beside `path`, and gives it that name when it is whole.
fn create(path: &Path) -> Result<(), LogFault> {
    static COUNT: AtomicU64 = AtomicU64::new(0);
    let mut new = path.as_os_str().to_owned();
    new.push(format!(".new.{}.{}", std::process::id(), COUNT.fetch_add(1, Ordering::Relaxed)));
    // An earlier process with the same number may have left it.
    let _usually_missing = fs::remove_file(&new);
    let file = File::create_new(&new)?;
    let created = FileBackend::new(file).map_err(LogFault::from).and_then(tables::create).map(drop);
    let named = created.and_then(|()| match fs::hard_link(&new, path) {
        // Not every file system has links. But a rename must not replace the file of a faster
        // process.
        Err(error) if error.kind() != ErrorKind::AlreadyExists => Ok(fs::rename(&new, path)?),
        _ => Ok(()),
    });
    let _may_be_renamed = fs::remove_file(&new);
    named
}
