//! Applies claims, and carries out what a change in one feature asks of the others
//! (`docs/protocol.md` §4.2).

use alloc::sync::Arc;

use crate::id::{Epoch, Incarnation, NodeId};
use crate::membership::admission::certified::Certified;
use crate::membership::admission::{Check, Settled};
use crate::membership::claims::{Changed, ClaimInputs, ClaimOutcome, Claims, Effect};
use crate::membership::gossip::rumors::Broadcast;
use crate::membership::quarantine::{FitnessInputs, judges_itself};
use crate::membership::shared::context::context;
use crate::membership::shared::outbox::{Body, Plane};
use crate::membership::shared::speaker::{Via, rank};
use crate::membership::table::ring::Slot;
use crate::membership::table::{LOCAL, Table};
use crate::membership::types::death::is_own_word;
use crate::membership::types::member::Rank;
use crate::membership::types::since::jitter;
use crate::membership::{Cause, Death, EPOCH_AHEAD_MAX, Event, Membership, State};
use crate::time::{Instant, Now};
use crate::wire::datagram::Run;
use crate::wire::update::Update;

impl Membership {
    /// Takes one claim in.
    #[inline]
    pub(super) fn apply(&mut self, now: Now, update: &Update<'_>, via: Via) -> ClaimOutcome {
        if !update.state.is_live() && is_of_the_future(self.claims.table(), now, update) {
            self.out.stats.count_claim(ClaimOutcome::Refused);
            return ClaimOutcome::Refused;
        }
        if self.claims.is_accusation(update) && self.hear_accusation(now, update, via) {
            return ClaimOutcome::Other;
        }
        if update.state == State::Suspect {
            self.claims.hear_accusers(&update.accusers);
            self.fitness.hear_of_suspect(&self.claims, update);
        }
        let is_for_connections = self.out.certified.passes_on(&context!(self, now), update);
        let mut inputs = ClaimInputs { now: now.mono, config: &self.config, rng: &mut self.rng };
        self.claims.apply(&mut inputs, update, via, &mut self.changed);
        let outcome = core::mem::take(&mut self.changed.outcome);
        self.out.stats.count_claim(outcome);
        if !self.changed.is_empty() {
            self.carry_out_claim(now, update);
        }
        if is_for_connections && outcome == ClaimOutcome::Applied {
            self.carry_out_one(now, Effect::PassOn(update.id));
        }
        outcome
    }

    /// Does what a claim asks for. What it changed is emptied for the next one.
    fn carry_out_claim(&mut self, now: Now, update: &Update<'_>) {
        if let Some(ended) = self.changed.ended.take() {
            self.emit_change(now, Event::Died(ended));
        }
        if let Some(event) = self.changed.event.take() {
            self.emit_change(now, event);
        }
        // By index: to carry one out borrows the whole machine.
        for at in 0..self.changed.effects.len() {
            match self.changed.effects[at] {
                Effect::Ask(via) => self.ask(now, update, via),
                effect => self.carry_out_one(now, effect),
            }
        }
        self.changed.effects.clear();
    }

    /// The local node's own probe of a member went unanswered, and so did those of `witnesses`.
    pub(super) fn accuse(&mut self, now: Now, slot: Slot, witnesses: &[NodeId]) {
        self.change_claims(now, |claims, inputs| claims.accuse(inputs, slot, witnesses));
    }

