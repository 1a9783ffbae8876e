//! The roll call: probes all members at once, after many have fallen silent (`docs/protocol.md`
//! §4.18).
//!
//! ```text
//! a probe asks helpers ──> sample ──the probe fails, and one of the sample is silent──> everybody
//!
//! one member:  pinged ──silent──> a member that has answered pings it ──nack──> accused
//! ```
//!
//! Regular probes find one silent member per second, so the small side of a partition would need
//! minutes. A roll call accuses a member only with a *witness*: another member that also pinged it
//! in vain. So its suspicions are confirmed from the start, and the roll call of a node that is
//! slow accuses no member. [`super::silence`] decides when there is no witness at all.
//!
//! The *sample* is the first stage of a roll call: it pings a few members, to see whether many are
//! silent. A *nack* is a member's report that the ping it was asked to send got no ack.
//!
//! Rejected alternative: dividing the members among the survivors, which do not know each other
//! yet.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use crate::id::{Epoch, Incarnation, NodeId};
use crate::membership::probe::reminders::Reminders;
use crate::membership::probe::{Witnesses, whole_millis};
use crate::membership::shared::context::Context;
use crate::membership::shared::outbox::{Body, Intent, Plane};
use crate::membership::table::ring::Slot;
use crate::membership::table::{LOCAL, Table};
use crate::membership::{Config, RELAYS_MAX};
use crate::time::Instant;
use crate::wire::datagram::Run;

/// The number of members pinged as a sample, to decide whether to probe all members at once. If a
/// quarter of the cluster is silent, the sample shows that nine times in ten.
const SAMPLE: usize = 8;
/// The maximum number of pings to a silent member of the sample, while no packet loss is seen.
const SAMPLE_PINGS: u8 = 5;
/// The number of timer steps per `probe_timeout_max` in a roll call.
const STEPS: u32 = 5;
/// The number of timer steps over which a roll call spreads its first pings, as far as
/// [`CALLS_PER_STEP`] allows.
const CALLING_STEPS: usize = 15;
/// The lower and upper limit on the members that get their first ping in one timer step of a roll
/// call.
const CALLS_PER_STEP: (usize, usize) = (32, 256);
/// The number of pings to a silent member in a roll call of everybody, while no packet loss is
/// seen.
const PINGS: u8 = 3;
/// The number of pings to a silent member once loss is seen: another member answered only a
/// repeated ping. At 20 % loss each way, all eight fail once in 3,500 times.
const PINGS_WITH_LOSS: u8 = 8;
/// The maximum number of times that a roll call asks others to ping one silent member.
const REQUESTS_MAX: u8 = 8;
/// The maximum number of open requests for indirect pings. One member may get them all, so this
/// stays below that member's limit on relayed pings.
const REQUESTS_OPEN_MAX: usize = RELAYS_MAX * 3 / 4;
/// The maximum number of silent members that are also pinged over a connection, in case only
/// datagrams fail. Without a limit, each lost member would cost a connection attempt.
const DIALS_MAX: u8 = 8;
/// The maximum number of answering members that are remembered, to be asked to ping the silent
/// ones.
const PRESENT_MAX: usize = 32;
/// The maximum number of members that answered a roll call and are sent its accusations directly.
const TOLD_MAX: usize = 8;
/// The number of suspicions that fit into the smallest allowed datagram.
const SUSPICIONS_PER_DATAGRAM: usize = 24;

/// The running roll call, and the pings scheduled to tell the members that it has accused of their
/// suspicion.
#[derive(Debug, Default)]
pub(crate) struct RollCall {
    running: Option<Roll>,
    pub(crate) reminders: Reminders,
}

