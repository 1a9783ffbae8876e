//! Claims that are kept aside while addresses are asked, and what becomes of them
//! (`docs/protocol.md` §4.9).
//!
//! ```text
//! claim ──Ask──> kept aside ──answers, or their end──> decide ──> take, refuse, conflict
//!                    ^                                    │
//!                    └───── waits for the held run <──────┘
//! ```
//!
//! The rule itself is [`decide`], which is asked whenever an answer is new.

pub(super) mod addresses;
pub(super) mod certified;
pub(super) mod foreign;
pub(super) mod reports;
#[cfg(test)]
mod tests;

use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use crate::id::{Epoch, Incarnation, NodeId};
use crate::membership::admission::reports::Reports;
use crate::membership::claims::Claims;
use crate::membership::claims::holder::{Answer, Answers, Decision, decide};
use crate::membership::shared::context::Context;
use crate::membership::shared::outbox::{Body, Destination, Outbox, Plane};
use crate::membership::shared::pings::{Pings, Purpose};
use crate::membership::shared::speaker::{Speaker, Via};
use crate::membership::sync::Asker;
use crate::membership::table::LOCAL;
use crate::membership::{CHECK_TRIES, CHECKS_MAX, Member, State};
use crate::time::Instant;
use crate::wire::REFUSAL_COUNTS;
use crate::wire::datagram::Run;
use crate::wire::update::{Accusers, Details, Update};

/// The action that follows an address check.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "there is one for a moment when a check ends")]
pub(crate) enum Settled {
    /// The claim is applied in this way, and the asker gets the table.
    Apply(Via, Check),
    /// The asker gets the table, and in it that the held run of its id is over.
    MovePast(Asker),
    /// The held run is silent: it is suspected, the claim waits, and the asker hears so.
    Suspect { held: Run, addr: SocketAddr, asker: Option<Asker> },
    /// An earlier run of the local node has had this epoch, and the node moves past it (§4.9.3).
    Pass(Epoch),
    /// This run had the local node's address before, and has ended (§4.9.11).
    Ended(Run),
}

/// The claims that are kept aside, and the conflicts that were reported.
#[derive(Debug, Default)]
pub(crate) struct Checks {
    open: Vec<Check>,
    due: Option<Instant>,
    pub(crate) reports: Reports,
}

impl Checks {
    pub(crate) fn due(&self) -> Option<Instant> {
        self.due
    }

    /// Claims that are kept aside, without those of members that were let in.
    pub(crate) fn kept_len(&self) -> usize {
        self.open.iter().filter(|check| !check.is_admitted).count()
    }

    /// All questions, answered or not.
    fn questions(&self) -> impl Iterator<Item = &Asked> {
        self.open.iter().flat_map(|check| check.claimed.iter().chain(&check.held))
    }

    /// Whether `run` is being asked at `addr`.
    pub(crate) fn is_asking(&self, run: Run, addr: SocketAddr) -> bool {
        self.questions().any(|asked| asked.run == run && asked.addr == addr)
    }

    fn refresh(&mut self) {
        self.due = self.open.iter().map(Check::due).min();
    }

    /// The claim about this run that is kept aside.
    fn about(&mut self, run: Run) -> Option<&mut Check> {
        self.open.iter_mut().find(|check| check.claim.run == run && !check.is_admitted)
    }

    fn remove(&mut self, at: usize, pings: &mut Pings) -> Check {
        let mut check = self.open.swap_remove(at);
        pings.retain(|ping| check.asked().all(|asked| asked.seq != ping.seq));
        self.refresh();
        check
    }

    /// Keeps a claim aside and asks the addresses that it is about (§4.9.1). They have `wait` to
    /// answer.
    pub(crate) fn keep(
        &mut self,
        cx: &mut Context<'_>,
        wait: Duration,
        update: &Update<'_>,
        via: Via,
    ) {
        if self.about(Run { id: update.id, epoch: update.epoch }).is_some() {
            return;
        }
        if self.open.len() >= CHECKS_MAX {
            cx.out.stats.updates_refused += 1;
        } else if let Some(check) = self.ask(cx, wait, update) {
            check.via = via;
        }
    }

