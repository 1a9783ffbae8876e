//! Address checks: a doubtful claim about a member is set aside while the addresses involved are
//! pinged, and their answers decide it (`docs/protocol.md` §4.9).
//!
//! ```text
//! claim ──Ask──> kept aside ──answers, or their end──> decide ──> take, refuse, conflict
//!                    ^                                    │
//!                    └───── waits for the held run <──────┘
//! ```
//!
//! A *run* is one process lifetime of a node id. The *held* run is the one in the member table, and
//! the *claimed* run is the one that the claim names. [`decide`] chooses between them, and is
//! called after each new answer.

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
use crate::membership::table::{LOCAL, Table};
use crate::membership::{CHECK_TRIES, CHECKS_MAX, Member, State};
use crate::time::Instant;
use crate::wire::REFUSAL_COUNTS;
use crate::wire::datagram::Run;
use crate::wire::update::{Accusers, Details, Update};

/// The action that the machine must take after an address check (pings that decide a doubtful claim
/// about a member).
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "there is one for a moment when a check ends")]
pub(crate) enum Settled {
    /// Apply the check's claim to the member table as if it had arrived by this route. Then send
    /// the table to the peer that requested it, if there is one.
    Apply(Via, Check),
    /// Send this peer the member table, with the recorded run (process lifetime) of its id marked
    /// dead, so that the peer takes a later epoch and can join.
    MovePast(Asker),
    /// Suspect `held`, the process in the member table, which did not answer at `addr`. The rival
    /// claim to its id keeps waiting, and `asker` (the claimant, if it requested the table) is
    /// notified of the wait.
    Suspect { held: Run, addr: SocketAddr, asker: Option<Asker> },
    /// Give the local node a later epoch (start time) than this one, which an ended process with
    /// its id has used (§4.9.3).
    Pass(Epoch),
    /// Declare this run dead: it had the local node's address before, and does not answer there
    /// (§4.9.11).
    Ended(Run),
}

/// The open address checks (claims set aside until pings are answered), and the record of recently
/// reported conflicts.
#[derive(Debug, Default)]
pub(crate) struct AddressChecks {
    open: Vec<Check>,
    due: Option<Instant>,
    pub(crate) reports: Reports,
}

impl AddressChecks {
    pub(crate) fn due(&self) -> Option<Instant> {
        self.due
    }

    /// Returns the number of claims set aside until their addresses answer pings. Checks of members
    /// that are already in the table are not counted.
    pub(crate) fn kept_len(&self) -> usize {
        self.open.iter().filter(|check| !check.is_admitted).count()
    }

    /// Returns the ping targets (process and address) of all open address checks, answered or not.
    fn questions(&self) -> impl Iterator<Item = &Asked> {
        self.open.iter().flat_map(|check| check.claimed.iter().chain(&check.held))
    }

    /// Returns whether an open address check pings the process `run` at `addr`.
    pub(crate) fn is_asking(&self, run: Run, addr: SocketAddr) -> bool {
        self.questions().any(|asked| asked.run == run && asked.addr == addr)
    }

    fn refresh(&mut self) {
        self.due = self.open.iter().map(Check::due).min();
    }

    /// Returns the open address check that has set aside a claim about `run`, if there is one.
    fn about(&mut self, run: Run) -> Option<&mut Check> {
        self.open.iter_mut().find(|check| check.claim.run == run && !check.is_admitted)
    }

    fn remove(&mut self, at: usize, pings: &mut Pings) -> Check {
        let mut check = self.open.swap_remove(at);
        pings.retain(|ping| check.asked().all(|asked| asked.seq != ping.seq));
        self.refresh();
        check
    }

    /// Sets the claim `update` aside and pings the addresses involved, which have `wait` to answer
    /// (§4.9.1).
    ///
    /// Does nothing if a claim about that run already waits. Refuses the claim at `CHECKS_MAX`.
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

