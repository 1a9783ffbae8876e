//! [`Reminders`]: pings that tell suspects of their suspicion (`docs/protocol.md` §4.18.4).
//!
//! When many members are silent, random gossip may reach none that could pass a suspicion on. A
//! suspect that is back would then never learn that it has to refute.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use crate::id::NodeId;
use crate::membership::probe::roll_call::step;
use crate::membership::shared::context::Context;
use crate::membership::shared::outbox::Body;
use crate::membership::table::ring::Slot;
use crate::time::Instant;

/// The maximum number of reminders (pings that inform a suspect of its suspicion) sent at once.
/// Further ones wait for the interval that `step` returns.
const REMINDERS_PER_STEP: usize = 128;

/// The schedule of the pings that inform suspects of their suspicion, so that they can refute it.
#[derive(Debug, Default)]
pub(crate) struct Reminders {
    scheduled: BTreeSet<(Instant, NodeId)>,
    /// The earliest time for the next reminder. It enforces `REMINDERS_PER_STEP`.
    sends_at: Instant,
    /// The earliest time at which one suspect's refutation may again cause all other suspects to be
    /// pinged at once.
    hurries_at: Instant,
}

impl Reminders {
    #[inline]
    pub(crate) fn due(&self) -> Option<Instant> {
        self.scheduled.first().map(|&(at, _)| at.max(self.sends_at))
    }

    /// Schedules two reminders for the newly accused member in `slot`: one now, and one shortly
    /// before its suspicion expires.
    pub(crate) fn accused(&mut self, cx: &Context<'_>, slot: Slot) {
        self.scheduled.insert((cx.now, cx.table.get(slot).id));
        self.remind_before_expiry(cx, slot);
    }

    /// Schedules a reminder for the suspect in `slot`, shortly before its suspicion expires.
    pub(crate) fn remind_before_expiry(&mut self, cx: &Context<'_>, slot: Slot) {
        if let Some(suspicion) = cx.claims.suspicions().get(slot) {
            self.remind_before(cx, slot, suspicion.deadline());
        }
    }

    /// Schedules a reminder for the suspect in `slot`, which leaves it time to refute by `deadline`.
    pub(crate) fn remind_before(&mut self, cx: &Context<'_>, slot: Slot, deadline: Instant) {
        let wait = deadline.since(cx.now).saturating_sub(cx.config.probe_timeout_max / 2);
        self.scheduled.insert((cx.now + wait, cx.table.get(slot).id));
    }

    /// Schedules an immediate reminder for every suspect that has one pending; at most once per
    /// `probe_interval`. Call it when a suspect refutes, because the others may be back too.
    pub(crate) fn recovered(&mut self, cx: &Context<'_>) {
        if !self.scheduled.is_empty() && cx.now >= self.hurries_at {
            self.hurries_at = cx.now + cx.config.probe_interval;
            let ids: Vec<NodeId> = self.scheduled.iter().map(|&(_, id)| id).collect();
            self.scheduled.extend(ids.into_iter().map(|id| (cx.now, id)));
        }
    }

    /// Sends the due reminders to the members that are still suspected.
    pub(crate) fn pass(&mut self, cx: &mut Context<'_>) {
        let mut sent = 0;
        while self.sends_at <= cx.now
            && let Some(&(_, id)) = self.scheduled.first().filter(|&&(at, _)| at <= cx.now)
        {
            self.scheduled.pop_first();
            let slot = cx.table.find(id);
            if let Some(slot) = slot.filter(|&slot| cx.claims.suspicions().get(slot).is_some()) {
                let body = Body::Ping { seq: cx.out.next_seq(), target: cx.table.run(slot) };
                cx.send_alone(slot, body);
                sent += 1;
            }
            if sent == REMINDERS_PER_STEP {
                self.sends_at = cx.now + step(cx.config);
            }
        }
    }
}
