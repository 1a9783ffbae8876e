//! [`Misses`]: the remote replicas that keep answering too late for the writes that wait for them
//! (PROTOCOL.md §6.3.14).
//!
//! A write at `One` to `Three` or `Quorum` waits briefly for a copy in another data centre, even if
//! local answers meet its level. Suppose that A and B share a data centre, and the disk of the
//! remote voter C hangs. C still answers pings, so neither gossip nor its connections show a fault.
//! Every write on A would wait for C in vain.
//!
//! This module decides only whether a write makes that extra wait. It never changes the number of
//! answers that a level needs.
//!
//! A *miss* is a write that has waited in vain, and a *streak* is a row of them. A replica *lags*
//! once its streak has lasted a whole `timeout`. Writes then stop waiting for it, and reach it in
//! the background batches of `spread`. They wait again if such a batch fails or is answered quickly
//! enough, or after an unusual pause between writes. A write also waits if only much larger ones
//! were missed.

use std::collections::BTreeMap;
use std::time::Duration;

use chinwag::NodeId;
use chinwag::protocol::time::Instant;

/// The bytes of values that any link between data centres carries within the shortest wait.
const SMALL_LEN: usize = 8 << 10;

pub(crate) struct Misses {
    streaks: BTreeMap<NodeId, MissStreak>,
    /// The store's `timeout`.
    timeout: Duration,
}

/// The writes in a row that one replica has not confirmed in time.
struct MissStreak {
    since: Instant,
    latest: Sign,
    /// The end of the latest write.
    written_at: Instant,
    /// The longest recent pause between two writes. It decays by half with each write.
    pause_max: Duration,
    /// The bytes of values in the smallest write that was missed.
    len_min: usize,
    /// Whether the next background batch repeats a write that the replica has missed.
    is_resend_due: bool,
}

/// An observation of how quickly a replica stores writes.
#[derive(Clone, Copy)]
pub(super) enum Sign {
    /// A write has waited for the replica in vain.
    Missed,
    /// The replica has stored a background batch in this time.
    Answered(Duration),
    /// A background batch has failed. No answer will show its recovery, so the next write waits.
    Failed,
}

impl Misses {
    pub(super) const fn new(timeout: Duration) -> Self {
        Self { streaks: BTreeMap::new(), timeout }
    }

    /// Records that a write of `len` bytes has waited for `peer` in vain, for the time `wait`.
    pub(super) fn note_miss(&mut self, peer: NodeId, now: Instant, wait: Duration, len: usize) {
        let streak = self.streaks.entry(peer).or_insert(MissStreak::new(now));
        // The replica was quick enough in between, so this miss begins a new streak.
        if matches!(streak.latest, Sign::Answered(time) if time <= wait) {
            *streak = MissStreak::new(now);
        }

        streak.latest = Sign::Missed;
        streak.is_resend_due = true;
        streak.len_min = streak.len_min.min(len);
        streak.note_write(now);
    }

    /// Records that a write has not waited for `peer`, because `peer` lags.
    pub(super) fn note_skip(&mut self, peer: NodeId, now: Instant) {
        if let Some(streak) = self.streaks.get_mut(&peer) {
            streak.note_write(now);
        }
    }

    /// Returns whether the batch that begins now repeats a missed write. The time of its answer
    /// then does not count, because `peer` has already begun to store that write.
    pub(super) fn take_resend(&mut self, peer: NodeId) -> bool {
        self.streaks.get_mut(&peer).is_some_and(|streak| std::mem::take(&mut streak.is_resend_due))
    }

    /// Records the outcome of a background batch, if `peer` has a streak.
    pub(super) fn note_batch(&mut self, peer: NodeId, outcome: Sign) {
        if let Some(streak) = self.streaks.get_mut(&peer) {
            streak.latest = outcome;
        }
    }

    pub(super) fn clear(&mut self, peer: NodeId) {
        self.streaks.remove(&peer);
    }

    pub(super) fn retain(&mut self, live: &[NodeId]) {
        self.streaks.retain(|peer, _| live.contains(peer));
    }

    /// Returns whether `peer` has been too late for a whole `timeout`, and would miss `wait` for a
    /// write of `len` bytes too. The present wait decides, because it grows with the round trip.
    pub(super) fn is_lagging(
        &self,
        peer: NodeId,
        now: Instant,
        wait: Duration,
        len: usize,
    ) -> bool {
        let Some(streak) = self.streaks.get(&peer) else { return false };

        // A thin link delays only large writes, so their misses say nothing about a small one.
        if len.max(SMALL_LEN) * 2 < streak.len_min {
            return false;
        }

        let is_late = match streak.latest {
            Sign::Missed => true,
            Sign::Answered(time) => time > wait,
            // No batch shows how quick the replica is now, so a write must find that out.
            Sign::Failed => false,
        };
        // A short stall must not cost the following writes their remote copy.
        let is_lasting = streak.written_at.since(streak.since) >= self.timeout;

        // The replica may have recovered while nothing was written, so the write after an unusual
        // pause waits again.
        let usual_pause_max = self.timeout.max(streak.pause_max.saturating_mul(2));
        is_late && is_lasting && now.since(streak.written_at) <= usual_pause_max
    }
}

impl MissStreak {
    const fn new(now: Instant) -> Self {
        Self {
            since: now,
            latest: Sign::Missed,
            written_at: now,
            pause_max: Duration::ZERO,
            len_min: usize::MAX,
            is_resend_due: false,
        }
    }

    fn note_write(&mut self, now: Instant) {
        self.pause_max = (self.pause_max / 2).max(now.since(self.written_at));
        self.written_at = now;
    }
}
