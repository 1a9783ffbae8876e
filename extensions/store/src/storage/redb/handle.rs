//! [`FileHandle`]: keeps the file open.

use std::ops::Deref;
use std::sync::Arc;

use async_channel::Sender;

use super::file::StoreFile;

/// A shared handle that keeps the database file open. The storage, its writer thread and each
/// running read hold one.
#[derive(Clone)]
pub(super) struct FileHandle {
    // Declared before `_open`, so that the file is closed before `RedbStorage::closed` signals it.
    file: Arc<StoreFile>,
    _open: Sender<!>,
}

impl FileHandle {
    /// The last clone drops `open` after it has closed the file.
    pub(super) fn new(file: StoreFile, open: Sender<!>) -> Self {
        Self { file: Arc::new(file), _open: open }
    }
}

impl Deref for FileHandle {
    type Target = StoreFile;

    fn deref(&self) -> &StoreFile {
        &self.file
    }
}
