//! Suspicion timers: how long a suspected member has to refute (`docs/protocol.md` §4.5; Lifeguard
//! §IV-B).
//!
//! A suspicion belongs to one `(epoch, incarnation)`, and has one timer. The timeout starts long,
//! and shrinks as other members confirm the suspicion with their own failed probes:
//!
//! T = max(min, max - (max - min) · log(C + 1) / log(K + 1))
//!
//! C is the number of confirmations after the first accuser, and K the number expected. The
//! minimum, [`Config::suspicion_min`], does not depend on the cluster's size. Logarithms are
//! fixed-point, so that every platform computes the same nanosecond.

use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use core::time::Duration;

use hashbrown::HashMap;

use crate::hash::Hasher;
use crate::id::{Epoch, Incarnation, NodeId};
use crate::membership::table::ring::Slot;
use crate::membership::types::config::Config;
use crate::membership::{ACCUSERS_MAX, Death};
use crate::time::Instant;
use crate::wire::update::Accusers;

/// The running suspicion of one member: its accusers, and the deadline at which it is declared
/// dead.
#[derive(Clone, Debug)]
pub(crate) struct Suspicion {
    pub(crate) life: (Epoch, Incarnation),
    pub(crate) accusers: Accusers,
    /// Whether another node's report of a death started the suspicion (§4.5). A further such report
    /// cannot then end it early.
    pub(crate) is_of_second_hand_death: bool,
    /// The first death that another node has reported for the member, if any.
    pub(crate) reported: Option<Arc<Death>>,
    /// Whether the suspect has accused another member meanwhile. It can then send but does not
    /// answer, so its link works one way only (§4.16.2).
    pub(crate) is_heard: bool,
    began: Instant,
    deadline: Instant,
    min: Duration,
    max: Duration,
    expected: u32,
}

/// All running suspicions, indexed by table slot and by deadline.
#[derive(Debug, Default)]
pub(crate) struct Suspicions {
    running: HashMap<Slot, Suspicion, Hasher>,
    deadlines: BTreeSet<(Instant, Slot)>,
}

impl Suspicions {
    pub(crate) fn len(&self) -> usize {
        self.running.len()
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|&(at, _)| at)
    }

    /// Returns the slot of the suspect with the earliest deadline, if that deadline has passed.
    pub(crate) fn expired(&self, now: Instant) -> Option<Slot> {
        self.deadlines.first().filter(|&&(at, _)| at <= now).map(|&(_, slot)| slot)
    }

    pub(crate) fn get(&self, slot: Slot) -> Option<&Suspicion> {
        self.running.get(&slot)
    }

    pub(crate) fn get_mut(&mut self, slot: Slot) -> Option<&mut Suspicion> {
        self.running.get_mut(&slot)
    }

    /// Starts `suspicion` for `slot`, and cancels any earlier one. An old timer could otherwise
    /// kill a member that has refuted.
    pub(crate) fn start(&mut self, slot: Slot, suspicion: Suspicion) {
        self.cancel(slot);
        self.deadlines.insert((suspicion.deadline, slot));
        self.running.insert(slot, suspicion);
    }

    pub(crate) fn cancel(&mut self, slot: Slot) {
        // Usually there are no suspicions, and this check avoids hashing.
        if !self.running.is_empty()
            && let Some(ended) = self.running.remove(&slot)
        {
            self.deadlines.remove(&(ended.deadline, slot));
        }
    }

    /// Adds `accusers` to the suspicion of `subject` in `slot`, which may shorten it. Returns
    /// whether an accuser was added, so that the suspicion is worth gossiping again.
    pub(crate) fn confirm(&mut self, slot: Slot, subject: NodeId, accusers: &[NodeId]) -> bool {
        let Some(suspicion) = self.running.get_mut(&slot) else { return false };
        let before = suspicion.accusers.len();
        add_accusers(&mut suspicion.accusers, subject, accusers, suspicion.expected as usize + 1);
        if suspicion.accusers.len() == before {
            return false;
        }
        let deadline = suspicion.began + suspicion.timeout();
        self.deadlines.remove(&(suspicion.deadline, slot));
        // The deadline never moves later (§4.5).
        suspicion.deadline = suspicion.deadline.min(deadline);
        self.deadlines.insert((suspicion.deadline, slot));
        true
    }

    /// Returns whether the member in `slot` has been a suspect for at least the minimum time. The
    /// suspicion must come from a failed probe, and concern the epoch and incarnation `life`. A
    /// reported death is then accepted at once (§4.5.1).
    pub(crate) fn has_heard_out(
        &self,
        slot: Slot,
        life: (Epoch, Incarnation),
        now: Instant,
    ) -> bool {
        self.get(slot).is_some_and(|running| {
            running.life == life
                && !running.is_of_second_hand_death
                && running.began + running.min <= now
        })
    }

    /// Shortens the suspicion in `slot` to its minimum length, counted from its start. Returns
    /// whether the deadline moved.
    pub(crate) fn shorten(&mut self, slot: Slot) -> bool {
        let Some(suspicion) = self.running.get_mut(&slot) else { return false };
        let deadline = suspicion.began + suspicion.min;
        if suspicion.deadline <= deadline {
            return false;
        }
        self.deadlines.remove(&(suspicion.deadline, slot));
        suspicion.deadline = deadline;
        self.deadlines.insert((deadline, slot));
        true
    }

    /// Postpones the start and deadline of every suspicion by the `pause` of the local node
    /// (§4.4.1).
    pub(crate) fn extend_all(&mut self, pause: Duration) {
        for (at, slot) in core::mem::take(&mut self.deadlines) {
            if let Some(suspicion) = self.running.get_mut(&slot) {
                suspicion.began = suspicion.began + pause;
                suspicion.deadline = at + pause;
                self.deadlines.insert((suspicion.deadline, slot));
            }
        }
    }
}

