//! The errors of the crate. Each converts into a [`Status`], so that a handler can use `?`.

use std::fmt;
use std::time::Duration;

use chinwag::body::EncodeError;
use chinwag::error::{AddServiceError, MetadataError, MetricError};
use chinwag::{NodeId, Status};

use crate::limits::{ENTRY_LEN_MAX, MESSAGE_LEN_MAX, TOPIC_LEN_MAX, TOPICS_MAX};

const CLOSED: &str = "this node has left the cluster or has ended";

/// The extension was not added to the node.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum InitError {
    /// The node has the extension already.
    #[error("the node has this extension already: clone the handle that adding it has returned")]
    AlreadyAdded,
    /// The node has ended.
    #[error("the extension cannot add its service: {0}")]
    Service(#[from] AddServiceError),
    /// The node's metadata is full, or the node has left.
    #[error("the extension cannot announce itself: {0}")]
    Metadata(#[from] MetadataError),
    /// The program already uses the name of one of the extension's metrics.
    #[error("the extension cannot add its metrics: {0}")]
    Metric(#[from] MetricError),
}

/// The reason why a registry entry was not set. The key keeps its earlier value, if any.
#[derive(Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SetError {
    /// The entry is larger than [`ENTRY_LEN_MAX`].
    #[error("the key and the value have {len} bytes, more than the {ENTRY_LEN_MAX} of an entry")]
    TooLarge {
        /// Bytes of the key and the value.
        len: usize,
    },
    /// The total size of this node's entries would exceed `member_len_max`.
    #[error(
        "this node's entries would have {len} bytes, more than {len_max}: remove some, or raise \
         `member_len_max` on every member"
    )]
    Full {
        /// Bytes of all keys and values, with the new entry.
        len: usize,
        /// The configured `member_len_max`, in bytes.
        len_max: usize,
    },
    /// The node has left or ended.
    #[error("{CLOSED}")]
    Closed,
}

/// The reason why `ready` or `flush` has failed. After a timeout, the extension keeps trying to
/// reach the other members.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SyncError {
    /// Some members have not answered in time, or the node has not joined.
    #[error("after {timeout:?} this node {}", describe_wait(.missing))]
    TimedOut {
        /// The members that have not answered, sorted by id. Empty if the node has not joined.
        missing: Vec<NodeId>,
        /// The time limit that was exceeded.
        timeout: Duration,
    },
    /// The node has left or ended.
    #[error("{CLOSED}")]
    Closed,
}

fn describe_wait(missing: &[NodeId]) -> String {
    if missing.is_empty() {
        return "has not joined its cluster: none of its seeds has answered".into();
    }

    let ids = Vec::from_iter(missing.iter().map(ToString::to_string)).join(", ");
    format!(
        "still waits for the members {ids}: they are stalled, cannot be reached, or have another \
         limit such as `member_len_max`; the logs of both ends say more"
    )
}

/// The reason why subscribing to a topic has failed.
#[derive(Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SubscribeError {
    /// The topic's name is longer than [`TOPIC_LEN_MAX`].
    #[error("the topic's name has {len} bytes, more than {TOPIC_LEN_MAX}")]
    NameTooLong {
        /// Bytes of the name.
        len: usize,
    },
    /// The node subscribes to [`TOPICS_MAX`] other topics.
    #[error("this node subscribes to {TOPICS_MAX} topics, which is the limit: drop some first")]
    TooManyTopics,
    /// The node has left or ended.
    #[error("{CLOSED}")]
    Closed,
}

/// The reason why publishing has failed. No subscriber receives the message.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum PublishError {
    /// The topic's name is longer than [`TOPIC_LEN_MAX`].
    #[error("the topic's name has {len} bytes, more than {TOPIC_LEN_MAX}")]
    NameTooLong {
        /// Bytes of the name.
        len: usize,
    },
    /// The message is larger than [`MESSAGE_LEN_MAX`].
    #[error("the message has {len} bytes, more than the {MESSAGE_LEN_MAX} that a topic carries")]
    TooLarge {
        /// Bytes of the encoded message.
        len: usize,
    },
    /// The message cannot be encoded.
    #[error(transparent)]
    Encode(#[from] EncodeError),
    /// The node has left or ended.
    #[error("{CLOSED}")]
    Closed,
}

/// Implements `From<_> for Status`, and a `Debug` that prints the error's message, because `expect`
/// and `main` print errors with `Debug`. The pattern after a type matches its outages.
macro_rules! conversions {
    ($($error:ty $(: $outage:pat)?),* $(,)?) => {$(
        impl fmt::Debug for $error {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(self, f)
            }
        }

        impl From<$error> for Status {
            fn from(error: $error) -> Self {
                $(if matches!(error, $outage) {
                    return Self::from_error(error).in_outage();
                })?
                Self::from_error(error)
            }
        }
    )*};
}

conversions!(
    InitError,
    SetError: SetError::Closed,
    SyncError: SyncError::TimedOut { .. } | SyncError::Closed,
    SubscribeError: SubscribeError::Closed,
    PublishError: PublishError::Closed,
);
