//! Is the member whose turn it is alive? (`docs/protocol.md` §4.3, §4.4; SWIM §3.1, Lifeguard
//! §IV-A)
//!
//! ```text
//!                ┌──timeout: repeat──┐
//! idle ──due──> direct <─────────────┘ ──probe_timeout_max──> indirect ──end──> verdict: accuse
//!   ^             │ ack, or anything heard of that run            │ the same, or a relayed ack
//!   └─────────────┴───────────────────────────────────────────────┘
//! ```
//!
//! One round at a time, so two rounds cannot disagree about one member. The verdict falls when the
//! helpers have had as long as the pings before them; a later answer changes nothing.

use core::time::Duration;

use smallvec::SmallVec;

use crate::id::{Epoch, Incarnation, NodeId};
use crate::membership::claims::Claims;
use crate::membership::relay;
use crate::membership::state::awareness::{Awareness, RoundTrip};
use crate::membership::state::context::{Context, context};
use crate::membership::state::outbox::{Body, Intent, Plane};
use crate::membership::state::pace::Pace;
use crate::membership::state::pings::{Ping, Purpose};
use crate::membership::state::ring::Slot;
use crate::membership::state::round::{Probe, Round, Stage};
use crate::membership::state::speaker::Speaker;
use crate::membership::state::table::Table;
use crate::membership::{Config, Membership, PINGS_MAX, Planes};
use crate::rng::Rng;
use crate::time::{Instant, Now};
use crate::wire::datagram::Run;

/// Members that have pinged one that is accused, too, and got no answer.
pub(crate) type Witnesses = SmallVec<[NodeId; 4]>;

/// Probes one member after the other, and learns from that how long answers take and how far the
/// node can trust itself.
#[derive(Debug)]
pub(crate) struct Prober {
    pub(crate) probe: Probe,
    pace: Pace,
    pub(crate) awareness: Awareness,
    pub(crate) round_trip: RoundTrip,
}

impl Prober {
    /// The first round begins at `first`.
    pub(crate) fn new(config: &Config, first: Instant) -> Self {
        Self {
            probe: Probe::Idle { due: first },
            pace: Pace::new(),
            awareness: Awareness::new(config.awareness_max),
            round_trip: RoundTrip::default(),
        }
    }

    /// How long an address that is asked has to answer.
    pub(crate) fn answer_wait(&self, config: &Config) -> Duration {
        self.awareness.scale(config.probe_timeout_max)
    }

    /// Does what is due: a new round is about `next`. Returns the member that has failed its probe,
    /// if one has.
    fn pass(&mut self, cx: &mut Context<'_>, next: Option<Slot>) -> Option<(Slot, Witnesses)> {
        match &self.probe {
            Probe::Idle { .. } => self.begin(cx, next),
            // §4.3.6: it lives, whatever became of the pings.
            Probe::Running(round) if round.is_heard => {
                cx.out.stats.probes_heard += 1;
                self.rest(cx);
            }
            Probe::Running(Round { stage: Stage::Direct, due, helped_at, .. })
                if due < helped_at =>
            {
                self.repeat_ping(cx);
            }
            Probe::Running(Round { stage: Stage::Direct, .. }) => self.ask_helpers(cx),
            Probe::Running(Round { stage: Stage::Indirect { .. }, .. }) => return self.end(cx),
        }
        None
    }

    /// Sets when the next round begins: the one in progress, if there is one, is over.
    fn rest(&mut self, cx: &mut Context<'_>) {
        cx.pings.sweep(cx.now);
        let due = match &self.probe {
            Probe::Running(round) if cx.config.probes_as_published => round.ends,
            _ => self.pace.at,
        };
        // A turn that has passed during the round is no sign of a pause (§4.4.1).
        self.probe.abandon(due.max(cx.now));
    }

    /// Sends the first ping of a round (`docs/protocol.md` §4.3.1).
    fn begin(&mut self, cx: &mut Context<'_>, next: Option<Slot>) {
        let (now, config, table) = (cx.now, cx.config, cx.table);
        cx.pings.sweep(now);
        let Some(slot) = next else { return self.probe.abandon(now + config.probe_interval) };
        let wait = self.ping_wait(config);
        // A stream repeats by itself what is lost, so there is one ping, and helpers come next.
        let direct = match config.planes {
            Planes::Both => {
                let max = self.answer_wait(config);
                wait * u32::try_from(max.as_nanos() / wait.as_nanos()).unwrap_or(1).max(1)
            }
            Planes::StreamOnly => wait,
        };
        let (target, ends) = (table.run(slot), now + self.awareness.scale(config.verdict_after()));
        let seq = cx.expect_ack(target, Purpose::Probe { is_timed: true }, ends);
        self.probe = Probe::Running(Round {
            due: now + wait,
            helped_at: now + direct,
            ends,
            target,
            slot,
            life: table.get(slot).rank().life(),
            seq,
            began: now,
            is_heard: false,
            stage: Stage::Direct,
        });
        cx.out.stats.probes += 1;
        cx.out.ping(table, slot, seq, Plane::Datagram);
    }

