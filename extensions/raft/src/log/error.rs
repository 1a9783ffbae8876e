//! [`LogError`] and [`LogFault`].

use std::path::PathBuf;
use std::sync::Arc;
use std::{fmt, io};

use chinwag::extension::excerpt;
use chinwag_journal::Error;

/// Why a [`RedbLog`](super::RedbLog) did not open, or has failed.
#[derive(Clone, thiserror::Error)]
#[non_exhaustive]
#[error("the Raft log {}: {fault}", excerpt(path.display()))]
pub struct LogError {
    /// The file of the log.
    pub path: PathBuf,
    /// What is wrong with it.
    #[source]
    pub fault: LogFault,
}

/// Prints the same text as `Display`, because `main` prints a returned error with `Debug`.
impl fmt::Debug for LogError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl From<LogError> for io::Error {
    fn from(error: LogError) -> Self {
        Self::other(error)
    }
}

/// What is wrong with the file of a log.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LogFault {
    /// Another process, or this one, has the file open.
    #[error("it is in use; each replica needs a file of its own")]
    InUse,
    /// The file is empty, or holds something else.
    #[error("the file exists and is no Raft log; name a file that does not exist yet")]
    NotALog,
    /// A later release has written the file.
    #[error("it has format {found}, and this program knows format {known}")]
    Format {
        /// The version of the format in the file.
        found: u64,
        /// The version that this program reads and writes.
        known: u64,
    },
    /// The file fails its checksums, or contradicts itself.
    #[error("it is damaged ({0}); if the other replicas are well, remove it and start again")]
    Damaged(String),
    /// The disk has failed or is full, or the path cannot be used.
    #[error(transparent)]
    Io(Arc<io::Error>),
    /// The log was closed, or its writer has ended.
    #[error("it is closed")]
    Closed,
}

impl LogFault {
    /// Converts an error of the file. An impl of `From` would make that type a part of the API.
    pub(super) fn of_file(error: Error) -> Self {
        match error {
            Error::InUse => Self::InUse,
            Error::Foreign => Self::NotALog,
            Error::Backup => io::Error::other("it is a backup, which is only read").into(),
            Error::Format { found, known } => Self::Format { found, known },
            Error::RedbFormat(found) => Self::Damaged(format!("it states format {found} of redb")),
            Error::Damaged(what) => Self::Damaged(what),
            Error::Io(error) => error.into(),
            Error::Other(error) => io::Error::other(error).into(),
        }
    }

    pub(super) fn of_redb(error: redb::Error) -> Self {
        Self::of_file(error.into())
    }
}

impl From<io::Error> for LogFault {
    fn from(error: io::Error) -> Self {
        Self::Io(Arc::new(error))
    }
}
