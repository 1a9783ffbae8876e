//! What chinwag sets out to reach, as ratios to others in the same run, and whether it does.

use super::report::{Metric, Report, bytes};
use super::{Kind, SIZES};
use crate::table::Role;

/// One aim, looked at.
pub(super) struct Verdict {
    pub(super) what: String,
    pub(super) value: f64,
    pub(super) limit: String,
    pub(super) holds: bool,
}

#[derive(Clone, Copy)]
enum Limit {
    AtLeast(f64),
    AtMost(f64),
}

impl Limit {
    fn verdict(self, what: String, value: f64) -> Verdict {
        let (holds, limit) = match self {
            Self::AtLeast(least) => (value >= least, format!(">= {least}")),
            Self::AtMost(most) => (value <= most, format!("<= {most}")),
        };
        Verdict { what, value, limit, holds }
    }
}

/// Every aim for which there are figures.
pub(super) fn verdicts(report: &Report) -> Vec<Verdict> {
    let mut verdicts = Vec::new();
    for kind in report.kinds() {
        let Some(aims) = of_kind(*kind) else { continue };
        for size in report.sizes() {
            for (metric, limit) in aims(*size) {
                let value = match metric {
                    Metric::Allocations => report.median(*kind, metric, *size),
                    _ => report.ratio(*kind, metric, *size),
                };
                if let Some(value) = value {
                    let what = format!("{}, {}, {}", kind.name(), bytes(*size), metric.name());
                    verdicts.push(limit.verdict(what, value));
                }
            }
        }
        for (metric, size, limit) in OF_A_CONNECTION {
            if let Some(value) = report.ratio(*kind, metric, size) {
                verdicts.push(limit.verdict(format!("{}, {}", kind.name(), metric.name()), value));
            }
        }
    }
    verdicts.extend(rivals(report));
    verdicts.extend(adapters(report));
    verdicts
}

type Aims = fn(usize) -> Vec<(Metric, Limit)>;

fn of_kind(kind: Kind) -> Option<Aims> {
    match kind {
        Kind::Raw => Some(raw),
        Kind::Typed => Some(typed),
        _ => None,
    }
}

const OF_A_CONNECTION: [(Metric, usize, Limit); 2] = [
    (Metric::BehindP99, SIZES[0], Limit::AtMost(0.35)),
    (Metric::Memory, SIZES[3], Limit::AtMost(2.0)),
];

fn raw(_: usize) -> Vec<(Metric, Limit)> {
    vec![
        (Metric::OneCalls, Limit::AtLeast(0.95)),
        (Metric::FourCalls, Limit::AtLeast(0.95)),
        (Metric::P50, Limit::AtMost(1.1)),
        (Metric::OneCpu, Limit::AtMost(1.1)),
        (Metric::FourCpu, Limit::AtMost(1.1)),
        (Metric::Allocations, Limit::AtMost(2.0)),
    ]
}

fn typed(size: usize) -> Vec<(Metric, Limit)> {
    let throughput = Limit::AtLeast(if size <= SIZES[1] { 0.85 } else { 0.9 });
    vec![
        (Metric::OneCalls, throughput),
        (Metric::FourCalls, throughput),
        (Metric::P50, Limit::AtMost(1.15)),
        (Metric::Allocations, Limit::AtMost(4.0)),
    ]
}

/// Typed calls are ahead of every peer, and large ones are close to the floor that does their work.
fn rivals(report: &Report) -> Vec<Verdict> {
    let mut verdicts = Vec::new();
    let mut compare = |kind: Kind, base: Kind, metric: Metric, size, limit: Limit| {
        let (name, base_name) = (kind.name(), base.name());
        let what = format!("{name} to {base_name}, {}, {}", bytes(size), metric.name());
        let ratio = report.ratio_to(kind, base, metric, size);
        verdicts.extend(ratio.map(|ratio| limit.verdict(what, ratio)));
    };
    // The peer with the highest median of `metric` times `sign`.
    let best_peer = |metric, size, sign: f64| {
        let peers = report.kinds().iter().filter(|kind| kind.role() == Role::Peer);
        let medians = peers.filter_map(|&kind| Some((kind, report.median(kind, metric, size)?)));
        let best = medians.max_by(|one, other| (sign * one.1).total_cmp(&(sign * other.1)));
        best.map(|(kind, _)| kind)
    };
    let largest = SIZES[3];
    for metric in [Metric::OneCalls, Metric::FourCalls] {
        for &size in report.sizes() {
            if let Some(peer) = best_peer(metric, size, 1.0) {
                compare(Kind::Typed, peer, metric, size, Limit::AtLeast(1.05));
            }
        }
        compare(Kind::Typed, Kind::FloorRkyv, metric, largest, Limit::AtLeast(0.95));
        compare(Kind::TypedVec, Kind::FloorVec, metric, largest, Limit::AtLeast(0.95));
        compare(Kind::Encrypted, Kind::FloorTls, metric, largest, Limit::AtLeast(0.8));
    }
    if let Some(peer) = best_peer(Metric::Memory, largest, -1.0) {
        compare(Kind::Typed, peer, Metric::Memory, largest, Limit::AtMost(1.0));
    }
    verdicts
}

/// No adapter is far behind the best of them.
fn adapters(report: &Report) -> Vec<Verdict> {
    let adapters = [Kind::Typed, Kind::Smol, Kind::Smol2, Kind::AsyncStd];
    let mut verdicts = Vec::new();
    for size in report.sizes() {
        for metric in [Metric::P50, Metric::OneCalls] {
            let values: Option<Vec<f64>> =
                adapters.iter().map(|kind| report.median(*kind, metric, *size)).collect();
            let Some(values) = values else { continue };
            for (kind, value) in adapters.iter().zip(&values) {
                // How many times worse than the best: longer, or fewer.
                let times = match metric {
                    Metric::P50 => value / values.iter().copied().fold(f64::INFINITY, f64::min),
                    _ => values.iter().copied().fold(0.0, f64::max) / value,
                };
                let name = if *kind == Kind::Typed { "tokio" } else { kind.name() };
                let what =
                    format!("{name} to the best adapter, {}, {}", bytes(*size), metric.name());
                verdicts.push(Limit::AtMost(1.3).verdict(what, times));
            }
        }
    }
    verdicts
}
