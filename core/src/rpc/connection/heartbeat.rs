//! [`Heartbeat`]: a side that only receives shows that it is there (`docs/protocol.md` §5.8.1).
//!
//! On a thin line, the sender's pings and its `GoAway` wait behind the bytes in its socket buffer.
//! Without a heartbeat it would take a peer that is busy reading them for a silent one.

use crate::rpc::types::config::Config;
use crate::time::Instant;

/// Bytes that must have arrived: more than keepalives bring, and a second of the thinnest line.
const RECEIVED_MIN: u64 = 4 * 1024;

/// Heartbeats in one `keepalive_calls`, so that one may be late.
const BEATS: u32 = 4;

/// When this side last sent anything, and the bytes that it had received by then.
#[derive(Debug)]
pub(super) struct Heartbeat {
    sent_at: Instant,
    received: u64,
}

impl Heartbeat {
    /// The state after bytes were sent, when `received` bytes have arrived in all.
    pub(super) fn after_sending(now: Instant, received: u64) -> Self {
        Self { sent_at: now, received }
    }

    /// Whether a heartbeat is due, now that `received` bytes have arrived in all.
    #[inline]
    pub(super) fn is_due(&self, now: Instant, received: u64, config: &Config) -> bool {
        received - self.received >= RECEIVED_MIN
            && now.since(self.sent_at) >= config.keepalive_calls / BEATS
    }
}
