//! Weaker forms of a fault, which shrinking tries in its place.

use std::time::Duration;

use super::{Addresses, Answers, Fault, Quality};

/// Returns weaker variants of `fault`, such as with less loss, a smaller clock step or fewer nodes.
/// Some may equal `fault`.
pub(crate) fn weaker(fault: &Fault) -> Vec<Fault> {
    let mut weaker = Vec::new();
    match fault {
        Fault::Link { from, to, quality } => {
            let with = |quality| Fault::Link { from: from.clone(), to: to.clone(), quality };
            let half = |of: u32| if of > 2_000 { of / 2 } else { of };
            let half_span = |of: Duration| if of > Duration::from_millis(2) { of / 2 } else { of };
            let mut rarer = *quality;
            let Quality { loss, duplicate, reorder, corrupt, truncate, half_open, reset, .. } =
                &mut rarer;
            for chance in [loss, duplicate, reorder, corrupt, truncate, half_open, reset] {
                *chance = half(*chance);
            }
            weaker.push(with(rarer));
            weaker.push(with(Quality { delay: half_span(quality.delay), ..*quality }));
            weaker.push(with(Quality { jitter: half_span(quality.jitter), ..*quality }));
        }
        Fault::Clock { node, step_ms, drift_ppm } => {
            let of = |step_ms, drift_ppm| Fault::Clock { node: *node, step_ms, drift_ppm };
            weaker.extend([
                of(0, *drift_ppm),
                of(*step_ms, 0),
                of(step_ms / 2, *drift_ppm),
                of(*step_ms, drift_ppm / 2),
            ]);
        }
        &Fault::Addresses { node, odd: Addresses::Nat(every) }
            if every < Duration::from_secs(30) =>
        {
            weaker.push(Fault::Addresses { node, odd: Addresses::Nat(every * 2) });
        }
        &Fault::Names { node, answers: Answers::Slow(after) }
            if after > Duration::from_millis(2) =>
        {
            weaker.push(Fault::Names { node, answers: Answers::Slow(after / 2) });
        }
        Fault::Offset { node, ms } => weaker.push(Fault::Offset { node: *node, ms: ms / 2 }),
        Fault::Crash { node, moves, keeps_clock } => {
            weaker.push(Fault::Crash { node: *node, moves: false, keeps_clock: *keeps_clock });
            weaker.push(Fault::Crash { node: *node, moves: *moves, keeps_clock: false });
        }
        other => weaker.extend(plainer_restarts(other)),
    }
    // Also try the fault without each of its nodes.
    let (from, to) = fault.sides();
    if from.len() + to.len() > 1 {
        weaker.extend(from.iter().filter_map(|&gone| fault.among(|node| node != gone)));
        weaker.extend(
            to.iter()
                .filter(|gone| !from.contains(gone))
                .filter_map(|&gone| fault.among(|node| node != gone)),
        );
    }
    weaker
}

/// Returns weaker variants of a restart with a clock set back, or of an impostor fault: a plain
/// crash and, for the former, a restart with half the clock error.
fn plainer_restarts(fault: &Fault) -> Vec<Fault> {
    let plain = |node, moves| Fault::Crash { node, moves, keeps_clock: false };
    match *fault {
        Fault::RestartBehind { node, behind } if behind > Duration::from_millis(2) => {
            vec![plain(node, true), Fault::RestartBehind { node, behind: behind / 2 }]
        }
        Fault::RestartBehind { node, .. } => vec![plain(node, true)],
        Fault::Twin { node, .. } | Fault::Foreign(node) => vec![plain(node, false)],
        _ => Vec::new(),
    }
}
