//! Copies what a replica holds and has counted into the metrics of its node.

use std::sync::Arc;

use chinwag::Node;
use futures_lite::future::or;

use super::shared::UPKEEP_EVERY;
use crate::model::stats::Stats;
use crate::replica::Replica;

/// The name of a counter, its help, and its field.
type Counted = (&'static str, &'static str, fn(&Stats) -> u64);

const COUNTERS: [Counted; 8] = [
    ("chinwag_store_written_total", "Keys written through this node.", |it| it.written),
    ("chinwag_store_shed_total", "Documents left to exchanges by a full queue.", |it| it.shed),
    ("chinwag_store_repaired_total", "Stale copies that reads have found.", |it| it.repaired),
    ("chinwag_store_exchanges_total", "Exchanges that were finished.", |it| it.exchanges),
    ("chinwag_store_exchanges_failed_total", "Exchanges that failed.", |it| it.exchanges_failed),
    ("chinwag_store_purged_total", "Tombstones purged.", |it| it.purged),
    ("chinwag_store_refused_total", "Messages refused as invalid.", |it| it.refused),
    ("chinwag_store_storage_errors_total", "Failures of the storage.", |it| it.storage_errors),
];

const GAUGES: [(&str, &str); 4] = [
    ("chinwag_store_documents", "Keys with a document in this replica."),
    ("chinwag_store_tombstones", "Keys with a tombstone in this replica."),
    ("chinwag_store_voters", "Voters in the roster of this replica."),
    ("chinwag_store_voters_missing", "Voters that are not live."),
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
            let seats = replica.census(|it| (it.roster().voters().len(), it.missing().len()));
            let Ok((voters, missing)) = seats else { break };
            let (documents, tombstones) = replica.held();
            for (gauge, value) in gauges.iter().zip([documents, tombstones, voters, missing]) {
                gauge.set(value as u64);
            }
            or(runtime.sleep(UPKEEP_EVERY), replica.closed()).await;
        }
        gauges.iter().for_each(|gauge| gauge.set(0));
    }
}
