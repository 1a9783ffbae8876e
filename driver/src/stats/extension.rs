//! [`Counter`] and [`Gauge`]: metrics that extensions and programs add to those of a node.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};

use crate::base::debug_as_display;
use crate::base::sync::lock;
use crate::stats::metric::{Metric, MetricKind};

/// A metric that only rises; see [`Node::counter`](crate::Node::counter). Clones share the value. A
/// default counter is not registered with any node.
#[derive(Clone, Debug, Default)]
pub struct Counter(Arc<AtomicU64>);

impl Counter {
    /// Raises the counter by `count`.
    pub fn add(&self, count: u64) {
        self.0.fetch_add(count, Ordering::Relaxed);
    }

    /// Returns the count.
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// A metric that can rise and fall; see [`Node::gauge`](crate::Node::gauge). Clones share the
/// value. A default gauge is not registered with any node.
#[derive(Clone, Debug, Default)]
pub struct Gauge(Arc<AtomicU64>);

impl Gauge {
    /// Replaces the value.
    pub fn set(&self, value: u64) {
        self.0.store(value, Ordering::Relaxed);
    }

    /// Returns the value.
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// The reading of a [`Counter`] or a [`Gauge`] in [`Stats`](crate::monitoring::Stats).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ExtensionMetric {
    /// The name that queries use.
    pub name: &'static str,
    /// A one-sentence description, exported as the metric's help text.
    pub help: &'static str,
    /// Whether the metric is a counter or a gauge.
    pub kind: MetricKind,
    /// The value when the statistics were read.
    pub value: u64,
}

/// The reading of one series of a metric with labels; see
/// [`Node::labelled_gauge`](crate::Node::labelled_gauge).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LabelledMetric {
    /// The name, the kind and the value.
    pub metric: ExtensionMetric,
    /// The values of the labels, by their names.
    pub labels: BTreeMap<&'static str, String>,
}

