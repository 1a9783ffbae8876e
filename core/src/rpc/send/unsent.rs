//! [`Unsent`]: calls that their connection will not send, until they move to the next one
//! (`docs/protocol.md` §5.9.8).

use alloc::boxed::Box;
use alloc::collections::BTreeMap;

use super::waiting_call::{Dials, WaitingCall};
use crate::rpc::flow::shares::Class;
use crate::rpc::types::ids::CallId;
use crate::rpc::types::status::Status;
use crate::time::Instant;

/// The calls that have been set aside. They are no longer open, and have had no event.
#[derive(Debug, Default)]
pub(crate) struct Unsent {
    /// Whether the driver moves calls. Otherwise none is set aside.
    pub(crate) is_enabled: bool,
    /// Whether the peer's hello has come, and the driver has not rejected that peer.
    pub(crate) was_established: bool,
    pub(crate) calls: BTreeMap<CallId, UnsentCall>,
}

/// A call that no handler has seen.
#[derive(Debug)]
pub(crate) struct UnsentCall {
    pub(crate) class: Class,
    pub(crate) request: Box<WaitingCall>,
    /// Whether its caller has finished sending chunks, of which it has sent none.
    pub(crate) is_finished: bool,
    /// Whether it was set aside because its dial has failed.
    pub(crate) has_dial_failed: bool,
    /// How it ends if it does not move.
    pub(crate) status: Status,
}

impl UnsentCall {
    /// Whether it may wait for a dial. Any call may move to an established connection.
    pub(crate) fn may_dial(&self, now: Instant) -> bool {
        !self.has_dial_failed || matches!(self.request.dials, Dials::Until(until) if now < until)
    }
}
