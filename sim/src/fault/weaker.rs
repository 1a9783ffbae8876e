//! Weaker forms of a fault, which shrinking tries in its place.

use std::time::Duration;

use super::{Addresses, Answers, Fault, Quality};

/// Returns weaker variants of `fault`, such as with less loss, a smaller clock step or fewer nodes.
/// Some may equal `fault`. Replay tokens name a variant by its index, so the order must not change.
pub fn weaker(fault: &Fault) -> Vec<Fault> {
    let mut weaker = Vec::new();
    match fault {
        Fault::Link { from, to, quality } => {
            let with = |quality| Fault::Link { from: from.clone(), to: to.clone(), quality };
            weaker.extend(better_qualities(quality).map(with));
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
        let only_in_to = to.iter().filter(|node| !from.contains(node));
        for &gone in from.iter().chain(only_in_to) {
            weaker.extend(fault.among(|node| node != gone));
        }
    }
    weaker
}

/// Returns `quality` with half its probabilities, with half its delay, and with half its jitter.
/// Values that are already tiny stay.
fn better_qualities(quality: &Quality) -> [Quality; 3] {
    let mut rarer = *quality;
    let Quality { loss, duplicate, reorder, corrupt, truncate, half_open, reset, .. } = &mut rarer;
    for chance in [loss, duplicate, reorder, corrupt, truncate, half_open, reset] {
        if *chance > 2_000 {
            *chance /= 2;
        }
    }

    let half = |span: Duration| if span > Duration::from_millis(2) { span / 2 } else { span };
    let faster = Quality { delay: half(quality.delay), ..*quality };
    let steadier = Quality { jitter: half(quality.jitter), ..*quality };
    [rarer, faster, steadier]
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