#[derive(Debug)]
struct Roll {
    /// The one sequence number shared by all direct and indirect pings of this roll call.
    seq: u32,
    due: Instant,
    scope: Scope,
    /// Members that have not been pinged yet.
    uncalled: Vec<NodeId>,
    /// Members that were pinged and have not answered.
    calls: BTreeMap<NodeId, Call>,
    /// The members that have answered, and can be asked to ping the silent ones; at most
    /// `PRESENT_MAX`.
    present: Vec<NodeId>,
    has_loss: bool,
    dials: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scope {
    /// Only a few members are pinged, to see whether many are silent, while the regular probe of
    /// `probed` runs until `ends`.
    Sample {
        probed: NodeId,
        ends: Instant,
    },
    Everybody,
}

/// The pings and witnesses of one member that has not yet answered a roll call.
#[derive(Debug)]
struct Call {
    /// The member's epoch and incarnation at its first ping. If they change, it has restarted or
    /// refuted, and is not accused.
    life: (Epoch, Incarnation),
    began: Instant,
    pings: u8,
    ping_at: Instant,
    requests: u8,
    request: Option<Request>,
    witnesses: Witnesses,
}

/// An open request that another member ping a silent one. Its nack confirms the silence.
#[derive(Clone, Copy, Debug)]
struct Request {
    to: NodeId,
    sent: Instant,
    budget: Duration,
}

impl Request {
    /// Returns whether the request's time budget is still running, so that the asked member may
    /// still be pinging the target.
    fn is_open(self, now: Instant) -> bool {
        now < self.sent + self.budget
    }

    /// Returns whether the asked member's nack would still count: within twice the request's time
    /// budget. A later one shows that this node reads too slowly.
    fn is_awaited(self, now: Instant) -> bool {
        now < self.sent + 2 * self.budget
    }
}

/// Returns the time between two steps of a roll call.
pub(crate) fn step(config: &Config) -> Duration {
    config.probe_timeout_max / STEPS
}

/// Returns whether `config` allows roll calls, which need other members' nacks.
pub(crate) const fn is_enabled(config: &Config) -> bool {
    config.indirect_probes > 0
}

/// Returns the ids of all live members but the local node.
fn others(table: &Table) -> impl Iterator<Item = NodeId> {
    let live = table.iter().filter(|&(slot, record)| slot != LOCAL && record.state.is_live());
    live.map(|(_, record)| record.id)
}

/// Returns the slot of `id`, if that member is live.
fn find_live(table: &Table, id: NodeId) -> Option<Slot> {
    table.find(id).filter(|&slot| table.get(slot).state.is_live())
}

/// Returns whether the member in `slot` has a suspicion that is already at its minimum length, so
/// that it needs no further accuser.
pub(crate) fn is_confirmed(cx: &Context<'_>, slot: Slot) -> bool {
    cx.claims.suspicions().get(slot).is_some_and(|suspicion| suspicion.is_shortest())
}

impl RollCall {
    #[inline]
    pub(crate) fn due(&self) -> Option<Instant> {
        self.running.as_ref().map(|roll| roll.due).into_iter().chain(self.reminders.due()).min()
    }

    /// Starts pinging a sample of other members to see whether many are silent, because the probe
    /// of `probed`, which runs until `ends`, got no direct ack. Does nothing while all members are
    /// being probed, or if no other member could confirm a silence.
    pub(crate) fn sample(&mut self, cx: &mut Context<'_>, probed: NodeId, ends: Instant) {
        if !is_enabled(cx.config) || cx.table.live_count() < 2 || self.calls_everybody() {
            return;
        }
        let mut roll = Roll::new(cx, Scope::Sample { probed, ends });
        roll.uncalled = others(cx.table).filter(|&id| id != probed).collect();
        // Wait one step: a helper usually brings an ack sooner, which cancels the sample.
        roll.due = cx.now + step(cx.config);
        self.running = Some(roll);
    }

    /// Starts pinging all members. If a roll call is running, its open calls go on, and the members
    /// that have answered are called again, because they may have died since.
    pub(crate) fn call_everybody(&mut self, cx: &mut Context<'_>) {
        let roll = self.running.get_or_insert_with(|| Roll::new(cx, Scope::Everybody));
        roll.scope = Scope::Everybody;
        roll.uncalled = others(cx.table).filter(|id| !roll.calls.contains_key(id)).collect();
        roll.present.clear();
        roll.due = cx.now;
    }

    pub(crate) const fn is_running(&self) -> bool {
        self.running.is_some()
    }

    /// Returns whether all members are being probed at once, and not just a sample.
    pub(super) fn calls_everybody(&self) -> bool {
        self.running.as_ref().is_some_and(|roll| roll.scope == Scope::Everybody)
    }

