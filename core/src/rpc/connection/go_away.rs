//! [`GoAway`]: the state of a graceful close. It tracks which sides have stopped making calls, and
//! how long the open calls may take (`docs/protocol.md` §5.9).

use alloc::collections::VecDeque;

use super::pings::Pings;
use crate::rpc::stream::event::Event;
use crate::rpc::types::config::Config;
use crate::rpc::types::errors::{CloseReason, Distrust};
use crate::rpc::wire::frame::{FrameHeader, Kind};
use crate::rpc::wire::frame_buffer::FrameBuffer;
use crate::time::Instant;

/// The `GoAway` flag that says that another connection replaces this one, so open calls continue
/// without a time limit (§5.9.3).
const FLAG_REPLACED: u8 = 0x01;

#[derive(Debug, Default)]
pub(crate) struct GoAway {
    /// The time at which this side stopped making new calls.
    pub(crate) since: Option<Instant>,
    /// The start of the `drain_timeout` for open calls. It stays `None` on a connection that is
    /// only being replaced.
    drains_since: Option<Instant>,
    /// Whether the peer's `GoAway` has arrived.
    pub(crate) has_peer: bool,
    /// Whether the peer is no longer trusted (§5.9.6).
    pub(crate) is_shut_out: bool,
    /// The reason why this side no longer trusts the peer.
    of_peer: Option<Distrust>,
    /// The reason why the peer no longer trusts this side, from its `GoAway`.
    pub(crate) of_local: Option<Distrust>,
    /// Whether this side still has to send a `GoAway`. The frame waits for the peer's hello, and
    /// for earlier requests to be sent.
    pub(crate) is_owed: bool,
    /// The state of the socket's orderly shutdown. It is set from the end of a drain until the byte
    /// stream has ended too (§5.9.4).
    pub(crate) closing: Option<Closing>,
}

/// The state of the orderly socket shutdown that follows a graceful close in which all calls ended.
#[derive(Debug, Default)]
pub(crate) struct Closing {
    /// The time at which bytes were last read or written; `None` until the first `poll_closing`.
    moved_at: Option<Instant>,
    /// The time at which the peer counts as lost unless bytes move; `None` until the first
    /// `poll_closing`.
    lost_at: Option<Instant>,
}

impl GoAway {
    /// Records that this side makes no new calls, and has to send `GoAway`. Returns `false` if that
    /// was recorded before.
    pub(crate) fn begin(&mut self, now: Instant) -> bool {
        let is_first = self.since.is_none();
        self.since.get_or_insert(now);
        self.is_owed |= is_first;
        is_first
    }

    /// Starts the `drain_timeout` for open calls, unless it is running already (§5.9.3).
    pub(crate) fn drain(&mut self, now: Instant) {
        self.drains_since.get_or_insert(now);
    }

    /// Returns whether no drain timer runs. During a graceful close, that means that another
    /// connection replaces this one, and open calls have no time limit.
    pub(crate) const fn is_only_replaced(&self) -> bool {
        self.drains_since.is_none()
    }

    /// Returns whether the connection drains because a node is leaving, not for lost trust, and
    /// this side's `GoAway` is still unsent.
    pub(crate) const fn is_parting(&self) -> bool {
        self.is_owed && !self.is_only_replaced() && !self.is_shut_out && self.of_local.is_none()
    }

    /// Records `why` this side no longer trusts the peer. If this side has begun a graceful close
    /// already, schedules another `GoAway` with the reason. Returns `false` if a reason was
    /// recorded before.
    pub(crate) fn distrust(&mut self, why: Distrust) -> bool {
        let is_first = self.of_peer.is_none();
        self.of_peer.get_or_insert(why);
        self.is_owed |= is_first && self.since.is_some();
        is_first
    }