    /// Starts checking that a newly admitted joiner answers pings at the address in `own`, its
    /// claim about itself (§4.8.5). Skips the check if half of `CHECKS_MAX` are open.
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
            check.is_admitted = true;
            check.asker = Some(asker);
        }
    }

    /// Starts checking whether `member`, which the table lists as live at the local node's own
    /// address, still answers there (§4.9.11).
    pub(crate) fn ask_predecessor(
        &mut self,
        cx: &mut Context<'_>,
        wait: Duration,
        member: &Member,
    ) {
        let table = cx.table;
        let run = Run { id: member.id, epoch: member.epoch };

        // Behind a proxy or NAT, several nodes can share one address.
        let is_own_host = table.local().versions & REFUSAL_COUNTS != 0;
        if !is_own_host || !member.state.is_live() || table.has_left() {
            return;
        }
        // The other half of the checks stays free for claims that cannot be applied without one.
        if self.open.len() >= CHECKS_MAX / 2 {
            return;
        }
        // The rate limit keeps two hosts that share one address from checking each other again and
        // again.
        if !self.reports.is_news(cx.now, run, member.addr, true) {
            return;
        }

        if let Some(slot) = table.find(run.id)
            && let Some(held) = cx.claims.update_of(slot, cx.now, true)
            && let Some(check) = self.ask(cx, wait, &held)
        {
            check.is_admitted = true;
        }
    }

    /// Opens an address check for `update`. Pings the claimed address if the claim says alive or
    /// suspect, and the member's recorded address if that differs. Returns `None` if `update` has
    /// no address.
    fn ask(
        &mut self,
        cx: &mut Context<'_>,
        wait: Duration,
        update: &Update<'_>,
    ) -> Option<&mut Check> {
        let table = cx.table;
        let claim = Claim::of(update, update.details.as_ref()?);

        let claimed = update.state.is_live().then(|| Asked::new(cx, claim.run, claim.addr));
        let mut held = table
            .find(update.id)
            .filter(|&slot| slot != LOCAL && table.addr(slot) != claim.addr)
            .map(|slot| Asked::new(cx, table.run(slot), table.addr(slot)));
        if let Some(held) = &mut held
            && held.addr == table.addr(LOCAL)
        {
            // The local node now has the held run's address, which counts as a refusal.
            held.refused_until = Some(cx.now + wait);
        }

        claimed.iter().chain(&held).for_each(|asked| asked.ping(Plane::Datagram, cx.out));
        // Dial the held run at once, because a refused connection is evidence. Dial the claimed run
        // only if it does not answer by datagram, or every member would connect on each restart.
        if let Some(held) = &held {
            held.ping(Plane::Stream, cx.out);
        }

        self.open.push(Check {
            // The node never dials its own address.
            is_dialled: claim.addr == table.addr(LOCAL),
            claim,
            via: Via::Gossip,
            claimed,
            held,
            asker: None,
            is_admitted: false,
            is_admitted_elsewhere: false,
            next_at: cx.now + wait / CHECK_TRIES,
            deadline: cx.now + wait,
            is_waiting: false,
        });
        self.refresh();
        self.open.last_mut()
    }

    /// Defers the member table request of `asker` until the open address check of `run`, the
    /// asker's own process, is decided. Returns `false` if there is no such check.
    pub(crate) fn await_decision(&mut self, run: Run, asker: Asker, out: &mut Outbox) -> bool {
        let Some(check) = self.about(run) else { return false };
        check.asker = Some(asker);
        // A live member's report about a run outweighs the run's own claim.
        if check.via != Via::MemberTransfer {
            check.via = Via::FirstHand;
        }
        if check.is_waiting
            && let Some(held) = &check.held
        {
            let body = Body::Conflict { rival: held.run, addr: held.addr, is_awaited: true };
            out.answer(asker.to, Plane::Stream, body);
        }
        true
    }

    /// Records that another member has admitted `run`, if a claim about that run is set aside.
    pub(crate) fn handle_admitted_elsewhere(&mut self, run: Run) {
        if let Some(check) = self.about(run) {
            check.is_admitted_elsewhere = true;
        }
    }

    /// Records that `subject` has acknowledged the ping `seq`. Returns the index of the check that
    /// sent the ping, if there is one.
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

    /// Handles an ack which may show that another node, `speaker`, has taken over a checked
    /// address. Other members recorded at that address then count as absent from it, unless they
    /// answer by `until` (§4.9.1).
    ///
    /// Returns whether `seq` was a check's ping to the speaker's address.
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

    /// Records a refused connection in every address check that pings `addr`. The pinged process
    /// counts as absent from there unless it answers by `until`.
    pub(crate) fn refused(&mut self, addr: SocketAddr, until: Instant) {
        let asked = self.open.iter_mut().flat_map(Check::asked);
        asked.filter(|asked| asked.addr == addr).for_each(|asked| asked.refuse(until));
        self.refresh();
    }

    /// Advances the checks that are due, and repeats their unanswered pings. `wait` is the total
    /// time that an address has to answer.
    ///
    /// Returns the index of the first check that has a new result or has reached its deadline. The
    /// caller resolves that check and calls again.
    pub(crate) fn pass(&mut self, now: Instant, wait: Duration, out: &mut Outbox) -> Option<usize> {
        while let Some(at) = self.open.iter().position(|check| check.due() <= now) {
            let check = &mut self.open[at];
            if check.pass(now) {
                return Some(at);
            }
            // Counted from now, not from the due time: a late timer must not send all pings at
            // once.
            check.next_at = now + wait / CHECK_TRIES;
            check.ping_again(out);
        }
        self.refresh();
        None
    }

    /// Decides the address check at index `at` if its ping results so far allow it. Returns the
    /// action left to the caller, or `None` if there is none or the check is still undecided.
    pub(crate) fn resolve(&mut self, cx: &mut Context<'_>, at: usize) -> Option<Settled> {
        let check = &mut self.open[at];
        if check.is_admitted || check.claim.run.id == cx.table.local().id {
            return self.resolve_by_claimed_address(cx, at);
        }

        let decision = check.decide(cx.claims);
        // One ack may be read after the deadline, but before the timer has expired the other ping.
        let may_ask =
            check.deadline > cx.now || check.asked().any(|asked| asked.answer == Answer::Open);
        debug_assert!(
            decision != Decision::Ask || may_ask,
            "once both answers are known there is a decision"
        );

        // The check stays open while it needs an answer, or waits for the held run to refute or
        // die.
        if decision == Decision::Ask && may_ask {
            self.refresh();
            return None;
        }
        if decision == Decision::Wait {
            let settled = check.wait_for_held(cx);
            self.refresh();
            return settled;
        }

        let check = self.remove(at, cx.pings);
        match decision {
            Decision::Take => return Some(Settled::Apply(Via::Decided, check)),
            Decision::Merge => return Some(Settled::Apply(check.via, check)),
            Decision::MovePast => return check.asker.map(Settled::MovePast),
            Decision::Conflict => self.notify_both(cx, &check),
            Decision::HeldMovesPast => check.send_claim_to_held(cx.out),
            Decision::Refuse => {}
            Decision::Ask | Decision::Wait => return None,
        }

        // The decisions that reach this point all refuse the claim.
        cx.out.stats.updates_refused += 1;
        None
    }

    /// Finishes the check at index `at` once its claimed address has a result. No other result
    /// matters, because the checked run is already in the table, or is a rival of the local node.
    fn resolve_by_claimed_address(&mut self, cx: &mut Context<'_>, at: usize) -> Option<Settled> {
        let answer = self.open[at].answers().claimed;
        if answer == Answer::Open {
            self.refresh();
            return None;
        }

        let check = self.remove(at, cx.pings);
        let is_alive = answer == Answer::Alive;
        if check.is_admitted {
            self.end_admission(cx, &check, is_alive)
        } else {
            self.end_rivalry(cx, &check.claim, is_alive)
        }
    }

    /// Finishes the address check of a member that is already in the table; `is_alive` says whether
    /// it answered. A silent joiner is told that its address is unreachable (§4.8.5). For a silent
    /// former owner of the local address, returns `Settled::Ended` to declare it dead (§4.9.11).
    fn end_admission(
        &mut self,
        cx: &mut Context<'_>,
        check: &Check,
        is_alive: bool,
    ) -> Option<Settled> {
        if is_alive {
            return None;
        }

        // Only the check of a joiner has an asker.
        let Claim { run, addr, .. } = check.claim;
        if let Some(asker) = check.asker {
            cx.out.answer(asker.to, Plane::Stream, Body::Unreached { addr });
            return None;
        }

        // The run has ended if only the local node answers at its address. But if a waiting claim
        // puts the run elsewhere, that claim's check decides.
        let is_here = |slot| cx.table.addr(slot) == cx.table.addr(LOCAL);
        let is_over = self.about(run).is_none() && cx.table.find_live(run).is_some_and(is_here);
        is_over.then_some(Settled::Ended(run))
    }

    /// Finishes the check of a rival: another process that claims the local node's id (§4.9.3).
    /// Reports a conflict if the rival answered. Otherwise returns `Settled::Pass`, so that the
    /// local node takes a later epoch than the rival's.
    fn end_rivalry(
        &mut self,
        cx: &mut Context<'_>,
        claim: &Claim,
        is_alive: bool,
    ) -> Option<Settled> {
        if !is_alive {
            return Some(Settled::Pass(claim.run.epoch));
        }
        let own_addr = cx.table.addr(LOCAL);
        if self.reports.conflict(cx, claim.run, own_addr, claim.addr) {
            let rival = cx.table.run(LOCAL);
            let body = Body::Conflict { rival, addr: own_addr, is_awaited: false };
            cx.out.answer(Destination::new(claim.addr, None), Plane::Datagram, body);
        }
        None
    }

    /// Reports that two live processes have one node id: emits the event, and sends each a Conflict
    /// message that names the other (§4.9.2). Repeats are suppressed, except to a claimant that
    /// requested the table.
    fn notify_both(&mut self, cx: &mut Context<'_>, check: &Check) {
        let Some(held) = &check.held else { return };
        let claimed = &check.claim;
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
            let body = Body::Conflict { rival: claimed.run, addr: claimed.addr, is_awaited: false };
            cx.out.answer(to, Plane::Datagram, body);
        }
    }

    /// Makes the address checks that wait for the suspected member `id` to refute or die due now.
    /// Call it when the record of `id` changes.
    pub(crate) fn hasten(&mut self, now: Instant, id: NodeId) {
        for check in &mut self.open {
            if check.is_waiting && check.claim.run.id == id {
                check.deadline = now;
            }
        }
        self.refresh();
    }

    /// Postpones all deadlines of all checks by `by`, the time for which the local node was paused.
    pub(crate) fn extend_all(&mut self, by: Duration) {
        for check in &mut self.open {
            check.deadline = check.deadline + by;
            check.next_at = check.next_at + by;
            for asked in check.asked() {
                asked.refused_until = asked.refused_until.map(|until| until + by);
            }
        }
        self.refresh();
    }
}

