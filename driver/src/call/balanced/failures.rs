//! [`Failures`]: the failed attempts of a balanced call, and the meaning of their statuses.
//!
//! The last status decides whether another member may be tried. It is not always the call's error,
//! though: if one member is overloaded and the next lacks the method, the caller must learn of the
//! overload. And if a handler may have run in any attempt, the error must say so.

use chinwag_core::id::NodeId;
use chinwag_core::rpc::{Code, Status};

use crate::base::partial_outage;
use crate::health::refusal::is_start_refusal;
use crate::message::member_fault;

/// The failed attempts of one call.
pub(super) struct Failures {
    pub(super) last: Status,
    /// The member at which the call has failed with `last`.
    pub(super) member: NodeId,
    /// Whether the retry after `last` is charged to the budget. The next poll decides that.
    pub(super) is_charged: bool,
    /// The latest status before `last` that does not merely say that a member lacks the method.
    earlier: Option<Box<Status>>,
    /// The first `UnknownMethod` of any attempt.
    pub(super) unknown_method: Option<Box<Status>>,
    /// The members at which the call has failed, other than those that it has skipped.
    pub(super) failed: Vec<NodeId>,
    /// Whether a handler may have run in any attempt.
    may_have_run: bool,
}

impl Failures {
    /// Returns the failures of a call after one more, in which `member` has answered `last`.
    pub(super) fn new(before: Option<Self>, member: NodeId, last: Status) -> Self {
        let mut may_have_run = last.may_have_run();
        let mut earlier = None;
        let mut unknown_method = None;
        let mut failed = Vec::new();
        if let Some(before) = before {
            may_have_run |= before.may_have_run;
            earlier =
                if lacks_method(&before.last) { before.earlier } else { Some(before.last.into()) };
            unknown_method = before.unknown_method;
            failed = before.failed;
        }

        if last.code == Code::UnknownMethod && unknown_method.is_none() {
            unknown_method = Some(Box::new(last.clone()));
        }
        Self { last, member, is_charged: false, earlier, unknown_method, failed, may_have_run }
    }

    /// Returns the error of the whole call (`docs/protocol.md` §5.5.12).
    pub(super) fn into_status(self) -> Status {
        let Self { last, earlier, unknown_method, may_have_run, .. } = self;
        let status = match earlier {
            // A member that is still starting must not hide why the others have failed.
            Some(earlier) if lacks_method(&last) && !last.may_have_run() => *earlier,
            _ => last,
        };
        if may_have_run {
            return status.having_run();
        }

        match unknown_method {
            // The caller can fall back to an older method, which that member would serve.
            Some(unknown_method) if shows_absence(&status) => *unknown_method,
            _ => status,
        }
    }
}

/// Returns whether `status` shows that the member lacks the method, or is still starting.
pub(super) fn is_unoffered(status: &Status) -> bool {
    lacks_method(status) || is_start_refusal(status)
}

pub(super) fn lacks_method(status: &Status) -> bool {
    matches!(status.code, Code::UnknownService | Code::UnknownMethod)
}

/// Returns whether a call that failed with `status` may be retried on another member.
pub(super) fn is_worth_another(status: &Status, is_idempotent: bool) -> bool {
    match status.code {
        Code::TooLarge | Code::DeadlineExceeded | Code::Cancelled => false,
        Code::PermissionDenied => false,
        Code::ConnectionLost | Code::PeerGone | Code::Unavailable | Code::Overloaded => {
            is_idempotent || !status.may_have_run()
        }
        Code::AppError if member_fault::is_marked(status) => is_idempotent,
        _ => !status.may_have_run(),
    }
}

/// Returns whether `status` says that the member, or its service, is not there to take calls.
fn shows_absence(status: &Status) -> bool {
    matches!(status.code, Code::UnknownService | Code::Unavailable | Code::PeerGone)
}

/// Returns whether a call by key may leave the member that has answered `status`
/// (`docs/protocol.md` §5.5.10). After any other refusal, that member goes on serving the key's
/// other calls, so the next one in rank would be a second owner.
pub(super) fn may_move_key(status: &Status) -> bool {
    if partial_outage::is_marked(status) {
        return false;
    }
    shows_absence(status)
        || matches!(status.code, Code::ConnectionLost | Code::Overloaded)
        || member_fault::is_marked(status)
}
