//! [`Capacity`]: decides whether the socket and the peer can take another call or one-way message
//! (`docs/protocol.md` §5.6.1, §5.12.2).

use super::scheduler::{Owner, SendScheduler};
use super::unnumbered::UnnumberedQueue;
use crate::rpc::flow::depth_quotas::{CallLimits, Reported};
use crate::rpc::flow::receipts::Need;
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
    pub(crate) unnumbered: &'a UnnumberedQueue,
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
            reported: self.reports.agreed.map(|offer| Reported {
                held: self.reports.held(),
                charge_max: charge_of(peer.message_len_max as usize),
                reserve_max: offer.reserve_max,
            }),
            holds_small: self.frame_buffer.len() >= self.config.outbound_len_max,
            holds_large: ByPriority::from_fn(|priority| self.holds_large(priority)),
        })
    }

    #[inline(always)]
    fn holds_large(self, priority: Priority) -> bool {
        self.scheduler.are_lanes_wanted(priority)
            && self.scheduler.is_socket_behind(priority, self.frame_buffer)
    }

    /// Returns whether both the socket and [the peer](Self::fits_peer) have the capacity `need` for
    /// messages to `mailbox`.
    #[inline]
    pub(super) fn fits(self, mailbox: MailboxId, need: Need, is_first: bool) -> bool {
        self.scheduler.takes_one_way(self.owner_of(mailbox), self.frame_buffer)
            && self.fits_peer(need, is_first)
    }

    /// Returns whether the peer's window and request budget have the capacity `need`. `is_first`
    /// says that the channel has no unacknowledged message on this connection.
    #[inline]
    pub(super) fn fits_peer(self, need: Need, is_first: bool) -> bool {
        let has_window = self.reports.has_channels() || self.unnumbered.has_window(need.window);
        let has_budget = || {
            let charge = charge_of_request(need.large);
            self.call_limits().is_some_and(|limits| limits.fits_one_way(charge, is_first))
        };
        has_window && (need.large == 0 || has_budget())
    }

    /// Returns the key of the send queue for messages to `mailbox`. If the peer does not support
    /// numbered messages, all mailboxes share one queue, because that peer acknowledges by count
    /// and so needs one order.
    fn owner_of(self, mailbox: MailboxId) -> Owner {
        if self.reports.has_channels() { Owner::Mailbox(mailbox) } else { Owner::UNNUMBERED }
    }
}