    /// Queues this side's pending `GoAway` frame.
    pub(crate) fn send(&mut self, frame_buffer: &mut FrameBuffer) {
        self.is_owed = false;
        let flags = if self.is_only_replaced() { FLAG_REPLACED } else { 0 };
        let code = self.of_peer.map_or(0, Distrust::code);
        frame_buffer.plain(FrameHeader { flags, code, ..FrameHeader::new(Kind::GoAway, 0) }, &[]);
    }

    /// Handles a `GoAway` from the peer, and emits the event for the first one. Starts the drain
    /// timer unless the connection is only replaced. The peer sends a second frame if it withdraws
    /// its trust later.
    pub(crate) fn hear(&mut self, now: Instant, header: FrameHeader, events: &mut VecDeque<Event>) {
        if !core::mem::replace(&mut self.has_peer, true) {
            events.push_back(Event::GoAway);
        }
        self.of_local = self.of_local.or(Distrust::from_code(header.code));
        if header.flags & FLAG_REPLACED == 0 {
            self.drain(now);
        }
    }

    /// Returns whether the peer's new calls and one-way messages must be refused (§5.9.1, §5.9.6).
    pub(crate) const fn refuses(&self) -> bool {
        self.has_peer || self.is_shut_out
    }

    /// Returns whether both sides have sent their `GoAway`.
    pub(crate) fn has_both(&self) -> bool {
        self.since.is_some() && self.has_peer && !self.is_owed
    }

    /// Returns the time at which the drain times out, or `None` if no drain timer runs (§5.9.3).
    pub(crate) fn ends_at(&self, config: &Config) -> Option<Instant> {
        self.drains_since.map(|at| at + config.drain_timeout)
    }

    /// Returns the deadline of the socket's orderly shutdown, or `None` if none is in progress or
    /// it has expired (§5.9.4). `has_moved` says whether bytes were read or written since the last
    /// call. `pings` is the state of the keepalive.
    pub(crate) fn closing_until(
        &mut self,
        now: Instant,
        has_moved: bool,
        pings: &Pings,
        config: &Config,
    ) -> Option<Instant> {
        let Closing { moved_at, lost_at } = self.closing.as_mut()?;

        // A peer sends heartbeats while it reads, so it can be given up for its silence.
        match *moved_at {
            None => *lost_at = Some(pings.lost_at(config, now)),
            // The writes of the first instant only fill the socket's buffer, and prove nothing.
            Some(before) if has_moved && before < now => {
                *lost_at = Some(now + config.keepalive_calls + config.keepalive_timeout);
            }
            _ => {}
        }
        let lost_at = lost_at.unwrap_or(Instant::FAR_FUTURE);

        // The time without movement starts at the first poll, and again whenever bytes move.
        let last_moved_at = match *moved_at {
            Some(before) if !has_moved => before,
            _ => now,
        };
        *moved_at = Some(last_moved_at);

        let until = match self.ends_at(config) {
            // A leave waits for this shutdown, and a lost host never closes its end.
            Some(at) => at.min(lost_at),
            // A replaced connection has no time limit while bytes move.
            None => last_moved_at + config.drain_timeout,
        };
        if until <= now {
            self.closing = None;
            return None;
        }
        Some(until)
    }

    /// Restarts the time limit of a graceful close, if one runs and the peer is still trusted.
    /// Called when a one-way message is acknowledged, so that a slow receiver loses no messages
    /// (§5.9.3).
    pub(crate) fn prolong(&mut self, now: Instant) {
        if !self.is_shut_out
            && let Some(since) = &mut self.drains_since
        {
            *since = now;
        }
    }

    /// Replaces `DrainTimeout` or `Lost` with the loss of trust that caused it, if either side
    /// reported one. Returns any other reason unchanged (§5.9.6).
    pub(crate) fn explain(&self, reason: CloseReason) -> CloseReason {
        if !matches!(reason, CloseReason::DrainTimeout | CloseReason::Lost) {
            return reason;
        }
        let of_peer = self.of_peer.map(CloseReason::PeerUntrusted);
        of_peer.or(self.of_local.map(CloseReason::LocalUntrusted)).unwrap_or(reason)
    }
}
