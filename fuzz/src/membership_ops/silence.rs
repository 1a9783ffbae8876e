//! The steps of a node that hears no member (§4.18.5). The model does not know which addresses are
//! verified, so the time of each step is read from the machine, and checked against a lower bound.

use std::collections::BTreeSet;

use chinwag_core::membership::SilenceStep;
use chinwag_core::time::Instant;

use super::{Ping, Story};

/// The most other members that a node suspects without a witness.
const MEMBERS_MAX: usize = 16;

/// The machine's next step, as read before it handles its timers.
pub(super) struct NextStep {
    pub(super) step: SilenceStep,
    pub(super) due: Instant,
    /// The other members that were live then.
    pub(super) live: BTreeSet<u64>,
}

impl Story {
    /// Returns the ids of the other members that are live in the model.
    pub(super) fn live_ids(&self) -> BTreeSet<u64> {
        let live = self.model.records().iter().filter(|(_, record)| record.state.is_live());
        live.map(|(id, _)| *id).collect()
    }

    /// Applies `next` to the model if it is due, after the work that was due before it.
    pub(super) fn take_silence_step(&mut self, next: &NextStep, sent: &[Ping]) {
        let NextStep { step, due, .. } = *next;
        if due > self.mono || step == SilenceStep::CallRoll || self.machine.has_left() {
            return;
        }
        self.decide_before(sent, due);
        self.model.declare_due_dead(self.nanos(), due.as_nanos().into());

        // A member that this work has added has begun the silence anew.
        if !self.live_ids().is_subset(&next.live) {
            return;
        }
        // The model counts the node itself.
        if !(1..=MEMBERS_MAX).contains(&(self.model.live() - 1)) {
            return;
        }
        let config = self.machine.config();
        let mut silence_min = config.probe_interval + 3 * config.probe_timeout_max;
        if step == SilenceStep::Suspect {
            self.model.suspect_all(self.nanos());
        } else {
            silence_min += config.suspicion_min();
            self.model.shorten_all();
        }
        assert!(self.mono.since(self.heard_at) >= silence_min, "§4.18.5: {step:?} is too early");
    }
}
