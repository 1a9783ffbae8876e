//! The rules of a connection whose peer has shown a guest's certificate: the frames that it may
//! send, and the memory that it may use (`docs/protocol.md` §5.19).

use alloc::sync::Arc;

use super::{Connection, Phase};
use crate::rpc::flow::budget::{ALL_OF_IT, Budget};
use crate::rpc::types::config::Config;
use crate::rpc::types::errors::CloseReason;
use crate::rpc::wire::frame::Kind;

/// Guests get one in this many of a node's handlers, and that part of its bytes in addition.
pub const GUEST_SHARE_DIVISOR: usize = 4;

/// The queued bytes of one connection that are not charged to [`GuestBudget::unread`]. A guest that
/// reads its answers then keeps its connection, whatever other guests do.
const UNREAD_FREE_LEN: usize = 256 * 1024;

/// The error text for a guest's request that does not fit.
pub(super) const BYTES_FULL: &str =
    "the called node holds as much for guests as it may (a quarter of `held_max`)";

/// The memory that the holders of guests' certificates share on one node.
#[derive(Debug)]
pub struct GuestBudget {
    /// The guests' requests and streams, and as overflow their large answers. It is no part of the
    /// node's budget, so it takes nothing from members.
    held: Arc<Budget>,
    /// The limit on other queued output. For other peers, only each connection limits that, but a
    /// guest can open hundreds.
    unread: Arc<Budget>,
}

impl GuestBudget {
    /// Returns the budget for the guests of a node that has `held_max` for its members, and whose
    /// connections have `config`.
    pub fn new(held_max: usize, config: &Config) -> Self {
        let max = held_max / GUEST_SHARE_DIVISOR;
        // One connection must be able to reach its own limits, which only slow it down.
        let for_two = |connection_max: usize| max.max(connection_max.saturating_mul(2));
        let unread_max = for_two(config.answers_out_max.saturating_add(config.backlog_max()));

        let held = Budget::apart(max, for_two(config.answers_out_max));
        Self { held, unread: Budget::within(unread_max, None) }
    }
}

impl Connection {
    /// Applies the rules for a guest's certificate. The peer is then a guest whatever its hello
    /// says. Call this before the first bytes are handled.
    pub(crate) fn confine_guest(&mut self, budget: &GuestBudget) {
        assert!(!matches!(self.phase, Phase::Open(_)), "the hello has not been read");
        self.draw_on(&budget.held);
        self.answers.share_all();
        self.stamps.is_from_guest = true;
        let unread = budget.unread.try_reserve(0, ALL_OF_IT);
        self.guest_unread = Some(unread.expect("no budget is overfull"));
    }

    /// Returns whether the peer has shown a guest's certificate.
    pub(super) const fn is_confined(&self) -> bool {
        self.guest_unread.is_some()
    }

    /// Charges a guest's queued output to the budget of all guests, and ends the connection if that
    /// is full (§5.19.6).
    #[inline]
    pub(super) fn charge_unread(&mut self) {
        let Some(charge) = &mut self.guest_unread else { return };

        // Large answers have their reservation already, and only they fail for the lack of one.
        let reserved = self.answers.shared_len();
        let queued = self.frame_buffer.len() + self.scheduler.len();
        if !charge.resize(queued.saturating_sub(reserved + UNREAD_FREE_LEN)) {
            charge.shrink(0);
            self.close(CloseReason::Overrun);
        }
    }
}

/// Returns whether the holder of a guest's certificate may send frames of this `kind` (§5.19.2).
/// Other frames are skipped. The match has no wildcard, so that a new kind must be declared here.
pub(super) const fn is_open_to_guests(kind: Kind) -> bool {
    match kind {
        // The driver admits these method by method.
        Kind::Request | Kind::OneWay => true,
        // These concern only the guest's own connection and calls. A response answers a notice.
        Kind::Response
        | Kind::Cancel
        | Kind::Intern
        | Kind::Ping
        | Kind::Pong
        | Kind::GoAway
        | Kind::Data
        | Kind::Fragment
        | Kind::Credit
        | Kind::Room => true,
        // It has no effect beyond its connection (§5.2.3).
        Kind::Unknown(_) => true,
        // All of membership travels in these.
        Kind::Gossip => false,
    }
}
