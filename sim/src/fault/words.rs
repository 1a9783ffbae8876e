//! Short descriptions of faults, for reports and timelines.

use std::fmt;

use super::{Addresses, Answers, Fault, Nodes, Quality};
use crate::base::span::{rounded, span_text};

/// Formats node indices as ranges, such as `0-3,7`. An empty list gives `all`.
fn side(nodes: &Nodes) -> String {
    let mut text = String::new();
    for stretch in nodes.chunk_by(|a, b| a + 1 == *b) {
        let comma = if text.is_empty() { "" } else { "," };
        text += &match stretch {
            [one] => format!("{comma}{one}"),
            [first, .., last] => format!("{comma}{first}-{last}"),
            [] => String::new(),
        };
    }
    if text.is_empty() { "all".into() } else { text }
}

/// Formats the fields of `quality` that are set, such as `loss 0.1, delay 20ms`.
fn effects(quality: &Quality) -> Result<String, fmt::Error> {
    let delay = rounded(quality.delay);
    let jitter = rounded(quality.jitter);
    let short = Quality { delay, jitter, ..*quality };

    // The JSON form omits the fields that have their default.
    let json = serde_json::to_string(&short).map_err(|_| fmt::Error)?;
    let fields = json.replace(['{', '}', '"'], "");
    Ok(fields.replace(',', ", ").replace(':', " "))
}

/// Formats the fault as a short description, such as `host 3 paused`.
impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let arrow = |one_way: &bool| if *one_way { "→" } else { "|" };
        match self {
            Self::Link { from, to, quality } => {
                write!(f, "{} → {}: {}", side(from), side(to), effects(quality)?)
            }
            Self::Cut { from, to, one_way } => {
                write!(f, "{} {} {}", side(from), arrow(one_way), side(to))
            }
            Self::Flap { from, to, one_way, every } => {
                let every = span_text(rounded(*every));
                write!(f, "{} {} {} on and off every {every}", side(from), arrow(one_way), side(to))
            }
            Self::FullPause(node) => write!(f, "host {node} paused"),
            Self::IoBlock(node) => write!(f, "host {node} I/O blocked"),
            Self::SlowReader { node, every } => {
                write!(f, "host {node} reads once in {}", span_text(rounded(*every)))
            }
            Self::Crash { node, moves, keeps_clock } => {
                let moves = if *moves { ", back elsewhere" } else { "" };
                let clock = if *keeps_clock { ", clock kept" } else { "" };
                write!(f, "host {node} crashed{moves}{clock}")
            }
            Self::RestartBehind { node, behind } => {
                let behind = span_text(rounded(*behind));
                write!(f, "host {node} crashed, back elsewhere with a clock {behind} behind")
            }
            Self::Twin { node, of } => {
                write!(f, "host {node} crashed, a copy of the node of host {of} in its place")
            }
            Self::Foreign(node) => {
                write!(f, "host {node} crashed, a node of another cluster in its place")
            }
            Self::Clock { node, step_ms, drift_ppm } => {
                write!(f, "clock of host {node} {step_ms:+} ms, {drift_ppm:+} ppm")
            }
            Self::Offset { node, ms } => write!(f, "clock of host {node} off by {ms:+} ms"),
            Self::LookupFails(node) => write!(f, "host {node} finds no names"),
            Self::NoDescriptors(node) => write!(f, "host {node} has no descriptors left"),
            Self::Names { node, answers } => write!(f, "host {node} {answers}"),
            Self::Addresses { node, odd } => write!(f, "host {node} {odd}"),
            Self::TakeOver { node, by } => {
                write!(f, "the address of host {node} reaches host {by}")
            }
            Self::Ipv6(node) => write!(f, "host {node} has an IPv6 address"),
            Self::Suspend { node, wall_stops } => {
                let clocks = if *wall_stops { "both clocks stop" } else { "monotonic clock stops" };
                write!(f, "host {node} suspended, {clocks}")
            }
            Self::Leave(node) => write!(f, "host {node} leaves"),
            Self::Metadata(node) => write!(f, "host {node} sets metadata"),
            Self::Broadcast(node) => write!(f, "host {node} broadcasts"),
            Self::EarlyTimers(node) => write!(f, "host {node} wakes early"),
        }
    }
}

/// Formats the fault as a phrase after the node's name, such as `finds every second name`.
impl fmt::Display for Answers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Partial => write!(f, "finds every second name"),
            Self::Changing => write!(f, "finds other addresses every time"),
            Self::Foreign => write!(f, "finds its own address and nobody's"),
            Self::Slow(after) => write!(f, "finds names after {}", span_text(rounded(*after))),
            Self::Never => write!(f, "waits for names for ever"),
        }
    }
}

/// Formats the fault as a phrase after the node's name, such as `has another address`.
impl fmt::Display for Addresses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nat(every) => {
                write!(f, "sends from a new address every {}", span_text(rounded(*every)))
            }
            Self::Other => write!(f, "sends from its other address"),
            Self::Mapped => write!(f, "sees IPv4-mapped sources"),
            Self::Moves => write!(f, "has another address"),
        }
    }
}
