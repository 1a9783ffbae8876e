//! [`Unsent`]: holds the calls that a closing connection will not send, until they move to the next
//! connection (`docs/protocol.md` §5.9.8).

use alloc::boxed::Box;
use alloc::collections::BTreeMap;

use super::waiting_call::{Dials, WaitingCall};
use crate::rpc::flow::depth_quotas::Class;
use crate::rpc::types::ids::CallId;
use crate::rpc::types::status::Status;
use crate::time::Instant;

/// The calls set aside for the next connection to the peer. They are no longer open here, and no
/// `Response` event was emitted for them.
#[derive(Debug, Default)]
pub(crate) struct Unsent {
    /// Whether the driver moves undelivered calls to the next connection. If not, they fail.
    pub(crate) is_enabled: bool,
    /// Whether the peer's hello has arrived, and the driver has not rejected that peer.
    pub(crate) was_established: bool,
    pub(crate) calls: BTreeMap<CallId, UnsentCall>,
}

/// A call that no handler has seen, kept to be sent on another connection.
#[derive(Debug)]
pub(crate) struct UnsentCall {
    pub(crate) class: Class,
    pub(crate) request: Box<WaitingCall>,
    /// Whether the caller has ended its half of the stream, without sending any chunk.
    pub(crate) is_finished: bool,
    /// Whether the call is unsent because its connection was never established.
    pub(crate) has_dial_failed: bool,
    /// The status with which the call fails if it does not move to another connection.
    pub(crate) status: Status,
}

impl UnsentCall {
    /// Returns whether the call may wait for a new connection attempt. If not, it can only move to
    /// an established connection.
    pub(crate) fn may_dial(&self, now: Instant) -> bool {
        !self.has_dial_failed || matches!(self.request.dials, Dials::Until(until) if now < until)
    }
}
