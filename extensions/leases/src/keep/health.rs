//! The reports of kept slots: their condition, their losses, and the age of unsaved changes.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use chinwag::Node;
use chinwag::error::MetricError;
use chinwag::extension::{ConditionExt, printable};
use chinwag::monitoring::{Condition, Gauge};

use super::cell::Cells;
use super::checkpoints::LeaseInfo;
use crate::shared::{Shared, lock};
use crate::warnings::Warning;

/// The time between two updates of [`UnsavedAge`], which counts whole seconds.
const AGE_INTERVAL: Duration = Duration::from_secs(1);

/// The condition `slots NAME`, which waits while the state of any slot cannot be read.
pub(super) struct SlotsCondition {
    condition: Condition,
    /// The reason for each such slot, by its number and the token of its lease.
    unreadable: Mutex<BTreeMap<(u32, u64), String>>,
}

/// A guard for one load, which can keep the node unready until it is dropped.
pub(super) struct Reading<'a> {
    health: &'a SlotsCondition,
    key: (u32, u64),
}

impl SlotsCondition {
    pub(super) fn new(node: &Node, name: &str) -> Self {
        let condition = node.condition(format!("slots {}", printable(name)));
        condition.set_ready();
        Self { condition, unreadable: Mutex::default() }
    }

    pub(super) fn remove_condition(&self) {
        self.condition.remove();
    }

    pub(super) fn reading(&self, lease: &LeaseInfo) -> Reading<'_> {
        Reading { health: self, key: (lease.slot(), lease.token()) }
    }

    /// Logs that changes of the slot of `lease` are dropped. In a leave, that fails `Node::run`.
    pub(super) fn report_loss(&self, lease: &LeaseInfo, why: impl fmt::Display) {
        let message = format!("the unsaved changes of slot {} are lost: {why}", lease.slot());

        // The shutdown drops the tasks that a leave has cut off.
        let has_ended = lease.runtime().has_ended();
        if lease.is_leaving() || has_ended {
            self.condition.fail_leave(printable(&message));
        }
        if !has_ended {
            lease.warn(Warning::Unsaved, message);
        }
    }

    fn show(&self, unreadable: &BTreeMap<(u32, u64), String>) {
        let Some(((slot, _), why)) = unreadable.first_key_value() else {
            return self.condition.set_ready();
        };

        let count = unreadable.len();
        let reason = format!("slot {slot} is not served ({count} in all): {why}");
        self.condition.set_waiting(printable(&reason));
    }
}

impl Reading<'_> {
    /// Makes the node unready, because this program cannot read the state for the reason `why`.
    pub(super) fn fail(&self, why: impl fmt::Display) {
        let mut unreadable = lock(&self.health.unreadable);
        unreadable.insert(self.key, why.to_string());
        self.health.show(&unreadable);
    }
}

impl Drop for Reading<'_> {
    fn drop(&mut self) {
        let mut unreadable = lock(&self.health.unreadable);
        if unreadable.remove(&self.key).is_some() {
            self.health.show(&unreadable);
        }
    }
}

/// The gauge for the oldest unsaved change of a node, among all names with checkpoints.
pub(crate) struct UnsavedAge {
    gauge: Gauge,
    /// The cells of those names. A task updates the gauge while this is not empty.
    names: Mutex<Vec<Weak<Cells>>>,
}

impl UnsavedAge {
    pub(crate) fn new(node: &Node) -> Result<Self, MetricError> {
        let help = "The age of the oldest change of a slot that no checkpoint has.";
        let gauge = node.gauge("chinwag_leases_unsaved_seconds", help)?;
        Ok(Self { gauge, names: Mutex::default() })
    }

    /// Includes `cells` in the gauge of `shared`, for as long as they exist.
    pub(super) fn watch(shared: &Arc<Shared>, cells: &Arc<Cells>) {
        let mut names = lock(&shared.unsaved_age.names);
        names.push(Arc::downgrade(cells));
        if names.len() > 1 {
            return;
        }

        let own = shared.clone();
        shared.runtime.spawn(async move {
            while Self::update(&own) {
                own.runtime.sleep(AGE_INTERVAL).await;
            }
        });
    }

    /// Sets the gauge of `shared`. Returns whether any cells are left to watch.
    fn update(shared: &Shared) -> bool {
        let Self { gauge, names } = &shared.unsaved_age;
        let mut names = lock(names);
        names.retain(|cells| cells.strong_count() > 0);
        let watched = names.clone();
        drop(names);

        let cells = watched.iter().filter_map(Weak::upgrade).flat_map(|cells| cells.all());
        let oldest = cells.filter_map(|cell| cell.unsaved_since()).min();
        gauge.set(oldest.map_or(0, |since| shared.runtime.now().mono.since(since).as_secs()));
        !watched.is_empty()
    }
}