/// An owned copy of a claim about a member, kept while pings check the claimed address.
#[derive(Clone, Debug)]
pub(crate) struct Claim {
    pub(crate) run: Run,
    pub(crate) incarnation: Incarnation,
    pub(crate) state: State,
    pub(crate) age: Option<u32>,
    /// The incarnation (the member's own version counter) in which it announced `versions`, `addr`
    /// and `metadata`.
    pub(crate) details: Incarnation,
    pub(crate) versions: u8,
    pub(crate) addr: SocketAddr,
    pub(crate) metadata: Vec<u8>,
}

impl Claim {
    /// Copies `update` and its `details` (address, metadata) for an address check. A suspect claim
    /// becomes an alive claim in the incarnation of its details, because it is applied only if the
    /// member answers.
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

/// One target of an address check: a member's process, the address at which it is pinged, and the
/// result so far.
#[derive(Debug)]
pub(crate) struct Asked {
    pub(crate) seq: u32,
    pub(crate) run: Run,
    pub(crate) addr: SocketAddr,
    pub(crate) answer: Answer,
    /// The time at which `answer` becomes `Refused`, unless an ack arrives first. Set when the
    /// address refuses a connection or turns out to belong to another node.
    pub(crate) refused_until: Option<Instant>,
}

impl Asked {
    /// Reserves a sequence number for the pings to `run` at `addr`. Sends nothing yet.
    fn new(cx: &mut Context<'_>, run: Run, addr: SocketAddr) -> Self {
        // The ping never expires, because the check has its own deadline.
        let seq = cx.expect_ack(run, Purpose::Check, Instant::FAR_FUTURE);
        Self { seq, run, addr, answer: Answer::Open, refused_until: None }
    }

