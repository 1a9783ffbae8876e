//! How a node reports to the crate `metrics`.

use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::node::handle::Node;
use crate::stats::facade::Facade;

const INTERVAL_MIN: Duration = Duration::from_millis(100);

impl Node {
    /// Hands the [statistics](Node::stats) of the node to the program's recorder of the crate
    /// `metrics`, now and once in `every` (at least 100 ms) until the node ends. The names are
    /// those of [`Metric`](crate::Metric), with the label `node_id`. Call it when the recorder is
    /// installed; a second call does nothing.
    ///
    /// `metrics-exporter-prometheus` writes durations as a summary, unless it is given
    /// [`Metric::duration_buckets`](crate::Metric::duration_buckets) by `set_buckets_for_metric`.
    pub fn record_metrics(&self, every: Duration) {
        if self.shared().links.counters.recorders.fetch_add(1, Ordering::Relaxed) > 0 {
            return;
        }
        let every = every.max(INTERVAL_MIN);
        let (node, mut facade) = (self.downgrade(), Facade::new(self.id()));
        facade.record(&self.stats());
        self.spawn(async move {
            while let Some(sleep) = node.upgrade().map(|node| node.sleep(every)) {
                sleep.await;
                let Some(node) = node.upgrade() else { return };
                facade.record(&node.stats());
            }
        });
    }
}
