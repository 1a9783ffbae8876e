//! [`Cuts`]: the live replicas to which this node has no working connection (PROTOCOL.md §6.3.13).
//!
//! Suppose that a firewall drops A's connections to B and C, while gossip still shows both as live.
//! Each `Quorum` write on A would wait its whole `timeout` before it fails. The user's caller would
//! have no time left to try another member.
//!
//! A peer is *cut off* once connections to it have failed for `CUT_AFTER`, and until one works. A
//! request to it then waits only `CUT_WAIT` for a connection (see `selection`). A replica that is
//! merely slow still answers pings, so it is never cut off.

use std::collections::BTreeMap;
use std::time::Duration;

use chinwag::NodeId;
use chinwag::extension::Reach;
use chinwag::protocol::time::Instant;

/// The time for which connections must have failed. With the default timeout, a request outlasts a
/// shorter fault.
const CUT_AFTER: Duration = Duration::from_secs(5);

/// The time for which a request still waits for a replica that is cut off.
pub(super) const CUT_WAIT: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(crate) struct Cuts {
    failing_since: BTreeMap<NodeId, Instant>,
}

impl Cuts {
    /// Records the state of the connections to all other live replicas.
    pub(super) fn handle_sample(&mut self, now: Instant, sample: &[(NodeId, Reach)]) {
        let before = std::mem::take(&mut self.failing_since);
        for &(peer, reach) in sample {
            let since = match (reach, before.get(&peer)) {
                // A working connection ends the failure.
                (Reach::Connected, _) => continue,
                // Any other state continues the failure, because the dial that follows a silent
                // connection takes seconds to fail.
                (_, Some(since)) => *since,
                (Reach::Failed, None) => now,
                // A dial that is slow or was never tried has not failed yet.
                (_, None) => continue,
            };
            self.failing_since.insert(peer, since);
        }
    }

    /// Returns whether `peer` is cut off.
    pub(super) fn has(&self, now: Instant, peer: NodeId) -> bool {
        self.failing_since.get(&peer).is_some_and(|since| now.since(*since) >= CUT_AFTER)
    }
}

#[cfg(test)]
mod tests {
    use super::Reach::{Connected, Failed, Slow, Untried};
    use super::*;

    #[test]
    fn only_a_lasting_failure_is_a_cut() {
        let peer = NodeId::new(2);
        let at = |second| Instant::ZERO + Duration::from_secs(second);
        for (samples, is_cut) in [
            ([Failed; 6], true),
            ([Failed, Failed, Untried, Untried, Slow, Slow], true),
            ([Untried, Slow, Slow, Slow, Slow, Slow], false),
            ([Connected, Failed, Failed, Failed, Failed, Failed], false),
            ([Failed, Failed, Connected, Failed, Failed, Failed], false),
        ] {
            let mut cuts = Cuts::default();
            for (second, reach) in (0..).zip(samples) {
                cuts.handle_sample(at(second), &[(peer, reach)]);
            }
            assert_eq!(cuts.has(at(5), peer), is_cut, "{samples:?}");
            cuts.handle_sample(at(6), &[]);
            assert!(!cuts.has(at(6), peer), "a replica that is gone is forgotten");
        }
    }
}
