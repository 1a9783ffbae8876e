//! Incoming pings, acks and nacks (`docs/protocol.md` §4.3).
//!
//! Many parts of the machine send pings. Each ping has a [`Purpose`], which says where its ack
//! goes.

use crate::id::Incarnation;
use crate::membership::Membership;
use crate::membership::probe::relay;
use crate::membership::shared::context::context;
use crate::membership::shared::outbox::{Body, Intent, Plane};
use crate::membership::shared::pings::{Ping, Purpose};
use crate::membership::shared::speaker::Speaker;
use crate::membership::table::LOCAL;
use crate::time::Now;
use crate::wire::datagram::{ACK_LEN_MAX, Mark, Run};

impl Membership {
    /// Acks the ping `seq` if its `target` has the local id, in any epoch (§4.3).
    #[inline(always)]
    pub(super) fn on_ping(&mut self, speaker: &Speaker, seq: u32, target: Mark) {
        let own = Mark::from(self.claims.table().run(LOCAL));
        if target.id != own.id {
            self.out.stats.misdirected += 1;
            // §4.9.1: ack anyway. The header shows the sender that this node now has the address.
            if speaker.plane == Plane::Stream {
                self.out.answer(speaker.reply, Plane::Stream, Body::Ack { seq });
            }
            return;
        }

        // §4.6: an unverified address may be forged, so it gets at most a bare ack.
        if !self.addresses.take_answer(speaker, ACK_LEN_MAX) {
            return;
        }
        self.out.send(Intent {
            to: speaker.reply,
            plane: speaker.plane,
            body: Body::Ack { seq },
            peer: if speaker.is_proven { speaker.slot } else { None },
            // Attach the local record if the sender has missed a restart (it pings an earlier run),
            // or may have missed the quarantine (§4.16).
            has_own_claim: speaker.is_proven
                && (target.epoch != own.epoch || self.fitness.is_in_quarantine()),
            carries_rumors: speaker.is_proven,
        });
    }

    /// Routes an ack about `subject` to the part of the machine that sent the ping `seq`.
    /// `incarnation` is that of `speaker`, or zero in an ack about another run.
    pub(super) fn on_ack(
        &mut self,
        now: Now,
        speaker: &Speaker,
        seq: u32,
        subject: Run,
        incarnation: Incarnation,
    ) {
        // §4.9.1: another node may answer at a checked address, which shows that the checked run is
        // not there.
        let until = now.mono + self.prober.round_trip.refusal_wait(&self.config);
        let is_direct = speaker.run == subject;
        let is_occupant = is_direct && self.checks.occupied(seq, speaker, until);

        let mut cx = context!(self, now);
        let Some(Ping { purpose, sent, ends, .. }) = cx.pings.answer(speaker, seq, subject) else {
            // The roll call and the leave track their own sequence numbers.
            let is_matched = is_occupant
                || self.roll_call.acked(speaker.run, seq, subject)
                || self.leave.acked(&cx, speaker.run.id, seq, subject);
            self.out.stats.acks_unmatched += u64::from(!is_matched);
            return;
        };

        match purpose {
            Purpose::Probe { is_timed } if self.prober.takes_ack(speaker.run) => {
                // A relayed ack includes the detour, so its delay is no round-trip sample.
                if is_direct && is_timed {
                    self.prober.observe(now.mono, now.mono.since(sent), &mut self.claims);
                }
                self.on_probe_acked(now, speaker, subject, is_direct);
            }
            Purpose::Probe { .. } => self.out.stats.acks_unmatched += 1,
            Purpose::Relay(relay) => relay::acked(&mut cx, &relay, subject, ends),
            Purpose::Check => {
                if let Some(at) = self.checks.acked(&self.claims, seq, subject, incarnation) {
                    self.resolve(now, at);
                }
            }
            Purpose::Address(question) => {
                for kept in self.addresses.acked(&mut cx, subject, *question) {
                    self.take_broadcast(now, kept.origin, kept.seq, kept.stamp, &kept.payload);
                }
            }
            Purpose::Reconnect => self.sync.begin_with_dead(&mut cx, subject.id),
            Purpose::Link => self.fitness.acked(sent),
            Purpose::Observe => self.crashes.refusals.acked(subject, sent),
            Purpose::Datagrams => {
                if self.fallback.acked(&mut cx.out.streams, speaker, seq) {
                    self.announce_planes(now);
                }
            }
            // `on_message` has already recorded the ack as contact.
            Purpose::Contact => {}
        }
    }

    /// Ends the current probe, whose target `subject` has answered. `is_direct` says whether
    /// `speaker` is the target itself, and not a relay.
    #[inline]
    fn on_probe_acked(&mut self, now: Now, speaker: &Speaker, subject: Run, is_direct: bool) {
        self.prober.awareness.better();
        self.prober.starvation.handle_heard(subject);
        let mut cx = context!(self, now);
        self.prober.rest(&mut cx);
        self.roll_call.probe_answered();

        if is_direct && speaker.plane == Plane::Stream {
            // §4.19.1: the target has answered only over a connection, so datagrams may be blocked.
            self.fallback.doubt(&cx, subject);
        }
        // §4.16.3: enough answered probes in a row end a quarantine.
        if !self.has_left() && self.fitness.answered() {
            self.come_back(now);
        }
    }

    /// Handles the report of `speaker` that `subject` did not ack the ping `seq`, which the roll
    /// call or the probe had asked it to send.
    pub(super) fn on_nack(&mut self, now: Now, speaker: &Speaker, seq: u32, subject: Run) {
        let is_for_probe = matches!(self.pings.find(seq, subject), Some(Purpose::Probe { .. }));
        if self.roll_call.nacked(now.mono, speaker.run.id, seq, subject) {
            // A witness has answered in time, so the silence is not this node's fault.
            self.prober.awareness.better();
            return;
        }

        let is_matched = is_for_probe && self.prober.probe.nacked(now.mono, speaker.run.id);
        if !is_matched {
            self.out.stats.acks_unmatched += 1;
        }
    }
}
