//! [`CutWork`]: the work that `drain_timeout` cuts off in the leave of [`Node::run`].
//!
//! It is judged when the node shuts down, and not when the leave stops waiting for it. The work can
//! still finish in between.

use std::collections::BTreeMap;

use crate::health::condition::{ConditionState, ConditionStatus};
use crate::node::drain::list_names;
use crate::node::handle::Node;

/// The user's work that is unfinished after a leave that has run out of time.
pub(super) struct CutWork {
    /// The names of the work guards, each with their number. They are read before the shutdown,
    /// which drops only the guards of the node's own tasks.
    guards: BTreeMap<String, usize>,
    /// Whether an accepted one-way message waits for its handler, or is being handled.
    has_messages: bool,
}

impl CutWork {
    /// Returns the unfinished work of `node`, which has left and is about to shut down. Returns
    /// `None` if the leave has ended in time, or is an operator's, which a restart would undo.
    pub(super) fn before_shutdown(node: &Node) -> Option<Self> {
        let shared = node.shared();
        let leave = &shared.node.life.leave;
        let has_timed_out = leave.deadline()? <= shared.node.runtime.now().mono;
        if !has_timed_out || !shared.conditions.is_run_leaving() || node.is_evicted() {
            return None;
        }

        let guards = leave.with(|state| state.guards.count_users_work());
        Some(Self { guards, has_messages: shared.node.one_ways_in.is_busy() })
    }

    /// Returns the failure that names the work, if there is any. `node` must have shut down, and so
    /// have dropped its handlers.
    pub(super) fn into_failure(self, node: &Node) -> Option<ConditionStatus> {
        let mut parts = Vec::new();
        if !self.guards.is_empty() {
            parts.push(format!("the guarded work {}", list_names(&self.guards)));
        }

        let mut handlers = node.shared().mailboxes.dropped_handlers();
        for (method, count) in node.shared().guest_mailboxes.dropped_handlers() {
            *handlers.entry(method).or_default() += count;
        }
        if !handlers.is_empty() {
            parts.push(format!("the one-way handlers {}", list_names(&handlers)));
        } else if self.has_messages {
            parts.push("one-way messages that waited for their handlers".to_owned());
        }

        if parts.is_empty() {
            return None;
        }
        let reason = format!("`drain_timeout` has cut off {}", parts.join(", and "));
        Some(ConditionStatus { name: "the leave".into(), state: ConditionState::Failed, reason })
    }
}
