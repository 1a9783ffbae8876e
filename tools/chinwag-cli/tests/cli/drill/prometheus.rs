//! Runs scraped metrics through the alert rules of `deploy/monitoring`, with `promtool`.

use std::collections::{BTreeMap, BTreeSet};
use std::{env, fs};

use serde_json::json;
use tokio::process::Command;

use crate::cluster::{ended, texts};

const RULES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/monitoring/alerts.yml");

/// The time between two samples, in seconds.
const STEP: usize = 30;

/// The value of each series at one moment.
#[derive(Clone, Default)]
pub(super) struct Scrape(BTreeMap<String, String>);

impl Scrape {
    /// Adds the series `up`, by which Prometheus records whether node `id` has answered.
    pub(super) fn set_up(&mut self, id: usize, is_up: bool) {
        self.0
            .insert(format!("up{{job=\"queue\",instance=\"{id}\"}}"), u8::from(is_up).to_string());
    }

    /// Adds those metrics on the page of node `id` that the rules name.
    pub(super) fn add(&mut self, id: usize, page: &str) {
        let rules = fs::read_to_string(RULES).expect("it is in the repository");
        for line in page.lines().filter(|line| line.starts_with("chinwag_")) {
            let (series, value) = line.rsplit_once(' ').expect("a sample");
            let (name, labels) = series.split_once('{').unwrap_or((series, "}"));
            if rules.contains(name) {
                let series = format!("{name}{{job=\"queue\",instance=\"{id}\",{labels}");
                self.0.insert(series, value.to_owned());
            }
        }
    }
}

/// Fails if the rules or the dashboard use a metric that `page` does not have.
pub(super) fn assert_has_all_metrics(page: &str) {
    for file in ["alerts.yml", "alerts.test.yml", "dashboard.json"] {
        let text = fs::read_to_string(RULES.replace("alerts.yml", file)).expect("it exists");
        let words = text.split(|char: char| !char.is_ascii_alphanumeric() && char != '_');
        for name in words.filter(|word| word.starts_with("chinwag_")) {
            let family = name.trim_end_matches("_total").trim_end_matches("_bucket");
            assert!(page.contains(&format!("# TYPE {family} ")), "{file} uses {name}");
        }
    }
}

pub(super) fn promtool() -> Command {
    Command::new(env::var_os("PROMTOOL").unwrap_or_else(|| "promtool".into()))
}

/// Evaluates the alert rules on `history`, in which each scrape lasts the given seconds. Fails
/// unless exactly the `expected` alerts fire at some time. An alert is written as its name without
/// the prefix `Chinwag`, followed by its part or condition, if any.
pub(super) async fn check(history: &[(Scrape, usize)], expected: &[&str]) -> Result<(), String> {
    let all: BTreeSet<_> = history.iter().flat_map(|(scrape, _)| scrape.0.keys()).collect();
    let input = all.into_iter().map(|series| {
        let values = history.iter().flat_map(|(scrape, seconds)| {
            vec![scrape.0.get(series).map_or("stale", String::as_str); seconds / STEP]
        });
        json!({ "series": series, "values": Vec::from_iter(values).join(" ") })
    });
    let expected = expected.iter().map(|alert| {
        let (name, about) = alert.split_once(' ').unwrap_or((alert, ""));
        let about = if about.is_empty() { String::new() } else { format!(",about={about:?}") };
        json!({ "labels": format!("{{alertname=\"Chinwag{name}\"{about}}}"), "value": 1 })
    });
    // Two alerts are left out, because they rightly fire when the host of this test is busy.
    let fired = r#"group by (alertname, about) (label_join(max_over_time(
        ALERTS{alertstate="firing", alertname!~"Chinwag(AwarenessHigh|Flapping)"}[1d]
    ), "about", "", "part", "condition"))"#;
    let end: usize = history.iter().map(|(_, seconds)| seconds).sum();
    // Evaluations are slow, and an hour without a change needs few.
    let evaluation_step = if history.len() == 1 && end > 3_600 { 300 } else { STEP };
    let test = json!({
        "rule_files": [RULES],
        "evaluation_interval": format!("{evaluation_step}s"),
        "tests": [{
            "interval": format!("{STEP}s"),
            "input_series": Vec::from_iter(input),
            "promql_expr_test": [{
                "expr": fired,
                "eval_time": format!("{end}s"),
                "exp_samples": Vec::from_iter(expected),
            }],
        }],
    });
    let file = tempfile::NamedTempFile::new().expect("a file");
    fs::write(&file, test.to_string()).expect("written"); // JSON is YAML
    let mut command = promtool();
    command.args(["test", "rules"]).arg(file.path());
    let output = ended(command).await;
    let (out, err) = texts(&output);
    output.status.success().then_some(()).ok_or(out + &err)
}
