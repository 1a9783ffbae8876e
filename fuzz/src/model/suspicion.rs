//! The time that a suspected member has to refute (§4.5, §4.5.1).

use std::collections::BTreeSet;

use super::{Config, Nanos, Window};

/// A suspicion of one member in one epoch and incarnation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Suspicion {
    /// The first K + 1 nodes whose probes failed, where K is the number of expected confirmations.
    pub accusers: BTreeSet<u64>,
    /// The start of the suspicion, moved later by each pause of this node (§4.4.1).
    pub begun: Nanos,
    /// The time at which the member is declared dead unless it refutes.
    pub deadline: Window,
    /// Whether the suspicion began without accusers (§4.5.1).
    pub is_doubt: bool,
    /// Whether the suspicion has the minimum length regardless of accusers. That is so if it began
    /// without any, or a second-hand death shortened it.
    is_shortest: bool,
    /// The number of live members at the start, including this node and the suspect.
    members: usize,
}

impl Suspicion {
    /// Starts a suspicion at `now`, in a cluster of `members` live members.
    pub(super) fn begin(
        config: &Config,
        now: Nanos,
        accusers: &[u64],
        members: usize,
    ) -> Suspicion {
        let mut suspicion = Suspicion {
            accusers: BTreeSet::new(),
            begun: now,
            deadline: Window { earliest: Nanos::MAX, latest: Nanos::MAX },
            is_doubt: accusers.is_empty(),
            is_shortest: accusers.is_empty(),
            members,
        };
        suspicion.reckon(config);
        for &accuser in accusers {
            suspicion.confirm(config, accuser);
        }
        suspicion
    }

    /// Adds an accuser (§4.5). Returns `false` if it is known, or there are K + 1 already.
    pub(super) fn confirm(&mut self, config: &Config, accuser: u64) -> bool {
        // §4.5.1: a suspicion that began without accusers has K = 0.
        let expected = if self.is_doubt { 0 } else { expected(config, self.members) };
        let is_full = self.accusers.len() > expected;
        let is_new = !is_full && self.accusers.insert(accuser);
        if is_new {
            self.reckon(config);
        }
        is_new
    }

    /// Cuts the suspicion to its minimum length, as a second-hand death does (§4.5.1).
    pub(super) fn shorten(&mut self, config: &Config) {
        self.is_shortest = true;
        self.reckon(config);
    }

    /// Moves the start and the deadline later by the length of this node's pause (§4.4.1).
    pub(super) fn sleep(&mut self, slept: Nanos) {
        self.begun += slept;
        self.deadline = self.deadline.later(slept);
    }

    /// Returns whether the suspicion has lasted its minimum length, or `None` if that depends on
    /// rounding (§4.5.1).
    pub(super) fn is_ripe(&self, config: &Config, now: Nanos) -> Option<bool> {
        let (lasted, min) = (now - self.begun, rounded(minimum(config)));
        let is_surely = lasted >= min + config.tolerance;
        let is_perhaps = lasted >= min - config.tolerance;
        (is_surely == is_perhaps).then_some(is_surely)
    }

    /// Recomputes the deadline, which can only move earlier (§4.5).
    fn reckon(&mut self, config: &Config) {
        let confirmations = self.accusers.len().saturating_sub(1);
        let length = match self.is_shortest {
            true => minimum(config),
            false => length(config, self.members, confirmations),
        };
        let end = self.begun + rounded(length);
        self.deadline.earliest = self.deadline.earliest.min(end - config.tolerance);
        self.deadline.latest = self.deadline.latest.min(end + config.tolerance);
    }
}

/// §4.5: `min = pause_forgiven - 3/2 * probe_timeout_max`, in nanoseconds.
pub(super) fn minimum(config: &Config) -> f64 {
    nanos_f64(config.pause_forgiven) - 1.5 * nanos_f64(config.probe_timeout_max)
}

/// Returns K, the number of expected confirmations (§4.5).
fn expected(config: &Config, members: usize) -> usize {
    config.confirmations.min(members.saturating_sub(2))
}

/// §4.5: `T = max(min, max - (max - min) * log(C + 1) / log(K + 1))`, in nanoseconds. `K = 0` gives
/// min.
pub(super) fn length(config: &Config, members: usize, confirmations: usize) -> f64 {
    let min = minimum(config);
    let max = f64::from(config.suspicion_max_mult) * min;
    let expected = expected(config, members);
    if expected == 0 {
        return min;
    }
    let share = (as_f64(confirmations) + 1.0).ln() / (as_f64(expected) + 1.0).ln();
    min.max(max - (max - min) * share)
}

fn as_f64(count: usize) -> f64 {
    f64::from(u32::try_from(count).expect("a test has fewer members than a u32 counts"))
}

#[expect(
    clippy::cast_precision_loss,
    reason = "what is configured here has far fewer than 53 bits of nanoseconds"
)]
fn nanos_f64(nanos: Nanos) -> f64 {
    nanos as f64
}

#[expect(
    clippy::cast_possible_truncation,
    reason = "a float cast saturates; what it cuts is within the tolerance"
)]
fn rounded(nanos: f64) -> Nanos {
    nanos.round() as Nanos
}
