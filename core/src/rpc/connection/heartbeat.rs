//! [`Heartbeat`]: makes a side that only receives send pongs, to show that it is alive
//! (`docs/protocol.md` §5.8.1).
//!
//! On a slow link, the sender's pings and its `GoAway` wait behind the bytes in its socket buffer.
//! Without a heartbeat, it would mistake a peer that is busy reading for a dead one.

use crate::rpc::types::config::Config;
use crate::time::Instant;

/// Bytes that must have arrived since the last send before a heartbeat (an unsolicited pong) is
/// due. That is more than keepalives add up to, and about one second of the slowest link.
const RECEIVED_MIN: u64 = 4 * 1024;

/// The number of heartbeats (unsolicited pongs from a side that only receives) per
/// `keepalive_calls` interval. There are several, so that one may be late.
pub(super) const BEATS: u32 = 4;

/// The time at which this side last sent anything, and the total bytes that it had received by
/// then. They decide when a side that only receives sends a pong to show that it is alive.
#[derive(Debug)]
pub(super) struct Heartbeat {
    sent_at: Instant,
    received: u64,
}

impl Heartbeat {
    /// Returns the heartbeat timer, restarted by a send at `now`. `received` is the total bytes
    /// received so far.
    pub(super) fn after_sending(now: Instant, received: u64) -> Self {
        Self { sent_at: now, received }
    }

    /// Returns whether to send an unsolicited pong, because data keeps arriving while this side is
    /// silent. `received` is the total bytes received so far.
    #[inline]
    pub(super) fn is_due(&self, now: Instant, received: u64, config: &Config) -> bool {
        received - self.received >= RECEIVED_MIN
            && now.since(self.sent_at) >= config.keepalive_calls / BEATS
    }
}
