//! What the node does about members whose hosts refuse connections (`docs/protocol.md` §4.15). What
//! it makes of them is decided by [`Refusals`].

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
use crate::membership::crash::refusals::{
    CASE_LIFETIME, CASES_MAX, Effect, Observer, Observers, PING_FIRST, RefusalInputs, Refusals,
    WALK_INTERVAL,
};
use crate::membership::crash::rings::{Neighbours, observers_of};
use crate::membership::shared::context::Context;
use crate::membership::shared::outbox::{Body, Destination, Plane};
use crate::membership::shared::pings::Purpose;
use crate::membership::shared::speaker::{Speaker, Via, rank};
use crate::membership::table::ring::Slot;
use crate::membership::table::{LOCAL, Table};
use crate::membership::{Cause, Death, Dialed, Event, Member, State};
use crate::rng::Rng;
use crate::time::Instant;
use crate::wire::REFUSAL_COUNTS;
use crate::wire::datagram::{Run, Vote};
use crate::wire::update::Update;

/// Members up to which a walk over the table is made in each [`WALK_INTERVAL`].
const WALK_MEMBERS: usize = 256;
/// Up to so many live members observers are found, connected and pinged without a wait: who starts
/// a few nodes and kills one wants to see it, a rumour reaches everybody, and it costs next to
/// nothing.
const FEW: usize = 16;
/// Live members that are drawn to find one on another host.
const OTHERS_DRAWN: usize = 8;

/// The node's neighbours, its connections with those that it observes, and the evidence against
/// them. After each input, [`carry_out`](Self::carry_out) does what the evidence asks for.
#[derive(Debug, Default)]
pub(crate) struct CrashDetector {
    pub(crate) refusals: Refusals,
    neighbours: Neighbours,
    /// When observers are looked for again; `None` while the view is as it was.
    walk_at: Option<Instant>,
    /// Rises when the lifelines are others than before.
    pub(crate) version: u64,
    pub(crate) lifelines: Vec<Destination>,
    /// Addresses to be dialled.
    pub(crate) dials: Vec<SocketAddr>,
    /// What [`Refusals`] asks for; empty between two inputs.
    effects: Vec<Effect>,
}

/// The member with this id, if it is another one, as an observer.
fn observer(table: &Table, id: NodeId) -> Option<Observer> {
    let slot = table.find(id).filter(|&slot| slot != LOCAL)?;
    Some(Observer { id, host: table.addr(slot).ip() })
}

/// Whether nobody but one other member can be alive: further ones that went silent may live beyond
/// a partition, and could be asked (§4.15.4).
fn is_alone_with_one(table: &Table) -> bool {
    let is_silent = |slot| table.death(slot).map(|death| death.cause) != Some(Cause::Refused);
    let mut dead = table.iter().filter(|(_, record)| record.state == State::Dead);
    table.live_count() == 1 && !dead.any(|(slot, _)| is_silent(slot))
}

/// What evidence is judged with. `ping_wait` is how long a host that refuses connections may take
/// to answer a ping.
fn inputs(cx: &Context<'_>, ping_wait: Duration) -> RefusalInputs {
    let own = Observer { id: cx.table.local().id, host: cx.table.addr(LOCAL).ip() };
    RefusalInputs { now: cx.now, ping_wait, vote_wait: cx.config.probe_timeout_max, own }
}

/// Nothing in a small cluster, and `wait` in others.
fn unless_few(table: &Table, wait: Duration) -> Duration {
    if table.live_count() <= FEW { Duration::ZERO } else { wait }
}

impl CrashDetector {
    pub(crate) fn due(&self) -> Option<Instant> {
        let due = self.refusals.due();
        self.walk_at.map_or(due, |at| Some(due.map_or(at, |due| due.min(at))))
    }

    /// Time has passed.
    pub(crate) fn pass(&mut self, cx: &Context<'_>, ping_wait: Duration) {
        if self.walk_at.is_some_and(|at| at <= cx.now) {
            self.walk_at = None;
            self.find_neighbours(cx.now, cx.table);
        }
        self.refusals.pass(inputs(cx, ping_wait), &mut self.effects);
    }