    /// Asks whether a member that was let in can be reached where it says (§4.8.5).
    pub(crate) fn ask_admitted(
        &mut self,
        cx: &mut Context<'_>,
        wait: Duration,
        own: &Update<'_>,
        asker: Asker,
    ) {
        if self.open.len() < CHECKS_MAX / 2
            && let Some(check) = self.ask(cx, wait, own)
        {
            (check.is_admitted, check.asker) = (true, Some(asker));
        }
    }

    /// The view puts `member` at the local node's own address. If it lives, it is asked there at
    /// once (§4.9.11).
    pub(crate) fn ask_predecessor(
        &mut self,
        cx: &mut Context<'_>,
        wait: Duration,
        member: &Member,
    ) {
        let (table, run) = (cx.table, Run { id: member.id, epoch: member.epoch });
        // A proxy or a translator can have one address for several nodes.
        let is_own_host = table.local().versions & REFUSAL_COUNTS != 0;
        if !is_own_host
            || !member.state.is_live()
            || table.has_left()
            // Where two hosts share one address, each is asked in vain by the other, again and
            // again.
            || self.open.len() >= CHECKS_MAX / 2
            || !self.reports.is_news(cx.now, run, member.addr, true)
        {
            return;
        }
        let held = table.find(run.id).and_then(|slot| cx.claims.update_of(slot, cx.now, true));
        if let Some(check) = held.and_then(|held| self.ask(cx, wait, &held)) {
            check.is_admitted = true;
        }
    }

    /// Asks for the run that `update` is about, and for the one that is held if that is elsewhere.
    fn ask(
        &mut self,
        cx: &mut Context<'_>,
        wait: Duration,
        update: &Update<'_>,
    ) -> Option<&mut Check> {
        let (table, claim) = (cx.table, Claim::of(update, update.details.as_ref()?));
        let claimed = Some((claim.run, claim.addr)).filter(|_| update.state.is_live());
        let held = table.find(update.id).filter(|&slot| slot != LOCAL);
        let held = held.map(|slot| (table.run(slot), table.addr(slot)));
        let held = held.filter(|&(_, addr)| addr != claim.addr);
        let [claimed, mut held] = [claimed, held].map(|asked| {
            asked.map(|(run, addr)| Asked {
                seq: cx.expect_ack(run, Purpose::Check, Instant::FAR_FUTURE),
                run,
                addr,
                answer: Answer::Open,
                refused_until: None,
            })
        });
        if let Some(held) = held.as_mut().filter(|held| held.addr == table.addr(LOCAL)) {
            // This node has taken its address.
            held.refused_until = Some(cx.now + wait);
        }
        claimed.iter().chain(&held).for_each(|asked| asked.ping(Plane::Datagram, cx.out));
        // Whether it refuses is evidence. The claimed run is dialled only if it does not answer by
        // datagram, or each restart would cost it a connection with everybody.
        held.iter().for_each(|asked| asked.ping(Plane::Stream, cx.out));
        self.open.push(Check {
            // Nobody dials the node's own address.
            is_dialled: claim.addr == table.addr(LOCAL),
            claim,
            via: Via::Gossip,
            claimed,
            held,
            asker: None,
            is_admitted: false,
            next_at: cx.now + wait / CHECK_TRIES,
            ends: cx.now + wait,
            is_waiting: false,
        });
        self.refresh();
        self.open.last_mut()
    }

    /// The claimant of `run` itself asks for the table and has to wait for a decision. Returns
    /// whether its claim is kept aside.
    pub(crate) fn await_decision(&mut self, run: Run, asker: Asker, out: &mut Outbox) -> bool {
        let Some(check) = self.about(run) else { return false };
        check.asker = Some(asker);
        // What a member says of a run outweighs what the run says of itself.
        if check.via != Via::MemberTransfer {
            check.via = Via::FirstHand;
        }
        if let Some(held) = check.held.as_ref().filter(|_| check.is_waiting) {
            let body = Body::Conflict { rival: held.run, addr: held.addr, is_awaited: true };
            out.answer(asker.to, Plane::Stream, body);
        }
        true
    }