impl Suspicion {
    /// Creates a suspicion of `subject` from an accusation by `accusers`. `members` is the
    /// cluster's size, including the local node, and limits the confirmations expected.
    pub(crate) fn new(
        life: (Epoch, Incarnation),
        subject: NodeId,
        accusers: &[NodeId],
        members: usize,
        config: &Config,
        began: Instant,
    ) -> Self {
        let min = config.suspicion_min();
        // Every member except the subject and the first accuser can confirm.
        let expected = config.confirmations.min(members.saturating_sub(2));
        let expected = u32::try_from(expected).expect("validated to be at most 7");
        let max = if expected == 0 { min } else { min.saturating_mul(config.suspicion_max_mult) };
        let shortest = Self::of_second_hand_death(life, config, began);
        let mut suspicion = Self { is_of_second_hand_death: false, max, expected, ..shortest };
        add_accusers(&mut suspicion.accusers, subject, accusers, expected as usize + 1);
        suspicion.deadline = began + suspicion.timeout();
        suspicion
    }

    /// Creates a suspicion from another node's report of a death. It has no accusers and the
    /// minimum length, because the reporter has already waited.
    pub(crate) fn of_second_hand_death(
        life: (Epoch, Incarnation),
        config: &Config,
        began: Instant,
    ) -> Self {
        let min = config.suspicion_min();
        Self {
            life,
            accusers: Accusers::new(),
            is_of_second_hand_death: true,
            reported: None,
            is_heard: false,
            began,
            deadline: began + min,
            min,
            max: min,
            expected: 0,
        }
    }

    /// Returns the time at which the suspect is declared dead, unless it refutes.
    pub(crate) const fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Returns whether the suspicion is at its minimum length, so that no further accuser shortens
    /// it.
    pub(crate) fn is_shortest(&self) -> bool {
        self.deadline <= self.began + self.min
    }

    fn timeout(&self) -> Duration {
        let confirmations =
            u32::try_from(self.accusers.len().saturating_sub(1)).expect("at most 8");
        if self.expected == 0 || confirmations >= self.expected {
            return self.min;
        }
        let shrunk = u64::from(log2_fixed(confirmations + 1)) << 16;
        let share = shrunk / u64::from(log2_fixed(self.expected + 1));
        let span = self.max - self.min;
        let taken = (u128::from(crate::time::nanos(span)) * u128::from(share)) >> 16;
        self.max - Duration::from_nanos(u64::try_from(taken).unwrap_or(u64::MAX)).min(span)
    }
}

fn add_accusers(to: &mut Accusers, subject: NodeId, accusers: &[NodeId], max: usize) {
    for &accuser in accusers {
        if to.len() >= max.min(ACCUSERS_MAX) {
            return;
        }
        if accuser != subject && !to.contains(&accuser) {
            to.push(accuser);
        }
    }
}

/// Returns log2 of `x` with 16 fractional bits, truncated, by repeated squaring of the mantissa. An
/// `x` of 0 is treated as 1.
pub(crate) fn log2_fixed(x: u32) -> u32 {
    let x = x.max(1);
    let whole = x.ilog2();
    let mut mantissa = u64::from(x) << 31 >> whole;
    let mut result = whole;
    for _ in 0..16 {
        mantissa = (mantissa * mantissa) >> 31;
        let carry = u32::from(mantissa >= 1 << 32);
        mantissa >>= carry;
        result = result << 1 | carry;
    }
    result
}

#[cfg(test)]
mod tests;