    /// What is held of `member` has changed: who observes whom may have, too.
    pub(crate) fn review(&mut self, cx: &Context<'_>, member: &Member) {
        let live = member.state.is_live().then_some(Run { id: member.id, epoch: member.epoch });
        self.refusals.changed(member.id, live);
        self.arm_walk(cx);
    }

    /// Who observes whom is found out soon.
    pub(crate) fn arm_walk(&mut self, cx: &Context<'_>) {
        if self.walk_at.is_none() && cx.config.counts_refusals() {
            let share = u32::try_from(cx.table.live_count() / WALK_MEMBERS).unwrap_or(u32::MAX);
            let wait = WALK_INTERVAL.saturating_mul(share.max(1));
            self.walk_at = Some(cx.now + unless_few(cx.table, wait));
        }
    }

    /// Finds out whom the node observes (§4.15.1).
    fn find_neighbours(&mut self, now: Instant, table: &Table) {
        self.neighbours =
            if table.has_left() { Neighbours::default() } else { Neighbours::of(table) };
        let slots = self.neighbours.subjects.iter().filter_map(|&id| table.find(id));
        let observed: SmallVec<[Slot; 8]> =
            slots.filter(|&slot| table.get(slot).versions & REFUSAL_COUNTS != 0).collect();
        let subjects: SmallVec<[(Run, SocketAddr); 8]> =
            observed.iter().map(|&slot| (table.run(slot), table.addr(slot))).collect();
        let lifelines: Vec<Destination> =
            observed.iter().map(|&slot| table.destination(slot)).collect();
        self.refusals.observe(now, unless_few(table, PING_FIRST), &subjects);
        if lifelines != self.lifelines {
            self.lifelines = lifelines;
            self.version += 1;
        }
    }

