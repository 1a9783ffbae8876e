//! The dashboard and the alert rules of `deploy/monitoring/` use metrics that exist, and the JSON
//! and the rules load. Where `promtool` is installed (Debian's package `prometheus`), it checks the
//! rules and the queries, and the alerts fire when they should.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use chinwag::monitoring::{Metric, MetricKind};
use serde_json::Value;

use crate::examples::shards::Cache;

fn monitoring(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/monitoring").join(file)
}

fn read(file: &str) -> String {
    fs::read_to_string(monitoring(file)).expect("it is in the repository")
}

/// Returns the words of `text` that have the prefix of a metric name.
fn names(text: &str) -> BTreeSet<&str> {
    let words = text.split(|char: char| !char.is_ascii_alphanumeric() && char != '_');
    words.filter(|word| word.starts_with("chinwag_")).collect()
}

/// The queries of a dashboard's panels, with values in place of its variables.
fn queries(dashboard: &Value) -> Vec<String> {
    let panels = dashboard["panels"].as_array().expect("panels");
    let targets = panels.iter().filter_map(|panel| panel["targets"].as_array()).flatten();
    let queries = targets.map(|target| target["expr"].as_str().expect("a query"));
    queries.map(|query| query.replace("$__rate_interval", "5m").replace('$', "")).collect()
}

#[test]
fn every_name_that_is_used_exists() {
    // This node has no extensions. `tools/chinwag-cli/tests/cli/drill.rs` checks their metrics.
    let extensions = ["chinwag_leases_", "chinwag_raft_", "chinwag_store_"];
    let exists = |name: &str| {
        extensions.iter().any(|prefix| name.starts_with(prefix))
            || Metric::ALL.iter().any(|metric| match metric.kind {
                MetricKind::Histogram => name.strip_suffix("_bucket") == Some(metric.name),
                _ => name == metric.name,
            })
    };
    for file in ["dashboard.json", "alerts.yml", "alerts.test.yml"] {
        let text = read(file);
        let names = names(&text);
        assert!(names.len() >= 7, "{file} uses hardly any metric: {names:?}");
        for name in names {
            assert!(exists(name), "{file} uses {name}, which no node has");
        }
    }
}

#[test]
fn the_dashboard_loads_and_its_panels_lie_beside_each_other() {
    let dashboard: Value = serde_json::from_str(&read("dashboard.json")).expect("JSON");
    assert!(queries(&dashboard).len() >= 15);
    let panels = dashboard["panels"].as_array().expect("panels");
    let mut taken = BTreeSet::new();
    let mut ids = BTreeSet::new();
    for panel in panels {
        assert!(ids.insert(panel["id"].as_u64().expect("an id")), "two panels with one id");
        let [x, y, w, h] =
            ["x", "y", "w", "h"].map(|of| panel["gridPos"][of].as_u64().expect("a place"));
        assert!(x + w <= 24, "the grid has 24 columns");
        for place in (x..x + w).flat_map(|x| (y..y + h).map(move |y| (x, y))) {
            assert!(taken.insert(place), "{} lies on another panel", panel["title"]);
        }
    }
}

#[test]
fn prometheus_accepts_rules_and_queries() {
    let run = |args: &[&std::ffi::OsStr]| {
        let output = Command::new(promtool()).args(args).output().ok()?;
        let text =
            String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
        Some((output.status.success(), text.into_owned()))
    };
    let Some((_, version)) = run(&["--version".as_ref()]) else {
        crate::common::skipped("promtool is not installed (Debian: prometheus)");
        return;
    };
    for args in [["check", "rules", "alerts.yml"], ["test", "rules", "alerts.test.yml"]] {
        let file = monitoring(args[2]);
        let (is_good, said) =
            run(&[args[0].as_ref(), args[1].as_ref(), file.as_ref()]).expect("it is there");
        assert!(is_good, "{version}{said}");
    }
    // Each query is wrapped in a recording rule, so that `promtool` can check it.
    let dashboard: Value = serde_json::from_str(&read("dashboard.json")).expect("JSON");
    let rules: Vec<_> = queries(&dashboard)
        .into_iter()
        .map(
            |expr| serde_json::json!({ "record": "query", "expr": expr, "labels": { "of": expr } }),
        )
        .collect();
    let rules = serde_json::json!({ "groups": [{ "name": "dashboard", "rules": rules }] });
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("dashboard.yml");
    fs::write(&file, rules.to_string()).expect("written"); // JSON is YAML
    let (is_good, said) =
        run(&["check".as_ref(), "rules".as_ref(), file.as_ref()]).expect("it is there");
    assert!(is_good, "{said}");
}

#[test]
fn prometheus_accepts_the_metrics() {
    chinwag::sim::check(0..1, |world| async move {
        let boot = |node: chinwag::Node| async move { Cache::start(&node) };
        let (nodes, caches) = world.cluster_of(2, boot).await;
        caches.get(0).expect("it runs").keys().await.expect("both answer");
        let mut page = String::new();
        nodes[0].stats().to_openmetrics(&mut page);
        assert!(page.contains("chinwag_method_duration_seconds_sum{"));
        // Validate the page by importing it, because `promtool check metrics` cannot read
        // OpenMetrics.
        let stamped =
            |line: &str| format!("{line}{}\n", if line.starts_with('#') { "" } else { " 1" });
        let dir = tempfile::tempdir().expect("a directory");
        let file = dir.path().join("page");
        let page =
            page.lines().map(stamped).collect::<String>() + chinwag::monitoring::OPENMETRICS_END;
        fs::write(&file, page).expect("written");
        let mut import = Command::new(promtool());
        import.args(["tsdb", "create-blocks-from", "openmetrics"]).arg(file).arg(dir.path());
        match import.output() {
            Ok(output) => assert!(output.status.success(), "{output:?}"),
            Err(_) => eprintln!("skipped: promtool is not installed (Debian: prometheus)"),
        }
    });
}

fn promtool() -> std::ffi::OsString {
    std::env::var_os("PROMTOOL").unwrap_or_else(|| "promtool".into())
}
