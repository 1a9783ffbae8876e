//! [`Needs`]: the conditions without which a node does not compete for the slots of a name.

use std::collections::BTreeSet;
use std::time::Duration;

use chinwag::protocol::time::Instant;
use chinwag::{Node, Status};

/// The time between two checks. No event reports that an outage has lasted long enough to count.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(crate) struct Needs {
    pub(crate) conditions: BTreeSet<String>,
    /// The condition for which the last check has failed.
    pub(crate) lacking: Option<String>,
    /// Whether a check of at least one condition has passed.
    were_met: bool,
}

/// A result of a check that differs from the last one.
pub(crate) enum Change {
    Met,
    Unmet(Status),
    /// A condition has not been met yet, as is normal after each start.
    Starting(Status),
}

impl Needs {
    pub(crate) fn are_met(&self) -> bool {
        self.lacking.is_none()
    }

    pub(crate) fn check(&mut self, node: &Node) -> Option<Change> {
        let was_lacking = self.lacking.take().is_some();
        let result = self.conditions.iter().try_for_each(|name| {
            node.check_need(name).inspect_err(|_| self.lacking = Some(name.clone()))
        });
        self.were_met |= result.is_ok() && !self.conditions.is_empty();

        match result {
            Ok(()) if was_lacking => Some(Change::Met),
            Err(refusal) if !was_lacking && self.were_met => Some(Change::Unmet(refusal)),
            Err(refusal) if !was_lacking => Some(Change::Starting(refusal)),
            _ => None,
        }
    }

    /// Returns the time of the check that follows one at `now`.
    pub(crate) fn next_check(&self, now: Instant) -> Option<Instant> {
        (!self.conditions.is_empty()).then(|| now + CHECK_INTERVAL)
    }
}
