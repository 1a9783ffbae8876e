//! [`OpenFile`]: the files that the storages of this process have open.
//!
//! A node that is dropped closes its storage a moment later, in one of its tasks. The list lets the
//! next opening wait for that, and still fail at once if another process has the file.

use std::path::{Path, PathBuf};
use std::sync::{Condvar, Mutex};
use std::time::Duration;

use crate::model::lock;

/// The longest wait for a file to close. A storage that keeps it longer probably still runs.
const CLOSING_MAX: Duration = Duration::from_secs(1);

/// The canonical paths. One can be listed twice, if its file was replaced while it was open.
static PATHS: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());
static CLOSED: Condvar = Condvar::new();

/// A guard that lists a file as open. Drop it after the file is closed.
pub(super) struct OpenFile(PathBuf);

impl OpenFile {
    pub(super) fn list(path: &Path) -> Self {
        let path = canonical(path);
        lock(&PATHS).push(path.clone());
        Self(path)
    }

    /// Blocks while a storage of this process has the file at `path`, for at most [`CLOSING_MAX`].
    pub(super) fn wait_until_closed(path: &Path) {
        let path = canonical(path);
        drop(CLOSED.wait_timeout_while(lock(&PATHS), CLOSING_MAX, |paths| paths.contains(&path)));
    }
}

impl Drop for OpenFile {
    fn drop(&mut self) {
        let mut paths = lock(&PATHS);
        if let Some(position) = paths.iter().position(|path| *path == self.0) {
            paths.swap_remove(position);
        }
        CLOSED.notify_all();
    }
}

fn canonical(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_owned())
}
