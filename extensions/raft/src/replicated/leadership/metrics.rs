//! The `chinwag_raft_*` metrics: [`Metrics`] are sums over a node's groups, and [`GroupMetrics`]
//! describe one of them.

use std::sync::Mutex;

use chinwag::Node;
use chinwag::error::MetricError;
use chinwag::monitoring::{Counter, Gauge};

use crate::lock;
use crate::replicated::name::GroupName;
use crate::replicated::wire::Ids;

/// The node's metrics, which all its replicas share.
#[derive(Clone)]
pub(crate) struct Metrics {
    pub(crate) leader_changes: Counter,
    pub(crate) snapshots: Counter,
    pub(crate) failures: Counter,
    pub(crate) snapshots_failed: Counter,
    /// In the order of [`Sample::values`].
    gauges: [Gauge; 5],
}

/// One replica's share of the gauges. The default is that of a replica which has ended.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Sample {
    pub(crate) runs: bool,
    pub(crate) leads: bool,
    pub(crate) lacks_leader: bool,
    pub(crate) differs: bool,
    /// On a leader, the number of entries that the slowest replica has not confirmed.
    pub(crate) entries_behind: u64,
}

impl Sample {
    fn values(self) -> [u64; 5] {
        let Self { runs, leads, lacks_leader, differs, entries_behind } = self;
        [runs.into(), leads.into(), lacks_leader.into(), differs.into(), entries_behind]
    }
}

impl Metrics {
    /// Adds the metrics to `node`, or returns those that it has.
    pub(crate) fn of(node: &Node) -> Result<Self, MetricError> {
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
            snapshots_failed: node.counter(
                "chinwag_raft_snapshots_failed_total",
                "Snapshots of Raft replicas on this node that did not encode.",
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
    pub(crate) fn replace(&self, old: Sample, new: Sample) {
        // A gauge can only be read and set, and other groups change it from their own tasks.
        static UPDATE: Mutex<()> = Mutex::new(());
        if old == new {
            return;
        }

        let _update = lock(&UPDATE);
        for ((gauge, old), new) in self.gauges.iter().zip(old.values()).zip(new.values()) {
            gauge.set(gauge.get().saturating_sub(old).saturating_add(new));
        }
    }
}

/// The series of one replica, with the labels `group` and `shard`. They end with this value.
pub(crate) struct GroupMetrics {
    pub(crate) leader_changes: Counter,
    pub(crate) elections: Counter,
    leading: Gauge,
    leaderless: Gauge,
    differing: Gauge,
    entries_behind: Gauge,
    voters: Gauge,
    voters_answering: Gauge,
}

impl GroupMetrics {
    pub(crate) fn of(node: &Node, name: GroupName) -> Result<Self, MetricError> {
        let shard = name.shard.map(|shard| shard.to_string());
        let mut labels = vec![("group", name.machine)];
        if let Some(shard) = &shard {
            labels.push(("shard", shard));
        }

        let gauge = |name, help| node.labelled_gauge(name, help, &labels);
        Ok(Self {
            leader_changes: node.labelled_counter(
                "chinwag_raft_group_leader_changes_total",
                "Times that this Raft replica has seen a new leader replace another.",
                &labels,
            )?,
            elections: node.labelled_counter(
                "chinwag_raft_group_elections_total",
                "Times that this Raft replica has replaced a leader that did not hand over.",
                &labels,
            )?,
            leading: gauge(
                "chinwag_raft_group_leading",
                "1 if this Raft replica leads with a majority, else 0.",
            )?,
            leaderless: gauge(
                "chinwag_raft_group_leaderless",
                "1 if this Raft replica votes and hears no leader, else 0.",
            )?,
            differing: gauge(
                "chinwag_raft_group_differing",
                "1 if this Raft replica's snapshot differs from its leader's, else 0.",
            )?,
            entries_behind: gauge(
                "chinwag_raft_group_entries_behind",
                "Entries that the slowest replica lacks, if this Raft replica leads.",
            )?,
            voters: gauge("chinwag_raft_group_voters", "Voters in this Raft replica's log.")?,
            voters_answering: gauge(
                "chinwag_raft_group_voters_answering",
                "Voters that answer and make progress, if this Raft replica leads, else 0.",
            )?,
        })
    }

    /// Counts the voters. Of the two `sets` of a change, it takes the one with fewer to spare.
    pub(crate) fn set_voters(&self, sets: &[Ids], missing: &Ids) {
        let counts = sets.iter().map(|set| (set.len(), set.difference(missing).count()));
        let weakest = counts.min_by_key(|(all, answering)| answering.saturating_sub(all / 2));
        let (all, answering) = weakest.unwrap_or_default();

        self.voters.set(all as u64);
        self.voters_answering.set(answering as u64);
    }

    pub(crate) fn set(&self, sample: Sample) {
        self.leading.set(sample.leads.into());
        self.leaderless.set(sample.lacks_leader.into());
        self.differing.set(sample.differs.into());
        self.entries_behind.set(sample.entries_behind);
    }
}