    /// Records evidence, such as a refused connection, that the pinged process is not at this
    /// address. The result becomes `Refused` at `until`, unless the process answers first.
    pub(crate) fn refuse(&mut self, until: Instant) {
        if matches!(self.answer, Answer::Open | Answer::Silent) {
            self.refused_until.get_or_insert(until);
        }
    }

    /// Pings the target over the transport `plane`, unless it has already answered, timed out or
    /// been refused.
    pub(crate) fn ping(&self, plane: Plane, out: &mut Outbox) {
        if self.answer == Answer::Open {
            out.ping_at(self.addr, self.run, self.seq, plane);
        }
    }
}

/// One address check: a doubtful claim about a member, and the state of the pings that decide it.
#[derive(Debug)]
pub(crate) struct Check {
    pub(crate) claim: Claim,
    pub(crate) via: Via,
    /// The target and result of the pings to the address in the claim; `None` if the claim says
    /// dead or left.
    pub(crate) claimed: Option<Asked>,
    /// The target and result of the pings to the member's address in the table; `None` unless that
    /// differs from the claimed address.
    pub(crate) held: Option<Asked>,
    pub(crate) asker: Option<Asker>,
    /// Whether the checked member is already in the table, so that only its address is tested. With
    /// an `asker` (a requester of the table) it is a joiner, which is notified if the address is
    /// silent (§4.8.5). Without one it had the local node's address before (§4.9.11).
    pub(crate) is_admitted: bool,
    /// Whether another member has reported the claimed run as alive, and so has it in its table.
    is_admitted_elsewhere: bool,
    /// The time at which unanswered pings are next repeated.
    pub(crate) next_at: Instant,
    /// The time at which unanswered pings expire. While `is_waiting`, the time of the next attempt
    /// to decide.
    pub(crate) deadline: Instant,
    /// Whether the decision is postponed. The claim conflicts with a member in the table, which did
    /// not answer and is now suspected. The check waits until that member refutes or dies.
    pub(crate) is_waiting: bool,
    /// Whether the claimed address needs no ping over a connection: it has had one, or is the local
    /// node's own.
    pub(crate) is_dialled: bool,
}

impl Check {
    pub(crate) fn asked(&mut self) -> impl Iterator<Item = &mut Asked> {
        self.claimed.iter_mut().chain(&mut self.held)
    }

