//! Marks a failure that spares other methods of the service (`docs/protocol.md` §5.5.10).
//!
//! The member goes on serving those methods, so it is still the owner of its keys. A call by key
//! that went on to the next member would give the key a second owner.

use chinwag_core::rpc::Status;

use crate::message::answer::Answer;

/// The header of a failed response. Its value is empty. A handler that returns the status of a
/// nested call does not forward it.
const HEADER: &str = "chinwag.partial-outage";

/// Returns `refusal` with the mark.
pub(crate) fn marked(refusal: Status) -> Status {
    match refusal.headers().clone().with(HEADER, &[]) {
        Ok(headers) => refusal.with_headers(headers),
        Err(_) => refusal,
    }
}

pub(crate) fn mark(answer: &mut Answer) {
    // If the handler has filled the headers, the error goes without the mark.
    _ = answer.headers.set(HEADER, &[]);
}

/// Returns the answer with this node's own `refusal`, and keeps its mark.
pub(crate) fn answer_with(refusal: Status) -> Answer {
    let has_mark = is_marked(&refusal);
    let mut answer = Answer::from(refusal);
    if has_mark {
        mark(&mut answer);
    }
    answer
}

/// Returns whether the member that has answered with `status` serves other methods of the service.
pub(crate) fn is_marked(status: &Status) -> bool {
    status.headers().get(HEADER).is_some()
}
