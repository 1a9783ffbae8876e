//! Fast crash detection: a member is declared dead when its host refuses connections to it
//! (`docs/protocol.md` §4.15). This module connects the member table and the outbox to
//! [`Refusals`], which judges the evidence, and to [`Outage`].

mod outage;
pub(super) mod refusals;
pub(super) mod rings;
#[cfg(test)]
mod tests;

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use smallvec::SmallVec;

use crate::id::NodeId;
use crate::membership::crash::outage::Outage;
use crate::membership::crash::refusals::{
    CASE_LIFETIME, CASES_MAX, Effect, Observer, Observers, PING_FIRST, RefusalInputs, Refusals,
    WALK_INTERVAL,
};
use crate::membership::crash::rings::{Neighbours, observers_of};
use crate::membership::probe::roll_call;
use crate::membership::shared::context::Context;
use crate::membership::shared::outbox::{Body, Destination, Plane};
use crate::membership::shared::pings::Purpose;
use crate::membership::shared::speaker::{Speaker, Via, rank};
use crate::membership::table::ring::Slot;
use crate::membership::table::{LOCAL, Table};
use crate::membership::{ACCUSERS_MAX, Cause, Death, Dialed, Event, Member, State};
use crate::time::Instant;
use crate::wire::REFUSAL_COUNTS;
use crate::wire::datagram::{Run, Vote};
use crate::wire::update::Update;

/// The cluster size up to which the table is scanned at most once per [`WALK_INTERVAL`], to choose
/// which members watch which for a crash. Larger clusters scan proportionally less often.
const WALK_MEMBERS: usize = 256;
/// The largest number of live members at which the members to watch for a crash are chosen,
/// connected and pinged without delay. A crash right after the start of a small cluster is then
/// detected quickly, rumours still reach every member, and the cost is negligible.
const FEW: usize = 16;

/// A result of crash detection that the rest of the machine must act on.
#[derive(Debug)]
pub(crate) enum Finding {
    /// The process of this run has ended.
    Dead(Run, Arc<Death>),
    /// Members may have been killed together with the nodes that watch them for a crash. Start a
    /// roll call, which pings the members to find the silent ones (§4.15.10).
    PossibleOutage,
}

/// Detects crashed members by their broken and refused connections. Holds the members that this
/// node watches and is watched by, the connections to keep, and the evidence.
///
/// Call [`carry_out`](Self::carry_out) after each input to perform the resulting actions.
#[derive(Debug, Default)]
pub(crate) struct CrashDetector {
    pub(crate) refusals: Refusals,
    pub(crate) outage: Outage,
    neighbours: Neighbours,
    /// The time at which to recompute which members this node watches for a crash, and which watch
    /// it; `None` until the member table changes.
    walk_at: Option<Instant>,
    /// A counter that rises whenever `lifelines`, the members to stay connected to, changes.
    pub(crate) version: u64,
    pub(crate) lifelines: Vec<Destination>,
    /// Addresses that the driver must dial, to learn whether they refuse connections.
    pub(crate) dials: Vec<SocketAddr>,
    /// The actions (dials, pings, votes, verdicts) that [`Refusals`] has requested and that are not
    /// yet performed; empty between two inputs.
    effects: Vec<Effect>,
}

/// Returns the id and IP address of the member `id`, as a voter on crashes; `None` if it is unknown
/// or the local node.
fn observer(table: &Table, id: NodeId) -> Option<Observer> {
    let slot = table.find(id).filter(|&slot| slot != LOCAL)?;
    Some(Observer { id, host: table.addr(slot).ip() })
}

/// Returns whether exactly one other member can be alive: one is live, and all dead ones died by a
/// refused connection. A member that only fell silent may live beyond a partition, and could vote
/// (§4.15.4).
fn is_alone_with_one(table: &Table) -> bool {
    let is_silent = |slot| table.death(slot).map(|death| death.cause) != Some(Cause::Refused);
    let mut dead = table.iter().filter(|(_, record)| record.state == State::Dead);
    table.live_count() == 1 && !dead.any(|(slot, _)| is_silent(slot))
}

/// Builds the time, timeouts and local identity that `Refusals` needs. `ping_wait` is the time that
/// a member has to answer a ping after its host has refused a connection.
fn inputs(cx: &Context<'_>, ping_wait: Duration) -> RefusalInputs {
    let own = Observer { id: cx.table.local().id, host: cx.table.addr(LOCAL).ip() };
    RefusalInputs { now: cx.now, ping_wait, vote_wait: roll_call::step(cx.config), own }
}