    /// An ack of `subject`. Returns the place of the claim whose question it answers.
    pub(crate) fn acked(
        &mut self,
        claims: &Claims,
        seq: u32,
        subject: Run,
        incarnation: Incarnation,
    ) -> Option<usize> {
        for (at, check) in self.open.iter_mut().enumerate() {
            let asked = check.asked().find(|asked| asked.seq == seq && asked.run == subject);
            let Some(asked) = asked else { continue };
            asked.answer = Answer::Alive;
            asked.refused_until = None;
            if claims.case(&check.claim.update(), check.via).is_later_word {
                check.notice_move(subject, incarnation);
            }
            return Some(at);
        }
        None
    }

    /// `speaker` has acked the ping `seq`. If that ping asked at the speaker's own address, held
    /// runs of other ids are not there: that counts as a refusal, unless they answer by `until`
    /// (§4.9.1). Returns whether it did.
    pub(crate) fn occupied(&mut self, seq: u32, speaker: &Speaker, until: Instant) -> bool {
        let addr = speaker.reply.addr;
        if !self.questions().any(|asked| asked.seq == seq && asked.addr == addr) {
            return false;
        }
        let held = self.open.iter_mut().filter_map(|check| check.held.as_mut());
        for held in held.filter(|held| held.addr == addr && held.run.id != speaker.run.id) {
            held.refuse(until);
        }
        self.refresh();
        true
    }

    /// A connection to `addr` was refused. An answer can still come until `until`.
    pub(crate) fn refused(&mut self, addr: SocketAddr, until: Instant) {
        let asked = self.open.iter_mut().flat_map(Check::asked);
        asked.filter(|asked| asked.addr == addr).for_each(|asked| asked.refuse(until));
        self.refresh();
    }

    /// Asks once more what has not answered, `wait` being how long an address has for that. Returns
    /// the place of the next claim of which an answer is new.
    pub(crate) fn pass(&mut self, now: Instant, wait: Duration, out: &mut Outbox) -> Option<usize> {
        while let Some(at) = self.open.iter().position(|check| check.due() <= now) {
            let check = &mut self.open[at];
            if check.pass(now) {
                return Some(at);
            }
            // Not from when it was due: a late timer must not send all pings at once.
            check.next_at = now + wait / CHECK_TRIES;
            let is_dialled = core::mem::replace(&mut check.is_dialled, true);
            check.asked().for_each(|asked| asked.ping(Plane::Datagram, out));
            let undialled = check.claimed.iter().filter(|_| !is_dialled);
            // The first ping may have gone into a connection that ended with the held run.
            undialled.chain(&check.held).for_each(|asked| asked.ping(Plane::Stream, out));
        }
        self.refresh();
        None
    }

