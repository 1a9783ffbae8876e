//! [`Needs`]: the conditions without which a node does not compete for the slots of a name.

use std::collections::BTreeSet;
use std::time::Duration;

use chinwag::protocol::time::Instant;
use chinwag::{Node, Status};

/// The time between two checks. No event reports that an outage has lasted long enough to count.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// A function that returns whether the store with the checkpoints of the slots is ready on a node.
pub(crate) type StoreCheck = Box<dyn Fn(&Node) -> bool + Send>;

#[derive(Default)]
pub(crate) struct Needs {
    pub(crate) conditions: BTreeSet<String>,
    /// The condition for which the last check has failed.
    pub(crate) lacking: Option<String>,
    /// Whether a check of at least one condition has passed.
    were_met: bool,
    /// The check of the store, if the slots have their checkpoints there. Unlike a condition, an
    /// unready store stops no slot unless another node has a ready one.
    pub(crate) store: Option<StoreCheck>,
    /// Whether the last check of the store has failed.
    pub(crate) lacks_store: bool,
}

/// A result of a check that differs from the last one.
pub(crate) enum NeedsChange {
    Met,
    Unmet(Status),
    /// A condition has not been met yet, as is normal after each start.
    Starting(Status),
}

impl Needs {
    pub(crate) fn are_met(&self) -> bool {
        self.lacking.is_none()
    }

    /// Updates `lacks_store`. Returns whether the store has just become unready.
    pub(crate) fn check_store(&mut self, node: &Node) -> bool {
        let was_lacking = self.lacks_store;
        self.lacks_store = self.store.as_ref().is_some_and(|is_ready| !is_ready(node));
        self.lacks_store && !was_lacking
    }

    pub(crate) fn check(&mut self, node: &Node) -> Option<NeedsChange> {
        let was_lacking = self.lacking.take().is_some();
        let result = self.conditions.iter().try_for_each(|name| {
            node.check_need(name).inspect_err(|_| self.lacking = Some(name.clone()))
        });
        self.were_met |= result.is_ok() && !self.conditions.is_empty();

        match result {
            Ok(()) if was_lacking => Some(NeedsChange::Met),
            Err(refusal) if !was_lacking && self.were_met => Some(NeedsChange::Unmet(refusal)),
            Err(refusal) if !was_lacking => Some(NeedsChange::Starting(refusal)),
            _ => None,
        }
    }

    /// Returns the time of the check that follows one at `now`.
    pub(crate) fn next_check(&self, now: Instant) -> Option<Instant> {
        (!self.conditions.is_empty() || self.store.is_some()).then(|| now + CHECK_INTERVAL)
    }
}
