//! [`WrongClocks`]: the faults with which chaos makes clocks wrong, and the drift that nodes allow.

use std::collections::BTreeMap;
use std::time::Duration;

use chinwag::protocol::clock::DRIFT_MAX_DEFAULT;

use crate::base::clock::{HostClock, nanos};
use crate::base::host::HostId;
use crate::base::time::SimTime;
use crate::fault::{Fault, Timed};

/// The latest fault of each host's clock, and the range of the nodes' `drift_max`.
pub(super) struct WrongClocks {
    /// The number of the fault, by host.
    faults: BTreeMap<HostId, usize>,
    /// The lowest `drift_max` of any node, or the default if that is lower.
    lowest_drift_max: Duration,
    /// The highest `drift_max` of any node, or the default if that is higher.
    pub(super) highest_drift_max: Duration,
}

impl Default for WrongClocks {
    fn default() -> Self {
        Self {
            faults: BTreeMap::new(),
            lowest_drift_max: DRIFT_MAX_DEFAULT,
            highest_drift_max: DRIFT_MAX_DEFAULT,
        }
    }
}

impl WrongClocks {
    /// Records that fault `number` makes the clock of `host` wrong, and returns the earlier one.
    pub(super) fn replace(&mut self, host: HostId, number: usize) -> Option<usize> {
        self.faults.insert(host, number)
    }

    /// Scales a `skew` that was drawn for the default `drift_max` to the lowest one of any node.
    pub(super) fn scale(&self, skew: &mut Fault) {
        if self.lowest_drift_max < DRIFT_MAX_DEFAULT
            && let Fault::Clock { step_ms, drift_ppm, .. } = skew
        {
            let allowed = nanos(self.lowest_drift_max).cast_signed();
            let usual = nanos(DRIFT_MAX_DEFAULT).cast_signed();
            *step_ms = *step_ms * allowed / usual;
            *drift_ppm = *drift_ppm * allowed / usual;
        }
    }

    /// Records the `drift_max` of a new node. If it is the lowest so far, returns the latest fault
    /// of each host's clock, which was drawn for a higher one.
    pub(super) fn add_node(&mut self, drift_max: Duration) -> Vec<usize> {
        self.highest_drift_max = self.highest_drift_max.max(drift_max);
        if drift_max >= self.lowest_drift_max {
            return Vec::new();
        }

        self.lowest_drift_max = drift_max;
        self.faults.values().copied().collect()
    }
}

/// Takes back from `clock` the step of the fault `timed`, and its drift until the true time `now`.
pub(super) fn correct(clock: &mut HostClock, timed: &Timed, now: SimTime) {
    let Fault::Clock { step_ms, drift_ppm, .. } = timed.fault else { return };
    let drifted = (nanos(now.since(timed.at)).cast_signed() * drift_ppm).div_euclid(1_000_000);
    clock.step_nanos(-step_ms * 1_000_000 - drifted);
}