/// Returns the death to record if the suspect in `slot` turns out to have crashed. Its observers
/// are the local node and the suspect's accusers.
fn suspected_crash(cx: &Context<'_>, slot: Slot) -> Death {
    let own = cx.table.local().id;
    let suspicion = cx.claims.suspicions().get(slot);
    let accusers = suspicion.into_iter().flat_map(|suspicion| suspicion.accusers.iter().copied());
    let observers = core::iter::once(own).chain(accusers.filter(|&accuser| accuser != own));
    Death::new(Cause::Refused, observers.take(ACCUSERS_MAX))
}

/// Returns zero if at most `FEW` other members are live, and otherwise `wait`. Small clusters thus
/// set up crash detection without delay.
fn unless_few(table: &Table, wait: Duration) -> Duration {
    if table.live_count() <= FEW { Duration::ZERO } else { wait }
}

/// Pings `run` at `addr` by datagram. The ack is awaited for as long as a crash check can last.
fn ping(cx: &mut Context<'_>, run: Run, addr: SocketAddr) {
    let seq = cx.expect_ack(run, Purpose::Observe, cx.now + CASE_LIFETIME);
    let to = Destination::new(addr, Some(run.id));
    cx.out.answer(to, Plane::Datagram, Body::Ping { seq, target: run });
}

/// Sends the member `to` the local node's vote on whether `subject` has crashed. It uses a
/// connection, because a vote in a datagram does not count (§4.15.3).
fn send_vote(cx: &mut Context<'_>, to: NodeId, subject: Run, vote: Vote) {
    if let Some(slot) = cx.table.find(to) {
        let to = cx.table.destination(slot);
        cx.out.answer(to, Plane::Stream, Body::Vote { subject, vote });
    }
}

impl CrashDetector {
    pub(crate) fn due(&self) -> Option<Instant> {
        [self.refusals.due(), self.walk_at, self.outage.due()].into_iter().flatten().min()
    }

    /// Handles due timers: recomputes the members to watch for a crash if that is due, and advances
    /// the crash checks.
    pub(crate) fn pass(&mut self, cx: &Context<'_>, ping_wait: Duration) {
        if self.walk_at.is_some_and(|at| at <= cx.now) {
            self.walk_at = None;
            self.find_neighbours(cx.now, cx.table);
        }
        while let Some(slot) = self.outage.poll_suspect(cx) {
            self.examine(cx, ping_wait, slot, Arc::new(suspected_crash(cx, slot)));
        }
        self.refusals.pass(inputs(cx, ping_wait), &mut self.effects);
    }

    /// Drops all evidence after a pause of the local node, during which answers may have arrived
    /// unread. The checks of members whose connections this node has lost begin again, because no
    /// second loss will start them (§4.15.6).
    pub(crate) fn handle_pause(&mut self, cx: &Context<'_>, ping_wait: Duration) {
        self.outage.abandon();
        for run in self.refusals.forget_cases() {
            self.check_lost(cx, ping_wait, run);
            self.refusals.mark_repeated(run);
        }
    }

    /// Handles a change of the record of `member`: drops its obsolete crash checks, and schedules a
    /// recomputation of the members to watch for a crash.
    pub(crate) fn review(&mut self, cx: &Context<'_>, member: &Member) {
        let live = member.state.is_live().then_some(Run { id: member.id, epoch: member.epoch });
        self.refusals.changed(member.id, live);
        if member.state == State::Suspect
            && let Some(slot) = cx.table.find(member.id)
        {
            self.outage.handle_suspected(cx, slot);
        }
        self.arm_walk(cx);
    }

    /// Schedules a recomputation of which members watch this node for a crash and which it watches,
    /// unless one is scheduled or crash detection is off. The delay grows with the cluster's size.
    pub(crate) fn arm_walk(&mut self, cx: &Context<'_>) {
        if self.walk_at.is_none() && cx.config.counts_refusals() {
            let share = u32::try_from(cx.table.live_count() / WALK_MEMBERS).unwrap_or(u32::MAX);
            let wait = WALK_INTERVAL.saturating_mul(share.max(1));
            self.walk_at = Some(cx.now + unless_few(cx.table, wait));
        }
    }