    /// Decides about the claim at `at`, if that is possible now.
    pub(crate) fn resolve(&mut self, cx: &mut Context<'_>, at: usize) -> Option<Settled> {
        let check = &mut self.open[at];
        if check.is_admitted || check.claim.run.id == cx.table.local().id {
            let answer = check.answers().claimed;
            if answer == Answer::Open {
                self.refresh();
                return None;
            }
            let (check, is_alive) = (self.remove(at, cx.pings), answer == Answer::Alive);
            return match check.is_admitted {
                true => self.end_admission(cx, &check, is_alive),
                false => self.end_rivalry(cx, &check.claim, is_alive),
            };
        }
        let decision = check.decide(cx.claims);
        // One answer may be read after the time is over, but before the timer has ended the other.
        let may_ask = check.ends > cx.now || check.asked().any(|it| it.answer == Answer::Open);
        debug_assert!(
            decision != Decision::Ask || may_ask,
            "once both answers are known there is a decision"
        );
        if decision == Decision::Ask && may_ask {
            self.refresh();
            return None;
        }
        if decision == Decision::Wait {
            let is_new = !core::mem::replace(&mut check.is_waiting, true);
            check.ends = cx.now + cx.config.probe_interval;
            if let Some(held) = check.held.as_ref().filter(|_| !is_new) {
                // Another node may have taken the address meanwhile.
                cx.out.ping_at(held.addr, held.run, held.seq, Plane::Stream);
            }
            let (held, asker) = (check.held.as_ref().filter(|_| is_new), check.asker);
            let held = held.map(|held| (held.run, held.addr));
            self.refresh();
            return held.map(|(held, addr)| Settled::Suspect { held, addr, asker });
        }
        let check = self.remove(at, cx.pings);
        match decision {
            Decision::Take => return Some(Settled::Apply(Via::Decided, check)),
            Decision::Merge => return Some(Settled::Apply(check.via, check)),
            Decision::MovePast => return check.asker.map(Settled::MovePast),
            Decision::Conflict => self.notify_both(cx, &check),
            Decision::HeldMovesPast => {
                if let Some(held) = &check.held {
                    let to = Destination::new(held.addr, Some(held.run.id));
                    let (run, incarnation) = (check.claim.run, check.claim.incarnation);
                    let plane = cx.out.certified.plane();
                    cx.out.answer(to, plane, Body::Over { run, incarnation });
                }
            }
            Decision::Refuse => {}
            Decision::Ask | Decision::Wait => return None,
        }
        cx.out.stats.updates_refused += 1;
        None
    }

    /// A member that was let in has answered at its address, or nobody has (§4.8.5, §4.9.11).
    fn end_admission(
        &mut self,
        cx: &mut Context<'_>,
        check: &Check,
        is_alive: bool,
    ) -> Option<Settled> {
        let (&Claim { run, addr, .. }, table) = (&check.claim, cx.table);
        if let Some(asker) = check.asker.filter(|_| !is_alive) {
            cx.out.answer(asker.to, Plane::Stream, Body::Unreached { addr });
        }
        // Nobody but this node has answered at its address. If the run says that it is elsewhere,
        // it is asked there.
        let is_here = |slot| table.addr(slot) == table.addr(LOCAL);
        let is_over = !is_alive
            && check.asker.is_none()
            && self.about(run).is_none()
            && table.find_live(run).is_some_and(is_here);
        is_over.then_some(Settled::Ended(run))
    }

    /// Another run lives under the local node's own id, or has ended (§4.9.3).
    fn end_rivalry(
        &mut self,
        cx: &mut Context<'_>,
        claim: &Claim,
        is_alive: bool,
    ) -> Option<Settled> {
        let own_addr = cx.table.addr(LOCAL);
        if is_alive && self.reports.conflict(cx, claim.run, own_addr, claim.addr) {
            let rival = cx.table.run(LOCAL);
            let body = Body::Conflict { rival, addr: own_addr, is_awaited: false };
            cx.out.answer(Destination::new(claim.addr, None), Plane::Datagram, body);
        }
        (!is_alive).then_some(Settled::Pass(claim.run.epoch))
    }

    /// Two live runs have one id: says so here, and to both (§4.9.2).
    fn notify_both(&mut self, cx: &mut Context<'_>, check: &Check) {
        let (claimed, Some(held)) = (&check.claim, &check.held) else { return };
        let is_news = self.reports.conflict(cx, claimed.run, held.addr, claimed.addr);
        let to_claimant = Body::Conflict { rival: held.run, addr: held.addr, is_awaited: false };
        if let Some(asker) = check.asker {
            cx.out.answer(asker.to, Plane::Stream, to_claimant);
        } else if is_news {
            let to = Destination::new(claimed.addr, Some(claimed.run.id));
            cx.out.answer(to, Plane::Datagram, to_claimant);
        }
        if is_news {
            let to = Destination::new(held.addr, Some(held.run.id));
            let (rival, addr) = (claimed.run, claimed.addr);
            let body = Body::Conflict { rival, addr, is_awaited: false };
            cx.out.answer(to, Plane::Datagram, body);
        }
    }

