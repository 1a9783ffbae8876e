//! [`RedbError`], and its conversions from the errors of the file.

use std::fmt;
use std::io;
use std::path::Path;
use std::sync::Arc;

use chinwag_journal::Error;

/// The error from opening or calling a [`RedbStorage`](super::RedbStorage).
///
/// It is cheap to clone, because all writes of a failed transaction get the same error.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum RedbError {
    /// Another process, or this one, has the file open.
    InUse,
    /// The file is not a store: it is not a redb database, or it holds another program's data. It
    /// was not modified.
    NotAStore,
    /// The file has another version of the store's format. It was not modified.
    Format {
        /// The format version found in the file.
        found: u64,
        /// The version this program writes.
        known: u64,
    },
    /// The file is in a format of redb that this version of redb does not read. It was not touched.
    RedbFormat {
        /// The version of redb's format that the file states.
        found: u8,
    },
    /// The file is damaged. The text describes the inconsistency.
    Corrupt(Arc<str>),
    /// A disk operation failed, for example because the disk is full or gone. Only reopening the
    /// storage shows whether a failed write reached the file.
    Io(Arc<io::Error>),
    /// An earlier call had a disk error. This one had no effect, and fails until the storage is
    /// reopened, or has recovered from a full disk.
    Failed,
    /// The writer thread has ended, so the storage cannot write.
    Stopped,
    /// Any other error from redb.
    Other(Arc<dyn std::error::Error + Send + Sync>),
    /// The disk has filled, and the storage does not recover while this path does not lead to its
    /// file. The call had no effect.
    Gone(Arc<Path>),
}

impl RedbError {
    /// Returns whether another attempt to recover may succeed after one has had this error.
    pub(crate) fn is_recoverable(&self) -> bool {
        match self {
            Self::Io(error) => chinwag_journal::is_lack_of_space(error),
            // A restart would discard the open file, which may be the only copy of its documents.
            Self::Gone(_) => true,
            _ => false,
        }
    }

    /// Converts an error of the file. An impl of `From` would make that type a part of the API.
    pub(super) fn of_file(error: Error) -> Self {
        match error {
            Error::InUse => Self::InUse,
            Error::Foreign | Error::Backup => Self::NotAStore,
            Error::Format { found, known } => Self::Format { found, known },
            Error::RedbFormat(found) => Self::RedbFormat { found },
            Error::Damaged(what) => Self::Corrupt(what.into()),
            Error::Io(error) => error.into(),
            Error::Other(redb::Error::PreviousIo) => Self::Failed,
            Error::Other(error) => Self::Other(Arc::new(error)),
        }
    }

    pub(super) fn of_redb(error: redb::Error) -> Self {
        Self::of_file(error.into())
    }
}

impl From<io::Error> for RedbError {
    fn from(error: io::Error) -> Self {
        Self::Io(Arc::new(error))
    }
}

impl fmt::Display for RedbError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::InUse => f.write_str(
                "the file is in use: each replica needs a file of its own; to open one again in \
                 the same process, first await `Node::shutdown` or `Store::close`",
            ),
            Self::NotAStore => f.write_str("the file is not a store's"),
            Self::Format { found, known } => {
                write!(f, "the file has format {found}, and this program knows format {known}")
            }
            Self::RedbFormat { found } => write!(
                f,
                "the file states format {found} of redb, which this program does not read: open it \
                 with the release that wrote it"
            ),
            Self::Corrupt(what) => write!(f, "the file is damaged: {what}"),
            Self::Io(error) => error.fmt(f),
            Self::Failed => f.write_str(
                "the disk failed earlier: free space if it is full, or else the storage has to be \
                 opened again",
            ),
            Self::Stopped => f.write_str("the thread that writes is gone"),
            Self::Other(error) => error.fmt(f),
            Self::Gone(path) => {
                write!(f, "{} is gone; move it back, or restart the node", path.display())
            }
        }
    }
}

impl std::error::Error for RedbError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Self::Io(error) => Some(&**error),
            Self::Other(error) => Some(&**error),
            _ => None,
        }
    }
}
