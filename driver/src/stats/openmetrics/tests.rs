use chinwag_core::rpc::Code;

use super::*;
use crate::health::condition::{ConditionState, ConditionStatus, NeedStatus};
use crate::stats::latency::Histogram;

fn stats() -> Stats {
    let histogram = Histogram::new();
    for micros in [1, 16, 17, 1_000, 1_000_000, 100_000_000] {
        histogram.record(Duration::from_micros(micros));
    }
    let method = MethodStats {
        role: Role::Inbound,
        service: "a \"shop\"\\",
        method: "buy",
        calls: 7,
        in_flight: 1,
        one_ways: 0,
        errors: vec![(Code::AppError, 2), (Code::Overloaded, 3)],
        bytes_in: 10,
        bytes_out: 20,
        latency: histogram.read(),
    };
    let name = "store".into();
    let state = ConditionState::Ready;
    let reason = String::new();
    let conditions = vec![ConditionStatus { name, state, reason }];
    let needs = vec![NeedStatus { condition: "store".into(), is_refusing: true }];
    Stats { connections: 5, conditions, needs, methods: vec![method], ..Stats::default() }
}

#[test]
fn the_text_has_every_metric_with_its_labels() {
    let mut text = String::from("# TYPE own gauge\nown 1\n");
    stats().to_openmetrics(&mut text);
    let labels = r#"role="inbound",service="a \"shop\"\\",method="buy""#;
    for line in [
        "# TYPE own gauge",
        "# TYPE chinwag_connections gauge",
        "# HELP chinwag_connections Connections, either way.",
        "chinwag_connections 5",
        "# TYPE chinwag_probes counter",
        "chinwag_probes_total 0",
        "chinwag_ready 1",
        &format!("chinwag_method_duration_seconds_count{{{labels}}} 6"),
        &format!("chinwag_method_duration_seconds_sum{{{labels}}} 101.001034"),
        "# UNIT chinwag_method_in_bytes bytes",
        &format!("chinwag_method_in_bytes_total{{{labels}}} 10"),
        &format!("chinwag_method_errors_total{{{labels},code=\"Overloaded\"}} 3"),
    ] {
        assert!(text.lines().any(|other| other == line), "no {line:?} in {text}");
    }
    for metric in Metric::ALL {
        assert!(text.contains(&format!("\n{}", metric.name)), "{}", metric.name);
    }
}

#[test]
fn buckets_count_all_that_is_shorter_and_are_always_the_same() {
    let mut text = String::new();
    stats().to_openmetrics(&mut text);
    let buckets: Vec<(&str, u64)> = text
        .lines()
        .filter(|line| line.starts_with("chinwag_method_duration_seconds_bucket"))
        .map(|line| {
            let (labels, count) = line.rsplit_once(' ').expect("a value");
            let end = labels.split(",le=\"").nth(1).expect("an end").trim_end_matches("\"}");
            (end, count.parse().expect("a count"))
        })
        .collect();
    assert_eq!(buckets.len(), 24);
    // The buckets are cumulative. The duration of 100 s is above the last finite bound.
    for (end, count) in [
        ("0.000016384", 2),
        ("0.000032768", 3),
        ("0.001048576", 4),
        ("1.073741824", 5),
        ("68.719476736", 5),
        ("+Inf", 6),
    ] {
        assert!(buckets.contains(&(end, count)), "{end}: {buckets:?}");
    }
    assert!(buckets.is_sorted_by_key(|(_, count)| count));
}
