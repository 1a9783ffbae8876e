//! [`Needs`]: the conditions without which a node does not compete for the slots of a name.

use std::collections::BTreeSet;
use std::time::Duration;

use chinwag::protocol::time::Instant;
use chinwag::{Node, Status};

/// The time between two checks. No event reports that an outage has lasted long enough to count.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The name of the condition that waits during the set-up of [`Node::run`].
const SET_UP: &str = "set-up";

#[derive(Default)]
pub(crate) struct Needs {
    pub(crate) conditions: BTreeSet<String>,
    /// Whether the last check has failed.
    is_lacking: bool,
}

/// A result of a check that differs from the last one.
pub(crate) enum Change {
    Met,
    Unmet(Status),
    /// The node's set-up has not ended, as is normal after each start.
    SettingUp,
}

impl Needs {
    pub(crate) fn are_met(&self) -> bool {
        !self.is_lacking
    }

    pub(crate) fn check(&mut self, node: &Node) -> Option<Change> {
        let result = self.conditions.iter().try_for_each(|name| node.check_need(name));
        let awaits_set_up = || self.conditions.contains(SET_UP) && node.check_need(SET_UP).is_err();
        let was_lacking = std::mem::replace(&mut self.is_lacking, result.is_err());
        match result {
            Ok(()) if was_lacking => Some(Change::Met),
            Err(_) if !was_lacking && awaits_set_up() => Some(Change::SettingUp),
            Err(refusal) if !was_lacking => Some(Change::Unmet(refusal)),
            _ => None,
        }
    }

    /// Returns the time of the check that follows one at `now`.
    pub(crate) fn next_check(&self, now: Instant) -> Option<Instant> {
        (!self.conditions.is_empty()).then(|| now + CHECK_INTERVAL)
    }
}
