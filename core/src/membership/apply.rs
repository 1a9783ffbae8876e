//! Claims go in, and what they ask of the rest of the machine is carried out (`docs/protocol.md`
//! §4.2).

use crate::id::{Epoch, Incarnation, NodeId};
use crate::membership::claims::{Changed, ClaimInputs, ClaimOutcome, Claims, Effect};
use crate::membership::state::context::context;
use crate::membership::state::outbox::Plane;
use crate::membership::state::ring::Slot;
use crate::membership::state::speaker::Via;
use crate::membership::state::table::{LOCAL, Table};
use crate::membership::{EPOCH_AHEAD_MAX, Event, Membership, State};
use crate::time::Now;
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

    pub(super) fn on_suspicion_due(&mut self, now: Now) {
        loop {
            let mut inputs =
                ClaimInputs { now: now.mono, config: &self.config, rng: &mut self.rng };
            let Some(changed) = self.claims.expire(&mut inputs) else { return };
            self.carry_out(now, changed);
        }
    }

    pub(super) fn on_tombstone_due(&mut self, now: Now) {
        while let Some(id) = self.claims.forget_due(now.mono, &self.config) {
            self.carry_out_one(now, Effect::Forgot(id));
        }
        self.carry_out_one(now, Effect::Reconnect);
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
    fn carry_out(&mut self, now: Now, changed: Changed) {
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
    pub(super) fn carry_out_one(&mut self, now: Now, effect: Effect) {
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
                self.out.stats.tombstones_forgotten += 1;
                self.out.emit(Event::Forgotten(id));
            }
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
