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
//! One round runs at a time; [`roll_call`] takes over when many members are silent. The verdict
//! falls when the helpers have had as long as the pings before them; a later answer changes nothing.

pub(super) mod awareness;
pub(super) mod contact;
pub(super) mod fallback;
pub(super) mod relay;
pub(super) mod roll_call;
#[cfg(test)]
mod tests;

use core::time::Duration;

use smallvec::SmallVec;

use crate::id::{Epoch, Incarnation, NodeId};
use crate::membership::claims::Claims;
use crate::membership::probe::awareness::{Awareness, RoundTrip};
use crate::membership::shared::context::Context;
use crate::membership::shared::outbox::{Body, Intent, Plane};
use crate::membership::shared::pings::Purpose;
use crate::membership::table::Table;
use crate::membership::table::ring::Slot;
use crate::membership::{Config, PINGS_MAX};
use crate::rng::{Rng, mix};
use crate::time::{Instant, Now, nanos};
use crate::wire::datagram::Run;

/// Members that have pinged one that is accused, too, and got no answer.
pub(crate) type Witnesses = SmallVec<[NodeId; 4]>;

/// What a step of a probe means for the rest of the machine.
#[derive(Debug)]
pub(crate) enum ProbeStep {
    /// The target has not answered by itself, and the round goes on until `ends`.
    AskedHelpers { target: NodeId, ends: Instant },
    /// The target was heard, but no ping was answered.
    Heard(Run),
    /// The round has ended without an answer.
    Failed { slot: Slot, began: Instant, witnesses: Witnesses },
}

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

    /// Does what is due: a new round is about `next`.
    pub(crate) fn pass(&mut self, cx: &mut Context<'_>, next: Option<Slot>) -> Option<ProbeStep> {
        match self.probe {
            Probe::Idle { .. } => self.begin(cx, next),
            // §4.3.6: it lives, whatever became of the pings.
            Probe::Running(Round { is_heard: true, target, .. }) => {
                cx.out.stats.probes_heard += 1;
                self.rest(cx);
                return Some(ProbeStep::Heard(target));
            }
            Probe::Running(Round { stage: Stage::Direct, due, helped_at, .. })
                if due < helped_at =>
            {
                self.repeat_ping(cx);
            }
            Probe::Running(Round { stage: Stage::Direct, target, ends, .. }) => {
                self.ask_helpers(cx);
                return Some(ProbeStep::AskedHelpers { target: target.id, ends });
            }
            Probe::Running(Round { stage: Stage::Indirect { .. }, .. }) => return self.end(cx),
        }
        None
    }

    /// Sets when the next round begins: the one in progress, if there is one, is over.
    pub(crate) fn rest(&mut self, cx: &mut Context<'_>) {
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
        let direct = if cx.out.streams.is_used(table.get(slot).id) {
            wait
        } else {
            let max = self.answer_wait(config);
            wait * u32::try_from(max.as_nanos() / wait.as_nanos()).unwrap_or(1).max(1)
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
        fallback::retry_datagram(cx, slot);
        cx.out.ping(table, slot, seq, Plane::Datagram);
    }

    /// How long a ping waits for its ack before the next one (`docs/protocol.md` §4.3.1).
    fn ping_wait(&self, config: &Config) -> Duration {
        // A node that doubts its own health stretches the timeout too, not only the interval.
        self.awareness.scale(self.healthy_wait(config))
    }

    /// [`ping_wait`](Self::ping_wait) at awareness 0.
    pub(crate) fn healthy_wait(&self, config: &Config) -> Duration {
        let (min, max) = (config.probe_timeout_min, config.probe_timeout_max);
        let pings = u32::try_from(PINGS_MAX).expect("a few");
        self.round_trip.timeout(min, max).max(max / pings)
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
        if cx.out.streams.is_used(target.id) {
            // §4.3.7: the first ping went over the connection, which may be broken.
            let body = Body::Redial { seq: by_stream, target };
            cx.out.send(Intent::to_member(table, slot, Plane::Stream, body));
        } else if config.stream_pings {
            cx.out.ping(table, slot, by_stream, Plane::Stream);
        }
    }

    /// Passes the verdict on a member that has not answered (`docs/protocol.md` §4.3.4).
    fn end(&mut self, cx: &mut Context<'_>) -> Option<ProbeStep> {
        let slot = self.target(cx.table);
        let Probe::Running(round) = &self.probe else { return None };
        let (life, misses_nacks) = (round.life, cx.config.nacks && round.missing_nacks() > 0);
        let began = round.began;
        let witnesses = match cx.config.probes_as_published {
            true => SmallVec::new(),
            false => round.witnesses().into(),
        };
        self.rest(cx);
        let slot = slot?;
        cx.out.stats.probes_failed += 1;
        // D4 of other implementations: a failed probe counts, and missing nacks count once more
        // (Lifeguard §IV-A). A member that others have found silent says nothing about this node.
        if cx.config.probes_as_published || !is_witnessed(cx, slot) {
            self.awareness.worse();
            if misses_nacks {
                self.awareness.worse();
            }
        }
        let is_same_life = cx.table.get(slot).rank().life() == life;
        is_same_life.then_some(ProbeStep::Failed { slot, began, witnesses })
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
    pub(crate) fn next(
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
    pub(crate) fn takes_ack(&self, from: Run) -> bool {
        let round = self.probe.round();
        round.is_some_and(|round| from == round.target || round.relays().contains(&from.id))
    }

    /// The target has answered after `sample`. A late ack counts, too: without those the wait would
    /// never grow to a round trip longer than itself.
    pub(crate) fn observe(&mut self, now: Instant, sample: Duration, claims: &mut Claims) {
        self.round_trip.observe(sample);
        if let Some(slot) = self.target(claims.table()) {
            claims.observe_round_trip(slot, sample, now);
        }
    }
}

/// Whether at least two members accuse the member in `slot`.
fn is_witnessed(cx: &Context<'_>, slot: Slot) -> bool {
    cx.claims.suspicions().get(slot).is_some_and(|suspicion| suspicion.accusers.len() > 1)
}

fn whole_millis(duration: Duration) -> u32 {
    u32::try_from(duration.as_millis()).unwrap_or(u32::MAX)
}

/// Whether a round runs, and when something happens next.
#[expect(clippy::large_enum_variant, reason = "a node has one, and it lives in place")]
#[derive(Debug)]
pub(crate) enum Probe {
    /// No round runs.
    Idle {
        /// When the next round begins.
        due: Instant,
    },
    /// A member is on trial.
    Running(Round),
}

/// The trial of one member.
#[derive(Debug)]
pub(crate) struct Round {
    /// When the ping is repeated, helpers are asked, or the verdict falls.
    pub(crate) due: Instant,
    /// When helpers are asked.
    pub(crate) helped_at: Instant,
    pub(crate) ends: Instant,
    pub(crate) target: Run,
    /// The place of the target's record when the round began. The record may have been forgotten
    /// since, and the place given to another.
    pub(crate) slot: Slot,
    /// The life of the target that is on trial. A claim about a later life counts as an answer.
    pub(crate) life: (Epoch, Incarnation),
    /// The number of its first ping, which helpers answer to.
    pub(crate) seq: u32,
    pub(crate) began: Instant,
    /// Something has come from the target's run since the round began.
    pub(crate) is_heard: bool,
    pub(crate) stage: Stage,
}

/// How far a round has come.
#[derive(Debug)]
pub(crate) enum Stage {
    /// The target itself is pinged, and nobody else is asked.
    Direct,
    /// Others have been asked to ping it.
    Indirect {
        /// Members that were asked.
        relays: SmallVec<[NodeId; 4]>,
        /// Those of them that have said that they have no answer.
        nacks: SmallVec<[NodeId; 4]>,
        /// Those of the latter that have waited for one.
        witnesses: SmallVec<[NodeId; 4]>,
    },
}

impl Probe {
    pub(crate) fn due(&self) -> Instant {
        match self {
            Self::Idle { due } => *due,
            Self::Running(round) => round.due,
        }
    }

    /// The round in progress.
    pub(crate) fn round(&self) -> Option<&Round> {
        match self {
            Self::Idle { .. } => None,
            Self::Running(round) => Some(round),
        }
    }

    /// Ends the round with no verdict; the next begins at `due`.
    pub(crate) fn abandon(&mut self, due: Instant) {
        *self = Self::Idle { due };
    }

    /// Goes on after a time with nobody to probe. A deadline left over from before would look like
    /// a pause (§4.4.1).
    pub(crate) fn resume(&mut self, now: Instant, wait: Duration) {
        if matches!(self, Self::Running(_)) || self.due() <= now {
            self.abandon(now + wait);
        }
    }

    /// Counts the nack of a member that was asked. Answers whether it was one and is the first.
    pub(crate) fn nacked(&mut self, now: Instant, relay: NodeId) -> bool {
        let Self::Running(Round { stage, helped_at, ends, .. }) = self else { return false };
        let Stage::Indirect { relays, nacks, witnesses } = stage else { return false };
        let is_first = relays.contains(&relay) && !nacks.contains(&relay);
        if is_first {
            nacks.push(relay);
            // Whoever cannot ask says so at once; whoever has asked waits for most of the time
            // that is left (§4.3.3).
            if now >= *helped_at + ends.since(*helped_at) / 2 {
                witnesses.push(relay);
            }
        }
        is_first
    }

    /// Something came from this run just now, on whatever plane (§4.3.6).
    pub(crate) fn heard(&mut self, run: Run) {
        if let Self::Running(round) = self {
            round.is_heard |= round.target == run;
        }
    }
}

impl Round {
    /// Members that were asked to ping the target.
    pub(crate) fn relays(&self) -> &[NodeId] {
        match &self.stage {
            Stage::Direct => &[],
            Stage::Indirect { relays, .. } => relays,
        }
    }

    /// Members that have pinged the target, too, and got no answer.
    pub(crate) fn witnesses(&self) -> &[NodeId] {
        match &self.stage {
            Stage::Direct => &[],
            Stage::Indirect { witnesses, .. } => witnesses,
        }
    }

    /// Members that were asked and have not nacked.
    pub(crate) fn missing_nacks(&self) -> usize {
        match &self.stage {
            Stage::Direct => 0,
            Stage::Indirect { relays, nacks, .. } => relays.len() - nacks.len(),
        }
    }
}

/// The next turn in which this node probes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pace {
    pub(crate) turn: u64,
    pub(crate) at: Instant,
}

impl Pace {
    /// Before the first turn.
    pub(crate) const fn new() -> Self {
        Self { turn: 0, at: Instant::ZERO }
    }

    /// The turn that it is now. The two clocks do not run alike, so a turn that was waited for may
    /// seem not to have begun yet, or to be just over.
    pub(crate) fn current(&self, now: Now, interval: Duration) -> u64 {
        let turn = now.wall.as_nanos() / nanos(interval);
        if turn.abs_diff(self.turn) <= 1 { self.turn } else { turn }
    }

    /// Waits for the moment of `probed` in `turn`.
    pub(crate) fn wait_for(&mut self, now: Now, interval: Duration, turn: u64, probed: NodeId) {
        let interval = nanos(interval);
        let moment = turn.saturating_mul(interval).saturating_add(mix(probed.get()) % interval);
        let wait = Duration::from_nanos(moment.saturating_sub(now.wall.as_nanos()));
        *self = Self { turn, at: now.mono + wait };
    }
}
