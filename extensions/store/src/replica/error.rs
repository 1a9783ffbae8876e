//! Why a read or a write failed, and what a write has left behind.

use std::fmt;

use chinwag::{NodeId, SelectError, Status};

use super::Failure;
use crate::model::document::Version;
use crate::model::key::KeyError;
use crate::model::limits::{
    BATCH_LEN_MAX, BATCH_MAX, KEYSPACE_LEN_MAX, KEYSPACES_MAX, VALUE_LEN_MAX,
};
use crate::storage::any::StorageError;

/// What was asked for is over a limit. Nothing was done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LimitError {
    /// Bytes that are no key.
    #[error("{0}")]
    Key(KeyError),
    /// A value has more than [`VALUE_LEN_MAX`] bytes: this many.
    #[error("a value has at most {VALUE_LEN_MAX} bytes, not {0}")]
    Value(usize),
    /// More than [`BATCH_MAX`] keys: this many.
    #[error("a batch has at most {BATCH_MAX} keys, not {0}")]
    Batch(usize),
    /// Keys and values of more than [`BATCH_LEN_MAX`] bytes: this many.
    #[error("a batch has at most {BATCH_LEN_MAX} bytes, not {0}")]
    BatchLen(usize),
    /// The name of a keyspace has not 1 to [`KEYSPACE_LEN_MAX`] bytes, but this many.
    #[error("the name of a keyspace has 1 to {KEYSPACE_LEN_MAX} bytes, not {0}")]
    Keyspace(usize),
    /// There are [`KEYSPACES_MAX`] keyspaces.
    #[error("there are {KEYSPACES_MAX} keyspaces")]
    Keyspaces,
    /// Never returned: a full roster refuses no operation.
    #[doc(hidden)]
    #[deprecated(note = "never returned")]
    #[error("the roster is full of live nodes")]
    Roster,
}

impl From<KeyError> for LimitError {
    fn from(error: KeyError) -> Self {
        Self::Key(error)
    }
}

/// Whether a write that failed is there all the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IsKept {
    /// Nowhere: it will never be seen.
    No,
    /// By the local replica at least, and it spreads to the others.
    Yes,
    /// The write may have been kept. If so, it spreads as with [`IsKept::Yes`].
    Maybe,
}

/// Why a write failed. [`WriteError::is_kept`] says what is left of it.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum WriteError {
    /// The write exceeds a limit.
    Limit(LimitError),
    /// There are fewer replicas than the level needs. [`Store::missing`](crate::Store::missing)
    /// names the others.
    Select(SelectError),
    /// The version of one of the keys is the last one there is (docs/protocol.md §6.2.3).
    Exhausted,
    /// The wall clock of this node is wrong: it is past the year 2100, or more than
    /// [`CLOCK_APART_MAX`](crate::limits::CLOCK_APART_MAX) from the clocks of most other replicas
    /// (docs/protocol.md §6.2.5).
    Clock,
    /// The local storage failed, and it is not known what it has kept.
    Storage(StorageError),
    /// The node ended, or the store was closed, while the local replica was at it.
    Closed,
    /// The local replica has kept it, and too few others.
    Replicas {
        /// Its version; of several keys, that of the last.
        version: Version,
        /// Who has it, and who does not.
        few: TooFew,
    },
}

impl WriteError {
    /// Whether the write is there all the same, and may still spread.
    pub const fn is_kept(&self) -> IsKept {
        match self {
            Self::Limit(_) | Self::Select(_) | Self::Exhausted | Self::Clock => IsKept::No,
            Self::Storage(_) | Self::Closed => IsKept::Maybe,
            Self::Replicas { .. } => IsKept::Yes,
        }
    }
}