    /// Changes the claims by `change`, and does what that asks for.
    pub(super) fn change_claims(
        &mut self,
        now: Now,
        change: impl FnOnce(&mut Claims, &mut ClaimInputs<'_>) -> Changed,
    ) {
        let mut inputs = ClaimInputs { now: now.mono, config: &self.config, rng: &mut self.rng };
        let changed = change(&mut self.claims, &mut inputs);
        self.carry_out(now, changed);
    }

    /// Does what a change asks for.
    pub(super) fn carry_out(&mut self, now: Now, changed: Changed) {
        self.out.stats.count_claim(changed.outcome);
        debug_assert!(changed.ended.is_none(), "only a claim puts one run in the place of another");
        if let Some(event) = changed.event {
            self.emit_change(now, event);
        }
        for effect in changed.effects {
            self.carry_out_one(now, effect);
        }
    }

    /// Emits a change of the view. A claim that waits for it is looked at again (§4.9.2).
    #[inline]
    fn emit_change(&mut self, now: Now, event: Event) {
        if let Some(member) = event.member() {
            self.checks.hasten(now.mono, member.id);
            let mut cx = context!(self, now);
            self.crashes.review(&cx, member);
            self.contact.review(&cx, &event);
            cx.out.streams.review(member);
            if matches!(event, Event::Recovered(_)) {
                self.roll_call.recovered(&cx);
            }
            if member.addr == cx.table.addr(LOCAL) {
                let wait = self.prober.answer_wait(&self.config);
                self.checks.ask_predecessor(&mut cx, wait, member);
            }
        }
        if matches!(event, Event::Suspected(_) | Event::Recovered(_) | Event::Died(_)) {
            self.push(now);
        }
        self.out.emit(event);
    }

    /// Does one thing that a change asks for.
    #[inline]
    pub(crate) fn carry_out_one(&mut self, now: Now, effect: Effect) {
        let mut cx = context!(self, now);
        match effect {
            Effect::EndSolitude => self.end_solitude(now),
            Effect::SyncSoon(id) => self.sync.soon_with(&mut cx, id),
            Effect::Isolate => self.join.begin_again(&mut cx),
            Effect::Gossip => self.arm_gossip(now),
            Effect::Reconnect => self.reconnect.arm(&mut cx),
            Effect::Warn(slot) => {
                let seq = cx.out.next_seq();
                cx.out.warn(cx.table, slot, seq, Plane::Datagram);
            }
            Effect::PassOn(id) => self.crashes.pass_on(&mut cx, id, false),
            Effect::LookInto(slot) => {
                let ping_wait = self.prober.round_trip.refusal_wait();
                self.crashes.look_into(&cx, ping_wait, slot);
                self.carry_out_refusals(now);
            }
            // `carry_out_claim` has the claim, and asks.
            Effect::Ask(_) => debug_assert!(false, "only a claim asks for its subject"),
            Effect::Refuted => {
                self.out.stats.refutations += 1;
                self.prober.awareness.worse();
                self.push(now);
                if self.claims.table().local().incarnation == Incarnation::ZERO {
                    // Its epoch is a later one.
                    self.gossip_certified(now, self.local_id());
                }
            }
            Effect::Evicted => self.end_evicted(),
            Effect::Forgot(id) => {
                self.broadcasts.forget(id);
                self.addresses.forget(id);
                self.out.streams.forget(id);
                self.out.stats.tombstones_forgotten += 1;
                self.out.emit(Event::Forgotten(id));
            }
        }
    }

    pub(super) fn ask(&mut self, now: Now, update: &Update<'_>, via: Via) {
        let wait = self.prober.answer_wait(&self.config);
        self.checks.keep(&mut context!(self, now), wait, update, via);
    }

    pub(super) fn resolve(&mut self, now: Now, at: usize) {
        let mut cx = context!(self, now);
        match self.checks.resolve(&mut cx, at) {
            None => {}
            Some(Settled::Apply(via, Check { claim, asker, .. })) => {
                let is_stranger = self.claims.table().find(claim.run.id).is_none();
                self.apply(now, &claim.update(), via);
                if is_stranger && via == Via::Decided {
                    // Others whom the same table named may have found no room among the checks.
                    self.carry_out_one(now, Effect::SyncSoon(claim.run.id));
                }
                // The claim may have to wait for another decision.
                if let Some(asker) = asker
                    && !self.checks.await_decision(claim.run, asker, &mut self.out)
                {
                    self.sync.reply_all(asker, false, self.claims.table());
                }
            }
            Some(Settled::MovePast(asker)) => {
                self.sync.reply_all(asker, true, self.claims.table());
            }
            Some(Settled::Suspect { held, addr, asker }) => {
                if let Some(slot) = self.claims.table().find(held.id) {
                    self.accuse(now, slot, &[]);
                }
                if let Some(asker) = asker {
                    let body = Body::Conflict { rival: held, addr, is_awaited: true };
                    self.out.answer(asker.to, Plane::Stream, body);
                }
            }
            Some(Settled::Pass(epoch)) => {
                self.change_claims(now, |claims, inputs| claims.pass(inputs, epoch));
            }
            Some(Settled::Ended(run)) => {
                let death = Death::new(Cause::Refused, [self.local_id()]);
                self.declare_dead(now, run, Arc::new(death));
            }
        }
    }

    pub(super) fn spread(&mut self, now: Now, broadcast: Broadcast) {
        self.broadcasts.forward(broadcast.clone());
        self.claims.queue_broadcast(broadcast);
        self.arm_gossip(now);
    }

    /// What ends a run, or puts it elsewhere, is known of `id`: the neighbours hear of it over
    /// connections.
    pub(super) fn gossip_certified(&mut self, now: Now, id: NodeId) {
        if self.out.certified != Certified::Nobody {
            self.crashes.pass_on(&mut context!(self, now), id, true);
        }
    }

    /// Does what the evidence against members asks for.
    pub(super) fn carry_out_refusals(&mut self, now: Now) {
        while let Some((run, death)) = {
            let mut cx = context!(self, now);
            self.crashes.carry_out(&mut cx)
        } {
            self.declare_dead(now, run, death);
        }
    }

    /// The process of `run` has ended (§4.15.4).
    pub(super) fn declare_dead(&mut self, now: Now, run: Run, death: Arc<Death>) {
        let table = self.claims.table();
        let slot = table.find_live(run);
        let Some(slot) = slot.filter(|&slot| self.crashes.admits(now.mono, slot, table)) else {
            return;
        };
        let is_own = death.observers.first() == Some(&self.local_id());
        self.change_claims(now, |claims, inputs| claims.declare_dead(inputs, slot, death));
        self.crashes.pass_on(&mut context!(self, now), run.id, is_own);
    }

    /// The first other member has come into the view: what rested while there was none begins.
    pub(super) fn end_solitude(&mut self, now: Now) {
        if self.live_count() == 1 {
            self.join.found();
            let mut cx = context!(self, now);
            self.prober.probe.resume(cx.now, jitter(cx.rng, cx.config.probe_interval));
            self.sync.start(&mut cx);
        }
    }

    /// This run was evicted: it is silent from now on.
    pub(super) fn end_evicted(&mut self) {
        self.leave.evicted();
        self.prober.probe.abandon(Instant::FAR_FUTURE);
        self.out.emit(Event::Evicted);
        self.out.emit(Event::LeaveCompleted { acked: 0, needed: 0 });
    }

    /// This node is accused. Returns whether there is nothing to refute: because it goes into
    /// quarantine over it, or hears more soon.
    pub(super) fn hear_accusation(&mut self, now: Now, update: &Update<'_>, via: Via) -> bool {
        let (own, claim) = (self.claims.table().local().rank(), rank(update));
        let is_of_this_run = claim.epoch == own.epoch
            && !claim.is_eviction()
            && matches!(claim.state, State::Suspect | State::Dead)
            && update.details.is_none_or(|said| said.addr == self.claims.table().addr(LOCAL));
        if !is_of_this_run || !judges_itself(&self.config, &self.claims) {
            return false;
        }
        if self.lateness(now).is_some() {
            self.fitness.excuse();
        }
        let (inputs, is_news) =
            (FitnessInputs::of(now.mono, &self.config, &self.claims), claim > own);
        if claim.state == State::Dead
            && is_news
            && let Some(cause) = self.fitness.judge_death(inputs, update.cause, &update.accusers)
        {
            self.withdraw(now, claim, cause);
            return true;
        }
        // §4.16.2: somebody who was silent as well has heard of this death, and doubts it. Whoever
        // knows more says why it died, within a moment.
        let is_doubt = update.accusers.iter().all(|&accuser| accuser == update.id);
        if claim.state == State::Suspect && is_doubt && self.fitness.was_silent(inputs) {
            return true;
        }
        // What the node said of itself in an earlier quarantine accuses nobody.
        if via == Via::Gossip && !is_own_word(update.id, update.cause, &update.accusers) {
            self.fitness.accused(inputs, is_news, &update.accusers);
        }
        false
    }

    /// The node holds itself dead from now on, in a life past `claim`.
    pub(super) fn withdraw(&mut self, now: Now, claim: Rank, cause: Cause) {
        self.roll_call.abandon();
        self.fitness.begin(FitnessInputs::of(now.mono, &self.config, &self.claims));
        let death = Arc::new(Death::new(cause, [self.local_id()]));
        self.change_claims(now, |claims, inputs| claims.withdraw(inputs, claim, death));
        self.push(now);
        self.gossip_certified(now, self.local_id());
        self.out.emit(Event::Quarantined { cause });
    }

    pub(super) fn come_back(&mut self, now: Now) {
        self.fitness.end(now.mono);
        self.change_claims(now, |claims, inputs| claims.come_back(inputs));
        self.push(now);
        self.out.emit(Event::Readmitted);
    }

    /// Datagrams have stopped or begun to work for this node: it tells the user, and the others
    /// (§4.19.2).
    pub(super) fn announce_planes(&mut self, now: Now) {
        let is_blocked = self.out.streams.is_blocked;
        self.out.emit(if is_blocked { Event::DatagramsBlocked } else { Event::DatagramsRestored });
        // It fails only after a leave, and then nobody sends to this node.
        _ = self.set_metadata(now, self.claims.table().local().metadata.clone());
    }

    /// A rumour waits, so the next tick is armed.
    pub(super) fn arm_gossip(&mut self, now: Now) {
        if self.claims.has_news() && self.is_joined() {
            self.gossip.arm(now.mono);
        }
    }

    /// Sends the news that waits to many members at once (`docs/protocol.md` §4.6.1).
    pub(crate) fn push(&mut self, now: Now) {
        if !self.config.probes_as_published && self.is_joined() {
            self.gossip.push(now.mono);
        }
    }
}

/// Whether a run that is not held here would begin in a day or later (§4.9.10). Of its own runs a
/// node with a clock that is behind must hear, to go past them.
fn is_of_the_future(table: &Table, now: Now, update: &Update<'_>) -> bool {
    let is_held = |slot| table.get(slot).epoch == update.epoch;
    update.id != table.local().id
        && update.epoch > Epoch::at(now.wall + EPOCH_AHEAD_MAX)
        && !table.find(update.id).is_some_and(is_held)
}
