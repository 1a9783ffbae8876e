use std::collections::BTreeSet;

use super::*;

#[test]
fn names_are_unique_and_end_as_prometheus_wants_them() {
    let names: BTreeSet<_> = Metric::ALL.iter().map(|metric| metric.name).collect();
    assert_eq!(names.len(), Metric::ALL.len());
    for metric in Metric::ALL {
        let Metric { name, help, kind, unit, .. } = metric;
        assert!(name.starts_with("chinwag_") && help.ends_with('.'), "{name}: {help}");
        assert!(name.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_'), "{name}");
        assert_eq!(name.ends_with("_total"), *kind == MetricKind::Counter, "{name}");
        let family = name.trim_end_matches("_total");
        assert_eq!(family.ends_with("_bytes"), *unit == MetricUnit::Bytes, "{name}");
        assert_eq!(family.ends_with("_seconds"), *unit == MetricUnit::Seconds, "{name}");
    }
}

/// Whoever adds a counter adds its metric.
#[cfg(feature = "serde")]
#[test]
fn every_number_of_the_statistics_is_a_metric() {
    fn numbers(value: &serde_json::Value) -> usize {
        match value {
            serde_json::Value::Number(_) => 1,
            serde_json::Value::Object(fields) => fields.values().map(numbers).sum(),
            _ => 0,
        }
    }
    let stats = Stats::default();
    let of_node = |metric: &&Metric| metric.total(&stats).is_some();
    let written = serde_json::to_value(&stats).expect("JSON");
    let of_health = [Metric::READY, Metric::CUT_OFF, Metric::EVICTED].len();
    assert_eq!(Metric::ALL.iter().filter(of_node).count(), numbers(&written) + of_health);
}