    /// A connection with `run` has ended without a goodbye.
    pub(crate) fn lost(&mut self, cx: &Context<'_>, ping_wait: Duration, run: Run) {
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

    /// A dial that this detector asked for has ended.
    pub(crate) fn dialed(
        &mut self,
        cx: &Context<'_>,
        ping_wait: Duration,
        addr: SocketAddr,
        dialed: Dialed,
    ) {
        self.refusals.dialed(inputs(cx, ping_wait), addr, dialed, &mut self.effects);
    }

    /// A payload of `speaker` has been read (§4.15.2). Returns whether something is to be carried
    /// out.
    #[inline]
    pub(crate) fn heard(&mut self, now: Instant, speaker: &Speaker) -> bool {
        let is_datagram = speaker.plane == Plane::Datagram;
        self.refusals.heard(now, speaker.run, is_datagram, &mut self.effects);
        !self.effects.is_empty()
    }

    /// Another observer says what it knows of `subject` (§4.15.3).
    pub(crate) fn voted(
        &mut self,
        cx: &mut Context<'_>,
        ping_wait: Duration,
        speaker: &Speaker,
        subject: Run,
        vote: Vote,
    ) {
        let (table, out) = (cx.table, &mut *cx.out);
        let is_member = speaker.via(table) == Via::Link;
        let observer =
            observer(table, speaker.run.id).filter(|_| is_member && cx.config.counts_refusals());
        let Some(observer) = observer else { return out.stats.misdirected += 1 };
        let Some(slot) = table.find_live(subject) else {
            // It has left, or another run has its place: whoever accuses it has missed that.
            if vote == Vote::Dead && table.find(subject.id).is_some() {
                out.answer(speaker.reply, Plane::Stream, Body::Claim(subject.id));
            }
            return;
        };
        let counts = table.get(slot).versions & REFUSAL_COUNTS != 0;
        let is_observer =
            vote != Vote::Dead || observers_of(table, subject.id, 1).contains(&observer.id);
        if !counts || !is_observer {
            return out.stats.misdirected += 1;
        }
        let subject = (subject, table.addr(slot));
        self.refusals.voted(inputs(cx, ping_wait), subject, observer, vote, &mut self.effects);
    }

    /// A second-hand death by refusal came in a way that proves nothing: the node looks for itself
    /// (§4.15.5).
    pub(crate) fn look_into(&mut self, cx: &Context<'_>, ping_wait: Duration, slot: Slot) {
        let (table, suspicion) = (cx.table, cx.claims.suspicions().get(slot));
        let reported = suspicion.and_then(|suspicion| suspicion.reported.clone());
        let Some(death) = reported.filter(|death| death.cause == Cause::Refused) else { return };
        if cx.config.counts_refusals() && table.get(slot).versions & REFUSAL_COUNTS != 0 {
            let (run, addr) = (table.run(slot), table.addr(slot));
            self.refusals.reported(inputs(cx, ping_wait), run, addr, death, &mut self.effects);
        }
    }

    /// Does what the evidence asks for, up to the next run that is dead; `None` once all is done.
    pub(crate) fn carry_out(&mut self, cx: &mut Context<'_>) -> Option<(Run, Arc<Death>)> {
        let table = cx.table;
        while !self.effects.is_empty() {
            // There are a few.
            match self.effects.remove(0) {
                Effect::Dial(addr) => self.dial(addr),
                Effect::DialOther(than) => {
                    let other = self.other_host(than, cx.rng, table);
                    other.into_iter().for_each(|addr| self.dial(addr));
                }
                Effect::Ping(run, addr) => {
                    let seq = cx.expect_ack(run, Purpose::Observe, cx.now + CASE_LIFETIME);
                    let to = Destination::new(addr, Some(run.id));
                    cx.out.answer(to, Plane::Datagram, Body::Ping { seq, target: run });
                }
                Effect::Vote(to, subject, vote) => {
                    if let Some(slot) = table.find(to) {
                        let to = table.destination(slot);
                        cx.out.answer(to, Plane::Stream, Body::Vote { subject, vote });
                    }
                }
                Effect::DeclareDead(run, death) => return Some((run, death)),
                Effect::Unreachable(run) => {
                    if let Some(slot) = table.find_live(run) {
                        cx.out.emit(Event::Unreachable(table.member(slot)));
                    }
                }
            }
        }
        None
    }

    /// Has `addr` dialled; nobody may be there to do so.
    fn dial(&mut self, addr: SocketAddr) {
        if self.dials.len() < CASES_MAX {
            self.dials.push(addr);
        }
    }

    /// The address of a live member that is not examined itself; on another host than this node
    /// and the one at `than` if such a member is drawn.
    fn other_host(&self, than: SocketAddr, rng: &mut Rng, table: &Table) -> Option<SocketAddr> {
        let own = table.addr(LOCAL);
        let drawn: SmallVec<[SocketAddr; OTHERS_DRAWN]> = (0..OTHERS_DRAWN)
            .filter_map(|_| table.random_live(rng).map(|slot| table.addr(slot)))
            .filter(|&addr| !self.refusals.is_examined(addr))
            .collect();
        let elsewhere = drawn.iter().find(|addr| ![own.ip(), than.ip()].contains(&addr.ip()));
        // Among few members every draw may hit one that is examined.
        elsewhere.or(drawn.first()).copied().or_else(|| {
            let live = table.iter().filter(|(slot, it)| *slot != LOCAL && it.state.is_live());
            live.map(|(slot, _)| table.addr(slot)).find(|&addr| !self.refusals.is_examined(addr))
        })
    }

    /// Whether the member in `slot` may die by refusal now. Too many of them in a short time are
    /// doubted, as any second-hand death (§4.15.6).
    pub(crate) fn admits(&mut self, now: Instant, slot: Slot, table: &Table) -> bool {
        self.refusals.admits(now, table.addr(slot).ip(), self.neighbours.hosts)
    }

    /// Whether a claim that a member's process has ended is believed at once.
    pub(crate) fn admits_claim(
        &mut self,
        now: Instant,
        table: &Table,
        update: &Update<'_>,
    ) -> bool {
        let slot = table.find_live(Run { id: update.id, epoch: update.epoch });
        // One that changes nothing counts for nothing.
        let slot = slot.filter(|&slot| rank(update) > table.get(slot).rank());
        slot.is_none_or(|slot| self.admits(now, slot, table))
    }

    /// Notifies the neighbours on all rings that a member is dead, at once (§4.15.5); whoever has
    /// found it out notifies other data centres, too.
    pub(crate) fn pass_on(&self, cx: &mut Context<'_>, id: NodeId, is_own: bool) {
        let neighbours = &self.neighbours;
        let abroad = neighbours.abroad.iter().filter(|_| is_own);
        let mut notified: SmallVec<[NodeId; 16]> = SmallVec::new();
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
