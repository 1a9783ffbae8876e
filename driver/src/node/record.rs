//! Periodic export of a node's statistics to the crate `metrics`.

use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::node::handle::Node;
use crate::stats::facade::Facade;

const INTERVAL_MIN: Duration = Duration::from_millis(100);

/// # Exporting metrics
impl Node {
    /// Reports the node's [statistics](Node::stats) to the program's `metrics` recorder, now and
    /// then at intervals of `every` (at least 100 ms), until the node ends. The names are those of
    /// [`Metric`](crate::monitoring::Metric), with the label `node_id`. Call it after installing
    /// the recorder. A second call does nothing.
    ///
    /// The recorder must use version 0.25 of `metrics`. Each version has its own global recorder,
    /// so any other gets nothing. `cargo tree -i metrics` shows the versions in a program.
    ///
    /// `metrics-exporter-prometheus` writes durations as a summary, unless you pass
    /// [`Metric::duration_buckets`](crate::monitoring::Metric::duration_buckets) to its
    /// `set_buckets_for_metric`.
    pub fn record_metrics(&self, every: Duration) {
        if self.shared().links.counters.recorders.fetch_add(1, Ordering::Relaxed) > 0 {
            return;
        }
        let every = every.max(INTERVAL_MIN);
        let node = self.downgrade();
        let mut facade = Facade::new(self.id());
        facade.record(&self.stats());
        self.spawn(async move {
            facade.finish().await;
            while let Some(sleep) = node.upgrade().map(|node| node.sleep(every)) {
                sleep.await;
                let Some(stats) = node.upgrade().map(|node| node.stats()) else { return };
                facade.record(&stats);
                facade.finish().await;
            }
        });
    }
}
