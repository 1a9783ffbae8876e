//! The errors of store operations, and whether a failed write was stored.
//!
//! A write is stored locally before it is sent to other replicas, and is never rolled back. Suppose
//! that A stores a `Quorum` write, and neither B nor C answers. The write fails, but it is *kept*:
//! B and C copy it later. A user who took the error for "not written" would be wrong.
//!
//! So each error of a write says whether the write was kept, was not, or may have been
//! (PROTOCOL.md §6.3.2).

use std::fmt;
use std::sync::Arc;

use chinwag::error::Malformed;
use chinwag::select::SelectError;
use chinwag::{Code, NodeId, Status};

use crate::model::document::Version;
use crate::model::key::KeyError;
use crate::model::limits::{
    BATCH_COUNTED_MAX, BATCH_LEN_MAX, BATCH_MAX, KEYSPACE_LEN_MAX, KEYSPACES_MAX, VALUE_LEN_MAX,
};
use crate::storage::any::StorageError;

/// Why a store could not be opened.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// The storage failed.
    #[error("{0}")]
    Storage(#[source] StorageError),
    /// The saved cluster state exists but cannot be decoded. Without it, deleted keys could come
    /// back.
    ///
    /// The storage is probably sound if the build has changed. Any dependency can enable rkyv's
    /// features `unaligned`, `big_endian`, `pointer_width_16` or `pointer_width_64`, which change
    /// the format. Compare `cargo tree -e features -i rkyv` with that of the former build. Only if
    /// they agree is the state damaged: then repair it, or start with an empty storage.
    #[error(
        "what the store remembers of the cluster cannot be read: it is damaged, or was saved by a \
         build with other rkyv features (`unaligned`, `big_endian`, `pointer_width_16`, \
         `pointer_width_64`), which `cargo tree -e features -i rkyv` lists"
    )]
    Mark,
    /// The node already has a store, or another service with the store's service name.
    #[error("{0}")]
    Service(#[source] chinwag::error::AddServiceError),
    /// The node's metadata has no room for the entry `store`.
    #[error("{0}")]
    Metadata(#[source] chinwag::error::MetadataError),
    /// The node is beyond loopback or has seeds, and the replica may found a store, but
    /// [`replicas_at_least`](crate::StoreExtension::replicas_at_least) is not set. After a restart
    /// with an empty storage, such a replica would be a quorum by itself.
    #[error(
        "the node is beyond loopback or has seeds, so the store needs its number of replicas: add, \
         for example, `.replicas_at_least(3)` to the `StoreExtension`, or `.replicas_at_least(1)` \
         if this is the only replica"
    )]
    NoReplicaCount,
    /// The storage belongs to a cluster with another name. It was not changed.
    #[error(
        "the store's data belongs to the cluster {saved:?}, and this node is in {own:?}: correct \
         the cluster's name or the file's path; to copy data to another cluster, export it and \
         import it there"
    )]
    #[non_exhaustive]
    OtherCluster {
        /// The name of the storage's cluster.
        saved: String,
        /// The name of the node's cluster.
        own: String,
    },
}

/// The reason why an operation on the local replica failed.
#[derive(Clone, Debug)]
pub(crate) enum Failure {
    Storage(StorageError),
    /// The node has ended, or the store was closed.
    Closed,
}

impl From<StorageError> for Failure {
    fn from(error: StorageError) -> Self {
        Self::Storage(error)
    }
}

impl From<Failure> for Status {
    fn from(failure: Failure) -> Self {
        let reason = match failure {
            Failure::Storage(error) => error.to_string(),
            Failure::Closed => "the replica has ended".to_owned(),
        };
        Self::new(Code::AppError, reason)
    }
}

/// The limit that a request exceeds. The request had no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LimitError {
    /// The bytes are not a valid key.
    #[error("{0}")]
    Key(KeyError),
    /// A value is longer than [`VALUE_LEN_MAX`]. Holds its length in bytes.
    #[error("a value has at most {VALUE_LEN_MAX} bytes, not {0}")]
    Value(usize),
    /// A batch has more than [`BATCH_MAX`] keys. Holds their number. If the iterator does not
    /// know its length, the count stops at a million.
    #[error(fmt = too_many_keys)]
    Batch(usize),
    /// The keys and values of a batch exceed [`BATCH_LEN_MAX`]. Holds their length in bytes, up
    /// to the value that exceeds the limit.
    #[error("a batch has at most {BATCH_LEN_MAX} bytes, not {0} or more")]
    BatchLen(usize),
    /// A keyspace name is empty or longer than [`KEYSPACE_LEN_MAX`]. Holds its length in bytes.
    #[error("the name of a keyspace has 1 to {KEYSPACE_LEN_MAX} bytes, not {0}")]
    Keyspace(usize),
    /// The write needs a new keyspace, but there are already [`KEYSPACES_MAX`] or more.
    #[error("there are {KEYSPACES_MAX} keyspaces")]
    Keyspaces,
}