    /// What is held of `id` has changed: claims that wait for that are looked at again.
    pub(crate) fn hasten(&mut self, now: Instant, id: NodeId) {
        for check in &mut self.open {
            if check.is_waiting && check.claim.run.id == id {
                check.ends = now;
            }
        }
        self.refresh();
    }

    /// Gives every open question `by` more time: the node itself was asleep for as long.
    pub(crate) fn extend_all(&mut self, by: Duration) {
        for check in &mut self.open {
            check.ends = check.ends + by;
            check.next_at = check.next_at + by;
            for asked in check.asked() {
                asked.refused_until = asked.refused_until.map(|until| until + by);
            }
        }
        self.refresh();
    }
}

/// A claim that waits for answers.
#[derive(Clone, Debug)]
pub(crate) struct Claim {
    pub(crate) run: Run,
    pub(crate) incarnation: Incarnation,
    pub(crate) state: State,
    pub(crate) age: Option<u32>,
    /// The incarnation of what follows.
    pub(crate) details: Incarnation,
    pub(crate) versions: u8,
    pub(crate) addr: SocketAddr,
    pub(crate) metadata: Vec<u8>,
}

impl Claim {
    /// Keeps `update`. That a run is suspect is kept as that it is alive, in the incarnation of its
    /// details: who answers is.
    pub(crate) fn of(update: &Update<'_>, details: &Details<'_>) -> Self {
        let is_live = update.state.is_live();
        Self {
            run: Run { id: update.id, epoch: update.epoch },
            incarnation: if is_live { details.incarnation } else { update.incarnation },
            state: if is_live { State::Alive } else { update.state },
            age: update.age,
            details: details.incarnation,
            versions: details.versions,
            addr: details.addr,
            metadata: details.metadata.to_vec(),
        }
    }

    pub(crate) fn update(&self) -> Update<'_> {
        let details = Details {
            incarnation: self.details,
            versions: self.versions,
            addr: self.addr,
            metadata: &self.metadata,
        };
        Update {
            id: self.run.id,
            epoch: self.run.epoch,
            incarnation: self.incarnation,
            state: self.state,
            accusers: Accusers::new(),
            cause: None,
            age: self.age,
            details: Some(details),
        }
    }
}

/// One run that is asked at one address.
#[derive(Debug)]
pub(crate) struct Asked {
    pub(crate) seq: u32,
    pub(crate) run: Run,
    pub(crate) addr: SocketAddr,
    pub(crate) answer: Answer,
    /// The address has refused a connection, or another node has it: until when an answer can
    /// still come.
    pub(crate) refused_until: Option<Instant>,
}

impl Asked {
    /// The address says that the run is not there. That holds unless it answers by `until`.
    pub(crate) fn refuse(&mut self, until: Instant) {
        if matches!(self.answer, Answer::Open | Answer::Silent) {
            self.refused_until.get_or_insert(until);
        }
    }

    /// Pings the run, unless it has answered.
    pub(crate) fn ping(&self, plane: Plane, out: &mut Outbox) {
        if self.answer == Answer::Open {
            out.ping_at(self.addr, self.run, self.seq, plane);
        }
    }
}