    /// Stops pinging the sample of members, because the probe that started it was answered. A roll
    /// call of everybody continues.
    #[inline]
    pub(crate) fn probe_answered(&mut self) {
        if self.running.is_some() && !self.calls_everybody() {
            self.running = None;
        }
    }

    /// Handles the failure of the probe that started pinging a sample of members. Goes on to probe
    /// all members if a sampled one is silent too, and otherwise stops. Returns whether the whole
    /// sample is silent.
    pub(crate) fn probe_failed(&mut self, now: Instant) -> bool {
        let Some(roll) = &mut self.running else { return false };
        let Scope::Sample { probed, .. } = roll.scope else { return false };
        if roll.calls.is_empty() {
            self.running = None;
            return false;
        }
        roll.uncalled.push(probed);
        roll.scope = Scope::Everybody;
        roll.due = now;
        roll.present.is_empty()
    }

    /// Ends the roll call without accusing any member, as after a local pause or when the local
    /// link is bad.
    pub(crate) fn abandon(&mut self) {
        self.running = None;
    }

    /// Records that a payload from `run` has arrived, so that the running roll call counts it as
    /// alive.
    #[inline]
    pub(crate) fn heard(&mut self, run: Run) {
        if let Some(roll) = &mut self.running {
            roll.heard(run);
        }
    }

    /// Handles an ack about `subject`, direct or relayed by `from`, and stops pinging that member.
    /// Returns whether `seq` belongs to the running roll call.
    pub(crate) fn acked(&mut self, from: Run, seq: u32, subject: Run) -> bool {
        let Some(roll) = self.running.as_mut().filter(|roll| roll.seq == seq) else { return false };
        if from == subject {
            roll.heard(subject);
        } else if roll.present.contains(&from.id) {
            roll.calls.remove(&subject.id);
        }
        true
    }

    /// Handles a nack: `from` reports that `subject` did not ack its ping. Returns whether this
    /// node asked for that ping and the nack is neither too early nor too late. `from` then counts
    /// as a witness of the silence.
    pub(crate) fn nacked(&mut self, now: Instant, from: NodeId, seq: u32, subject: Run) -> bool {
        let roll = self.running.as_mut().filter(|roll| roll.seq == seq);
        let Some(call) = roll.and_then(|roll| roll.calls.get_mut(&subject.id)) else {
            return false;
        };
        // A member that cannot ping nacks at once, and one that has pinged waits first (§4.3.3).
        let has_waited = |request: &mut Request| {
            request.to == from
                && now >= request.sent + request.budget / 2
                && request.is_awaited(now)
        };
        let is_witness = call.request.take_if(has_waited).is_some();
        call.witnesses.extend(is_witness.then_some(from));
        is_witness
    }

    /// Pings the suspects that are due to be told of their suspicion, and advances the roll call if
    /// it is due. Unanswered pings are repeated after `wait`. Returns the members to accuse, each
    /// with the others that pinged it in vain.
    pub(crate) fn pass(
        &mut self,
        cx: &mut Context<'_>,
        wait: Duration,
    ) -> Vec<(NodeId, Witnesses)> {
        self.reminders.pass(cx);
        let Some(mut roll) = self.running.take_if(|roll| roll.due <= cx.now) else {
            return Vec::new();
        };

        // A member whose suspicion is already at its minimum length needs no accusation. It still
        // gets a reminder, in case it is back before that expires (§4.18.4).
        for slot in roll.call_more(cx) {
            self.reminders.remind_before_expiry(cx, slot);
        }

        // An empty list of witnesses means that other nodes have confirmed the suspicion meanwhile.
        // That member too only gets a reminder.
        let mut accused = roll.step(cx, wait);
        for (id, _) in accused.extract_if(.., |(_, witnesses)| witnesses.is_empty()) {
            if let Some(slot) = cx.table.find(id) {
                self.reminders.remind_before_expiry(cx, slot);
            }
        }
        roll.spread(cx, accused.len());

        let is_over = match roll.scope {
            Scope::Sample { ends, .. } => cx.now > ends || roll.calls.is_empty(),
            Scope::Everybody => roll.is_over(cx),
        };
        roll.due = cx.now + step(cx.config);
        self.running = (!is_over).then_some(roll);
        accused
    }
}

impl Roll {
    /// Creates a roll call whose first step is due now, and that has no member to ping yet.
    fn new(cx: &mut Context<'_>, scope: Scope) -> Self {
        Self {
            seq: cx.out.next_seq(),
            due: cx.now,
            scope,
            uncalled: Vec::new(),
            calls: BTreeMap::new(),
            present: Vec::new(),
            has_loss: false,
            dials: 0,
        }
    }

