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
    /// The time for which the latest of them has waited.
    wait: Duration,
}

impl Misses {
    /// Records that a write has waited for `peer` in vain, for the time `wait`.
    pub(crate) fn note_miss(&mut self, peer: NodeId, now: Instant, wait: Duration) {
        self.0.entry(peer).or_insert(Streak { since: now, wait }).wait = wait;
    }

    /// Records that `peer` has stored a batch in `time`. That ends its streak if a write would have
    /// waited so long.
    pub(super) fn note_answer(&mut self, peer: NodeId, time: Duration) {
        if self.0.get(&peer).is_some_and(|streak| time <= streak.wait) {
            self.clear(peer);
        }
    }

    pub(crate) fn clear(&mut self, peer: NodeId) {
        self.0.remove(&peer);
    }

    pub(crate) fn retain(&mut self, live: &[NodeId]) {
        self.0.retain(|peer, _| live.contains(peer));
    }

    /// Returns the time since the first miss of `peer`, if it has a streak.
    pub(super) fn streak(&self, peer: NodeId, now: Instant) -> Option<Duration> {
        self.0.get(&peer).map(|streak| now.since(streak.since))
    }
}
