//! [`Capacity`]: decides whether the socket and the peer can take another call or one-way message
//! (`docs/protocol.md` §5.6.1, §5.12.2).

use super::scheduler::{Owner, SendScheduler};
use crate::rpc::flow::depth_quotas::CallLimits;
use crate::rpc::flow::receive_budgets::charge_of_request;
use crate::rpc::flow::reports::Reports;
use crate::rpc::types::config::Config;
use crate::rpc::types::priority::{ByPriority, Priority};
use crate::rpc::types::sizes::charge_of;
use crate::rpc::wire::frame_buffer::FrameBuffer;
use crate::rpc::wire::hello::PeerHello;
use crate::rpc::wire::numbered::MailboxId;

/// A read-only view of the parts of a connection that limit sending.
#[derive(Clone, Copy)]
pub(crate) struct Capacity<'a> {
    pub(crate) config: &'a Config,
    /// The peer's hello; `None` unless the connection is open.
    pub(crate) peer: Option<&'a PeerHello>,
    pub(crate) reports: &'a Reports,
    pub(crate) scheduler: &'a SendScheduler,
    pub(crate) frame_buffer: &'a FrameBuffer,
}

impl Capacity<'_> {
    /// Returns the current limits on starting outbound calls; `None` before the peer's hello.
    ///
    /// Only a backlog of small messages delays a small request. A backlog delays a large request
    /// only if it would also have to wait for a lane (one of a few slots for fragmented messages).
    /// So one large message never blocks other calls (§5.12.2).
    #[inline(always)]
    pub(crate) fn call_limits(self) -> Option<CallLimits> {
        let peer = self.peer?;
        Some(CallLimits {
            in_flight_max: self.config.in_flight_max.min(peer.in_flight_max),
            request_budget: peer.request_budget,
            held: self.reports.held(),
            charge_max: charge_of(peer.message_len_max as usize),
            reserve_max: self.reports.peer_reserve_max,
            holds_small: self.frame_buffer.len() >= self.config.outbound_len_max,
            holds_large: ByPriority::from_fn(|priority| self.holds_large(priority)),
        })
    }

    #[inline(always)]
    fn holds_large(self, priority: Priority) -> bool {
        self.scheduler.are_lanes_wanted(priority)
            && self.scheduler.is_socket_behind(priority, self.frame_buffer)
    }

    /// Returns whether the socket takes another message to `mailbox`.
    #[inline]
    pub(super) fn fits_socket(self, mailbox: MailboxId) -> bool {
        self.scheduler.takes_one_way(Owner::Mailbox(mailbox), self.frame_buffer)
    }

    /// Returns whether the peer's request budget has capacity for `large` bytes of large one-way
    /// messages. `is_first` says that their channel has none unacknowledged on this connection.
    #[inline]
    pub(super) fn fits_budget(self, large: usize, is_first: bool) -> bool {
        let fits = |limits: CallLimits| limits.fits_one_way(charge_of_request(large), is_first);
        large == 0 || self.call_limits().is_some_and(fits)
    }
}
