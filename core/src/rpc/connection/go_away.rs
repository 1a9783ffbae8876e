//! [`GoAway`]: which of the two sides make no new calls, and how long the open ones may take
//! (`docs/protocol.md` §5.9).

use alloc::collections::VecDeque;

use crate::rpc::stream::event::Event;
use crate::rpc::types::config::Config;
use crate::rpc::types::distrust::Distrust;
use crate::rpc::types::errors::CloseReason;
use crate::rpc::wire::frame::{FrameHeader, Kind};
use crate::rpc::wire::outbox::Outbox;
use crate::time::Instant;

/// Of a `GoAway`: another connection takes this one's place, and open calls go on (§5.9.3).
const FLAG_REPLACED: u8 = 0x01;

#[derive(Debug, Default)]
pub(crate) struct GoAway {
    /// When this side went away.
    pub(crate) since: Option<Instant>,
    /// When the time of the open calls began to run. Never, on a connection that is only replaced.
    drains_since: Option<Instant>,
    /// Whether the peer has gone away.
    pub(crate) has_peer: bool,
    /// Whether the peer is no longer trusted (§5.9.6).
    pub(crate) is_shut_out: bool,
    /// Why this side does not trust the peer.
    of_peer: Option<Distrust>,
    /// Why the peer does not trust this side, as it says.
    of_local: Option<Distrust>,
    /// This side's frame is not sent yet, because the peer's hello has not come, or requests wait
    /// that were made before.
    pub(crate) is_owed: bool,
    /// Set from the end of a drain until the stream has ended too (§5.9.4).
    pub(crate) closing: Option<Closing>,
}

/// The orderly close of a drained connection's stream.
#[derive(Debug, Default)]
pub(crate) struct Closing {
    /// When bytes last moved in either direction; `None` until the driver first asks.
    moved_at: Option<Instant>,
}

impl GoAway {
    /// This side goes away. Returns `false` if it has before.
    pub(crate) fn begin(&mut self, now: Instant) -> bool {
        let is_first = self.since.is_none();
        self.since.get_or_insert(now);
        self.is_owed |= is_first;
        is_first
    }

    /// The time of the open calls runs from now on, unless it does already (§5.9.3).
    pub(crate) fn drain(&mut self, now: Instant) {
        self.drains_since.get_or_insert(now);
    }

    /// Whether open calls may go on for as long as they like.
    pub(crate) const fn is_only_replaced(&self) -> bool {
        self.drains_since.is_none()
    }

    /// Whether one side leaves, both trust each other, and this side's frame is still to be sent.
    pub(crate) const fn is_parting(&self) -> bool {
        self.is_owed && !self.is_only_replaced() && !self.is_shut_out && self.of_local.is_none()
    }

    /// This side withdraws its trust, and owes a frame that says why. Returns `false` if it has
    /// given a reason before.
    pub(crate) fn distrust(&mut self, why: Distrust) -> bool {
        let is_first = self.of_peer.is_none();
        self.of_peer.get_or_insert(why);
        self.is_owed |= is_first && self.since.is_some();
        is_first
    }

    /// Sends the frame that is owed.
    pub(crate) fn send(&mut self, outbox: &mut Outbox) {
        self.is_owed = false;
        let flags = if self.is_only_replaced() { FLAG_REPLACED } else { 0 };
        let code = self.of_peer.map_or(0, Distrust::code);
        outbox.plain(FrameHeader { flags, code, ..FrameHeader::new(Kind::GoAway, 0) }, &[]);
    }

    /// The peer's frame has come. A second one follows if the peer withdraws its trust.
    pub(crate) fn hear(&mut self, now: Instant, header: FrameHeader, events: &mut VecDeque<Event>) {
        if !core::mem::replace(&mut self.has_peer, true) {
            events.push_back(Event::GoAway);
        }
        self.of_local = self.of_local.or(Distrust::from_code(header.code));
        if header.flags & FLAG_REPLACED == 0 {
            self.drain(now);
        }
    }

    /// Whether new calls and one-way messages of the peer are refused (§5.9.1, §5.9.6).
    pub(crate) const fn refuses(&self) -> bool {
        self.has_peer || self.is_shut_out
    }

    /// Whether both sides have sent their frame.
    pub(crate) fn has_both(&self) -> bool {
        self.since.is_some() && self.has_peer && !self.is_owed
    }

    /// When this side waits no longer for the calls that are open (§5.9.3).
    pub(crate) fn ends_at(&self, config: &Config) -> Option<Instant> {
        self.drains_since.map(|at| at + config.drain_timeout)
    }

    /// Returns when the orderly close is given up; `None` if it is over (§5.9.4).
    pub(crate) fn closing_until(
        &mut self,
        now: Instant,
        has_moved: bool,
        config: &Config,
    ) -> Option<Instant> {
        let Closing { moved_at } = self.closing.as_mut()?;
        let moved_at = *moved_at.insert(moved_at.filter(|_| !has_moved).unwrap_or(now));
        let until = self.ends_at(config).unwrap_or(moved_at + config.drain_timeout);
        self.closing.take_if(|_| until <= now).is_none().then_some(until)
    }

    /// A one-way message was settled. The time of a drain counts from now, so that a slow receiver
    /// loses none (§5.9.3).
    pub(crate) fn prolong(&mut self, now: Instant) {
        if let Some(since) = self.drains_since.as_mut().filter(|_| !self.is_shut_out) {
            *since = now;
        }
    }

    /// Names the loss of trust, if that is why the time is over here or at the peer (§5.9.6).
    pub(crate) fn explain(&self, reason: CloseReason) -> CloseReason {
        if !matches!(reason, CloseReason::DrainTimeout | CloseReason::Lost) {
            return reason;
        }
        let of_peer = self.of_peer.map(CloseReason::PeerUntrusted);
        of_peer.or(self.of_local.map(CloseReason::LocalUntrusted)).unwrap_or(reason)
    }
}