    fn heard(&mut self, run: Run) {
        let is_called_run = |&Call { life: (epoch, _), .. }: &Call| epoch == run.epoch;
        if self.calls.get(&run.id).is_some_and(is_called_run)
            && let Some(call) = self.calls.remove(&run.id)
        {
            self.has_loss |= call.pings > 1;
            if self.present.len() < PRESENT_MAX {
                self.present.push(run.id);
            }
        }
    }

    /// Picks the next random members to ping in this step. Returns the members that were skipped
    /// because their suspicions are already at the minimum length.
    fn call_more(&mut self, cx: &mut Context<'_>) -> Vec<Slot> {
        let (least, most) = CALLS_PER_STEP;
        let mut wanted = match self.scope {
            // The sample is drawn only once.
            Scope::Sample { .. } if !self.calls.is_empty() || !self.present.is_empty() => 0,
            // A member outside the sample is accused later, so a small cluster leaves none out.
            Scope::Sample { .. } if cx.table.is_small_cluster() => usize::MAX,
            Scope::Sample { .. } => SAMPLE,
            Scope::Everybody => (cx.table.live_count() / CALLING_STEPS).clamp(least, most),
        };

        let mut confirmed = Vec::new();
        while wanted > 0 && !self.uncalled.is_empty() {
            let id = self.uncalled.swap_remove(cx.rng.index(self.uncalled.len()));
            let Some(slot) = find_live(cx.table, id) else { continue };
            if is_confirmed(cx, slot) {
                confirmed.push(slot);
            } else {
                self.calls.insert(id, Call::new(cx.table.get(slot).rank().life(), cx.now));
                wanted -= 1;
            }
        }
        confirmed
    }

    fn pings_wanted(&self) -> u8 {
        match self.scope {
            _ if self.has_loss => PINGS_WITH_LOSS,
            Scope::Sample { .. } => SAMPLE_PINGS,
            Scope::Everybody => PINGS,
        }
    }

    /// Pings the silent members again, and asks answering members to ping them. Returns the members
    /// whose silence is now established, each with its witnesses. An empty list means that other
    /// nodes confirmed the suspicion meanwhile.
    fn step(&mut self, cx: &mut Context<'_>, wait: Duration) -> Vec<(NodeId, Witnesses)> {
        let Context { now, config, table, .. } = *cx;
        let seq = self.seq;
        let pings_wanted = self.pings_wanted();

        // Only members that have answered can be witnesses, and no member is accused without one.
        self.present.retain(|&id| find_live(table, id).is_some());
        let witnesses_wanted = config.confirmations.min(self.present.len()).max(1);
        let budget = (2 * wait).min(config.probe_timeout_max);
        let mut requests_left = self.requests_allowed(now);

        // The closure returns whether the call stays open.
        let mut accused = Vec::new();
        self.calls.retain(|&id, call| {
            // A member that has gone, restarted or refuted since its first ping is not accused.
            let is_same_life = |&slot: &Slot| table.get(slot).rank().life() == call.life;
            let Some(slot) = find_live(table, id).filter(is_same_life) else { return false };
            if call.pings < pings_wanted && call.ping_at <= now {
                call.ping(cx, slot, seq, wait);
            }

            // §4.18.3: witnesses are sought only when everybody is called, and only after the
            // direct pings have had their time.
            if self.scope != Scope::Everybody || now < call.began + config.probe_timeout_max {
                return true;
            }

            if call.witnesses.len() >= witnesses_wanted || is_confirmed(cx, slot) {
                let is_due = call.has_timed_out(now, pings_wanted, config);
                if is_due {
                    accused.push((id, core::mem::take(&mut call.witnesses)));
                }
                return !is_due;
            }

            // Witnesses are missing. Ask one member at a time, and give up after `REQUESTS_MAX`.
            let awaits_nack = call.request.is_some_and(|request| request.is_awaited(now));
            if requests_left == 0 || awaits_nack {
                return true;
            }
            if call.requests == REQUESTS_MAX {
                return false;
            }
            if call.ask(cx, slot, seq, budget, &self.present) {
                requests_left -= 1;
                // Try a connection too, in case only datagrams fail.
                if call.requests == 1 && self.dials < DIALS_MAX && config.stream_pings {
                    self.dials += 1;
                    let body = Body::Ping { seq, target: table.run(slot) };
                    cx.out.answer(table.destination(slot), Plane::Stream, body);
                }
            }
            true
        });
        accused
    }

