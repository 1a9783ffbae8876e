//! [`Clocks`]: the other replicas' wall clock readings, for detecting a wrong local clock
//! (PROTOCOL.md §6.2.5).
//!
//! A's clock jumps a year ahead, and A writes `k`. B and C refuse a stamp so far ahead, so the
//! write does not spread. On A, it wins over every write of `k` that B and C make in that year. So
//! a replica refuses its users' writes while its peers contradict its clock.
//!
//! A *reading* is the wall time that a peer has sent. It is advanced by the local monotonic clock
//! since its arrival, so a jump of the local wall clock does not move it. A peer's clock may be
//! wrong itself. So the readings *contradict* the local clock only if more than half of them are
//! over `CLOCK_APART_MAX` away from it.

use std::collections::BTreeMap;

use chinwag::NodeId;
use chinwag::protocol::time::{Instant, WallTime, nanos};

use super::is_majority;
use crate::model::limits::CLOCK_APART_MAX;

/// The latest wall clock reading of each peer.
#[derive(Debug, Default)]
pub(crate) struct Clocks(BTreeMap<NodeId, ClockReading>);

/// A peer's wall time, and the local monotonic time at which it arrived.
#[derive(Debug)]
struct ClockReading {
    wall: WallTime,
    arrived: Instant,
}

impl ClockReading {
    /// Returns whether the peer's clock is `now` more than [`CLOCK_APART_MAX`] from `wall`.
    fn is_far_from(&self, now: Instant, wall: WallTime) -> bool {
        let peer_nanos = self.wall.as_nanos().saturating_add(nanos(now.since(self.arrived)));
        peer_nanos.abs_diff(wall.as_nanos()) > nanos(CLOCK_APART_MAX)
    }
}

impl Clocks {
    /// Records that the wall clock of `peer` read `wall` at the local time `at`.
    pub(crate) fn hear(&mut self, peer: NodeId, at: Instant, wall: WallTime) {
        self.0.insert(peer, ClockReading { wall, arrived: at });
    }

    /// Removes the readings of all nodes that are not in `peers`.
    pub(crate) fn retain(&mut self, peers: &[NodeId]) {
        self.0.retain(|peer, _| peers.contains(peer));
    }

    /// Returns whether a reading that has arrived at or after `since` is far from `wall`.
    pub(crate) fn has_contradicted_since(
        &self,
        since: Instant,
        now: Instant,
        wall: WallTime,
    ) -> bool {
        self.0.values().any(|reading| reading.arrived >= since && reading.is_far_from(now, wall))
    }

    /// Returns the peers whose clocks differ from `wall` by more than [`CLOCK_APART_MAX`], if they
    /// are a majority of the peers with a reading. Otherwise returns an empty list.
    pub(crate) fn contradicting(&self, now: Instant, wall: WallTime) -> Vec<NodeId> {
        let far = self.0.iter().filter(|(_, reading)| reading.is_far_from(now, wall));
        let far: Vec<NodeId> = far.map(|(peer, _)| *peer).collect();

        if is_majority(far.len(), self.0.len()) { far } else { Vec::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// PROTOCOL.md §6.2.5.
    #[test]
    fn a_clock_is_wrong_if_most_others_are_far_from_it() {
        let mut clocks = Clocks::default();
        let at = Instant::from_nanos(0);
        let apart = nanos(CLOCK_APART_MAX);
        let now = 10 * apart;
        assert!(clocks.contradicting(at, WallTime::from_nanos(now)).is_empty(), "nobody is asked");
        for (peer, wall) in [(1, now), (2, now + apart), (3, u64::MAX), (4, 0)] {
            clocks.hear(NodeId::new(peer), at, WallTime::from_nanos(wall));
        }
        assert!(
            clocks.contradicting(at, WallTime::from_nanos(now)).is_empty(),
            "two of four are no majority"
        );
        assert!(
            !clocks.contradicting(at, WallTime::from_nanos(now - apart / 2)).is_empty(),
            "three of four"
        );
        assert!(
            !clocks.contradicting(at, WallTime::from_nanos(now * 2)).is_empty(),
            "a clock in the future"
        );
        let later = Instant::from_nanos(apart);
        assert!(
            clocks.contradicting(later, WallTime::from_nanos(now + apart)).is_empty(),
            "clocks go on"
        );
    }
}