    /// Repeats the pings that have no result yet.
    fn ping_again(&mut self, out: &mut Outbox) {
        self.asked().for_each(|asked| asked.ping(Plane::Datagram, out));
        // Datagrams to the claimed address may be blocked, so try a connection once.
        if !self.is_dialled
            && let Some(claimed) = &self.claimed
        {
            claimed.ping(Plane::Stream, out);
        }
        self.is_dialled = true;
        // Dial the held run again: the first ping may have gone into a connection that closed when
        // that run ended.
        if let Some(held) = &self.held {
            held.ping(Plane::Stream, out);
        }
    }

    /// Postpones the decision by one probe interval, so that the silent process in the member table
    /// can refute or be declared dead. The first call returns the action that suspects it.
    fn wait_for_held(&mut self, cx: &mut Context<'_>) -> Option<Settled> {
        let was_waiting = core::mem::replace(&mut self.is_waiting, true);
        self.deadline = cx.now + cx.config.probe_interval;
        let held = self.held.as_ref()?;
        if was_waiting {
            // Ping again, because another node may have taken the address meanwhile.
            cx.out.ping_at(held.addr, held.run, held.seq, Plane::Stream);
            return None;
        }
        Some(Settled::Suspect { held: held.run, addr: held.addr, asker: self.asker })
    }

