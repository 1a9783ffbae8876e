//! When something is due, and what: one earliest deadline out of the parts' own.

use core::time::Duration;

use crate::membership::state::context::context;
use crate::membership::state::due::First;
use crate::membership::state::outbox::{Body, Intent, Plane};
use crate::membership::state::table::LOCAL;
use crate::membership::{Membership, TimeoutReason, relay};
use crate::time::{Instant, Now};

impl Membership {
    /// When [`handle_timeout`](Self::handle_timeout) is wanted; `None`: never, until something else
    /// happens.
    pub fn poll_timeout(&self) -> Option<Instant> {
        self.next_timeout().map(|(at, _)| at)
    }

    /// Returns the reason for the next timeout, if there is one.
    pub fn timeout_reason(&self) -> Option<TimeoutReason> {
        self.next_timeout().map(|(_, reason)| reason)
    }

    // Inlined, `poll_timeout` does not keep track of the reason.
    #[inline(always)]
    fn next_timeout(&self) -> Option<(Instant, TimeoutReason)> {
        let (has_left, farewell) = (self.has_left(), self.leave.due());
        if has_left && farewell.is_none() {
            return None;
        }
        let mut first =
            First { at: Instant::from_nanos(u64::MAX), reason: TimeoutReason::Tombstone };
        if self.is_joined() && !has_left {
            first.offer(Some(self.prober.probe.due()), TimeoutReason::Probe);
        }
        first.offer(self.claims.suspicions().next_deadline(), TimeoutReason::Suspicion);
        first.offer(self.pings.due(), TimeoutReason::Relay);
        first.offer(self.checks.due(), TimeoutReason::Check);
        first.offer(self.crashes.due(), TimeoutReason::Refusal);
        first.offer(self.fitness.due().filter(|_| !has_left), TimeoutReason::Quarantine);
        first.offer(self.contact.due().filter(|_| !has_left), TimeoutReason::Contact);
        first.offer(self.gossip.due(), TimeoutReason::Gossip);
        first.offer(self.sync.due(), TimeoutReason::Sync);
        first.offer(self.join.due(), TimeoutReason::Join);
        first.offer(self.reconnect.due(), TimeoutReason::Reconnect);
        first.offer(farewell, TimeoutReason::Leave);
        let tombstone = self.claims.table().oldest_tombstone();
        first.offer(
            tombstone.map(|(since, _)| since.plus(self.config.tombstone_lifetime)),
            TimeoutReason::Tombstone,
        );
        (first.at < Instant::from_nanos(u64::MAX)).then_some((first.at, first.reason))
    }

    /// Does everything that is due. An early call does nothing; a late one does each thing once.
    pub fn handle_timeout(&mut self, now: Now) {
        self.guard_against_pause(now);
        // Every handler moves its own deadline past `now`, or ends what it was for; one pass a
        // reason is all there is to do, but for suspicions and tombstones, of which many
        // may be due.
        while let Some((_, reason)) = self.next_timeout().filter(|&(at, _)| at <= now.mono) {
            let mut cx = context!(self, now);
            match reason {
                TimeoutReason::Probe => self.on_probe_due(now),
                TimeoutReason::Suspicion => self.on_suspicion_due(now),
                TimeoutReason::Relay => relay::pass(&mut cx),
                TimeoutReason::Check => self.on_checks_due(now),
                TimeoutReason::Refusal => {
                    self.crashes.pass(&cx, self.prober.round_trip.refusal_wait());
                    self.carry_out_refusals(now);
                }
                TimeoutReason::Quarantine => self.on_quarantine_due(now),
                TimeoutReason::Contact => self.contact.pass(&mut cx),
                TimeoutReason::Gossip => self.on_gossip_due(now),
                TimeoutReason::Sync => {
                    if self.sync.pass(&mut cx) {
                        self.join.tried(now.mono);
                    }
                }
                TimeoutReason::Join => self.join.pass(&mut cx, &mut self.sync),
                TimeoutReason::Reconnect => self.reconnect.pass(&mut cx),
                TimeoutReason::Leave => self.leave.pass(&mut cx),
                TimeoutReason::Tombstone => self.on_tombstone_due(now),
            }
        }
    }

    /// §4.4: a node whose own timers are this late was asleep. What it waited for may lie unread in
    /// its sockets, so it passes no verdict for the time it slept.
    fn guard_against_pause(&mut self, now: Now) {
        let Some(late) = self.lateness(now) else { return };
        self.out.stats.pauses += 1;
        self.prober.awareness.worse();
        self.claims.extend_suspicions(late);
        // Relayed pings that are overdue get no nack.
        self.pings.retain(|ping| ping.due().is_none_or(|due| due > now.mono));
        self.checks.extend_all(late);
        self.crashes.refusals.forget_cases();
        self.fitness.excuse();
        self.contact.extend(late);
        if !self.has_left() {
            self.prober.probe.abandon(now.mono + self.config.probe_timeout_min);
        }
    }

    /// How late the node's own timers are, if it was asleep.
    pub(super) fn lateness(&self, now: Now) -> Option<Duration> {
        let late = now.mono.since(self.poll_timeout()?);
        (self.config.pause_guard && late > self.config.probe_timeout_max).then_some(late)
    }

    /// A rumour waits, so the next tick is armed.
    pub(super) fn arm_gossip(&mut self, now: Now) {
        if self.claims.has_news() && self.is_joined() {
            self.gossip.arm(now.mono);
        }
    }

    /// Sends the news that waits to many members at once (`docs/protocol.md` §4.6.1).
    pub(super) fn push(&mut self, now: Now) {
        if !self.config.probes_as_published && self.is_joined() {
            self.gossip.push(now.mono);
        }
    }

    fn on_gossip_due(&mut self, now: Now) {
        if !self.forward_broadcasts() && !self.claims.has_news() {
            return self.gossip.rest();
        }
        let (table, fanout) = (self.claims.table(), self.gossip.tick(now.mono, &self.config));
        for slot in table.draw_live(&mut self.rng, fanout, LOCAL) {
            self.out.send(Intent::to_member(table, slot, Plane::Datagram, Body::Gossip));
        }
        // With nobody to gossip to, what waits is kept for whoever comes first, without ticking.
        if !self.is_joined() {
            self.gossip.rest();
        }
    }
}
