//! Probes: tests one member at a time for whether it is alive (`docs/protocol.md` §4.3, §4.4; SWIM
//! §3.1, Lifeguard §IV-A).
//!
//! ```text
//!                ┌──timeout: repeat──┐
//! idle ──due──> direct <─────────────┘ ──probe_timeout_max──> indirect ──end──> verdict: accuse
//!   ^             │ ack, or anything heard of that run            │ the same, or a relayed ack
//!   └─────────────┴───────────────────────────────────────────────┘
//! ```
//!
//! One probe (a *round*) runs at a time, and [`roll_call`] takes over when many members are silent.
//! *Helpers*, or relays, are other members asked to ping the target. The verdict comes when they
//! have had as much time as the direct pings. A later answer changes nothing.
//!
//! A *nack* is a helper's report that its ping got no ack.

pub(super) mod awareness;
pub(super) mod contact;
pub(super) mod fallback;
pub(super) mod relay;
pub(super) mod reminders;
pub(super) mod roll_call;
pub(super) mod silence;
mod starvation;
#[cfg(test)]
mod tests;

use core::time::Duration;

use smallvec::SmallVec;

use crate::id::{Epoch, Incarnation, NodeId};
use crate::membership::claims::Claims;
use crate::membership::probe::awareness::{Awareness, RoundTrip};
use crate::membership::probe::starvation::Starvation;
use crate::membership::shared::context::Context;
use crate::membership::shared::outbox::{Body, Intent, Plane};
use crate::membership::shared::pings::Purpose;
use crate::membership::table::Table;
use crate::membership::table::ring::Slot;
use crate::membership::{Config, PINGS_MAX};
use crate::rng::mix;
use crate::time::{Instant, Now, nanos};
use crate::wire::datagram::Run;

/// The members that also pinged an accused member, and got no answer.
pub(crate) type Witnesses = SmallVec<NodeId, 4>;

/// The result of a probe's step that the rest of the machine must act on.
#[derive(Debug)]
pub(crate) enum ProbeStep {
    /// The target did not answer the direct pings, so other members were asked to ping it. The
    /// probe runs until `ends`.
    AskedHelpers { target: NodeId, ends: Instant },
    /// The probe ended without an ack, but other traffic from the target shows that it is alive.
    Heard(Run),
    /// The probe ended without any answer, so the member in `slot` should be accused.
    Failed { slot: Slot, began: Instant, witnesses: Witnesses },
}

/// Probes one member after another. From the results it tracks the round-trip time and the local
/// node's health score.
#[derive(Debug)]
pub(crate) struct Prober {
    pub(crate) probe: Probe,
    pace: Pace,
    pub(crate) awareness: Awareness,
    pub(crate) starvation: Starvation,
    pub(crate) round_trip: RoundTrip,
}

impl Prober {
    /// Creates an idle prober whose first probe begins at `first`.
    pub(crate) fn new(config: &Config, first: Instant) -> Self {
        Self {
            probe: Probe::Idle { due: first },
            pace: Pace::new(),
            awareness: Awareness::new(config.awareness_max),
            starvation: Starvation::default(),
            round_trip: RoundTrip::default(),
        }
    }

    /// Returns the time that a pinged address has to answer: `probe_timeout_max`, scaled by the
    /// local health score.
    pub(crate) fn answer_wait(&self, config: &Config) -> Duration {
        self.awareness.scale(config.probe_timeout_max)
    }

