//! The probes that are relayed for others at this moment (`docs/protocol.md` §4.3).
//!
//! The nack leaves at 80 % of the time that the asker has left, which the request says: it arrives
//! before the asker's verdict (defect D1 of other implementations, whose nack always comes too
//! late). An ack after the nack is still passed on, and counts.

use alloc::vec::Vec;
use core::time::Duration;

use crate::membership::state::outbox::{Body, Outbox, Plane};
use crate::membership::state::speaker::Speaker;
use crate::membership::state::table::LOCAL;
use crate::membership::{Membership, RELAYS_MAX};
use crate::time::{Instant, Now};
use crate::wire::datagram::{NACK_LEN, Run};

#[derive(Debug)]
struct Relay {
    seq: u32,
    target: Run,
    asker: Speaker,
    asker_seq: u32,
    /// `None` once the nack is out, or if none is wanted.
    nack_at: Option<Instant>,
    ends: Instant,
}

impl Relay {
    fn due(&self) -> Instant {
        self.nack_at.unwrap_or(self.ends)
    }
}

/// The probes relayed at this moment.
#[derive(Debug, Default)]
pub(crate) struct Relays {
    running: Vec<Relay>,
    /// The earliest of their deadlines, kept so that asking for it does not walk them.
    due: Option<Instant>,
}

impl Relays {
    pub(crate) fn due(&self) -> Option<Instant> {
        self.due
    }

    pub(crate) fn len(&self) -> usize {
        self.running.len()
    }

    fn refresh(&mut self) {
        self.due = self.running.iter().map(Relay::due).min();
    }

    /// Passes an ack on to whoever asked for the ping; answers whether the ack was one.
    pub(crate) fn acked(&mut self, now: Instant, seq: u32, subject: Run, out: &mut Outbox) -> bool {
        let is_it = |relay: &Relay| relay.seq == seq && relay.target == subject;
        let Some(at) = self.running.iter().position(is_it) else { return false };
        let relay = self.running.swap_remove(at);
        self.refresh();
        if relay.ends >= now {
            let ack = Body::AckFor { seq: relay.asker_seq, subject };
            out.answer(relay.asker.reply, relay.asker.plane, ack);
        }
        true
    }

    /// Sends the nacks that are due, and ends what is over.
    pub(crate) fn pass(&mut self, now: Instant, out: &mut Outbox) {
        let mut at = 0;
        while at < self.running.len() {
            let relay = &mut self.running[at];
            if relay.nack_at.is_some_and(|nack_at| nack_at <= now) {
                relay.nack_at = None;
                let nack = Body::Nack { seq: relay.asker_seq, subject: relay.target };
                out.answer(relay.asker.reply, relay.asker.plane, nack);
                // §4.6: whose address is not known to be its own gets no ack after a nack.
                if !relay.asker.is_proven {
                    relay.ends = now;
                }
            }
            if relay.ends <= now {
                self.running.swap_remove(at);
            } else {
                at += 1;
            }
        }
        self.refresh();
    }

    /// Drops what should have ended by now, with no nack: the node itself was asleep.
    pub(crate) fn drop_overdue(&mut self, now: Instant) {
        self.running.retain(|relay| relay.due() > now);
        self.refresh();
    }
}

impl Membership {
    /// A member asks for a ping on its behalf (§4.3.3).
    pub(super) fn on_ping_req(
        &mut self,
        now: Now,
        speaker: &Speaker,
        seq: u32,
        target: Run,
        budget_ms: u32,
    ) {
        let table = self.claims.table();
        // Only members may ask, and only about members: else anybody could make this node send
        // anywhere.
        let is_member =
            speaker.slot.is_some() && (speaker.is_proven || table.find_run(speaker.run).is_some());
        let known = table.find_run(target).filter(|&slot| slot != LOCAL && is_member);
        let Some(slot) = known.filter(|_| self.relays.len() < RELAYS_MAX) else {
            self.out.stats.relays_refused += 1;
            if budget_ms > 0 && self.addresses.take_answer(speaker, NACK_LEN) {
                let nack = Body::Nack { seq, subject: target };
                self.out.answer(speaker.reply, speaker.plane, nack);
            }
            return;
        };
        if !self.addresses.take_answer(speaker, NACK_LEN) {
            return;
        }
        let interval = self.config.probe_interval;
        let budget =
            Duration::from_millis(u64::from(budget_ms)).min(self.prober.awareness.scale(interval));
        let own_seq = self.out.next_seq();
        self.relays.running.push(Relay {
            seq: own_seq,
            target,
            asker: *speaker,
            asker_seq: seq,
            nack_at: (budget_ms > 0).then(|| now.mono + budget * 4 / 5),
            ends: now.mono + if budget_ms == 0 { interval } else { budget },
        });
        self.relays.refresh();
        if speaker.is_proven {
            self.out.ping(table, slot, own_seq, Plane::Datagram);
        } else {
            // §4.6: no longer than what was sent here, also to a third one.
            let ping = Body::Ping { seq: own_seq, target };
            self.out.answer(table.destination(slot), Plane::Datagram, ping);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::tests::bench::Bench;

    #[test]
    fn s4_3_3_an_ack_after_the_nack_is_passed_on() {
        let Bench { claims, mut out, .. } = Bench::new(2);
        let (table, at) = (claims.table(), Instant::from_nanos);
        let (run, reply, target) = (table.run(1), table.destination(1), table.run(2));
        let asker = Speaker { run, reply, plane: Plane::Datagram, slot: Some(1), is_proven: true };
        let relay =
            Relay { seq: 1, target, asker, asker_seq: 7, nack_at: Some(at(80)), ends: at(100) };
        let mut relays = Relays { running: alloc::vec![relay], due: None };
        relays.pass(at(80), &mut out);
        assert!(matches!(out.next().unwrap().body, Body::Nack { seq: 7, .. }));
        assert!(relays.acked(at(90), 1, target, &mut out));
        assert!(matches!(out.next().unwrap().body, Body::AckFor { seq: 7, .. }));
    }
}
