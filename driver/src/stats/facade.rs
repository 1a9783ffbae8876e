//! [`Facade`]: exports [`Stats`] to the recorder that a program has installed for the crate
//! `metrics`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use chinwag_core::id::NodeId;
use metrics::{Histogram, Label, Unit, counter, gauge, histogram};

use crate::base::streak::yield_now;
use crate::stats::counters::{MethodStats, Role, Stats};
use crate::stats::extension::LabelledMetric;
use crate::stats::metric::{Metric, MetricKind, MetricUnit, Source};

/// The most durations that one call of the facade records. Most recorders take them one by one, in
/// some tens of nanoseconds each.
const BATCH_MAX: u64 = 2_048;

/// An exporter of a node's statistics to the recorder of the crate `metrics`, under the names of
/// [`Metric`].
///
/// Counters are incremented by their rise since the last export. `Counter::absolute` keeps the
/// maximum, so it would freeze after a restart of the node within the process. Each duration is
/// recorded as the upper bound of its bucket, which is at most an eighth too long.
#[derive(Debug)]
pub(crate) struct Facade {
    /// The label `node_id`, which distinguishes the nodes of one process.
    node: Label,
    /// The names of the metrics whose description was already sent to the recorder.
    described: BTreeSet<&'static str>,
    /// The value of each counter at the last export, by name and labels.
    counted: BTreeMap<(&'static str, Vec<Label>), u64>,
    /// The gauges of the last export. A recorder cannot remove a gauge, so one that is missing from
    /// the next export is set to NaN.
    gauges: BTreeSet<(&'static str, Vec<Label>)>,
    /// The count of each latency bucket at the last export, by role, service and method.
    recorded: BTreeMap<(Role, &'static str, &'static str), BTreeMap<Duration, u64>>,
    /// The durations of the last export that the recorder does not have yet.
    unrecorded: VecDeque<Samples>,
}

/// A number of equal durations for one histogram.
#[derive(Debug)]
struct Samples {
    histogram: Histogram,
    took: Duration,
    count: u64,
}

impl Facade {
    pub(crate) fn new(node: NodeId) -> Self {
        // The label is not called `node`, which Kubernetes setups use for the host.
        let node = Label::new("node_id", node.to_string());
        Self {
            node,
            described: BTreeSet::new(),
            counted: BTreeMap::new(),
            gauges: BTreeSet::new(),
            recorded: BTreeMap::new(),
            unrecorded: VecDeque::new(),
        }
    }

    /// Exports all metrics of `stats`: the built-in ones, and those that the program has added with
    /// `Node::counter`, `Node::gauge` or their labelled forms. The two sets never share a name.
    ///
    /// It records only one batch of the durations. [`Facade::finish`] records the rest.
    pub(crate) fn record(&mut self, stats: &Stats) {
        // `set` refills `self.gauges` with the gauges of this export.
        let earlier_gauges = std::mem::take(&mut self.gauges);

        for LabelledMetric { metric, labels } in &stats.labelled {
            self.describe(metric.name, metric.kind, MetricUnit::Count, metric.help);
            let labels = labels.iter().map(|(&name, value)| Label::new(name, value.clone()));
            let labels = [self.node.clone()].into_iter().chain(labels).collect();
            self.set((metric.name, metric.kind), metric.value, labels);
        }
        for metric in &stats.extensions {
            self.describe(metric.name, metric.kind, MetricUnit::Count, metric.help);
            self.set((metric.name, metric.kind), metric.value, vec![self.node.clone()]);
        }
        for metric in Metric::ALL {
            self.describe(metric.name, metric.kind, metric.unit, metric.help);
            self.record_built_in(metric, stats);
        }

        // A recorder cannot remove a gauge, so those that no longer exist are set to NaN.
        for (name, labels) in earlier_gauges.difference(&self.gauges) {
            gauge!(*name, labels.clone()).set(f64::NAN);
        }
        self.record_batch();
    }

    /// Records the remaining durations of the last export, and yields before each batch.
    pub(crate) async fn finish(&mut self) {
        while !self.unrecorded.is_empty() {
            yield_now().await;
            self.record_batch();
        }
    }

    /// Passes up to [`BATCH_MAX`] durations to the recorder.
    fn record_batch(&mut self) {
        let mut room = BATCH_MAX;
        while room > 0
            && let Some(samples) = self.unrecorded.front_mut()
        {
            let count = samples.count.min(room);
            let times = usize::try_from(count).expect("a batch is small");
            samples.histogram.record_many(samples.took.as_secs_f64(), times);

            room -= count;
            samples.count -= count;
            if samples.count == 0 {
                self.unrecorded.pop_front();
            }
        }
    }

    /// Exports each series of the built-in `metric`.
    fn record_built_in(&mut self, metric: &Metric, stats: &Stats) {
        let named = (metric.name, metric.kind);

        match metric.source {
            Source::Node(read) => self.set(named, read(stats), vec![self.node.clone()]),
            Source::Method(read) => {
                for method in &stats.methods {
                    self.set(named, read(method), self.labels(method));
                }
            }
            Source::Errors => {
                for method in &stats.methods {
                    for (code, count) in &method.errors {
                        let mut labels = self.labels(method);
                        labels.push(Label::new("code", code.to_string()));
                        self.set(named, *count, labels);
                    }
                }
            }
            Source::Conditions => {
                for condition in &stats.conditions {
                    let name = Label::new("condition", condition.name.clone());
                    self.set(named, condition.is_ready().into(), vec![self.node.clone(), name]);
                }
            }
            Source::Needs => {
                for need in &stats.needs {
                    let name = Label::new("condition", need.condition.clone());
                    self.set(named, need.is_refusing.into(), vec![self.node.clone(), name]);
                }
            }
            Source::Durations => {
                for method in &stats.methods {
                    self.queue_durations(metric, method);
                }
            }
        }
    }

    /// Queues the call durations of `method` that are new since the last export.
    fn queue_durations(&mut self, metric: &Metric, method: &MethodStats) {
        let histogram = histogram!(metric.name, self.labels(method));
        let key = (method.role, method.service, method.method);
        let recorded = self.recorded.entry(key).or_default();
        for (took, count) in method.latency.buckets() {
            let new = rise(recorded.entry(took).or_default(), count);
            if new > 0 {
                self.unrecorded.push_back(Samples {
                    histogram: histogram.clone(),
                    took,
                    count: new,
                });
            }
        }
    }

    fn set(&mut self, (name, kind): (&'static str, MetricKind), value: u64, labels: Vec<Label>) {
        if kind == MetricKind::Counter {
            let new = rise(self.counted.entry((name, labels.clone())).or_default(), value);
            counter!(name, labels).increment(new);
        } else {
            self.gauges.insert((name, labels.clone()));
            // Gauges are far below 2^52, which a float holds exactly.
            gauge!(name, labels).set(value as f64);
        }
    }

    /// Sends a metric's unit and help text to the recorder, unless that was done before.
    fn describe(
        &mut self,
        name: &'static str,
        kind: MetricKind,
        unit: MetricUnit,
        help: &'static str,
    ) {
        if !self.described.insert(name) {
            return;
        }

        let unit = match unit {
            MetricUnit::Count => Unit::Count,
            MetricUnit::Bytes => Unit::Bytes,
            MetricUnit::Seconds => Unit::Seconds,
        };
        match kind {
            MetricKind::Counter => metrics::describe_counter!(name, unit, help),
            MetricKind::Gauge => metrics::describe_gauge!(name, unit, help),
            MetricKind::Histogram => metrics::describe_histogram!(name, unit, help),
        }
    }

    fn labels(&self, method: &MethodStats) -> Vec<Label> {
        vec![
            self.node.clone(),
            Label::from_static_parts("role", method.role.name()),
            Label::from_static_parts("service", method.service),
            Label::from_static_parts("method", method.method),
        ]
    }
}

/// Returns the increase from `known` to `count`, and stores `count` in `known`. A lower `count`
/// means that the counter restarted at zero, so all of it is returned.
fn rise(known: &mut u64, count: u64) -> u64 {
    count.checked_sub(std::mem::replace(known, count)).unwrap_or(count)
}

#[cfg(test)]
mod tests;
