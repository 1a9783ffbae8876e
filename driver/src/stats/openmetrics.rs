//! Renders [`Stats`] as OpenMetrics 1.0 text for Prometheus, without a dependency.

use std::fmt::{self, Write};
use std::time::Duration;

use crate::stats::counters::{MethodStats, Role, Stats};
use crate::stats::extension::{ExtensionMetric, LabelledMetric, family};
use crate::stats::latency::Latency;
use crate::stats::metric::{Metric, MetricKind, MetricUnit, Source};

/// The line that ends an OpenMetrics page. A program writes its own metrics before it.
pub const OPENMETRICS_END: &str = "# EOF\n";

/// The `Content-Type` of an HTTP response that holds OpenMetrics text.
pub const OPENMETRICS_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// The upper bounds of the exported histogram buckets (16 µs to 69 s), as base-2 logarithms of
/// nanoseconds. Each is also a bucket bound of [`Latency`], so the counts are exact. They never
/// change, as Prometheus requires.
const BUCKETS_LOG2: std::ops::RangeInclusive<u32> = 14..=36;

impl Metric {
    /// Returns the upper bounds of the buckets of the methods' durations, in seconds. An exporter
    /// of the crate `metrics` needs them to write a histogram and not a summary.
    pub fn duration_buckets() -> Vec<f64> {
        BUCKETS_LOG2.map(|log2| Duration::from_nanos(1 << log2).as_secs_f64()).collect()
    }
}

impl Stats {
    /// Appends all [metrics](Metric) to `out`, in the OpenMetrics 1.0 format. Append
    /// [`OPENMETRICS_END`] to complete the page.
    ///
    /// ```
    /// # async fn example(node: chinwag::Node) {
    /// let mut page = String::new();
    /// node.stats().to_openmetrics(&mut page);
    /// page.push_str(chinwag::monitoring::OPENMETRICS_END);
    /// # }
    /// ```
    pub fn to_openmetrics(&self, out: &mut String) {
        for metric in Metric::ALL {
            metric.write(self, out).expect("writing to a string does not fail");
        }
        self.write_added(out).expect("writing to a string does not fail");
    }

    fn write_added(&self, out: &mut String) -> fmt::Result {
        for metric in &self.extensions {
            metric.describe(out)?;
            writeln!(out, "{} {}", metric.name, metric.value)?;
        }
        for family in self.labelled.chunk_by(|one, next| one.metric.name == next.metric.name) {
            family[0].metric.describe(out)?;
            for LabelledMetric { metric, labels } in family {
                let labels =
                    labels.iter().map(|(name, value)| format!("{name}=\"{}\"", Escaped(value)));
                let labels = Vec::from_iter(labels).join(",");
                writeln!(out, "{}{{{labels}}} {}", metric.name, metric.value)?;
            }
        }
        Ok(())
    }
}

impl ExtensionMetric {
    fn describe(&self, out: &mut String) -> fmt::Result {
        let family = family(self.name);
        writeln!(out, "# TYPE {family} {}", self.kind.name())?;
        writeln!(out, "# HELP {family} {}", Escaped(self.help))
    }
}

impl MetricKind {
    const fn name(self) -> &'static str {
        match self {
            Self::Counter => "counter",
            Self::Gauge => "gauge",
            Self::Histogram => "histogram",
        }
    }
}

impl Metric {
    /// Writes this metric's metadata lines, and then one line for each of its series.
    fn write(&self, stats: &Stats, out: &mut String) -> fmt::Result {
        let family = family(self.name);
        writeln!(out, "# TYPE {family} {}", self.kind.name())?;
        match self.unit {
            MetricUnit::Count => {}
            MetricUnit::Bytes => writeln!(out, "# UNIT {family} bytes")?,
            MetricUnit::Seconds => writeln!(out, "# UNIT {family} seconds")?,
        }
        writeln!(out, "# HELP {family} {}", self.help)?;

        let name = self.name;
        match self.source {
            Source::Node(read) => writeln!(out, "{name} {}", read(stats))?,
            Source::Method(read) => {
                for method in &stats.methods {
                    writeln!(out, "{name}{{{}}} {}", Labels(method), read(method))?;
                }
            }
            Source::Errors => {
                for method in &stats.methods {
                    for (code, count) in &method.errors {
                        writeln!(out, "{name}{{{},code=\"{code}\"}} {count}", Labels(method))?;
                    }
                }
            }
            Source::Conditions => {
                for condition in &stats.conditions {
                    let label = Escaped(&condition.name);
                    let value = u8::from(condition.is_ready());
                    writeln!(out, "{name}{{condition=\"{label}\"}} {value}")?;
                }
            }
            Source::Needs => {
                for need in &stats.needs {
                    let label = Escaped(&need.condition);
                    let value = u8::from(need.is_refusing);
                    writeln!(out, "{name}{{condition=\"{label}\"}} {value}")?;
                }
            }
            Source::Durations => {
                for method in &stats.methods {
                    write_buckets(name, method, out)?;
                }
            }
        }
        Ok(())
    }
}

/// Writes the latency histogram of `method`: its cumulative buckets, its count and its sum.
fn write_buckets(name: &str, method: &MethodStats, out: &mut String) -> fmt::Result {
    let labels = Labels(method);
    for (end, count) in cumulative(&method.latency) {
        writeln!(out, "{name}_bucket{{{labels},le=\"{}\"}} {count}", end.as_secs_f64())?;
    }
    let count = method.latency.count();
    let sum = method.latency.sum().as_secs_f64();
    writeln!(out, "{name}_bucket{{{labels},le=\"+Inf\"}} {count}")?;
    writeln!(out, "{name}_count{{{labels}}} {count}")?;
    writeln!(out, "{name}_sum{{{labels}}} {sum}")
}

fn cumulative(latency: &Latency) -> impl Iterator<Item = (Duration, u64)> {
    let mut buckets = latency.buckets().peekable();
    let mut sum = 0;
    BUCKETS_LOG2.map(move |log2| {
        let end = Duration::from_nanos(1 << log2);
        while let Some((_, count)) = buckets.next_if(|(bucket_end, _)| *bucket_end <= end) {
            sum += count;
        }
        (end, sum)
    })
}

/// Formats the labels `role`, `service` and `method` of a per-method metric.
struct Labels<'a>(&'a MethodStats);

impl fmt::Display for Labels<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let MethodStats { role, service, method, .. } = self.0;
        let service = Escaped(service);
        let method = Escaped(method);
        write!(f, "role=\"{}\",service=\"{service}\",method=\"{method}\"", role.name())
    }
}

/// Formats user-chosen text for OpenMetrics, escaping backslashes, quotes and newlines.
struct Escaped<'a>(&'a str);

impl fmt::Display for Escaped<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.chars().try_for_each(|char| match char {
            '\\' => f.write_str("\\\\"),
            '"' => f.write_str("\\\""),
            '\n' => f.write_str("\\n"),
            char => f.write_char(char),
        })
    }
}

impl Role {
    /// Returns the value of the `role` label in metrics.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Outbound => "outbound",
            Self::Inbound => "inbound",
        }
    }
}

#[cfg(test)]
mod tests;
