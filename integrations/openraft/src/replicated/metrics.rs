//! [`Metrics`]: the `chinwag_raft_*` metrics of a node. Each is the sum over the node's groups.

use std::sync::{Mutex, PoisonError};

use chinwag::{Counter, Gauge, MetricError, Node};

/// The node's metrics, which all its replicas share.
#[derive(Clone)]
pub(super) struct Metrics {
    pub(super) leader_changes: Counter,
    pub(super) snapshots: Counter,
    pub(super) failures: Counter,
    /// In the order of [`Sample::values`].
    gauges: [Gauge; 5],
}

/// One replica's share of the gauges. The default is that of a replica which has ended.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Sample {
    pub(super) runs: bool,
    pub(super) leads: bool,
    pub(super) lacks_leader: bool,
    pub(super) differs: bool,
    /// On a leader, the number of entries that the slowest replica has not confirmed.
    pub(super) entries_behind: u64,
}

impl Sample {
    fn values(self) -> [u64; 5] {
        let Self { runs, leads, lacks_leader, differs, entries_behind } = self;
        [runs.into(), leads.into(), lacks_leader.into(), differs.into(), entries_behind]
    }
}

impl Metrics {
    /// Adds the metrics to `node`, or returns those that it has.
    pub(super) fn of(node: &Node) -> Result<Self, MetricError> {
        Ok(Self {
            leader_changes: node.counter(
                "chinwag_raft_leader_changes_total",
                "Times that a Raft replica on this node has seen a new leader replace another.",
            )?,
            snapshots: node.counter(
                "chinwag_raft_snapshots_total",
                "Snapshots that Raft replicas on this node have taken or received.",
            )?,
            failures: node.counter(
                "chinwag_raft_failures_total",
                "Raft replicas on this node that have ended with an error.",
            )?,
            gauges: [
                node.gauge("chinwag_raft_replicas", "Raft replicas that run on this node.")?,
                node.gauge(
                    "chinwag_raft_replicas_leading",
                    "Raft replicas on this node that lead with a majority.",
                )?,
                node.gauge(
                    "chinwag_raft_replicas_leaderless",
                    "Raft voters on this node that hear no leader.",
                )?,
                node.gauge(
                    "chinwag_raft_replicas_differing",
                    "Raft replicas on this node whose snapshot differs from their leader's.",
                )?,
                node.gauge(
                    "chinwag_raft_entries_behind",
                    "Entries that the slowest replica lacks, in the groups that this node leads.",
                )?,
            ],
        })
    }

    /// Replaces a replica's share `old` of the gauges by `new`.
    pub(super) fn replace(&self, old: Sample, new: Sample) {
        // A gauge can only be read and set, and other groups change it from their own tasks.
        static UPDATE: Mutex<()> = Mutex::new(());
        if old == new {
            return;
        }
        let _update = UPDATE.lock().unwrap_or_else(PoisonError::into_inner);
        for ((gauge, old), new) in self.gauges.iter().zip(old.values()).zip(new.values()) {
            gauge.set(gauge.get().saturating_sub(old).saturating_add(new));
        }
    }
}