    /// Advances the probe when its timer is due: begins one with the target `next`, repeats the
    /// ping, asks helpers, or ends it. Returns the result that the caller must act on, if any.
    pub(crate) fn pass(&mut self, cx: &mut Context<'_>, next: Option<Slot>) -> Option<ProbeStep> {
        match self.probe {
            Probe::Idle { .. } => self.begin(cx, next),
            // §4.3.6: any traffic shows that the target is alive, even without an ack.
            Probe::Running(Round { is_heard: true, target, .. }) => {
                cx.out.stats.probes_heard += 1;
                self.rest(cx);
                return Some(ProbeStep::Heard(target));
            }
            // §4.3.1: direct pings are repeated until it is time to ask helpers.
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

    /// Ends the current probe, if any, drops its pings, and schedules the next probe.
    pub(crate) fn rest(&mut self, cx: &mut Context<'_>) {
        cx.pings.sweep(cx.now);
        // Never schedule in the past: an overdue timer would look like a pause (§4.4.1).
        self.probe.abandon(self.pace.at.max(cx.now));
    }

    /// Starts a probe of the member in `next` by sending the first ping (`docs/protocol.md`
    /// §4.3.1). With `None`, waits one `probe_interval`.
    fn begin(&mut self, cx: &mut Context<'_>, next: Option<Slot>) {
        let now = cx.now;
        let config = cx.config;
        let table = cx.table;
        cx.pings.sweep(now);
        let Some(slot) = next else { return self.probe.abandon(now + config.probe_interval) };

        let wait = self.ping_wait(config);
        let direct = self.direct_time(cx, slot, wait);
        let target = table.run(slot);
        let ends = now + self.awareness.scale(config.verdict_after());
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

    /// Returns how long the member in `slot` is pinged directly, once per `wait`, before helpers
    /// are asked (§4.3.2).
    #[inline]
    fn direct_time(&self, cx: &Context<'_>, slot: Slot, wait: Duration) -> Duration {
        // A stream retransmits by itself, so it gets one ping before the helpers are asked.
        if cx.out.streams.is_used(cx.table.get(slot).id) {
            return wait;
        }

        // Only whole waits count, so that the last ping has as long as the others.
        let max = self.answer_wait(cx.config);
        let pings = u32::try_from(max.as_nanos() / wait.as_nanos()).unwrap_or(1).max(1);
        wait * pings
    }

    /// Returns how long to wait for an ack before the ping is repeated (`docs/protocol.md` §4.3.1).
    fn ping_wait(&self, config: &Config) -> Duration {
        // A bad local health score stretches the timeout as well as the interval.
        self.awareness.scale(self.healthy_wait(config))
    }

    /// Returns how long to wait for an ack before a ping is repeated:
    /// [`ping_wait`](Self::ping_wait) without its scaling by the local health score.
    pub(crate) fn healthy_wait(&self, config: &Config) -> Duration {
        let min = config.probe_timeout_min;
        let max = config.probe_timeout_max;
        let pings = u32::try_from(PINGS_MAX).expect("a few");
        self.round_trip.timeout(min, max).max(max / pings)
    }

    /// Pings the target again. One lost datagram is no reason to involve other members.
    fn repeat_ping(&mut self, cx: &mut Context<'_>) {
        let slot = self.target(cx.table);
        let wait = self.ping_wait(cx.config);
        let Probe::Running(round) = &mut self.probe else { return };
        round.due = (round.due + wait).min(round.helped_at);
        let seq = cx.expect_ack(round.target, Purpose::Probe { is_timed: true }, round.ends);
        if let Some(slot) = slot {
            cx.out.stats.pings_repeated += 1;
            cx.out.ping(cx.table, slot, seq, Plane::Datagram);
        }
    }

    /// Asks random other members to ping the target, and pings it over a connection too
    /// (`docs/protocol.md` §4.3.2).
    fn ask_helpers(&mut self, cx: &mut Context<'_>) {
        let config = cx.config;
        let table = cx.table;
        let slot = self.target(cx.table);
        let helpers = match slot {
            Some(slot) => table.draw_live(cx.rng, config.indirect_probes, slot),
            None => SmallVec::new(),
        };

        let Probe::Running(round) = &mut self.probe else { return };
        round.due = round.ends;
        round.stage = Stage::Indirect {
            relays: helpers.iter().map(|&relay| table.get(relay).id).collect(),
            nacks: SmallVec::new(),
            witnesses: SmallVec::new(),
        };

        let seq = round.seq;
        let target = round.target;
        let time_left = round.ends.since(cx.now);
        // The ping over a connection may have to wait for a dial, so its ack is not timed.
        let by_stream = cx.expect_ack(target, Purpose::Probe { is_timed: false }, round.ends);

        // If the target has gone or restarted meanwhile, the probe just runs out.
        let Some(slot) = slot else { return };
        let budget_ms = whole_millis(time_left);
        for relay in helpers {
            let body = Body::PingReq { seq, target, budget_ms };
            cx.out.send(Intent::to_member(table, relay, Plane::Datagram, body));
        }

        if cx.out.streams.is_used(target.id) {
            // §4.3.7: ping over a new connection. The unanswered first ping used the existing one,
            // which may be broken.
            let body = Body::Redial { seq: by_stream, target };
            cx.out.send(Intent::to_member(table, slot, Plane::Stream, body));
        } else if config.stream_pings {
            cx.out.ping(table, slot, by_stream, Plane::Stream);
        }
    }

    /// Ends an unanswered probe, and updates the local health score (`docs/protocol.md` §4.3.4).
    /// Returns `Failed`, unless the target has since gone, restarted or raised its incarnation.
    fn end(&mut self, cx: &mut Context<'_>) -> Option<ProbeStep> {
        let slot = self.target(cx.table);
        let Probe::Running(round) = &self.probe else { return None };
        let life = round.life;
        let misses_nacks = round.missing_nacks() > 0;
        let began = round.began;
        let witnesses = round.witnesses().into();
        self.rest(cx);

        let slot = slot?;
        cx.out.stats.probes_failed += 1;
        // A failed probe worsens the score, and missing nacks worsen it again (Lifeguard §IV-A). A
        // target that others also accuse says nothing about this node.
        if !is_witnessed(cx, slot) {
            self.awareness.worse();
            if misses_nacks {
                self.awareness.worse();
            }
        }

        // §4.3.4: a target that has restarted or refuted since the probe began is not accused.
        let is_same_life = cx.table.get(slot).rank().life() == life;
        is_same_life.then_some(ProbeStep::Failed { slot, began, witnesses })
    }

    /// Returns the slot of the current probe's target, if that member is still live with the same
    /// epoch.
    fn target(&self, table: &Table) -> Option<Slot> {
        let Probe::Running(round) = &self.probe else { return None };
        let slot = table.find_from(Some(round.slot), round.target.id)?;
        let record = table.get(slot);
        (record.epoch == round.target.epoch && record.state.is_live()).then_some(slot)
    }

    /// Returns the member to probe now, and schedules the following probe.
    pub(crate) fn next(&mut self, now: Now, config: &Config, claims: &mut Claims) -> Option<Slot> {
        let turn = self.pace.current(now, config.probe_interval);
        // `docs/protocol.md` §4.4: skip one probe interval per point of the local health score.
        let next = turn.saturating_add(1 + u64::from(self.awareness.score()));
        let after = claims.probed(next)?;
        self.pace.wait_for(now, config.probe_interval, next, claims.table().get(after).id);
        self.starvation.probe_again(claims.table()).or_else(|| claims.probed(turn))
    }

    /// Returns whether the current probe accepts an ack sent by `from`: its target, or a member
    /// that was asked to ping the target.
    pub(crate) fn takes_ack(&self, from: Run) -> bool {
        let round = self.probe.round();
        round.is_some_and(|round| from == round.target || round.relays().contains(&from.id))
    }

    /// Records `sample` as a round-trip time to the probe's target. Late acks count too, or the
    /// timeout could never grow to cover a longer round trip.
    pub(crate) fn observe(&mut self, now: Instant, sample: Duration, claims: &mut Claims) {
        self.round_trip.observe(sample);
        if let Some(slot) = self.target(claims.table()) {
            claims.observe_round_trip(slot, sample, now);
        }
    }
}

/// Returns whether at least two members accuse the member in `slot`, so that its silence is
/// probably not the local node's fault.
fn is_witnessed(cx: &Context<'_>, slot: Slot) -> bool {
    cx.claims.suspicions().get(slot).is_some_and(|suspicion| suspicion.accusers.len() > 1)
}

fn whole_millis(duration: Duration) -> u32 {
    u32::try_from(duration.as_millis()).unwrap_or(u32::MAX)
}

/// The prober's state: idle until the next probe, or probing one member.
#[derive(Debug)]
pub(crate) enum Probe {
    /// No probe is running.
    Idle {
        /// The start time of the next probe.
        due: Instant,
    },
    /// A member is being probed.
    Running(Round),
}

/// The state of one running probe of one member.
#[derive(Debug)]
pub(crate) struct Round {
    /// The time of the probe's next step: repeating the ping, asking other members to ping, or the
    /// verdict.
    pub(crate) due: Instant,
    /// The time at which direct pings stop and other members are asked to ping the target.
    pub(crate) helped_at: Instant,
    pub(crate) ends: Instant,
    pub(crate) target: Run,
    /// The target's table slot when the probe began. The slot may since have been reused for
    /// another member.
    pub(crate) slot: Slot,
    /// The target's epoch and incarnation when the probe began. If they change, the target has
    /// restarted or refuted, and is not accused.
    pub(crate) life: (Epoch, Incarnation),
    /// The sequence number of the first ping. The members asked to ping the target also use it in
    /// their replies.
    pub(crate) seq: u32,
    pub(crate) began: Instant,
    /// Whether any traffic from the target has arrived since the probe began.
    pub(crate) is_heard: bool,
    pub(crate) stage: Stage,
}

/// The phase of a running probe.
#[derive(Debug)]
pub(crate) enum Stage {
    /// Only the local node pings the target.
    Direct,
    /// Other members have been asked to ping the target.
    Indirect {
        /// The members that were asked to ping the target.
        relays: SmallVec<NodeId, 4>,
        /// The members that were asked to ping the target, and reported by a nack that they got no
        /// ack.
        nacks: SmallVec<NodeId, 4>,
        /// The members asked to ping the target whose nack came late enough to show that they
        /// pinged and waited. They join the accusation.
        witnesses: SmallVec<NodeId, 4>,
    },
}

impl Probe {
    pub(crate) fn due(&self) -> Instant {
        match self {
            Self::Idle { due } => *due,
            Self::Running(round) => round.due,
        }
    }

    /// Returns the running probe, if there is one.
    pub(crate) fn round(&self) -> Option<&Round> {
        match self {
            Self::Idle { .. } => None,
            Self::Running(round) => Some(round),
        }
    }

    /// Ends any running probe without a verdict, and schedules the next one for `due`.
    pub(crate) fn abandon(&mut self, due: Instant) {
        *self = Self::Idle { due };
    }

    /// Restarts probing after a time without members. Replaces a leftover probe or overdue deadline
    /// with `now + wait`, because it would look like a pause (§4.4.1).
    pub(crate) fn resume(&mut self, now: Instant, wait: Duration) {
        if matches!(self, Self::Running(_)) || self.due() <= now {
            self.abandon(now + wait);
        }
    }

    /// Records a nack from `relay`, a member asked to ping the probe's target. Returns `false` if
    /// that member was not asked, or has already sent one.
    pub(crate) fn nacked(&mut self, now: Instant, relay: NodeId) -> bool {
        let Self::Running(Round { stage, helped_at, ends, .. }) = self else { return false };
        let Stage::Indirect { relays, nacks, witnesses } = stage else { return false };
        let is_first = relays.contains(&relay) && !nacks.contains(&relay);
        if is_first {
            nacks.push(relay);
            // A relay that cannot ping nacks at once. One that has pinged waits for most of the
            // remaining time, so only a late nack is evidence (§4.3.3).
            if now >= *helped_at + ends.since(*helped_at) / 2 {
                witnesses.push(relay);
            }
        }
        is_first
    }

    /// Records that traffic from `run` has arrived over any transport, if it is the probe's target
    /// (§4.3.6).
    pub(crate) fn heard(&mut self, run: Run) {
        if let Self::Running(round) = self {
            round.is_heard |= round.target == run;
        }
    }
}

impl Round {
    /// Returns the members that were asked to ping the target.
    pub(crate) fn relays(&self) -> &[NodeId] {
        match &self.stage {
            Stage::Direct => &[],
            Stage::Indirect { relays, .. } => relays,
        }
    }

    /// Returns the members that also pinged the target, and got no answer.
    pub(crate) fn witnesses(&self) -> &[NodeId] {
        match &self.stage {
            Stage::Direct => &[],
            Stage::Indirect { witnesses, .. } => witnesses,
        }
    }

    /// Returns the number of members that were asked to ping the target and have sent no nack.
    /// Missing nacks suggest a local fault.
    pub(crate) fn missing_nacks(&self) -> usize {
        match &self.stage {
            Stage::Direct => 0,
            Stage::Indirect { relays, nacks, .. } => relays.len() - nacks.len(),
        }
    }
}

/// The schedule of the next probe: its turn (the index of a probe interval on the wall clock), and
/// its start on the monotonic clock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pace {
    pub(crate) turn: u64,
    pub(crate) at: Instant,
}

impl Pace {
    /// Creates the schedule of a node that has not probed yet.
    pub(crate) const fn new() -> Self {
        Self { turn: 0, at: Instant::ZERO }
    }

    /// Returns the index of the current probe interval (turn): the wall time divided by `interval`.
    /// If that is at most one from the scheduled turn, returns the scheduled turn, because the wall
    /// clock and the timer's clock drift apart.
    pub(crate) fn current(&self, now: Now, interval: Duration) -> u64 {
        let turn = now.wall.as_nanos() / nanos(interval);
        if turn.abs_diff(self.turn) <= 1 { self.turn } else { turn }
    }

    /// Schedules the next probe in `turn`, the index of a probe interval on the wall clock. The
    /// offset within it is a hash of the target's id, `probed`.
    pub(crate) fn wait_for(&mut self, now: Now, interval: Duration, turn: u64, probed: NodeId) {
        let interval = nanos(interval);
        let moment = turn.saturating_mul(interval).saturating_add(mix(probed.get()) % interval);
        let wait = Duration::from_nanos(moment.saturating_sub(now.wall.as_nanos()));
        *self = Self { turn, at: now.mono + wait };
    }
}