/// A claim, and what becomes of the questions about it.
#[derive(Debug)]
pub(crate) struct Check {
    pub(crate) claim: Claim,
    pub(crate) via: Via,
    /// The claimed run at the claimed address; `None` if the claim says that it is gone.
    pub(crate) claimed: Option<Asked>,
    /// The run that is held, if it is at another address.
    pub(crate) held: Option<Asked>,
    pub(crate) asker: Option<Asker>,
    /// The claim is in the table. If nobody answers at its address, the asker hears so (§4.8.5);
    /// without one, the subject had the local node's own address before (§4.9.11).
    pub(crate) is_admitted: bool,
    /// When the next ping is sent.
    pub(crate) next_at: Instant,
    /// When what has not answered is silent. Of a claim that waits: when it is looked at again.
    pub(crate) ends: Instant,
    /// Whether the held run is silent, and a suspicion of it runs.
    pub(crate) is_waiting: bool,
    /// Whether the claimed address was pinged over a connection, too.
    pub(crate) is_dialled: bool,
}

impl Check {
    pub(crate) fn asked(&mut self) -> impl Iterator<Item = &mut Asked> {
        self.claimed.iter_mut().chain(&mut self.held)
    }

    /// `run` has answered in this incarnation. If the claim is about the same run, and from no
    /// later incarnation, the process that answers at the held address has made the claim: it has
    /// moved and can still be reached there, and nobody else holds the id (§4.9.7).
    pub(crate) fn notice_move(&mut self, run: Run, incarnation: Incarnation) {
        if let Some(held) = self.held.as_mut().filter(|held| held.answer == Answer::Alive)
            && held.run == run
            && self.claim.run == run
            && incarnation >= self.claim.details
        {
            held.answer = Answer::Silent;
        }
    }

    pub(crate) fn answers(&self) -> Answers {
        let of = |asked: &Option<Asked>| asked.as_ref().map(|asked| asked.answer);
        Answers {
            claimed: of(&self.claimed).unwrap_or_default(),
            held: of(&self.held).unwrap_or_default(),
        }
    }

    /// What the rule says of the claim, as far as its addresses have answered.
    pub(crate) fn decide(&mut self, claims: &Claims) -> Decision {
        let table = claims.table();
        let record = table.find(self.claim.run.id).map(|slot| table.get(slot));
        if self.is_waiting
            && let (Some(held), Some(record)) = (&mut self.held, record)
            && record.epoch == held.run.epoch
            && record.state == State::Alive
        {
            // It has refuted its suspicion.
            held.answer = Answer::Alive;
        }
        let case = claims.case(&self.claim.update(), self.via);
        // Whether what is held is still what was asked.
        let is_asked = match (&self.held, record) {
            (Some(held), Some(record)) => held.run.epoch == record.epoch,
            (None, Some(_)) => case.is_same_address,
            (_, None) => self.claimed.is_some(),
        };
        match (record, self.answers().claimed) {
            (_, Answer::Silent | Answer::Refused) => Decision::Refuse,
            // Also if the held run has ended by now: the claim may be long out of date.
            (_, Answer::Open) if self.claimed.is_some() => Decision::Ask,
            // The claim is a new one.
            _ if !is_asked => Decision::Merge,
            // §4.9.4: the subject of a tombstone that may be forgotten has answered for itself.
            (None, _) => Decision::Take,
            (Some(_), _) => decide(case, self.answers()),
        }
    }

    pub(crate) fn due(&self) -> Instant {
        let of_sides = [&self.claimed, &self.held].into_iter().flatten();
        let refused = of_sides.filter_map(|asked| asked.refused_until).min();
        let next = if self.is_waiting { self.ends } else { self.ends.min(self.next_at) };
        refused.map_or(next, |refused| refused.min(next))
    }

    /// Takes in what has become of the questions by `now`. Returns whether an answer is new.
    pub(crate) fn pass(&mut self, now: Instant) -> bool {
        let is_over = self.ends <= now;
        let mut is_new = is_over;
        for asked in self.asked() {
            let is_refused = asked.refused_until.is_some_and(|until| until <= now);
            if is_refused {
                asked.refused_until = None;
            }
            match asked.answer {
                Answer::Open | Answer::Silent if is_refused => {
                    asked.answer = Answer::Refused;
                    is_new = true;
                }
                Answer::Open if is_over => asked.answer = Answer::Silent,
                _ => {}
            }
        }
        is_new
    }
}
