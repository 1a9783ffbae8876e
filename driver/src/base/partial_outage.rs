//! Marks a failure that spares other methods of the service (`docs/protocol.md` §5.5.10).
//!
//! The member goes on serving those methods, so it is still the owner of its keys. A call by key
//! that went on to the next member would give the key a second owner.

use chinwag_core::rpc::{Headers, Status};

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

/// Adds the mark to the `headers` of a failed response.
pub(crate) fn mark(headers: &mut Headers) {
    // If the handler has filled the headers, the error goes without the mark.
    _ = headers.set(HEADER, &[]);
}

/// Returns whether the member that has answered with `status` serves other methods of the service.
pub(crate) fn is_marked(status: &Status) -> bool {
    status.headers().get(HEADER).is_some()
}
