//! The statuses that refuse a call for want of a condition (`docs/protocol.md` §5.5.6).
//!
//! Callers tell the [`Cause`] from the message, so these texts must not change.

use std::fmt::Display;

use chinwag_core::rpc::{Code, Status};

const OF_SET_UP: &str = "the node is not ready: set-up is waiting: it is starting";
const START_PREFIX: &str = "the node is not ready yet: ";

/// The cause of a failed call. Of several refusals, a node reports the one with the first cause,
/// because a part is often unready only while another one starts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Cause {
    /// The set-up of [`Node::run`](crate::Node::run) has not ended.
    SetUp,
    /// A condition has never been met.
    Start,
    Other,
}

impl Cause {
    pub(crate) fn of(status: &Status) -> Self {
        if status.code != Code::Unavailable || status.may_have_run() {
            Self::Other
        } else if status.message == OF_SET_UP {
            Self::SetUp
        } else if status.message.starts_with(START_PREFIX) {
            Self::Start
        } else {
            Self::Other
        }
    }
}

/// Returns whether `status` shows that the member has the method, but is still starting a part that
/// the method needs.
pub(crate) fn is_start_refusal(status: &Status) -> bool {
    Cause::of(status) != Cause::Other
}

pub(super) fn of_set_up() -> Status {
    Status::never_ran(Code::Unavailable, OF_SET_UP)
}

pub(super) fn of_start(reason: impl Display) -> Status {
    Status::never_ran(Code::Unavailable, format!("{START_PREFIX}{reason}"))
}

pub(super) fn of_outage(reason: impl Display) -> Status {
    Status::never_ran(Code::Unavailable, format!("the node is not ready: {reason}"))
}
