//! [`InflightWindow`]: the bytes of entries that a leader may have in flight to one follower.
//!
//! A far link needs megabytes in flight. On a thin link they would only delay heartbeats and reads,
//! and their memory would multiply with the shards. So each shard has a small window of its own. It
//! borrows more as far as its measured rate and latency ask, from an amount that all shards share.
//!
//! For each follower, a shard may have 256 KiB of entries in flight, and one batch beyond that. All
//! shards of a state machine share another 4 MiB for each peer. The measured rate outlasts idle
//! times, so only a leader's first burst of writes has to find it.
//!
//! A batch holds the bytes that the follower confirms within an election timeout, from 256 KiB to
//! 1 MiB, or one entry. After an idle second it holds 256 KiB, because the link may have become
//! thin. Only the first batch after a new start of replication may always have 1 MiB.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chinwag::protocol::time::Instant;

use crate::lock;

/// The bytes in flight below which a shard may always send another batch.
const OWN_LEN: usize = 256 << 10;
/// The further bytes that all shards share for one peer. It is Linux's limit for a send buffer.
const BUDGET_LEN: usize = 4 << 20;
/// The longest latency that a window covers. A longer one is mostly the wait in a queue.
const LATENCY_MAX: Duration = Duration::from_millis(300);
/// The longest wait that a window adds to the latency, and its most multiples of the latency. That
/// surplus lets the rate grow, and keeps the link busy between two batches.
const SURPLUS_MAX: Duration = Duration::from_millis(150);
const SURPLUS_LATENCIES: u32 = 3;
/// The fewest bytes in flight that measure a rate. The time of fewer is mostly the latency.
const MEASURED_LEN_MIN: usize = OWN_LEN / 2;
/// The time for which only a higher rate can replace a measured one, and for which a checked rate
/// may lengthen the parts of a request.
const RATE_LIFETIME: Duration = Duration::from_secs(1);

/// For each peer, the bytes that all shards have in flight beyond their own windows.
#[derive(Default)]
pub(crate) struct InflightBudget(Mutex<BTreeMap<u64, usize>>);

impl InflightBudget {
    fn has_room(&self, peer: u64) -> bool {
        lock(&self.0).get(&peer).is_none_or(|len| *len < BUDGET_LEN)
    }

    /// Changes one shard's part from `old` bytes to `new`.
    fn replace(&self, peer: u64, old: usize, new: usize) {
        if old == new {
            return;
        }
        let mut peers = lock(&self.0);
        let len = peers.remove(&peer).unwrap_or(0) + new - old;
        if len > 0 {
            peers.insert(peer, len);
        }
    }
}

/// The window of one stream of batches. Dropping it returns the borrowed bytes.
pub(super) struct InflightWindow {
    budget: Arc<InflightBudget>,
    peer: u64,
    in_flight_len: usize,
    /// The shortest time to an answer, since a batch has last been sent alone.
    latency: Duration,
    /// The follower's rate in bytes a second, and the time of its measurement. It outlasts idle
    /// times, so that a burst of writes need not find it again.
    rate: f64,
    measured_at: Instant,
    /// The time of the latest answer that has renewed that rate, or agreed with it.
    checked_at: Instant,
}

/// A batch in flight.
#[derive(Clone, Copy)]
pub(super) struct InflightBatch {
    sent_at: Instant,
    len: usize,
    /// The bytes of the earlier batches that were unanswered when it was sent.
    pub(super) len_ahead: usize,
}

impl InflightWindow {
    pub(super) const fn new(budget: Arc<InflightBudget>, peer: u64) -> Self {
        Self {
            budget,
            peer,
            in_flight_len: 0,
            latency: Duration::ZERO,
            rate: 0.0,
            measured_at: Instant::ZERO,
            checked_at: Instant::ZERO,
        }
    }

    /// Returns whether another batch, of any size, may be sent.
    pub(super) fn has_room(&self) -> bool {
        if self.in_flight_len < OWN_LEN {
            return true;
        }
        let wanted_len = self.rate * self.wanted_time().as_secs_f64();
        (self.in_flight_len as f64) < wanted_len && self.budget.has_room(self.peer)
    }

    /// Returns the bytes that the follower confirms in `time`, or the shard's own window if that is
    /// more, or if no answer has checked the rate lately.
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "an estimate")]
    pub(super) fn len_within(&self, time: Duration, now: Instant) -> usize {
        // The link may have become thin since.
        if now.since(self.checked_at) >= RATE_LIFETIME {
            return OWN_LEN;
        }
        OWN_LEN.max((self.rate * time.as_secs_f64()) as usize)
    }

    pub(super) fn handle_send(&mut self, len: usize, now: Instant) -> InflightBatch {
        let len_ahead = self.in_flight_len;
        self.set_in_flight_len(len_ahead + len);
        InflightBatch { sent_at: now, len, len_ahead }
    }

    /// Records that the follower has saved the oldest batch.
    pub(super) fn handle_success(&mut self, flight: InflightBatch, now: Instant) {
        self.set_in_flight_len(self.in_flight_len - flight.len);
        let took = now.since(flight.sent_at);
        if flight.len == 0 || took.is_zero() {
            return;
        }

        if flight.len_ahead == 0 || took < self.latency {
            self.latency = took.min(LATENCY_MAX);
        }

        // Answers count in order, so the follower has saved all these bytes meanwhile.
        self.measure_rate(flight.len_ahead + flight.len, took, now);
    }

    /// Updates the rate after the follower has confirmed `len` bytes in the time `took`.
    fn measure_rate(&mut self, len: usize, took: Duration, now: Instant) {
        if len < MEASURED_LEN_MIN {
            return;
        }
        self.checked_at = now;

        // A lower rate with a timely answer shows only that there was little to send.
        let rate = len as f64 / took.as_secs_f64();
        let is_old = now.since(self.measured_at) >= RATE_LIFETIME;
        let has_fallen = is_old && took > self.wanted_time();
        if rate >= self.rate || has_fallen {
            self.rate = rate;
            self.measured_at = now;
        }
    }

    /// Forgets all batches in flight.
    pub(super) fn clear(&mut self) {
        self.set_in_flight_len(0);
    }

    /// Returns the time in which a full window should be confirmed.
    fn wanted_time(&self) -> Duration {
        self.latency + SURPLUS_MAX.min(SURPLUS_LATENCIES * self.latency)
    }

    fn set_in_flight_len(&mut self, len: usize) {
        let old = std::mem::replace(&mut self.in_flight_len, len);
        self.budget.replace(self.peer, old.saturating_sub(OWN_LEN), len.saturating_sub(OWN_LEN));
    }
}

impl Drop for InflightWindow {
    fn drop(&mut self) {
        self.clear();
    }
}

#[cfg(test)]
mod tests;