    /// How long a ping waits for its ack before the next one (`docs/protocol.md` §4.3.1).
    fn ping_wait(&self, config: &Config) -> Duration {
        let (min, max) = (config.probe_timeout_min, config.probe_timeout_max);
        let pings = u32::try_from(PINGS_MAX).expect("a few");
        // D2 of other implementations: the timeout stretches with the interval, not the interval
        // alone.
        self.awareness.scale(self.round_trip.timeout(min, max).max(max / pings))
    }

    /// Pings the target once more: a lost datagram is no reason to ask others.
    fn repeat_ping(&mut self, cx: &mut Context<'_>) {
        let (slot, wait) = (self.target(cx.table), self.ping_wait(cx.config));
        let Probe::Running(round) = &mut self.probe else { return };
        round.due = (round.due + wait).min(round.helped_at);
        let seq = cx.expect_ack(round.target, Purpose::Probe { is_timed: true }, round.ends);
        if let Some(slot) = slot {
            cx.out.stats.pings_repeated += 1;
            cx.out.ping(cx.table, slot, seq, Plane::Datagram);
        }
    }

    /// Asks other members to ping the target (`docs/protocol.md` §4.3.2).
    fn ask_helpers(&mut self, cx: &mut Context<'_>) {
        let (config, table, slot) = (cx.config, cx.table, self.target(cx.table));
        let drawn = match slot {
            Some(slot) => table.draw_live(cx.rng, config.indirect_probes, slot),
            None => SmallVec::new(),
        };
        let Probe::Running(round) = &mut self.probe else { return };
        round.due = round.ends;
        round.stage = Stage::Indirect {
            relays: drawn.iter().map(|&relay| table.get(relay).id).collect(),
            nacks: SmallVec::new(),
            witnesses: SmallVec::new(),
        };
        let (seq, target, left) = (round.seq, round.target, round.ends.since(cx.now));
        let by_stream = cx.expect_ack(target, Purpose::Probe { is_timed: false }, round.ends);
        let Some(slot) = slot else { return };
        let budget_ms = if config.nacks { whole_millis(left) } else { 0 };
        for relay in drawn {
            let body = Body::PingReq { seq, target, budget_ms };
            cx.out.send(Intent::to_member(table, relay, Plane::Datagram, body));
        }
        if config.stream_pings {
            cx.out.ping(table, slot, by_stream, Plane::Stream);
        }
    }

    /// Passes the verdict on a member that has not answered (`docs/protocol.md` §4.3.4).
    fn end(&mut self, cx: &mut Context<'_>) -> Option<(Slot, Witnesses)> {
        let slot = self.target(cx.table);
        let Probe::Running(round) = &self.probe else { return None };
        let (life, misses_nacks) = (round.life, cx.config.nacks && round.missing_nacks() > 0);
        let witnesses = match cx.config.probes_as_published {
            true => SmallVec::new(),
            false => round.witnesses().into(),
        };
        self.rest(cx);
        let slot = slot?;
        cx.out.stats.probes_failed += 1;
        // D4 of other implementations: a failed probe counts, and missing nacks count once more
        // (Lifeguard §IV-A).
        self.awareness.worse();
        if misses_nacks {
            self.awareness.worse();
        }
        (cx.table.get(slot).rank().life() == life).then_some((slot, witnesses))
    }

    /// The member on trial, if it is still in the view under the same run.
    fn target(&self, table: &Table) -> Option<Slot> {
        let Probe::Running(round) = &self.probe else { return None };
        let slot = table.find_from(Some(round.slot), round.target.id)?;
        let record = table.get(slot);
        (record.epoch == round.target.epoch && record.state.is_live()).then_some(slot)
    }

    /// The member whose turn it is, and sets the next turn. In the published order, which has no
    /// turns, the next member.
    fn next(
        &mut self,
        now: Now,
        config: &Config,
        claims: &mut Claims,
        rng: &mut Rng,
    ) -> Option<Slot> {
        if config.probes_as_published {
            return claims.next_probe(rng);
        }
        let turn = self.pace.current(now, config.probe_interval);
        // `docs/protocol.md` §4.4: whoever trusts itself less probes less often.
        let next = turn.saturating_add(1 + u64::from(self.awareness.score()));
        let after = claims.probed(next)?;
        self.pace.wait_for(now, config.probe_interval, next, claims.table().get(after).id);
        claims.probed(turn)
    }

