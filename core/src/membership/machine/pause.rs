//! Compensates for a pause of the local node (`docs/protocol.md` §4.4.1).
//!
//! After a pause, the node is *waking* until the next `handle_timeout`. It reads the input that has
//! waited in its sockets, whose age is unknown. So the pause is excused in two steps:
//!
//! 1. Before the first input, the running deadlines are postponed. Any later, that would also
//!    postpone the deadlines that the input sets.
//! 2. After the last input, running probes and tests end without a verdict. Any earlier, old input
//!    would count as new evidence.

use core::time::Duration;

use crate::membership::Membership;
use crate::membership::shared::context::context;
use crate::time::Now;

impl Membership {
    pub(super) const fn is_waking(&self) -> bool {
        self.woke_at.is_some()
    }

    /// Postpones the running deadlines if the node was paused. Each input and command that takes
    /// `now` begins with this.
    #[inline]
    pub(super) fn notice_pause(&mut self, now: Now) {
        let Some(due) = self.poll_timeout() else { return };
        let late = now.mono.since(due);
        if self.is_waking() || self.is_pause(late) {
            self.note_lateness(now, late);
        }
    }

    /// Handles an earliest timer that is `late`, or on time.
    pub(super) fn note_lateness(&mut self, now: Now, late: Duration) {
        let others = self.live_count();
        self.prober.starvation.handle_timer(now.mono, late, others, &self.config);

        let unexcused = match self.woke_at {
            Some(woke_at) => now.mono.since(woke_at),
            None if self.is_pause(late) => late,
            None => return,
        };
        self.woke_at = Some(now.mono);
        self.postpone_deadlines(unexcused);
    }

    fn is_pause(&self, late: Duration) -> bool {
        late > self.config.probe_timeout_max
    }

    fn postpone_deadlines(&mut self, by: Duration) {
        if by.is_zero() {
            return;
        }
        self.claims.extend_suspicions(by);
        self.checks.extend_all(by);
        self.contact.extend(by);
        self.silence.extend(by);
    }

    /// Ends the running probes and tests without a verdict.
    pub(super) fn finish_waking(&mut self, now: Now) {
        self.woke_at = None;
        self.out.stats.pauses += 1;
        self.prober.awareness.worse();

        // Relayed pings that are overdue get no nack.
        self.pings.retain(|ping| ping.due().is_none_or(|due| due > now.mono));
        self.roll_call.abandon();
        self.fallback.abandon();
        self.fitness.excuse();
        if !self.has_left() {
            self.prober.probe.abandon(now.mono + self.config.probe_timeout_min);
        }

        let ping_wait = self.prober.round_trip.refusal_wait(&self.config);
        self.crashes.handle_pause(&context!(self, now), ping_wait);
        self.carry_out_refusals(now);
    }
}