/// Writes the error of a batch with `count` keys.
fn too_many_keys(count: &usize, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    let or_more = if *count == BATCH_COUNTED_MAX { " or more" } else { "" };
    write!(f, "a batch has at most {BATCH_MAX} keys, not {count}{or_more}")
}

impl From<KeyError> for LimitError {
    fn from(error: KeyError) -> Self {
        Self::Key(error)
    }
}

/// Whether a write was stored although it returned an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IsKept {
    /// The write was stored nowhere, and no read will see it.
    No,
    /// The write is stored on the local replica at least, and spreads to the others.
    Yes,
    /// The write may have been kept. If so, it spreads as with [`IsKept::Yes`].
    Maybe,
}

/// The reason why a write failed. [`WriteError::is_kept`] says whether it was stored anyway.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum WriteError {
    /// The write exceeds a limit.
    Limit(LimitError),
    /// Fewer replicas are available than the consistency level needs. At any level, the first write
    /// of a replica that is new to an existing store also needs one voter.
    /// [`Store::missing`](crate::Store::missing) names the absent ones.
    Select(SelectError),
    /// One of the keys already has the greatest possible timestamp, so it cannot be written again
    /// (PROTOCOL.md §6.2.3).
    Exhausted,
    /// The wall clock of this node is wrong: it is past the year 2100, or more than
    /// [`CLOCK_APART_MAX`](crate::limits::CLOCK_APART_MAX) from the clocks of most other replicas
    /// (PROTOCOL.md §6.2.5).
    Clock,
    /// The local storage failed or hangs. The write may or may not be stored.
    Storage(StorageError),
    /// The node ended, or the store was closed, during the local write. The write may be stored.
    Closed,
    /// The write is stored locally, but too few other replicas acknowledged it.
    Replicas {
        /// The version of the write. For a batch, the version of its last key.
        version: Version,
        /// The numbers of received and needed acknowledgements, and the replicas that failed.
        few: TooFew,
    },
}

impl WriteError {
    /// Returns whether the write was stored despite the error, and so may still spread.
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
            Self::Replicas { few, .. } => write!(f, "the write is kept and will spread, but {few}"),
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

/// The error when fewer replicas answered successfully than the consistency level needs. The
/// numbers include the local replica if its answer counts for the level.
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
    /// Returns the error of the first replica that failed.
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
    /// Fewer replicas are live and caught up than the consistency level needs.
    /// [`Store::missing`](crate::Store::missing) names the absent ones.
    #[error(fmt = too_few)]
    Select(#[source] SelectError),
    /// The local storage failed or hangs.
    #[error("{0}")]
    Storage(#[from] StorageError),
    /// The node ended, or the store was closed.
    #[error("the replica has ended")]
    Closed,
    /// Too few replicas answered.
    #[error(transparent)]
    Replicas(TooFew),
    /// The replica is new, and has not copied the store within the
    /// [`timeout`](crate::StoreExtension::timeout). A listing would lack keys.
    #[error("this replica has not copied the store yet: await `Store::ready`, and try again")]
    NotCopied,
    /// The replica is not a ready voter, or has lost its vote during
    /// [`Store::catch_up`](crate::Store::catch_up).
    #[error("this replica is not a ready voter: wait until it is, or read from another one")]
    NotReady,
    /// The value is not of the type that [`Keyspace::get_view`](crate::Keyspace::get_view) expects.
    #[error("{0}")]
    Malformed(#[source] Arc<Malformed>),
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
         `chinwag store forget`; if none is missing, add replicas or lower `replicas_at_least`; \
         `EachQuorum` can also wait for `Store::pending_hand_overs`; if this replica is new, \
         forget none, and wait for `Store::ready`"
    )
}

/// Why [`Store::forget`](crate::Store::forget) failed.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ForgetError {
    /// The replica with this id is live or the local one, or it has returned during the wait. It is
    /// not forgotten.
    #[error(
        "replica {0} is live: stop it before it is forgotten, or try again once its death is seen"
    )]
    Live(NodeId),
    /// No replica with this id is known. Nothing has changed.
    #[error("no replica with the id {0} is known here")]
    Unknown(NodeId),
    /// Too many voters stopped before the replica with this id was removed. It stays forgotten
    /// here, and is removed once enough voters are live again.
    #[error(
        "replica {0} is not removed yet, because too few voters are live now: start those that \
         `Store::missing` names, and try again"
    )]
    Interrupted(NodeId),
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