    /// Recomputes which members watch this node for a crash and which it watches, and updates the
    /// connections to keep to the latter (§4.15.1).
    fn find_neighbours(&mut self, now: Instant, table: &Table) {
        self.neighbours =
            if table.has_left() { Neighbours::default() } else { Neighbours::of(table) };
        let slots = self.neighbours.subjects.iter().filter_map(|&id| table.find(id));
        let observed: SmallVec<Slot, 8> =
            slots.filter(|&slot| table.get(slot).versions & REFUSAL_COUNTS != 0).collect();
        let subjects: SmallVec<(Run, SocketAddr), 8> =
            observed.iter().map(|&slot| (table.run(slot), table.addr(slot))).collect();
        let lifelines: Vec<Destination> =
            observed.iter().map(|&slot| table.destination(slot)).collect();
        self.refusals.observe(now, unless_few(table, PING_FIRST), &subjects);
        if lifelines != self.lifelines {
            self.lifelines = lifelines;
            self.version += 1;
        }
    }

    /// Handles a connection to the process `run` that ended without a graceful close. Starts a
    /// crash check if this node is one of those that watch `run` for a crash.
    pub(crate) fn lost(&mut self, cx: &Context<'_>, ping_wait: Duration, run: Run) {
        self.refusals.note_broken(cx.now, run.id);
        self.check_lost(cx, ping_wait, run);
    }

    fn check_lost(&mut self, cx: &Context<'_>, ping_wait: Duration, run: Run) {
        if !self.refusals.is_observed(run) || cx.table.has_left() {
            return;
        }
        let observers = if is_alone_with_one(cx.table) {
            Observers::Nobody
        } else {
            let observers = observers_of(cx.table, run.id, 0);
            Observers::Members(observers.iter().filter_map(|&id| observer(cx.table, id)).collect())
        };
        self.refusals.lost(inputs(cx, ping_wait), run, observers, &mut self.effects);
    }

    /// Passes the outcome of a dial to `addr`, which this detector requested, to the crash checks.
    pub(crate) fn dialed(
        &mut self,
        cx: &Context<'_>,
        ping_wait: Duration,
        addr: SocketAddr,
        dialed: Dialed,
    ) {
        self.refusals.dialed(inputs(cx, ping_wait), addr, dialed, &mut self.effects);
    }

    /// Records that a payload from `speaker` has arrived, as a sign of life (§4.15.2). Returns
    /// whether actions now wait for `carry_out`.
    #[inline]
    pub(crate) fn heard(&mut self, now: Instant, speaker: &Speaker) -> bool {
        let is_datagram = speaker.plane == Plane::Datagram;
        self.refusals.heard(now, speaker.run, is_datagram, &mut self.effects);
        !self.effects.is_empty()
    }

    /// Handles the vote of `speaker` on whether `subject` has crashed (§4.15.3). A vote counts only
    /// over a live member's connection, and `Dead` only from a member assigned to watch `subject`.
    pub(crate) fn voted(
        &mut self,
        cx: &mut Context<'_>,
        ping_wait: Duration,
        speaker: &Speaker,
        subject: Run,
        vote: Vote,
    ) {
        let table = cx.table;
        let out = &mut *cx.out;

        if speaker.via(table) != Via::Link || !cx.config.counts_refusals() {
            out.stats.misdirected += 1;
            return;
        }
        let Some(observer) = observer(table, speaker.run.id) else {
            out.stats.misdirected += 1;
            return;
        };

        let Some(slot) = table.find_live(subject) else {
            // The subject is gone or replaced, and the accuser has missed that: send it the record.
            if vote == Vote::Dead && table.find(subject.id).is_some() {
                out.answer(speaker.reply, Plane::Stream, Body::Claim(subject.id));
            }
            return;
        };

        // §4.15.7: a member that has switched crash detection off is not observed.
        let is_observed = table.get(slot).versions & REFUSAL_COUNTS != 0;
        // Views may differ, so the next member after the observers on each ring may accuse too.
        let may_vote =
            vote != Vote::Dead || observers_of(table, subject.id, 1).contains(&observer.id);
        if !is_observed || !may_vote {
            out.stats.misdirected += 1;
            return;
        }

        let subject = (subject, table.addr(slot));
        self.refusals.voted(inputs(cx, ping_wait), subject, observer, vote, &mut self.effects);
    }

