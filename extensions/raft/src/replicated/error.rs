//! [`ReplicaError`].

use std::sync::Arc;
use std::{fmt, io};

use chinwag::error::AddServiceError;

use super::history::other_kind;

/// Why a replica did not start, or has stopped.
#[derive(Clone, thiserror::Error)]
#[non_exhaustive]
pub enum ReplicaError {
    /// The voters or the settings cannot be used, the file is a backup, or the node runs this shard
    /// already.
    #[error("the replica did not start: {0}")]
    Invalid(String),
    /// The node has a service of the group's name already, or has ended.
    #[error("the replica did not start: {0}")]
    Service(#[source] AddServiceError),
    /// The log was first used by another node, or for another group or shard. It was not changed.
    #[error(
        "the log belongs to node {node} of the group {group:?}; give each replica its own file"
    )]
    OtherOwner {
        /// The name of the log's group, as `kv` or `kv shard 3`.
        group: String,
        /// The id of the log's node.
        node: u64,
    },
    /// The log belongs to a cluster with another name. It was not changed.
    #[error(
        "the log belongs to the cluster {saved:?}, and this node is in {own:?}: correct the \
         cluster's name or the file's path; to copy a group to another cluster, use \
         `Replicated::recover`"
    )]
    #[non_exhaustive]
    OtherCluster {
        /// The name of the log's cluster.
        saved: String,
        /// The name of the node's cluster.
        own: String,
    },
    /// This program replays the log to another state than the replica had when it last left or was
    /// stopped. The file has kept its contents. See "Changing the program" in `docs/raft.md`.
    #[error(
        "this program does not replay the log to the state that was saved at entry {index} \
         ({why}): `apply` or a type has changed, or the state has local data; keep the file, and \
         either run the old program, or stop all replicas, make a new group of one file with \
         `Replicated::recover`, and start the other replicas empty"
    )]
    #[non_exhaustive]
    OtherProgram {
        /// The index of the last entry in the saved state.
        index: u64,
        /// The result of comparing the two states.
        why: String,
    },
    /// The log has failed, a value in it does not decode, or the state machine has panicked. Open
    /// the log and start the replica again when the cause is gone.
    #[error("the replica has failed: {0}")]
    Failed(#[source] Arc<io::Error>),
    /// The replica was stopped, or its node has ended.
    #[error("the replica was stopped, or its node has ended")]
    Stopped,
    /// A leader with a majority and another history has called this replica: a second group of the
    /// same name was founded or recovered. The log has kept its entries. This replica may belong to
    /// the group that you want to keep: see "Two groups of one name" in `docs/raft-operations.md`.
    // `chinwag status` looks for the words "leads another group of the same name".
    #[error(
        "node {leader} leads another group of the same name, whose history differs from this \
         replica's; the log is unchanged; choose one group, stop all replicas of the other, and \
         move their files away"
    )]
    #[non_exhaustive]
    OtherGroup {
        /// The id of the other group's leader.
        leader: u64,
    },
    /// The file was written with [`Once`](crate::Once) and the state lacks it, or the reverse. The
    /// file has kept its contents.
    #[error("{}", other_kind(*needs_once))]
    #[non_exhaustive]
    OtherKind {
        /// Whether the file was written with `Once`.
        needs_once: bool,
    },
}

/// Prints the same text as `Display`, because `main` prints a returned error with `Debug`.
impl fmt::Debug for ReplicaError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl From<io::Error> for ReplicaError {
    fn from(error: io::Error) -> Self {
        Self::Failed(Arc::new(error))
    }
}