    /// Whether the round that runs takes an ack of `from`: its target, or a member that was asked.
    fn takes_ack(&self, from: Run) -> bool {
        let round = self.probe.round();
        round.is_some_and(|round| from == round.target || round.relays().contains(&from.id))
    }

    /// The target has answered after `sample`. A late ack counts, too: without those the wait would
    /// never grow to a round trip longer than itself.
    fn observe(&mut self, now: Instant, sample: Duration, claims: &mut Claims) {
        self.round_trip.observe(sample);
        if let Some(slot) = self.target(claims.table()) {
            claims.observe_round_trip(slot, sample, now);
        }
    }
}

fn whole_millis(duration: Duration) -> u32 {
    u32::try_from(duration.as_millis()).unwrap_or(u32::MAX)
}

impl Membership {
    /// The run that is on trial, and since when: bytes that came from it since then over any
    /// connection are for [`handle_heard`](Self::handle_heard), before the next
    /// [`handle_timeout`](Self::handle_timeout).
    pub fn on_trial(&self) -> Option<(NodeId, Epoch, Instant)> {
        let round = self.prober.probe.round()?;
        Some((round.target.id, round.target.epoch, round.began))
    }

    /// Something has come from this run since it is [`on_trial`](Self::on_trial), of whatever kind:
    /// a call, an answer, a keepalive. The round ends without a verdict (`docs/protocol.md`
    /// §4.3.6).
    pub fn handle_heard(&mut self, id: NodeId, epoch: Epoch) {
        if !self.config.probes_as_published {
            self.prober.probe.heard(Run { id, epoch });
        }
    }

    /// The member on trial: its id, the life that is tried, and when the round ends.
    #[cfg(feature = "fuzzing")]
    pub fn probed(&self) -> Option<(NodeId, (Epoch, Incarnation), Instant)> {
        let round = self.prober.probe.round()?;
        Some((round.target.id, round.life, round.ends))
    }

    pub(super) fn on_probe_due(&mut self, now: Now) {
        let began = self.prober.probe.round().map(|round| round.began);
        let next = match began {
            None => self.prober.next(now, &self.config, &mut self.claims, &mut self.rng),
            Some(_) => None,
        };
        let mut cx = context!(self, now);
        if let Some((began, (slot, witnesses))) = began.zip(self.prober.pass(&mut cx, next)) {
            self.fitness.probe_missed(&cx, began);
            // §4.16.3: in quarantine the fault is the node's own.
            if !self.fitness.is_in_quarantine() {
                self.accuse(now, slot, &witnesses);
            }
        }
    }

    /// An ack about `subject`. What it says of an incarnation is the speaker's own.
    pub(super) fn on_ack(
        &mut self,
        now: Now,
        speaker: &Speaker,
        seq: u32,
        subject: Run,
        incarnation: Incarnation,
    ) {
        let until = now.mono + self.prober.round_trip.refusal_wait();
        let is_direct = speaker.run == subject;
        let is_occupant = is_direct && self.checks.occupied(seq, speaker, until);
        let mut cx = context!(self, now);
        let Some(Ping { purpose, sent, ends, .. }) = cx.pings.answer(speaker, seq, subject) else {
            let is_matched = is_occupant || self.leave.acked(&mut cx, speaker.run.id, seq, subject);
            return self.out.stats.acks_unmatched += u64::from(!is_matched);
        };
        match purpose {
            Purpose::Probe { is_timed } if self.prober.takes_ack(speaker.run) => {
                if is_direct && is_timed {
                    self.prober.observe(now.mono, now.mono.since(sent), &mut self.claims);
                }
                self.prober.awareness.better();
                self.prober.rest(&mut context!(self, now));
                if !self.has_left() && self.fitness.answered() {
                    self.come_back(now);
                }
            }
            Purpose::Probe { .. } => self.out.stats.acks_unmatched += 1,
            Purpose::Relay(relay) => relay::acked(&mut cx, &relay, subject, ends),
            Purpose::Check => {
                if let Some(at) = self.checks.acked(&self.claims, seq, subject, incarnation) {
                    self.resolve(now, at);
                }
            }
            Purpose::Address(question) => {
                for it in self.addresses.acked(&mut cx, subject, *question) {
                    self.take_broadcast(now, it.origin, it.seq, it.stamp, &it.payload);
                }
            }
            Purpose::Reconnect => self.sync.begin_with_dead(&mut cx, subject.id),
            Purpose::Link => self.fitness.acked(sent),
            Purpose::Observe => self.crashes.refusals.acked(subject, sent),
            // Any ack shows contact, and was counted for that.
            Purpose::Contact => {}
        }
    }
}
