//! Marks an `AppError` whose cause lies with the member, and not with the request
//! (`docs/protocol.md` §5.5.7).
//!
//! The mark has one header before it is sent and another on the wire. So a handler that forwards
//! the status of a nested call does not blame its own member.

use chinwag_core::rpc::Status;

use crate::message::answer::Answer;

/// The header of a status that an extension has made. Its value names a condition. It is not sent.
const LOCAL: &str = "chinwag.failed-part";

/// The header of a failed response. Its value is empty.
const SENT: &str = "chinwag.member-fault";

/// Returns `status`, marked as a failure of this node's extension with the condition `name`. Use it
/// for an error that another member would not have, such as that of a full disk.
///
/// If a handler that needs the condition returns the status, balanced callers count it as a failure
/// of this member, although it is an `AppError`.
pub fn blame_part(status: Status, name: &str) -> Status {
    match status.headers().clone().with(LOCAL, name.as_bytes()) {
        Ok(headers) => status.with_headers(headers),
        Err(_) => status,
    }
}

/// Marks `answer` if it is the failure of a part that its method `needs`, and returns that part.
pub(crate) fn mark(answer: &mut Answer, needs: &[&'static str]) -> Option<&'static str> {
    let failed = answer.result.as_ref().err()?.headers().get(LOCAL)?;
    let part = needs.iter().find(|name| name.as_bytes() == failed)?;

    // If the handler has filled the headers, the error goes without the mark.
    _ = answer.headers.set(SENT, &[]);
    Some(part)
}

/// Returns whether the member that has answered with `status` blames itself.
pub(crate) fn is_marked(status: &Status) -> bool {
    status.headers().get(SENT).is_some()
}
