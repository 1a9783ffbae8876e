//! Reproduces the experiment of the Lifeguard paper (arXiv 1707.00788 §V) at protocol level: the
//! effect of slow members on failure detectors.
//!
//! The cluster has 128 members, some of them slow. In *interval* runs they alternate between slow
//! and normal for two minutes, and every declared death of a healthy member is a false positive. In
//! *threshold* runs they are slow once, for longer than any suspicion lasts. The result is the time
//! until the first and the last healthy member declares them dead.
//!
//! The paper lists its durations, but we found no statement of which it combined, or how often. So
//! the grid here is our own, and only rankings and ratios are comparable.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Mutex;
use std::time::Duration;

use chinwag_core::membership::Config;
use chinwag_core::rng::Rng;
use serde_json::{Value, json};

use crate::base::choices::Seeded;
use crate::base::pool::{self, lock};
use crate::fault::{Fault, Plan};
use crate::protocol::{DeclaredDeath, Setup, World};
use crate::search::run::percentile;

/// The number of members, as in the paper.
pub const MEMBERS: usize = 128;
/// Seconds of warm-up before any member is slow. By then all nodes have joined, and the gossip
/// about the joins has ended.
const SETTLES_FOR: u64 = 30;
/// The length of an interval run, in which members alternate between slow and normal, in seconds.
const LASTS: u64 = 120;
/// The length of a threshold run in seconds, during all of which the members are slow. It exceeds
/// the longest suspicion.
const THRESHOLD: u64 = 80;

/// The way in which members are slow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Slowness {
    /// Timers run, but sending and receiving are blocked. This is the paper's model.
    IoBlock,
    /// The whole process stops, as in a long garbage collection or on a suspended host.
    FullPause,
}

/// The parameters to combine. Every combination is run with every configuration.
#[derive(Clone, Debug)]
pub struct Grid {
    /// The numbers of slow members to try.
    pub slow: Vec<usize>,
    /// The lengths of a slow period to try, in milliseconds.
    pub spans: Vec<u64>,
    /// The lengths of the gap between slow periods to try, in milliseconds.
    pub gaps: Vec<u64>,
    /// The number of seeds with which each combination runs.
    pub seeds: u64,
    /// The way in which members are slow.
    pub slowness: Slowness,
}

impl Grid {
    /// Returns the grid of the table in `benches/RESULTS.md`: 108 interval and 12 threshold runs.
    pub fn full(slowness: Slowness) -> Self {
        Self {
            slow: vec![1, 8, 16, 32],
            spans: vec![512, 8_192, 32_768],
            gaps: vec![4, 256, 4_096],
            seeds: 3,
            slowness,
        }
    }

    /// Returns a grid of one interval run and one threshold run, which takes only seconds.
    pub fn quick(slowness: Slowness) -> Self {
        Self { slow: vec![8], spans: vec![32_768], gaps: vec![4_096], seeds: 1, slowness }
    }

    fn cases(&self) -> Vec<Case> {
        let mut cases = Vec::new();
        let slowness = self.slowness;
        for &slow in &self.slow {
            for seed in 1..=self.seeds {
                cases.push(Case { slow, seed, turns: None, slowness });
                for &span in &self.spans {
                    for &gap in &self.gaps {
                        cases.push(Case { slow, seed, turns: Some((span, gap)), slowness });
                    }
                }
            }
        }
        cases
    }
}

/// The parameters of one run.
#[derive(Clone, Copy, Debug)]
struct Case {
    slow: usize,
    seed: u64,
    /// For an interval run, the milliseconds of each slow period and of the gap after it. `None`
    /// for a threshold run.
    turns: Option<(u64, u64)>,
    slowness: Slowness,
}

/// Returns the configurations to compare, with their names.
pub fn configurations() -> Vec<(&'static str, Config)> {
    let swim = paper().without_lifeguard();
    let probe = |config: Config| Config { awareness_max: 8, nacks: true, ..config };
    let suspicion = |config: Config| Config { suspicion_max_mult: 6, ..config };
    let buddy = |config: Config| Config { buddy: true, ..config };
    vec![
        ("SWIM", swim.clone()),
        ("Buddy", buddy(swim.clone())),
        ("LHA-Probe", probe(swim.clone())),
        ("LHA-Suspicion", suspicion(swim.clone())),
        ("Lifeguard", probe(suspicion(buddy(swim)))),
        ("chinwag", Config::lan()),
    ]
}

/// Returns the paper's settings, which were memberlist's defaults at the time.
fn paper() -> Config {
    let lan = Config { probes_as_published: true, ..Config::lan() };
    // The shortest suspicion is alpha × log10(n) probe intervals, with alpha = 5. The other delays
    // between a pause and a death are added to that.
    let shortest = lan.probe_interval.mul_f64(5.0 * 128_f64.log10());
    Config {
        pause_forgiven: shortest + lan.pause_forgiven.saturating_sub(lan.suspicion_min()),
        confirmations: 3,
        retransmit_mult: 4,
        // The paper's timeout is fixed.
        probe_timeout_min: lan.probe_timeout_max,
        ..lan
    }
}