    /// Starts the node's own crash check of the member in `slot`, after a report of its crash that
    /// could not be trusted (§4.15.5).
    pub(crate) fn look_into(&mut self, cx: &Context<'_>, ping_wait: Duration, slot: Slot) {
        let suspicion = cx.claims.suspicions().get(slot);
        let reported = suspicion.and_then(|suspicion| suspicion.reported.clone());
        if let Some(death) = reported.filter(|death| death.cause == Cause::Refused) {
            self.examine(cx, ping_wait, slot, death);
        }
    }

    /// Dials and pings the suspect in `slot`, unless crash detection is off on this node or on the
    /// suspect (§4.15.7). If the dial is refused and no ping is answered, the suspect is declared
    /// dead with `death`.
    fn examine(&mut self, cx: &Context<'_>, ping_wait: Duration, slot: Slot, death: Arc<Death>) {
        if cx.config.counts_refusals() && cx.table.get(slot).versions & REFUSAL_COUNTS != 0 {
            let run = cx.table.run(slot);
            let addr = cx.table.addr(slot);
            self.refusals.reported(inputs(cx, ping_wait), run, addr, death, &mut self.effects);
        }
    }

    /// Performs the queued actions (dials, pings, votes, events) until one needs the rest of the
    /// machine, and returns that one. Call it again until it returns `None`.
    pub(crate) fn carry_out(&mut self, cx: &mut Context<'_>) -> Option<Finding> {
        let table = cx.table;
        while !self.effects.is_empty() {
            // The list is short, so removing from the front is cheap.
            match self.effects.remove(0) {
                Effect::Dial(addr) => self.dial(addr),
                Effect::Ping(run, addr) => ping(cx, run, addr),
                Effect::Vote(to, subject, vote) => send_vote(cx, to, subject, vote),
                Effect::DeclareDead(run, death) => return Some(Finding::Dead(run, death)),
                Effect::PassOn(id) => {
                    self.pass_on(cx, id, true);

                    // A further member may have crashed together with all nodes that watch it, so
                    // that no node accuses it. That is possible only with at least three other
                    // live members: that member, its second watcher, and the second accuser in the
                    // present verdict.
                    if (3..=FEW).contains(&table.live_count()) {
                        return Some(Finding::PossibleOutage);
                    }
                }
                Effect::Undecided => return Some(Finding::PossibleOutage),
                Effect::Unreachable(run) => {
                    if let Some(slot) = table.find_live(run) {
                        cx.out.emit(Event::Unreachable(table.member(slot)));
                    }
                }
            }
        }
        None
    }

    /// Queues `addr` for the driver to dial. The queue is bounded, because a driver may never poll
    /// it.
    fn dial(&mut self, addr: SocketAddr) {
        if self.dials.len() < CASES_MAX {
            self.dials.push(addr);
        }
    }

    /// Returns whether to believe the crash report `update` of `reporter` unchecked, and if so
    /// counts it towards the rate limit (§4.15.6).
    pub(crate) fn admits_claim(
        &mut self,
        now: Instant,
        table: &Table,
        reporter: NodeId,
        update: &Update<'_>,
    ) -> bool {
        // Do not trust a reporter whose connection broke recently. A firewall may have separated it
        // from this node, and made the members on this side look crashed to it.
        if self.refusals.has_broken(now, reporter) {
            return false;
        }
        let slot = table.find_live(Run { id: update.id, epoch: update.epoch });
        // A claim that would change nothing does not count towards the limit.
        let slot = slot.filter(|&slot| rank(update) > table.get(slot).rank());
        let hosts = self.neighbours.hosts;
        slot.is_none_or(|slot| self.refusals.admits(now, table.addr(slot).ip(), hosts))
    }

    /// Sends the record of `id` over connections to the members that watch this node for a crash
    /// and those that it watches (§4.15.5). If the news originates here (`is_own`), other data
    /// centres get it too.
    pub(crate) fn pass_on(&self, cx: &mut Context<'_>, id: NodeId, is_own: bool) {
        let neighbours = &self.neighbours;
        let abroad: &[NodeId] = if is_own { &neighbours.abroad } else { &[] };
        let mut notified: SmallVec<NodeId, 16> = SmallVec::new();
        for &to in neighbours.subjects.iter().chain(&neighbours.observers).chain(abroad) {
            if to == id || notified.contains(&to) {
                continue;
            }
            notified.push(to);
            let slot = cx.table.find(to).filter(|&slot| cx.table.get(slot).state.is_live());
            if let Some(slot) = slot {
                cx.out.answer(cx.table.destination(slot), Plane::Stream, Body::Claim(id));
            }
        }
    }
}
