//! [`Triggers`]: the armed triggers of a world, which the acts of its processes fire.

use std::collections::BTreeMap;

use crate::base::host::HostId;
use crate::base::time::SimTime;
use crate::fault::{Cue, Trigger};

#[derive(Default)]
pub(super) struct Triggers {
    /// The number of a fault and its trigger, for each host and cue.
    armed: BTreeMap<(HostId, Cue), (usize, Trigger)>,
    /// The connection and its end whose send has fired each fault.
    pub(super) sends: BTreeMap<usize, (u64, usize)>,
    /// The point that has fired each fault.
    pub(super) points: BTreeMap<usize, &'static str>,
}

impl Triggers {
    /// Arms the `trigger` of fault `number`. It replaces one that waits for the same cue, so that
    /// the faults for a rare operation do not pile up.
    pub(super) fn arm(&mut self, number: usize, trigger: Trigger) {
        self.armed.insert((trigger.host, trigger.cue), (number, trigger));
    }

    /// Returns the trigger that waits for this `cue` of `host`.
    pub(super) fn armed(&self, host: HostId, cue: Cue) -> Option<Trigger> {
        self.armed.get(&(host, cue)).map(|(_, trigger)| *trigger)
    }

    pub(super) fn disarm_all(&mut self) {
        self.armed.clear();
    }

    /// Counts a `cue` of `host`. If that fires a trigger, disarms it and returns it with the number
    /// of its fault.
    pub(super) fn count(
        &mut self,
        now: SimTime,
        host: HostId,
        cue: Cue,
    ) -> Option<(usize, Trigger)> {
        let (_, trigger) = self.armed.get_mut(&(host, cue))?;
        // The fault would begin too late.
        if now + trigger.delay >= trigger.before {
            return None;
        }

        if trigger.skips > 0 {
            trigger.skips -= 1;
            return None;
        }
        self.armed.remove(&(host, cue))
    }
}
