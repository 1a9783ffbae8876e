//! [`Setbacks`]: the peers with which the latest exchange has failed (PROTOCOL.md §6.4.3).
//!
//! Suppose that C's disk fails while its node stays live. A joining replica D needs an anti-entropy
//! exchange with C, and would retry it without a pause and wait for it without an end.
//!
//! So each failure in a row doubles a pause before the next exchange with that peer, from
//! `PAUSE_FIRST` to `PAUSE_MAX`. A peer is *sick* once its first and latest failures are `timeout`
//! apart, so one failure never makes it sick. Joining (`readiness`) and purges (`horizons`) can go
//! on without a sick peer. An exchange that succeeds, or is merely unfinished, clears the peer's
//! record.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chinwag::protocol::time::Instant;
use chinwag::{NodeId, Timestamp};

/// The pause after one failed exchange. It doubles with each further one.
const PAUSE_FIRST: Duration = Duration::from_millis(10);

/// The longest pause, and so the longest delay after a peer's repair.
const PAUSE_MAX: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct Setbacks(BTreeMap<NodeId, Setback>);

struct Setback {
    /// The end of the first of the exchanges that have failed in a row.
    since: Instant,
    failed_at: Instant,
    pause: Duration,
    /// The start of the latest exchange that failed although the sick peer answered.
    refused_at: Option<Timestamp>,
}

impl Setbacks {
    /// Records a failed exchange with `peer`, and returns when the next one may begin.
    pub(crate) fn note_failure(&mut self, peer: NodeId, now: Instant) -> Instant {
        let earlier = self.0.get(&peer);
        let pause = earlier.map_or(PAUSE_FIRST, |setback| PAUSE_MAX.min(2 * setback.pause));
        let since = earlier.map_or(now, |setback| setback.since);
        let refused_at = self.refused_at(peer);
        self.0.insert(peer, Setback { since, failed_at: now, pause, refused_at });
        now + pause
    }

    /// Records that the exchange which began at `began_at` has failed, although the sick `peer`
    /// answered.
    pub(crate) fn note_refusal(&mut self, peer: NodeId, began_at: Timestamp) {
        if let Some(setback) = self.0.get_mut(&peer) {
            setback.refused_at = Some(began_at);
        }
    }

    pub(crate) fn refused_at(&self, peer: NodeId) -> Option<Timestamp> {
        self.0.get(&peer)?.refused_at
    }

    pub(crate) fn clear(&mut self, peer: NodeId) {
        self.0.remove(&peer);
    }

    pub(crate) fn retain(&mut self, live: &[NodeId]) {
        self.0.retain(|peer, _| live.contains(peer));
    }

    /// Returns the peers with which all exchanges have failed for at least `time`.
    pub(crate) fn failing_for(&self, time: Duration) -> BTreeSet<NodeId> {
        let failing =
            self.0.iter().filter(|(_, setback)| setback.failed_at.since(setback.since) >= time);
        failing.map(|(peer, _)| *peer).collect()
    }

    /// Returns the peers with which no exchange may begin yet.
    pub(crate) fn paused(&self, now: Instant) -> impl Iterator<Item = NodeId> {
        let paused = self.0.iter().filter(move |(_, last)| now < last.failed_at + last.pause);
        paused.map(|(peer, _)| *peer)
    }
}
