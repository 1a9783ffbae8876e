//! Oracles for the hybrid logical clocks: timestamps must rise, respect causality, and stay near
//! the wall clock (`docs/protocol.md` §3).

use chinwag_core::clock::Timestamp;
use chinwag_core::time::WallTime;
use chinwag_sim::__internals::base::host::HostId;
use chinwag_sim::__internals::checker::{Check, Oracle, ensure};

/// The extra microseconds by which a timestamp may lead the wall clock. More than 4,096 timestamps
/// in a microsecond carry into the time part, but no simulation comes near this allowance.
const SLACK_MICROS: u64 = 1_000;

/// The state of a node's clock at the receipt of one payload.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Receipt {
    /// The timestamp that the payload carries.
    pub(crate) stamp: Timestamp,
    /// The receiver's wall clock.
    pub(crate) wall: WallTime,
    /// The node's last timestamp after the receipt.
    pub(crate) after: Timestamp,
    /// Whether the node refused the timestamp as too far ahead.
    pub(crate) was_refused: bool,
    /// Whether the node dropped the payload before it read the timestamp.
    pub(crate) was_dropped: bool,
}

/// The oracle that checks the timestamps that each node sends and receives.
#[derive(Debug)]
pub(crate) struct Clocks {
    drift_max_micros: u64,
    sent: Vec<Timestamp>,
    wall_max: Vec<u64>,
    /// For each node, whether its clock resumed from a persisted bound. Such a bound lies half of
    /// the maximum drift ahead of the old clock (§3.9).
    is_resumed: Vec<bool>,
}

impl Clocks {
    /// Creates the oracle for `nodes` unused clocks, which refuse timestamps more than
    /// `drift_max_micros` ahead of their wall clock.
    pub(crate) fn new(nodes: usize, drift_max_micros: u64) -> Self {
        Self {
            drift_max_micros,
            sent: vec![Timestamp::default(); nodes],
            wall_max: vec![0; nodes],
            is_resumed: vec![false; nodes],
        }
    }

    /// Records that `node` has started a new process. With `kept_clock`, it has persisted its
    /// clock's bound, so its timestamps must continue to rise.
    pub(crate) fn started(&mut self, node: HostId, kept_clock: bool) {
        if !kept_clock {
            self.sent[node] = Timestamp::default();
        }
        self.is_resumed[node] = kept_clock;
    }

    /// Records a reading of the wall clock of `node`. The highest reading limits its timestamps.
    pub(crate) fn shows(&mut self, node: HostId, wall: WallTime) {
        let max = &mut self.wall_max[node];
        *max = wall.as_micros().max(*max);
    }

    /// Checks the timestamp of a payload that `node` sends while its wall clock reads `wall`.
    ///
    /// # Errors
    /// `hlc_rises` if the timestamp is not above the node's previous one; `hlc_bound` if it is too
    /// far ahead of the wall clock.
    pub(crate) fn sent(&mut self, node: HostId, wall: WallTime, stamp: Timestamp) -> Check {
        let before = std::mem::replace(&mut self.sent[node], stamp);
        ensure(before < stamp, Oracle::HlcRises, || {
            format!("host {node} stamped {before}, then {stamp}")
        })?;
        self.is_near(node, wall, stamp)
    }

    /// Checks the clock of `node` after the node has received a payload.
    ///
    /// # Errors
    /// `hlc_causality` if the clock is behind an accepted timestamp; `hlc_bound` if the node
    /// refused a valid timestamp, or its clock is too far ahead of the wall clock.
    pub(crate) fn received(&mut self, node: HostId, receipt: &Receipt) -> Check {
        let Receipt { stamp, wall, after, was_refused, was_dropped } = *receipt;

        let is_far = stamp.micros() > wall.as_micros() + self.drift_max_micros;
        ensure(!was_refused || is_far, Oracle::HlcBound, || {
            format!("host {node} refused {stamp} at {wall:?}, which is near enough")
        })?;

        ensure(was_refused || was_dropped || stamp <= after, Oracle::HlcCausality, || {
            format!("host {node} received {stamp} and stands at {after}")
        })?;

        self.is_near(node, wall, after)
    }

    fn is_near(&mut self, node: HostId, wall: WallTime, stamp: Timestamp) -> Check {
        self.shows(node, wall);

        let max = self.wall_max[node];
        let window = if self.is_resumed[node] { self.drift_max_micros / 2 } else { 0 };
        let most = max + self.drift_max_micros + window + SLACK_MICROS;
        ensure(stamp.micros() <= most, Oracle::HlcBound, || {
            format!("host {node} is at {stamp}, its wall clock was never past {max}")
        })
    }
}