/// The combined results of all runs of one configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Row {
    /// The number of interval runs.
    pub runs: u64,
    /// The declared deaths of healthy members, counted once for each member that declares one.
    pub false_positives: u64,
    /// The false positives that a healthy member declared.
    pub at_healthy: u64,
    /// The number of false positives, counting each `(member, epoch, incarnation)` only once.
    pub distinct: u64,
    /// The number of payloads sent in the interval runs.
    pub messages: u64,
    /// The total length of the payloads sent in the interval runs, in bytes.
    pub bytes: u64,
    /// For each slow member of a threshold run, the nanoseconds until the first healthy member
    /// declared it dead. In ascending order.
    pub first: Vec<u64>,
    /// For each slow member of a threshold run that all healthy members declared dead, the
    /// nanoseconds until the last of them did. In ascending order.
    pub last: Vec<u64>,
    /// The number of slow members in threshold runs that some healthy member never declared dead.
    pub missed: u64,
}

impl Row {
    fn add(&mut self, other: Self) {
        self.runs += other.runs;
        self.false_positives += other.false_positives;
        self.at_healthy += other.at_healthy;
        self.distinct += other.distinct;
        self.messages += other.messages;
        self.bytes += other.bytes;
        self.missed += other.missed;
        self.first.extend(other.first);
        self.last.extend(other.last);
    }

    /// Returns the row as a JSON object. Percentages are relative to the baseline row `swim`.
    pub fn report(&self, name: &str, swim: &Self) -> Value {
        let share = |count: u64, of: u64| {
            if of > 0 { Some(round(100.0 * real(count) / real(of))) } else { None }
        };
        let times = |times: &[u64]| {
            json!({
                "p50": percentile(times, 50).map(round), "p99": percentile(times, 99).map(round)
            })
        };

        json!({
            "config": name,
            "runs": self.runs,
            "false_positives": self.false_positives,
            "false_positives_percent": share(self.false_positives, swim.false_positives),
            "false_positives_at_healthy": self.at_healthy,
            "false_positives_at_healthy_percent": share(self.at_healthy, swim.at_healthy),
            "members_falsely_dead": self.distinct,
            "first_detection_s": times(&self.first),
            "full_dissemination_s": times(&self.last),
            "undetected": self.missed,
            "messages": self.messages,
            "messages_percent": share(self.messages, swim.messages),
            "bytes": self.bytes,
            "bytes_percent": share(self.bytes, swim.bytes),
        })
    }
}

/// Runs [`compare`] with all [`configurations`].
pub fn experiment(grid: &Grid, jobs: usize) -> Vec<(&'static str, Row)> {
    compare(&configurations(), grid, jobs)
}

