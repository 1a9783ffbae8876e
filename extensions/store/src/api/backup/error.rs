//! The errors of an export and of an import.

use std::io;

use crate::replica::error::{ReadError, WriteError};

/// Why [`Store::export`](crate::Store::export) failed. Discard what it has written.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ExportError {
    /// The replica is not a ready voter, or has lost its vote during the export.
    #[error("this replica is not a ready voter: wait until it is, or export from another one")]
    NotReady,
    /// No majority of the voters has answered, the storage has failed, or the store was closed.
    #[error("cannot read the store: {0}")]
    Read(#[source] ReadError),
    /// The output has failed.
    #[error("cannot write the backup: {0}")]
    Io(#[from] io::Error),
}

impl From<ReadError> for ExportError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::NotReady => Self::NotReady,
            other => Self::Read(other),
        }
    }
}

/// Why [`Store::import`](crate::Store::import) failed. The documents before the failure stay
/// written, and none of them is damaged.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ImportError {
    /// The input does not begin like a backup.
    #[error("this is not a backup that `Store::export` has written")]
    NotABackup,
    /// The backup has this version of the format, which this release does not know.
    #[error("the backup has format version {0}, which this release cannot read")]
    Version(u32),
    /// The input ends before the end of the backup.
    #[error("the backup is incomplete: it was cut, or its export has failed")]
    Truncated,
    /// The block that begins at this offset, in bytes, is invalid or follows the backup's end.
    #[error("the backup is damaged in the block at byte {0}")]
    Damaged(u64),
    /// The input has failed.
    #[error("cannot read the backup: {0}")]
    Io(#[from] io::Error),
    /// A batch of documents could not be written at the chosen level.
    #[error("cannot write to the store: {0}")]
    Write(#[from] WriteError),
}