/// The reason why a metric could not be added to a node.
#[derive(Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum MetricError {
    /// The name of the metric or of a label breaks Prometheus's naming rules.
    #[error(
        "{0:?} is no name for this metric: use a-z, 0-9 and `_`, begin with a letter, and end a \
         counter, but no gauge, with `_total`"
    )]
    BadName(&'static str),
    /// The name collides with a built-in metric, or with another added one. A counter `jobs_total`
    /// also reserves `jobs` and `jobs_created`.
    #[error("the metric {0:?} collides with one that the node has: choose another name")]
    Taken(&'static str),
}

debug_as_display!(MetricError);

/// The counters and gauges that were added to one node, keyed by name without `_total`.
#[derive(Debug, Default)]
pub(crate) struct ExtensionMetrics(Mutex<BTreeMap<&'static str, Added>>);

#[derive(Debug)]
struct Added {
    metric: ExtensionMetric,
    /// The value of a metric without labels. It is kept for as long as the node exists.
    plain: Option<Arc<AtomicU64>>,
    /// The values of a metric with labels, one for each set of labels. A value is no longer
    /// reported once the last `Counter` or `Gauge` that refers to it is dropped.
    series: BTreeMap<BTreeMap<&'static str, String>, Weak<AtomicU64>>,
}

impl ExtensionMetrics {
    pub(crate) fn counter(
        &self,
        name: &'static str,
        help: &'static str,
        labels: &[(&'static str, &str)],
    ) -> Result<Counter, MetricError> {
        self.add(ExtensionMetric { name, help, kind: MetricKind::Counter, value: 0 }, labels)
            .map(Counter)
    }

    pub(crate) fn gauge(
        &self,
        name: &'static str,
        help: &'static str,
        labels: &[(&'static str, &str)],
    ) -> Result<Gauge, MetricError> {
        self.add(ExtensionMetric { name, help, kind: MetricKind::Gauge, value: 0 }, labels)
            .map(Gauge)
    }

    /// Returns the value of `metric` with these `labels`, and registers it if it is new. Callers
    /// that ask for the same name and labels share one value.
    fn add(
        &self,
        metric: ExtensionMetric,
        labels: &[(&'static str, &str)],
    ) -> Result<Arc<AtomicU64>, MetricError> {
        let name = metric.name;
        check_names(&metric, labels)?;

        let mut all = lock(&self.0);
        let collides = |Added { metric: other, .. }: &Added| {
            other.name != name && share_a_name(other.name, name)
        };
        if all.values().any(collides) {
            return Err(MetricError::Taken(name));
        }

        let plain = labels.is_empty().then(Arc::default);
        let series = BTreeMap::new();
        let known = all.entry(family(name)).or_insert(Added { metric, plain, series });

        // A family either always has labels or never.
        if known.plain.is_some() != labels.is_empty() {
            return Err(MetricError::Taken(name));
        }
        if let Some(value) = &known.plain {
            return Ok(value.clone());
        }

        // Forget the series whose handles are all dropped, so that the map does not grow for ever.
        known.series.retain(|_, value| value.strong_count() > 0);
        let labels = labels.iter().map(|&(label, value)| (label, value.to_owned())).collect();
        let series = known.series.entry(labels).or_default();
        let value = series.upgrade().unwrap_or_default();
        *series = Arc::downgrade(&value);
        Ok(value)
    }

    pub(crate) fn read(&self) -> Vec<ExtensionMetric> {
        lock(&self.0)
            .values()
            .filter_map(|added| Some(added.reading(added.plain.as_ref()?)))
            .collect()
    }

    pub(crate) fn read_labelled(&self) -> Vec<LabelledMetric> {
        let mut all = Vec::new();
        for added in lock(&self.0).values() {
            all.extend(added.series.iter().filter_map(|(labels, value)| {
                let metric = added.reading(&*value.upgrade()?);
                Some(LabelledMetric { metric, labels: labels.clone() })
            }));
        }
        all
    }
}

impl Added {
    fn reading(&self, value: &AtomicU64) -> ExtensionMetric {
        ExtensionMetric { value: value.load(Ordering::Relaxed), ..self.metric }
    }
}

/// Fails if the name of `metric` or of a label breaks Prometheus's rules, or if the metric would
/// collide with a built-in one.
fn check_names(
    metric: &ExtensionMetric,
    labels: &[(&'static str, &str)],
) -> Result<(), MetricError> {
    if let Some((label, _)) = labels.iter().find(|(label, _)| !is_valid_name(label)) {
        return Err(MetricError::BadName(label));
    }

    let name = metric.name;
    let is_counter = metric.kind == MetricKind::Counter;
    if !is_valid_name(name) || name.ends_with("_total") != is_counter {
        return Err(MetricError::BadName(name));
    }

    let collides = |built_in: &Metric| match built_in.kind {
        // A histogram's series add suffixes, such as `_sum`, to its name.
        MetricKind::Histogram => name.starts_with(built_in.name),
        _ => share_a_name(built_in.name, name),
    };
    if Metric::ALL.iter().any(collides) {
        return Err(MetricError::Taken(name));
    }
    Ok(())
}

/// Returns whether two counters or gauges would claim the same name on an OpenMetrics page.
fn share_a_name(one: &str, other: &str) -> bool {
    reserves(one, family(other)) || reserves(other, family(one))
}

/// Returns whether `metric` reserves `name`. A gauge reserves its own name. A counter reserves the
/// name of its family, also with `_total` or `_created`.
fn reserves(metric: &str, name: &str) -> bool {
    match metric.strip_suffix("_total") {
        Some(family) => matches!(name.strip_prefix(family), Some("" | "_total" | "_created")),
        None => metric == name,
    }
}

fn is_valid_name(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_lowercase())
        && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'))
}

/// Returns the OpenMetrics family name of a metric: `name` without the suffix `_total`.
pub(super) fn family(name: &str) -> &str {
    name.strip_suffix("_total").unwrap_or(name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stats::counters::Stats;

    #[test]
    fn added_metrics_are_shared_by_name_and_written() {
        let metrics = ExtensionMetrics::default();
        for count in [2, 3] {
            metrics.counter("jobs_total", "Jobs \"done\".\n", &[]).expect("a good name").add(count);
        }
        metrics.gauge("queue", "Jobs that wait.", &[]).expect("a good name").set(7);
        let stats = Stats { extensions: metrics.read(), ..Stats::default() };
        assert_eq!((stats.extension("jobs_total"), stats.extension("jobs")), (Some(5), None));
        let mut page = String::new();
        stats.to_openmetrics(&mut page);
        let end = "# TYPE jobs counter\n# HELP jobs Jobs \\\"done\\\".\\n\njobs_total 5\n\
                   # TYPE queue gauge\n# HELP queue Jobs that wait.\nqueue 7\n";
        assert!(page.ends_with(end), "{page}");
    }

    #[test]
    fn a_series_with_labels_is_written_until_its_handles_are_dropped() {
        let metrics = ExtensionMetrics::default();
        let add = |name| metrics.gauge("queue", "Jobs.", &[("name", name), ("dc", "eu")]);
        let [first, second] = ["a", "b\""].map(|name| add(name).expect("good names"));
        add("a").expect("the same series").set(7);
        add("dropped").expect("good names").set(1);
        let mut page = String::new();
        Stats { labelled: metrics.read_labelled(), ..Stats::default() }.to_openmetrics(&mut page);
        let end = "# HELP queue Jobs.\nqueue{dc=\"eu\",name=\"a\"} 7\n\
                   queue{dc=\"eu\",name=\"b\\\"\"} 0\n";
        assert!(page.ends_with(end), "{page}");
        drop((first, second));
        assert_eq!((metrics.read(), metrics.read_labelled()), (vec![], vec![]));

        assert_eq!(metrics.gauge("queue", "", &[]).err(), Some(MetricError::Taken("queue")));
        assert_eq!(metrics.gauge("a", "", &[("b c", "")]).err(), Some(MetricError::BadName("b c")));
    }

    #[test]
    fn names_that_would_spoil_the_page_are_refused() {
        let metrics = ExtensionMetrics::default();
        metrics.counter("jobs_total", "", &[]).expect("a good name");
        for name in ["", "_total", "jobs", "1_total", "a b_total", "Jobs_total"] {
            assert_eq!(metrics.counter(name, "", &[]).err(), Some(MetricError::BadName(name)));
        }
        assert_eq!(metrics.gauge("a_total", "", &[]).err(), Some(MetricError::BadName("a_total")));
        for name in ["jobs", "chinwag_members", "chinwag_method_duration_seconds_sum"] {
            assert_eq!(metrics.gauge(name, "", &[]).err(), Some(MetricError::Taken(name)));
        }
    }

    /// OpenMetrics reserves `_total` and `_created` after the name of a counter's family.
    #[test]
    fn a_name_that_a_counter_reserves_is_refused_in_either_order() {
        let add = |metrics: &ExtensionMetrics, name: &'static str| match name.ends_with("_total") {
            true => metrics.counter(name, "", &[]).map(drop),
            false => metrics.gauge(name, "", &[("queue", "a")]).map(drop),
        };
        for other in ["jobs_created", "jobs_created_total", "jobs_total_total"] {
            for [first, second] in [["jobs_total", other], [other, "jobs_total"]] {
                let metrics = ExtensionMetrics::default();
                add(&metrics, first).expect("a good name");
                assert_eq!(add(&metrics, second), Err(MetricError::Taken(second)));
            }
        }

        let metrics = ExtensionMetrics::default();
        let name = "chinwag_probes_created";
        assert_eq!(add(&metrics, name), Err(MetricError::Taken(name)));
        for name in ["jobs", "jobs_created", "jobs_count", "chinwag_members_created"] {
            add(&metrics, name).expect("a gauge reserves no other name");
        }
    }
}
