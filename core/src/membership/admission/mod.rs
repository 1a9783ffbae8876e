//! Address checks: a doubtful claim about a member is set aside while the addresses involved are
//! pinged, and their answers decide it (`docs/protocol.md` §4.9).
//!
//! ```text
//! claim ──Ask──> kept aside ──answers, or their end──> decide ──> take, refuse, conflict
//!                    ^                                    │
//!                    └───── waits for the held run <──────┘
//! ```
//!
//! This file has the set of open checks, and passes answers and deadlines to them. [`check`] has
//! one check with its decision, and defines the *held* and the *claimed* run.

pub(super) mod addresses;
pub(super) mod certified;
pub(super) mod check;
pub(super) mod foreign;
pub(super) mod reports;
#[cfg(test)]
mod tests;

use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use crate::id::{Incarnation, NodeId};
use crate::membership::admission::check::{Asked, Check, Claim, Settled};
use crate::membership::admission::reports::Reports;
use crate::membership::claims::Claims;
use crate::membership::claims::holder::{Answer, Decision};
use crate::membership::shared::context::Context;
use crate::membership::shared::outbox::{Body, Destination, Outbox, Plane};
use crate::membership::shared::pings::Pings;
use crate::membership::shared::speaker::{Speaker, Via};
use crate::membership::sync::Asker;
use crate::membership::table::LOCAL;
use crate::membership::{CHECK_TRIES, CHECKS_MAX, Member};
use crate::time::Instant;
use crate::wire::REFUSAL_COUNTS;
use crate::wire::datagram::Run;
use crate::wire::update::Update;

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
