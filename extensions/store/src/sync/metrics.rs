//! Exports a replica's counters and gauges as metrics of its node.
//!
//! A task copies the values each second, so a metric can lag by that long. When the store closes,
//! the gauges drop to 0. The age of the oldest tombstone is computed here too, and `collector` and
//! `horizons` use it to see that a purge is overdue or near.

use std::sync::Arc;
use std::time::Duration;

use chinwag::Node;
use futures_lite::future::or;

use super::shared::UPKEEP_EVERY;
use crate::model::stats::Stats;
use crate::replica::{Failure, Replica, members};

/// The name of a counter, its help, and its field.
type CounterField = (&'static str, &'static str, fn(&Stats) -> u64);

const COUNTERS: [CounterField; 8] = [
    ("chinwag_store_written_total", "Keys written through this node.", |stats| stats.written),
    ("chinwag_store_shed_total", "Documents left to exchanges by a full queue.", |stats| {
        stats.shed
    }),
    ("chinwag_store_repaired_total", "Stale copies that reads have found.", |stats| stats.repaired),
    ("chinwag_store_exchanges_total", "Exchanges that were finished.", |stats| stats.exchanges),
    ("chinwag_store_exchanges_failed_total", "Exchanges that failed.", |stats| {
        stats.exchanges_failed
    }),
    ("chinwag_store_purged_total", "Tombstones purged.", |stats| stats.purged),
    ("chinwag_store_refused_total", "Messages refused as invalid.", |stats| stats.refused),
    ("chinwag_store_storage_errors_total", "Failures of the storage.", |stats| {
        stats.storage_errors
    }),
];

const GAUGES: [(&str, &str); 7] = [
    ("chinwag_store_documents", "Keys with a document in this replica."),
    ("chinwag_store_tombstones", "Keys with a tombstone in this replica."),
    ("chinwag_store_voters", "Voters in the roster of this replica."),
    ("chinwag_store_voters_missing", "Voters that are not live, or whose storage has failed."),
    ("chinwag_store_hand_overs_pending", "Absent replicas that have not handed over."),
    ("chinwag_store_tombstone_age_seconds", "The age of the oldest tombstone in this replica."),
    ("chinwag_store_purge_overdue_seconds", "The time since that tombstone was due to be purged."),
];

/// Adds the metrics, and returns the task that updates them each second until the store is closed.
/// A metric whose name the program has taken is left out, so that the store still opens.
pub(crate) fn export(replica: Arc<Replica>, node: &Node) -> impl Future<Output = ()> + use<> {
    let counters = COUNTERS.map(|(name, help, _)| node.counter(name, help).unwrap_or_default());
    let gauges = GAUGES.map(|(name, help)| node.gauge(name, help).unwrap_or_default());
    let runtime = node.runtime();
    async move {
        let mut before = Stats::default();
        loop {
            let now = *replica.counters();
            for (counter, (_, _, read)) in counters.iter().zip(COUNTERS) {
                counter.add(read(&now) - read(&before));
            }
            before = now;
            let Ok(values) = measure(&replica) else { break };
            gauges.iter().zip(values).for_each(|(gauge, value)| gauge.set(value));
            or(runtime.sleep(UPKEEP_EVERY), replica.disk.closed()).await;
        }
        gauges.iter().for_each(|gauge| gauge.set(0));
    }
}

/// Returns the values of [`GAUGES`], in their order.
fn measure(replica: &Replica) -> Result<[u64; GAUGES.len()], Failure> {
    let (documents, tombstones) = replica.documents.held();
    let failed = members::failed(&replica.node()?);
    let [voters, missing, pending] = replica.standing.replicas(|replicas| {
        let roster = replicas.roster();
        let failed = failed.iter().filter(|id| roster.lists(**id)).count();
        [roster.size(), replicas.missing().len() + failed, replicas.pending_hand_overs().len()]
            .map(|count| count as u64)
    })?;
    let age = replica.tombstone_age().as_secs();
    let overdue = replica.purge_overdue().as_secs();
    Ok([documents as u64, tombstones as u64, voters, missing, pending, age, overdue])
}

impl Replica {
    /// Returns the age of the oldest tombstone, or zero if there is none.
    pub(crate) fn tombstone_age(&self) -> Duration {
        let oldest = |name: &String| {
            self.documents.index(name, |index| Some(index.tombstones_after(None).next()?.0.stamp))
        };
        let Some(stamp) = self.documents.keyspaces().iter().filter_map(oldest).min() else {
            return Duration::ZERO;
        };
        let now = self.runtime().now().wall;
        Duration::from_nanos(now.as_nanos().saturating_sub(stamp.wall().as_nanos()))
    }

    /// Returns how long the purge of the oldest tombstone is overdue, or zero. A healthy store
    /// purges a tombstone within `purge_after` plus one `purge_interval`.
    pub(crate) fn purge_overdue(&self) -> Duration {
        let due = self.config.purge_after.saturating_add(self.config.purge_interval);
        self.tombstone_age().saturating_sub(due)
    }
}