    /// Sends the held run the claim that a later run of its id is gone, which it refutes with an
    /// even later epoch. Members that hold the later run's tombstone would otherwise never admit
    /// the held run (§4.9.2).
    fn send_claim_to_held(&self, out: &mut Outbox) {
        let Some(held) = &self.held else { return };
        let to = Destination::new(held.addr, Some(held.run.id));
        let Claim { run, incarnation, .. } = self.claim;
        let plane = out.certified.plane();
        out.answer(to, plane, Body::Over { run, incarnation });
    }

    /// Discounts an ack from the member's recorded address if it came from the process that made
    /// the claim: `run` is the claimed one, and its `incarnation` is no older than the claimed
    /// address. That process has moved and is still reachable at its old address, so it is no rival
    /// (§4.9.7).
    pub(crate) fn notice_move(&mut self, run: Run, incarnation: Incarnation) {
        if let Some(held) = &mut self.held
            && held.answer == Answer::Alive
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

    /// Returns what to do with the claim that was set aside, given the ping results so far and the
    /// current member table.
    pub(crate) fn decide(&mut self, claims: &Claims) -> Decision {
        let table = claims.table();
        let record = table.find(self.claim.run.id).map(|slot| table.get(slot));

        if self.is_waiting
            && let Some(held) = &mut self.held
            && let Some(record) = record
            && record.epoch == held.run.epoch
            && record.state == State::Alive
        {
            // The held run has refuted its suspicion, which counts as an answer.
            held.answer = Answer::Alive;
        }

        let case = claims.case(&self.claim.update(), self.via);
        // Whether the table still holds the run that it held when the check began.
        let is_holder_unchanged = match (&self.held, record) {
            (Some(held), Some(record)) => held.run.epoch == record.epoch,
            (None, Some(_)) => case.is_same_address,
            (_, None) => self.claimed.is_some(),
        };

        match (record, self.answers().claimed) {
            // §4.9.1: a claim that a run lives is taken only after that run has answered.
            (_, Answer::Silent | Answer::Refused) => Decision::Refuse,
            // Wait even if the held run has ended by now: the claim may be long out of date.
            (_, Answer::Open) if self.claimed.is_some() => Decision::Ask,
            // The table has changed meanwhile, so treat the claim as newly arrived.
            _ if !is_holder_unchanged => Decision::Merge,
            // §4.9.4: the member may have had a forgotten tombstone, but it has answered.
            (None, _) => Decision::Take,
            (Some(_), _) => match decide(case, self.answers()) {
                Decision::Wait if case.order.is_gt() && self.needs_no_wait(table) => Decision::Take,
                decision => decision,
            },
        }
    }

    /// Returns whether the claimed run may replace the silent one in `table` at once (§4.9.2). A
    /// node that joins during an outage copies dead runs from a member. When the others have waited
    /// for such a run and replaced it, this node need not wait again.
    fn needs_no_wait(&self, table: &Table) -> bool {
        let has_answered_probe = |slot| table.member(slot).rtt.is_some();
        self.is_admitted_elsewhere && !table.find(self.claim.run.id).is_some_and(has_answered_probe)
    }

    pub(crate) fn due(&self) -> Instant {
        let targets = [&self.claimed, &self.held].into_iter().flatten();
        let refused = targets.filter_map(|asked| asked.refused_until).min();
        let next = if self.is_waiting { self.deadline } else { self.deadline.min(self.next_at) };
        refused.map_or(next, |refused| refused.min(next))
    }

    /// Marks pings as `Refused` or `Silent` if their deadlines have passed. Returns whether a
    /// result changed or the check has reached its deadline.
    pub(crate) fn pass(&mut self, now: Instant) -> bool {
        let is_over = self.deadline <= now;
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