/// Runs all of `grid` with each of `configurations`, on `jobs` threads, and returns one row per
/// configuration. The result does not depend on `jobs`.
pub fn compare(
    configurations: &[(&'static str, Config)],
    grid: &Grid,
    jobs: usize,
) -> Vec<(&'static str, Row)> {
    let rows = Mutex::new(vec![Row::default(); configurations.len()]);
    let of_all = |case| (0..configurations.len()).map(move |row| (row, case));
    let runs = grid.cases().into_iter().flat_map(of_all);
    pool::for_each(runs, jobs, |(row, case): (_, Case)| {
        let result = case.run(&configurations[row].1);
        lock(&rows)[row].add(result);
        ControlFlow::Continue(())
    });

    // The threads add their results in any order, so the times are sorted.
    let mut rows = rows.into_inner().expect("no run panics");
    for row in &mut rows {
        row.first.sort_unstable();
        row.last.sort_unstable();
    }
    configurations.iter().map(|(name, _)| *name).zip(rows).collect()
}

impl Case {
    fn run(self, config: &Config) -> Row {
        let slow = self.draw();
        let setup = Setup::unchecked(MEMBERS, config.clone());
        let mut world =
            World::new(setup, self.plan(&slow), self.seed, Box::new(Seeded::new(self.seed)));

        let begins = SETTLES_FOR * 1_000_000_000;
        let seconds = if self.turns.is_some() { LASTS } else { THRESHOLD };
        let lasts = seconds * 1_000_000_000;
        world.run_until(begins).expect("nothing is checked");

        world.record_deaths();
        let before = world.tally();
        world.run_until(begins + lasts).expect("nothing is checked");
        let declared_deaths = world.take_deaths();
        let after = world.tally();

        if self.turns.is_none() {
            return detection(&declared_deaths, &slow, begins);
        }

        let healthy = |node: u32| !slow.contains(&node);
        let false_ones: Vec<&DeclaredDeath> =
            declared_deaths.iter().filter(|declared| healthy(declared.subject)).collect();
        let lives: BTreeSet<_> =
            false_ones.iter().map(|declared| (declared.subject, declared.life)).collect();
        let at_healthy = false_ones.iter().filter(|declared| healthy(declared.observer)).count();
        Row {
            runs: 1,
            false_positives: false_ones.len() as u64,
            at_healthy: at_healthy as u64,
            distinct: lives.len() as u64,
            messages: after.datagrams + after.streams - before.datagrams - before.streams,
            bytes: after.datagram_bytes + after.stream_bytes
                - before.datagram_bytes
                - before.stream_bytes,
            ..Row::default()
        }
    }

    /// Picks the slow members from the seed, so that every configuration gets the same ones.
    fn draw(self) -> BTreeSet<u32> {
        let mut rng = Rng::new(self.seed);
        let mut slow = BTreeSet::new();
        while slow.len() < self.slow {
            slow.insert(rng.below(u32::try_from(MEMBERS).expect("128")));
        }
        slow
    }

    fn plan(self, slow: &BTreeSet<u32>) -> Plan {
        let mut plan = Plan::default();
        let begins = Duration::from_secs(SETTLES_FOR);
        let ends = Duration::from_secs(SETTLES_FOR + LASTS);

        for &node in slow {
            let fault = match self.slowness {
                Slowness::IoBlock => Fault::IoBlock(node),
                Slowness::FullPause => Fault::FullPause(node),
            };
            let Some((span, gap)) = self.turns else {
                plan = plan.with(begins, Duration::from_secs(THRESHOLD + 1), fault);
                continue;
            };

            let mut at = begins;
            while at < ends {
                plan = plan.with(at, Duration::from_millis(span), fault.clone());
                at += Duration::from_millis(span + gap);
            }
        }
        plan
    }
}

/// Returns whether the results match the paper: false positives fall in the order SWIM, Buddy,
/// LHA-Probe, LHA-Suspicion, Lifeguard, and Lifeguard has at most 3 % of those of SWIM.
pub fn is_published_order(rows: &[(&'static str, Row)]) -> bool {
    let of = |wanted: &str| {
        let found = rows.iter().find(|(name, _)| *name == wanted);
        found.map_or(u64::MAX, |(_, row)| row.false_positives)
    };
    let falling = ["SWIM", "Buddy", "LHA-Probe", "LHA-Suspicion", "Lifeguard"].map(of);
    falling.is_sorted_by(|a, b| a > b) && of("Lifeguard") * 100 <= of("SWIM") * 3
}

/// Formats the rows as a Markdown table. Percentages are relative to the first row.
pub fn table(rows: &[(&'static str, Row)]) -> String {
    let mut text = String::from(
        "| config | FP | % | FP at healthy | % | first detection s, median/p99 | full \
            dissemination s | messages M | GB |\n|---|---|---|---|---|---|---|---|---|",
    );

    let swim = rows.first().map(|(_, row)| row.clone()).unwrap_or_default();
    let percent = |count: u64, of: u64| 100.0 * real(count) / real(of.max(1));
    let pair = |times: &[u64]| match (percentile(times, 50), percentile(times, 99)) {
        (Some(p50), Some(p99)) => format!("{p50:.1} / {p99:.1}"),
        _ => "-".to_owned(),
    };

    for (name, row) in rows {
        let Row { false_positives, at_healthy, messages, bytes, .. } = row;
        let line = format!(
            "\n| {name} | {false_positives} | {:.2} | {at_healthy} | {:.2} | {} | {} | {:.2} | \
                {:.2} |",
            percent(*false_positives, swim.false_positives),
            percent(*at_healthy, swim.at_healthy),
            pair(&row.first),
            pair(&row.last),
            real(*messages) / 1e6,
            real(*bytes) / 1e9,
        );
        text.push_str(&line);
    }
    text
}

/// Returns the row of a threshold run: how long after `since` the first and the last healthy member
/// declared each slow member dead.
fn detection(declared_deaths: &[DeclaredDeath], slow: &BTreeSet<u32>, since: u64) -> Row {
    let mut row = Row::default();
    for &subject in slow {
        let mut seen = BTreeSet::new();
        let mut first = None;
        let mut last = since;
        for declared in declared_deaths {
            if declared.subject != subject || slow.contains(&declared.observer) {
                continue;
            }
            first.get_or_insert(declared.at - since);
            if seen.insert(declared.observer) {
                last = declared.at;
            }
        }

        row.first.extend(first);
        if seen.len() + slow.len() == MEMBERS {
            row.last.push(last - since);
        } else {
            row.missed += 1;
        }
    }
    row
}

#[expect(clippy::cast_precision_loss, reason = "figures for people")]
fn real(count: u64) -> f64 {
    count as f64
}

fn round(value: f64) -> f64 {
    (value * 100.0).round() / 100.0
}

#[cfg(test)]
mod tests;
