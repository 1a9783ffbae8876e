//! The errors of leases.

use std::error::Error;
use std::fmt;
use std::time::Duration;

use chinwag::body::EncodeError;
use chinwag::error::{AddServiceError, Malformed, MetadataError, MetricError};
use chinwag::extension::excerpt;
use chinwag::{Code, NodeId, Status, message};

use crate::limits::{NAME_LEN_MAX, NAMES_MAX, SLOTS_MAX, TERM_RANGE, VOTERS_MAX};

/// The error of a program's `load`, or of its [`Checkpoints`](crate::Checkpoints). It is logged.
pub type BoxError = Box<dyn Error + Send + Sync>;

/// The reason why adding the extension or opening a lease name has failed. Nothing has changed.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum LeasesError {
    /// The list of voters is empty or too long, or has an id twice.
    #[error(
        "leases need 1 to {VOTERS_MAX} different voters, not {}",
        excerpt(format_args!("{:?}", .0))
    )]
    Voters(Vec<u64>),
    /// The term is too short or too long.
    #[error("the term of leases must be within {TERM_RANGE:?}, not {0:?}")]
    Term(Duration),
    /// The node has the extension already.
    #[error("the node has leases already; clone their handle")]
    Service(#[from] AddServiceError),
    /// The node already has another metric with a name that the extension needs.
    #[error("leases cannot be added: {0}")]
    Metric(#[from] MetricError),
    /// The lease name is empty or too long. The value is its length in bytes.
    #[error("the name of a lease has 1 to {NAME_LEN_MAX} bytes, not {0}")]
    Name(usize),
    /// The number of slots is 0 or too large.
    #[error("a name has 1 to {SLOTS_MAX} slots, not {0}")]
    Count(u32),
    /// The node uses the name already, with this number of slots.
    #[error("this node uses the name already, with {0} slots")]
    CountDiffers(u32),
    /// The node competes for too many names.
    #[error("a node competes for at most {NAMES_MAX} names; use more slots under one name")]
    TooManyNames,
    /// The node cannot announce the lease name in its metadata, for example because that is full.
    #[error("the name cannot be announced: {0}")]
    Metadata(#[from] MetadataError),
    /// The node is leaving, or has ended. `observe` still works in the leaver's handlers, and under
    /// work guards from after the extension was added.
    #[error("it is too late for leases: the node is leaving, or has ended")]
    Leaving,
    /// The node [keeps](crate::Slots::keep) the slots of this name already.
    #[error("this node keeps the slots of {0:?} already; clone their `Kept`")]
    Kept(String),
    /// [`Slots::needs`](crate::Slots::needs) names a condition that the node lacks.
    #[error(
        "slots need the condition {:?}, but the node has only {known:?}; add its part first",
        excerpt(.name)
    )]
    #[non_exhaustive]
    UnknownCondition {
        /// The name that was given.
        name: String,
        /// The names of the node's conditions.
        known: Vec<String>,
    },
}

/// The reason why [`Lease::hand_over`](crate::Lease::hand_over) did not move the state. The lease
/// is no longer held anyway.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum HandOverError {
    /// The state cannot be encoded.
    #[error("the state was not handed over: {0}")]
    Encode(#[from] EncodeError),
    /// No node competes for the slot any more.
    #[error("the state was not handed over: no node is left to take the slot")]
    NoSuccessor,
    /// A later lease of the slot has begun without the state, or this node has ended.
    #[error("the state was not handed over: the lease was over first")]
    Lapsed,
    /// The last call to a successor has failed. If it may have run, the state may have arrived, or
    /// may still arrive.
    #[error("the hand-over to node {0} has failed: {1}")]
    Failed(NodeId, #[source] Status),
}

/// The reason why [`Lease::inherit`](crate::Lease::inherit) cannot read the state. The lease keeps
/// the state, so that another type can be tried.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum InheritError {
    /// The state was sent as a type whose layout differs from that of the requested type, named
    /// here.
    #[error("the inherited state has another layout than `{0}`")]
    Layout(&'static str),
    /// The state's bytes are not valid.
    #[error("the inherited state is invalid: {0}")]
    Malformed(#[from] Malformed),
}

/// The error that a handler returns if its node does not hold the key's slot. The handler must have
/// had no effect, because a [`SlotClient`](crate::SlotClient) retries the call.
#[message(app_error = "chinwag.leases.not_holder")]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, thiserror::Error)]
#[error("the node does not hold the slot of this key")]
pub struct NotHolder {
    /// The node to call next. Without one, the caller asks the refusing node for it.
    pub(crate) hint: Option<NodeId>,
}

/// The reason why [`Kept::commit`](crate::Kept::commit) has failed. As a [`Status`], it tells the
/// caller whether the change may have been made.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CommitError {
    /// This node does not serve the slot. The closure has not run, so a
    /// [`SlotClient`](crate::SlotClient) calls again.
    #[error(transparent)]
    NotHolder(#[from] NotHolder),
    /// The slots are kept without checkpoints. The closure has not run.
    #[error("`commit` needs checkpoints: keep the slots with `keep_with_checkpoints`")]
    NoCheckpoints,
    /// The closure has run, but the save has failed for this reason, or the lease has ended first.
    /// The change is not undone, so it may last or be lost.
    #[error("the change may have been made, but is not known to be saved: {0}")]
    Unconfirmed(String),
}

impl CommitError {
    /// Returns whether the closure has run, so that its change may last.
    pub const fn may_have_run(&self) -> bool {
        matches!(self, Self::Unconfirmed(_))
    }
}

impl From<CommitError> for Status {
    fn from(error: CommitError) -> Self {
        match error {
            CommitError::NotHolder(error) => error.into(),
            CommitError::NoCheckpoints => Self::never_ran(Code::Internal, error.to_string()),
            CommitError::Unconfirmed(_) => {
                Self::new(Code::Unavailable, error.to_string()).having_run().in_outage()
            }
        }
    }
}

/// Implements `From<_> for Status` and a `Debug` that prints the message, so that `?` works well on
/// these errors in a handler and in `main`. The pattern after a type matches its outages.
macro_rules! returnable {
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

returnable!(
    LeasesError: LeasesError::Leaving,
    HandOverError: HandOverError::NoSuccessor | HandOverError::Lapsed | HandOverError::Failed(..),
    InheritError,
);