    /// Returns how many requests for indirect pings one step may send: at most half of
    /// `REQUESTS_OPEN_MAX`, and no more than keeps the open ones within that limit.
    fn requests_allowed(&self, now: Instant) -> usize {
        let requests = self.calls.values().filter_map(|call| call.request);
        let open = requests.filter(|request| request.is_open(now)).count();
        REQUESTS_OPEN_MAX.saturating_sub(open).min(REQUESTS_OPEN_MAX / 2)
    }

    /// Queues enough gossip datagrams for `count` new accusations, addressed to members that have
    /// answered, because random members are mostly gone. The datagrams are filled later, once the
    /// accusations are queued.
    fn spread(&self, cx: &mut Context<'_>, count: usize) {
        for slot in self.present.iter().take(TOLD_MAX).filter_map(|&id| cx.table.find(id)) {
            for _ in 0..count.div_ceil(SUSPICIONS_PER_DATAGRAM) {
                cx.out.send(Intent::to_member(cx.table, slot, Plane::Datagram, Body::Gossip));
            }
        }
    }

    /// Returns whether the roll call is finished: every member was pinged, and has answered or been
    /// accused. If no member answers, there can be no witness, so it ends when the pings time out.
    fn is_over(&self, cx: &Context<'_>) -> bool {
        if !self.uncalled.is_empty() {
            return false;
        }

        let is_silent = |call: &Call| cx.now >= call.began + cx.config.verdict_after();
        self.calls.is_empty() || (self.present.is_empty() && self.calls.values().all(is_silent))
    }
}

impl Call {
    fn new(life: (Epoch, Incarnation), now: Instant) -> Self {
        let witnesses = Witnesses::new();
        Self { life, began: now, pings: 0, ping_at: now, requests: 0, request: None, witnesses }
    }

    /// Returns whether the member has had all the time to answer that an accusation requires: the
    /// wait after its last ping is over, and it has had as long as a probe's target (§4.18.3).
    fn has_timed_out(&self, now: Instant, pings_wanted: u8, config: &Config) -> bool {
        let has_had_all_pings = self.pings >= pings_wanted && self.ping_at <= now;
        has_had_all_pings && now >= self.began + config.verdict_after()
    }

    fn ping(&mut self, cx: &mut Context<'_>, slot: Slot, seq: u32, wait: Duration) {
        let target = cx.table.run(slot);
        // A stream repeats what is lost, unless the connection itself is broken (§4.3.7).
        let body = match (cx.out.streams.is_used(target.id), self.pings) {
            (false, _) | (true, 0) => Some(Body::Ping { seq, target }),
            (true, 1) => Some(Body::Redial { seq, target }),
            (true, _) => None,
        };
        if let Some(body) = body {
            cx.send_alone(slot, body);
        }

        self.pings += 1;
        self.ping_at = cx.now + wait;
    }

    /// Asks a random member of `present` (those that have answered) to ping the silent member in
    /// `slot` within `budget`. Skips members that have already confirmed the silence, and returns
    /// `false` if none is left.
    fn ask(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        seq: u32,
        budget: Duration,
        present: &[NodeId],
    ) -> bool {
        let (before, after) = present.split_at(cx.rng.index(present.len()));
        let helper = after.iter().chain(before).find(|id| !self.witnesses.contains(id));
        let Some(helper) = helper.and_then(|&id| cx.table.find(id)) else { return false };
        self.requests += 1;
        self.request = Some(Request { to: cx.table.get(helper).id, sent: cx.now, budget });
        let target = cx.table.run(slot);
        let budget_ms = whole_millis(budget).max(1);
        cx.send_alone(helper, Body::PingReq { seq, target, budget_ms });
        true
    }
}
