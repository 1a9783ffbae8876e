//! [`Misses`]: the remote replicas that keep answering too late for the writes that wait for them
//! (PROTOCOL.md §6.3.14).
//!
//! A replica with a hung or slow disk still answers pings, so neither gossip nor the state of its
//! connections shows that it would delay every write in vain.

use std::collections::BTreeMap;
use std::time::Duration;

use chinwag::NodeId;
use chinwag::protocol::time::Instant;

#[derive(Default)]
pub(crate) struct Misses(BTreeMap<NodeId, Streak>);

/// The writes in a row that one replica has not confirmed in time.
struct Streak {
    since: Instant,
    latest: Sign,
}

/// Something that shows how quick a replica is.
#[derive(Clone, Copy)]
pub(super) enum Sign {
    /// A write has waited for it in vain.
    Missed,
    /// It has stored a background batch in this time.
    Answered(Duration),
    /// A background batch has failed. No answer will show its recovery, so the next write waits.
    Failed,
}

impl Misses {
    /// Records that a write has waited for `peer` in vain, for the time `wait`.
    pub(super) fn note_miss(&mut self, peer: NodeId, now: Instant, wait: Duration) {
        let streak = self.0.entry(peer).or_insert(Streak { since: now, latest: Sign::Missed });
        if matches!(streak.latest, Sign::Answered(time) if time <= wait) {
            streak.since = now;
        }
        streak.latest = Sign::Missed;
    }

    /// Records the outcome of a background batch, if `peer` has a streak.
    pub(super) fn note_batch(&mut self, peer: NodeId, outcome: Sign) {
        if let Some(streak) = self.0.get_mut(&peer) {
            streak.latest = outcome;
        }
    }

    pub(super) fn clear(&mut self, peer: NodeId) {
        self.0.remove(&peer);
    }

    pub(super) fn retain(&mut self, live: &[NodeId]) {
        self.0.retain(|peer, _| live.contains(peer));
    }

    /// Returns the time of the first miss of `peer`, if it would miss `wait` too. The present wait
    /// decides, because it grows with the round trip.
    pub(super) fn late_since(&self, peer: NodeId, wait: Duration) -> Option<Instant> {
        let streak = self.0.get(&peer)?;
        let is_late = match streak.latest {
            Sign::Missed => true,
            Sign::Answered(time) => time > wait,
            Sign::Failed => false,
        };
        is_late.then_some(streak.since)
    }
}