impl fmt::Display for WriteError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Limit(error) => error.fmt(f),
            Self::Select(error) => too_few(error, f),
            Self::Exhausted => f.write_str("the key has the last version there is"),
            Self::Clock => f.write_str(
                "the wall clock of this node is wrong: it is past the year 2100, or more than 12 \
                 hours from the clocks of most other replicas",
            ),
            Self::Storage(error) => write!(f, "{error}; the write may be kept"),
            Self::Closed => f.write_str("the replica has ended; the write may be kept"),
            Self::Replicas { few, .. } => write!(f, "kept here, and to spread, but {few}"),
        }
    }
}

impl std::error::Error for WriteError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Self::Limit(error) => Some(error),
            Self::Select(error) => Some(error),
            Self::Storage(error) => Some(error),
            Self::Replicas { few, .. } => few.source(),
            Self::Exhausted | Self::Clock | Self::Closed => None,
        }
    }
}

impl From<LimitError> for WriteError {
    fn from(error: LimitError) -> Self {
        Self::Limit(error)
    }
}

/// Fewer replicas answered well than a level needs. The local one is counted.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct TooFew {
    /// The number of replicas that answered.
    pub answered: usize,
    /// The number of answers that were needed.
    pub needed: usize,
    /// The replicas that failed, each with its error.
    pub failures: Vec<(NodeId, Status)>,
}

impl fmt::Display for TooFew {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {} replicas answered", self.answered, self.needed)?;
        for (node, status) in &self.failures {
            write!(f, "; {node}: {status}")?;
        }
        Ok(())
    }
}

impl std::error::Error for TooFew {
    /// The first failure.
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        self.failures.first().map(|(_, status)| status as _)
    }
}

/// The reason why a read failed.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReadError {
    /// The read exceeds a limit.
    #[error("{0}")]
    Limit(#[from] LimitError),
    /// There are fewer replicas than the level needs, or too few of them have caught up.
    /// [`Store::missing`](crate::Store::missing) names the others.
    #[error(fmt = too_few)]
    Select(#[source] SelectError),
    /// The local storage failed.
    #[error("{0}")]
    Storage(#[from] StorageError),
    /// The node ended, or the store was closed.
    #[error("the replica has ended")]
    Closed,
    /// Too few replicas answered.
    #[error(transparent)]
    Replicas(TooFew),
}

/// Writes a [`SelectError`] with the advice that fits a store.
fn too_few(error: &SelectError, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    let SelectError::NotEnoughNodes { live, required } = error else {
        return fmt::Display::fmt(error, f);
    };
    write!(
        f,
        "not enough replicas: {required} needed besides this node, {live} there; start those that \
         `Store::missing` names, or remove one that is gone for good with `Store::forget` or \
         `chinwag store forget`; if none is missing, add replicas or lower `replicas_at_least`"
    )
}

/// Why [`Store::forget`](crate::Store::forget) failed.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ForgetError {
    /// The replica with this id is live, or it is the local one. Nothing has changed.
    #[error(
        "replica {0} is live: stop it before it is forgotten, or try again once its death is seen"
    )]
    Live(NodeId),
    /// No replica with this id is known. Nothing has changed.
    #[error("no replica with the id {0} is known here")]
    Unknown(NodeId),
    /// The local storage failed, and it is not known whether the removal was saved.
    #[error("{0}")]
    Storage(#[source] StorageError),
    /// The node ended, or the store was closed.
    #[error("the replica has ended")]
    Closed,
}

impl From<Failure> for ForgetError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Storage(error) => Self::Storage(error),
            Failure::Closed => Self::Closed,
        }
    }
}

/// Why [`Store::retire`](crate::Store::retire) failed.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RetireError {
    /// No other replica is there to take the documents. The store stays open.
    #[error("this is the last replica: add another one first, or close the store instead")]
    Last,
    /// The node ended, or the store was closed. The replica may still be a voter.
    #[error("the replica has ended")]
    Closed,
}

impl From<Failure> for RetireError {
    fn from(_: Failure) -> Self {
        Self::Closed
    }
}
