//! [`IgnoredFields`]: reports commands and queries with a field that this program does not know.
//!
//! They are not refused, because a program may add a field that older replicas can do without.

use std::sync::Mutex;
use std::time::Duration;

use chinwag::NodeRuntime;
use chinwag::monitoring::Counter;
use chinwag::protocol::time::Instant;

use crate::lock;
use crate::replicated::TARGET;
use crate::replicated::name::GroupName;

/// The least time between two warnings of one replica.
const WARN_EVERY: Duration = Duration::from_secs(60);

/// The kind of value that has an unknown field.
#[derive(Clone, Copy)]
pub(crate) enum Carrier {
    Command,
    Query,
}

/// The reporter of one replica.
pub(crate) struct IgnoredFields {
    name: GroupName,
    runtime: NodeRuntime,
    count: Counter,
    warned_at: Mutex<Option<Instant>>,
}

impl IgnoredFields {
    pub(crate) fn new(name: GroupName, runtime: NodeRuntime, count: Counter) -> Self {
        Self { name, runtime, count, warned_at: Mutex::default() }
    }

    /// Counts a value whose `field` this replica ignores, and warns unless it has just done so.
    pub(crate) fn report(&self, carrier: Carrier, field: &str) {
        self.count.add(1);
        if !self.take_warning() {
            return;
        }

        let GroupName { machine: group, shard } = self.name;
        let local = self.runtime.id();
        let field = field.escape_debug();
        let (kind, effect) = match carrier {
            Carrier::Command => ("command", "its state can differ from an upgraded replica's"),
            Carrier::Query => ("query", "its answer can be wrong"),
        };
        tracing::warn!(
            target: TARGET, %local, group, shard,
            "the replica ignores the field `{field}` of a {kind}, so {effect}: upgrade all \
             replicas before you use a new field"
        );
    }

    /// Returns whether a warning is due, and if so, records it.
    fn take_warning(&self) -> bool {
        let now = self.runtime.now().mono;
        let mut warned_at = lock(&self.warned_at);
        let is_due = warned_at.is_none_or(|at| now.since(at) >= WARN_EVERY);
        if is_due {
            *warned_at = Some(now);
        }
        is_due
    }
}
