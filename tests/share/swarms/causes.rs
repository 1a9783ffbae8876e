//! [`Causes`]: the oracle of the clock, which the registry and the topics share.

use chinwag::{Clock, Node, Timestamp};

use super::Trouble;

/// The clock of one process, which stamps its payloads and checks those of the others.
#[derive(Clone)]
pub(super) struct Causes {
    clock: Clock,
    trouble: Trouble,
}

impl Causes {
    pub(super) fn of(node: &Node, trouble: Trouble) -> Self {
        Self { clock: node.clock(), trouble }
    }

    /// Returns the timestamp for a payload that is about to be sent.
    pub(super) fn stamp(&self) -> Timestamp {
        self.clock.now()
    }

    /// Panics unless the clock has passed `cause`, the timestamp of a received payload.
    #[track_caller]
    pub(super) fn assert_passed(&self, cause: Timestamp) {
        let is_excused = self.trouble.may_exceed_drift_max() && self.clock.refused_count() > 0;
        let reached = self.clock.last();
        assert!(reached >= cause || is_excused, "a payload of {cause} has arrived at {reached}");
    }
}
