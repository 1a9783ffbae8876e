//! [`Target`]: the untyped part of a client, with its peer and its options.
//! [`Client`](crate::Client) is its typed, public wrapper.
//!
//! A call goes on in `intercepted`, and then in `remote` or `local`.

use std::sync::Arc;

use chinwag_core::id::NodeId;
use chinwag_core::rpc::Status;
use chinwag_core::time::Instant;

use crate::call::options::{CallClass, CallOptions, Timeout};
use crate::call::outbound::OutboundRequest;
use crate::call::sending::{Sending, WhileWaiting};
use crate::call::source::Source;
use crate::link::one_way::delivery_record::DeliveryRecord;
use crate::link::state::Ended;
use crate::message::answer::depth_here;
use crate::shared::SharedRef;
use crate::stats::meter::Meter;

/// The untyped part of a client: the peer to call, and the options for its calls.
#[derive(Clone)]
pub(crate) struct Target {
    pub(crate) shared: SharedRef,
    pub(crate) peer: NodeId,
    pub(crate) options: CallOptions,
    /// The number of handlers that this client's calls are nested in. It is 0 for a client that was
    /// not created from a handler's context.
    pub(crate) depth: u8,
    /// The number that identifies this caller within the node. When calls wait for a peer's
    /// capacity, their callers are served in rotation.
    pub(crate) caller: u64,
    /// Whether the calls can be retried on other members. If so, a waiting call fails as soon as a
    /// dial fails.
    pub(super) is_balanced: bool,
    /// The record of the sender that this client belongs to, if it belongs to one.
    pub(super) record: Option<Arc<DeliveryRecord>>,
}

impl Target {
    /// Creates a target for calls to `peer`, with default options. `caller` is a number from the
    /// node that identifies the client when waiting callers are served in rotation.
    #[inline]
    pub(crate) fn new(shared: impl Into<SharedRef>, peer: NodeId, caller: u64) -> Self {
        Self {
            shared: shared.into(),
            peer,
            options: CallOptions::new(),
            depth: 0,
            caller,
            is_balanced: false,
            record: None,
        }
    }

    /// Returns a clone that calls `peer` instead.
    pub(crate) fn at(&self, peer: NodeId) -> Self {
        Self { peer, ..self.clone() }
    }

    /// Returns a clone whose calls do not yield. It is for the calls that chinwag itself makes on
    /// behalf of a client (`docs/protocol.md` §5.16.1).
    pub(super) fn in_foreground(&self) -> Self {
        let mut target = self.clone();
        if target.options.class == CallClass::Background {
            target.options.class = CallClass::Normal;
        }
        target
    }

    /// Replaces the timeout and deadline with the fixed `deadline`, so that the attempts or fan-out
    /// calls of one operation share it, whenever each begins.
    pub(crate) fn end_all_at(&mut self, deadline: Option<Instant>) {
        self.options.timeout = Timeout::Never;
        self.options.deadline = deadline;
    }

    /// Returns the number of handlers that a call made now is nested in. The running handler counts
    /// even if the client was created outside it.
    #[inline]
    pub(super) fn depth_now(&self) -> u8 {
        self.depth.max(depth_here())
    }

    /// Returns the deadline of a call that begins at `now`, or `None` if it has no time limit.
    #[inline]
    pub(crate) fn deadline(&self, now: Instant) -> Option<Instant> {
        self.options.ends_at(now, self.shared.call_timeout)
    }

    #[inline]
    pub(crate) fn meter(&self, request: &OutboundRequest) -> &Arc<Meter> {
        self.shared.meters.of(request.service).of(request.method)
    }

    /// Returns the future that makes a unary call with the request in `source`, and records it in
    /// the method's statistics.
    #[inline]
    pub(crate) fn send<'a>(&'a self, source: Source<'a>) -> Sending<'a> {
        Sending::new(self, source, None)
    }

    /// Returns a future like `send`, which also runs the callback `waiting` on each poll while the
    /// call may be waiting for the peer's capacity. The callback can withdraw or detach the call.
    #[inline]
    pub(crate) fn send_with<'a>(
        &'a self,
        request: &'a OutboundRequest,
        waiting: WhileWaiting<'a>,
    ) -> Sending<'a> {
        Sending::new(self, Source::Kept(request), waiting)
    }

    /// Returns the current time and `status` as the result of a call that failed before it was
    /// sent.
    #[cold]
    pub(super) fn failed(&self, status: Status) -> Ended {
        (self.shared.node.runtime.now().mono, status.into())
    }
}
