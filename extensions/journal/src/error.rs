//! [`Error`]: the failures that the store and the Raft log tell apart.

use std::io;
use std::panic::Location;
use std::sync::PoisonError;

/// The reason why a file did not open, or has failed.
#[derive(Debug)]
pub enum Error {
    /// Another process, or this one, has the file open.
    InUse,
    /// The file is empty, is no database, or has the tables of another program.
    Foreign,
    /// The file is a backup, which may only be [loaded](crate::Journal::load).
    Backup,
    /// The journal or the tables have an unknown format.
    Format {
        /// The version in the file.
        found: u64,
        /// The version that this program writes.
        known: u64,
    },
    /// The database states this format, which redb does not read.
    RedbFormat(u8),
    /// The file fails its checksums, or contradicts itself.
    Damaged(String),
    /// The disk has failed or is full, or the path cannot be used.
    Io(io::Error),
    /// Any other error of redb.
    Other(redb::Error),
}

impl<Cause: Into<redb::Error>> From<Cause> for Error {
    fn from(cause: Cause) -> Self {
        use redb::Error::*;
        match cause.into() {
            UpgradeRequired(found) => Self::RedbFormat(found),
            // redb reports a newer format as corruption. Only the message tells the two apart.
            Corrupted(what) => stated_format(&what).map_or(Self::Damaged(what), Self::RedbFormat),
            Io(error) => Self::Io(error),
            // A file has all its tables from its creation.
            TableDoesNotExist(_)
            | TableTypeMismatch(_)
            | TypeDefinitionChanged(_)
            | TableIsMultimap(_) => Self::Foreign,
            error => Self::Other(error),
        }
    }
}

/// Returns the file's format version, if `message` is redb's refusal of that version.
fn stated_format(message: &str) -> Option<u8> {
    let rest = message.strip_prefix("Expected file format version")?;
    let last_word = rest.rsplit(' ').next()?;
    last_word.parse().ok()
}

/// Returns the error for a lock whose holder has panicked.
pub(crate) fn poisoned<T>(_: PoisonError<T>) -> redb::Error {
    redb::Error::LockPoisoned(Location::caller())
}
