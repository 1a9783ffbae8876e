//! Applies claims, and carries out the effects of one part of the machine on the others
//! (`docs/protocol.md` §4.2).

use alloc::sync::Arc;
use core::net::SocketAddr;

use crate::id::{Epoch, Incarnation, NodeId};
use crate::membership::admission::certified::Certified;
use crate::membership::admission::check::{Check, Settled};
use crate::membership::claims::{Changed, ClaimInputs, ClaimOutcome, Claims, Effect};
use crate::membership::crash::Finding;
use crate::membership::gossip::rumors::Broadcast;
use crate::membership::probe::roll_call;
use crate::membership::quarantine::{FitnessInputs, judges_itself};
use crate::membership::shared::context::context;
use crate::membership::shared::outbox::{Body, Plane};
use crate::membership::shared::speaker::{Via, rank};
use crate::membership::sync::Asker;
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
    /// Applies one claim to the member table, emits its events, and carries out its effects.
    /// Returns the outcome.
    #[inline]
    pub(super) fn apply(&mut self, now: Now, update: &Update<'_>, via: Via) -> ClaimOutcome {
        // §4.9.10: one forged death in a far later epoch could keep a member out for as long as its
        // tombstone lasts.
        if !update.state.is_live() && is_of_the_future(self.claims.table(), now, update) {
            self.out.stats.count_claim(ClaimOutcome::Refused);
            return ClaimOutcome::Refused;
        }

        // §4.16: a node with a bad link may enter quarantine instead of refuting.
        if self.claims.is_accusation(update) && self.hear_accusation(now, update, via) {
            return ClaimOutcome::Other;
        }
        // An accusation also shows that its accusers can send, and that this node may not be the
        // only one with a bad link.
        if update.state == State::Suspect {
            self.claims.hear_accusers(&update.accusers);
            self.fitness.hear_of_suspect(&self.claims, update);
        }

        // This compares the claim with the old record, so it must come before the claim is applied.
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

    /// Emits the events and performs the actions that applying `update` left in `self.changed`, and
    /// empties it for the next claim.
    fn carry_out_claim(&mut self, now: Now, update: &Update<'_>) {
        if let Some(ended) = self.changed.ended.take() {
            self.emit_change(now, Event::Died(ended));
        }
        if let Some(event) = self.changed.event.take() {
            self.emit_change(now, event);
        }
        if let Some(member) = self.changed.updated.take() {
            self.out.emit(Event::Updated(member));
        }
        // Iterate by index, because each action borrows the whole machine.
        for at in 0..self.changed.effects.len() {
            match self.changed.effects[at] {
                Effect::Ask(via) => self.ask(now, update, via),
                effect => self.carry_out_one(now, effect),
            }
        }
        self.changed.effects.clear();
    }

    /// Accuses the member in `slot` in the name of the local node and `witnesses`, whose pings went
    /// unanswered. Starts or confirms a suspicion.
    pub(super) fn accuse(&mut self, now: Now, slot: Slot, witnesses: &[NodeId]) {
        let was_confirmed = roll_call::is_confirmed(&context!(self, now), slot);
        self.change_claims(now, |claims, inputs| claims.accuse(inputs, slot, witnesses));
        if !was_confirmed && !witnesses.is_empty() {
            self.send_to_small_cluster(now, self.claims.table().get(slot).id);
        }
    }

    /// Runs `change` on the member table and its suspicions, then emits the event and performs the
    /// actions that it returns.
    pub(super) fn change_claims(
        &mut self,
        now: Now,
        change: impl FnOnce(&mut Claims, &mut ClaimInputs<'_>) -> Changed,
    ) {
        let mut inputs = ClaimInputs { now: now.mono, config: &self.config, rng: &mut self.rng };
        let changed = change(&mut self.claims, &mut inputs);
        self.carry_out(now, changed);
    }

    /// Counts the outcome in `changed`, emits its event, and performs its actions.
    pub(super) fn carry_out(&mut self, now: Now, changed: Changed) {
        self.out.stats.count_claim(changed.outcome);
        debug_assert!(changed.ended.is_none(), "only a claim puts one run in the place of another");
        debug_assert!(changed.updated.is_none(), "only a claim brings another member's metadata");
        if let Some(event) = changed.event {
            self.emit_change(now, event);
        }
        for effect in changed.effects {
            self.carry_out_one(now, effect);
        }
    }

    /// Emits an event about a member, after notifying the components that track members. Address
    /// checks that wait for this member become due (§4.9.2), and a suspicion, recovery or death is
    /// gossiped at once.
    #[inline]
    fn emit_change(&mut self, now: Now, event: Event) {
        if let Some(member) = event.member() {
            self.checks.hasten(now.mono, member.id);
            let mut cx = context!(self, now);
            self.crashes.review(&cx, member);
            self.contact.review(&cx, &event);
            cx.out.streams.review(member);

            if matches!(event, Event::Recovered(_)) {
                // §4.18.4: the other suspects may be back too.
                self.roll_call.reminders.recovered(&cx);
                // §4.18.7: each side of a short partition has missed the other's gossip. In a large
                // cluster, so many exchanges would overload the member.
                if cx.table.is_small_cluster() {
                    self.sync.soon_with(&mut cx, member.id);
                }
            }

            // §4.9.11: a member that is listed at this node's own address has probably ended.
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

    /// Performs one `effect` by calling the part of the machine that it concerns.
    #[inline]
    pub(crate) fn carry_out_one(&mut self, now: Now, effect: Effect) {
        let mut cx = context!(self, now);
        match effect {
            Effect::EndSolitude => self.end_solitude(now),
            Effect::SyncSoon(id) => self.sync.soon_with(&mut cx, id),
            Effect::MetOlder(id) => self.sync.handle_older_member(&cx, id),
            Effect::Isolate => {
                self.join.begin_again(&mut cx);
                self.sync.handle_isolated();
            }
            Effect::Gossip => self.arm_gossip(now),
            Effect::Reconnect => self.reconnect.arm(&mut cx),
            Effect::Warn(slot) => {
                let seq = cx.out.next_seq();
                cx.out.ping(cx.table, slot, seq, Plane::Datagram);
            }
            Effect::PassOn(id) => self.crashes.pass_on(&mut cx, id, false),
            Effect::LookInto(slot) => {
                let ping_wait = self.prober.round_trip.refusal_wait(&self.config);
                self.crashes.look_into(&cx, ping_wait, slot);
                self.carry_out_refusals(now);
            }
            // `carry_out_claim` handles this effect, because it needs the claim.
            Effect::Ask(_) => debug_assert!(false, "only a claim asks for its subject"),
            Effect::Refuted => self.on_refuted(now),
            Effect::Evicted => self.end_evicted(),
            Effect::Forgot(id) => self.on_forgotten(id),
        }
    }

    /// Follows up on a refutation by the local node. Having been accused suggests a local fault, so
    /// the health score worsens (§4.4). The refutation must outrun the suspicion, so it is gossiped
    /// at once (§4.6.1).
    #[inline]
    fn on_refuted(&mut self, now: Now) {
        self.out.stats.refutations += 1;
        self.prober.awareness.worse();
        self.push(now);

        // Incarnation 0 means that the refutation moved the node to a later epoch.
        if self.claims.table().local().incarnation == Incarnation::ZERO {
            self.gossip_certified(now, self.local_id());
        }
    }

    /// Drops all other state about the member `id`, whose record was removed from the table.
    #[inline]
    fn on_forgotten(&mut self, id: NodeId) {
        self.broadcasts.forget(id);
        self.addresses.forget(id);
        self.contact.forget(id);
        self.out.streams.forget(id);
        self.out.stats.tombstones_forgotten += 1;
        self.out.emit(Event::Forgotten(id));
    }

    /// Sets the claim `update` aside, and pings the addresses involved (§4.9.1).
    pub(super) fn ask(&mut self, now: Now, update: &Update<'_>, via: Via) {
        let wait = self.prober.answer_wait(&self.config);
        self.checks.keep(&mut context!(self, now), wait, update, via);
    }

    /// Tries to decide the address check at index `at`, and acts on the decision (§4.9.2).
    pub(super) fn resolve(&mut self, now: Now, at: usize) {
        let mut cx = context!(self, now);
        match self.checks.resolve(&mut cx, at) {
            None => {}
            Some(Settled::Apply(via, check)) => self.apply_checked(now, via, check),
            Some(Settled::MovePast(asker)) => {
                self.sync.reply_all(asker, true, self.claims.table());
            }
            Some(Settled::Suspect { held, addr, asker }) => {
                self.suspect_held(now, held, addr, asker);
            }
            Some(Settled::Pass(epoch)) => {
                self.change_claims(now, |claims, inputs| claims.pass(inputs, epoch));
            }
            Some(Settled::Ended(run)) => {
                let death = Death::new(Cause::Refused, [self.local_id()]);
                if self.declare_dead(now, run, Arc::new(death)) {
                    self.crashes.pass_on(&mut context!(self, now), run.id, true);
                }
            }
        }
    }

    /// Applies the claim that `check` had set aside, as if it had arrived by `via`. Then answers
    /// the request for the table that waited for it, if there is one.
    fn apply_checked(&mut self, now: Now, via: Via, check: Check) {
        let Check { claim, asker, .. } = check;
        let is_stranger = self.claims.table().find(claim.run.id).is_none();
        self.apply(now, &claim.update(), via);

        if is_stranger && via == Via::Decided {
            // Exchange tables with the new member soon. Only `CHECKS_MAX` claims can be checked at
            // once, so claims about other unknown members may have been dropped.
            self.carry_out_one(now, Effect::SyncSoon(claim.run.id));
        }

        // If applying the claim opened another check, the requester waits for that one.
        if let Some(asker) = asker
            && !self.checks.await_decision(claim.run, asker, &mut self.out)
        {
            self.sync.reply_all(asker, false, self.claims.table());
        }
    }

    /// Suspects `held`, the run in the table, which is silent at `addr` while another run claims
    /// its id. If that claimant requested the table (`asker`), it is told to wait (§4.9.2).
    fn suspect_held(&mut self, now: Now, held: Run, addr: SocketAddr, asker: Option<Asker>) {
        if let Some(slot) = self.claims.table().find(held.id) {
            self.accuse(now, slot, &[]);
            // The claimant counts as the witness. The other members may be replacements too, which
            // never knew the held run and cannot ping it.
            self.claims.shorten_suspicion(slot);
            self.roll_call.reminders.accused(&context!(self, now), slot);
        }

        if let Some(asker) = asker {
            let body = Body::Conflict { rival: held, addr, is_awaited: true };
            self.out.answer(asker.to, Plane::Stream, body);
        }
    }

    /// Queues `broadcast` for gossip, and for the next member in hash order (§4.10).
    pub(super) fn spread(&mut self, now: Now, broadcast: Broadcast) {
        self.broadcasts.forward(broadcast.clone());
        self.claims.queue_broadcast(broadcast);
        self.arm_gossip(now);
    }

    /// Sends the record of `id` over connections to this node's crash-detection neighbours, if
    /// certificates are in use. Call it when a member has ended or moved, because peers may refuse
    /// that claim in a datagram.
    pub(super) fn gossip_certified(&mut self, now: Now, id: NodeId) {
        if self.out.certified != Certified::Nobody {
            self.crashes.pass_on(&mut context!(self, now), id, true);
        }
    }

    /// Performs the crash detector's pending dials, pings and votes, and declares dead the members
    /// that it has found crashed.
    pub(super) fn carry_out_refusals(&mut self, now: Now) {
        while let Some(finding) = self.crashes.carry_out(&mut context!(self, now)) {
            match finding {
                Finding::Dead(run, death) => {
                    // The verdict on a suspect is not passed on over connections (§4.15.10).
                    let was_suspect =
                        self.get(run.id).is_some_and(|member| member.state == State::Suspect);
                    if self.declare_dead(now, run, death) && was_suspect {
                        self.send_to_small_cluster(now, run.id);
                    }
                }
                Finding::PossibleOutage => self.search_for_crashes(now),
            }
        }
    }

    /// Declares `run` dead because its process has ended. Returns `false` if it was not live.
    fn declare_dead(&mut self, now: Now, run: Run, death: Arc<Death>) -> bool {
        let Some(slot) = self.claims.table().find_live(run) else { return false };
        self.change_claims(now, |claims, inputs| claims.declare_dead(inputs, slot, death));
        true
    }

    /// Handles a member that was just added. It may witness a roll call. If it is the only other
    /// live one, probes and table exchanges start.
    pub(super) fn end_solitude(&mut self, now: Now) {
        self.call_roll_with_new_witness(now);
        self.silence.restart(now.mono, &self.config);
        if self.live_count() == 1 {
            self.join.found();
            let mut cx = context!(self, now);
            self.prober.probe.resume(cx.now, jitter(cx.rng, cx.config.probe_interval));
            self.sync.start(&mut cx);
        }
    }

    /// Stops the node after its eviction: ends probes and any leave, and emits `Evicted` and
    /// `LeaveCompleted`.
    pub(super) fn end_evicted(&mut self) {
        self.leave.evicted();
        self.prober.probe.abandon(Instant::FAR_FUTURE);
        self.out.emit(Event::Evicted);
        self.out.emit(Event::LeaveCompleted { acked: 0, needed: 0 });
    }

    /// Passes an accusation of the local node to the check of its own link. Returns `true` if the
    /// claim must not be refuted: the node has withdrawn into quarantine for a bad link, or waits
    /// for the cause of its reported death.
    pub(super) fn hear_accusation(&mut self, now: Now, update: &Update<'_>, via: Via) -> bool {
        // Only a suspicion or death of this run says anything about its link. An eviction does not,
        // nor does a claim about a process at another address.
        let own = self.claims.table().local().rank();
        let claim = rank(update);
        let is_of_this_run = claim.epoch == own.epoch
            && !claim.is_eviction()
            && matches!(claim.state, State::Suspect | State::Dead)
            && update.details.is_none_or(|details| details.addr == self.claims.table().addr(LOCAL));
        if !is_of_this_run || !judges_itself(&self.config, &self.claims) {
            return false;
        }

        // §4.16.2: the silence during a pause of this node is not the fault of its link.
        if self.is_waking() {
            self.fitness.excuse();
        }

        let inputs = FitnessInputs::of(now.mono, &self.config, &self.claims);
        let is_news = claim > own;
        if claim.state == State::Dead
            && is_news
            && let Some(cause) = self.fitness.judge_death(inputs, update.cause, &update.accusers)
        {
            self.withdraw(now, claim, cause);
            return true;
        }

        // §4.16.2: a suspicion without accusers comes from a node that only heard of this death. Do
        // not refute yet: a claim with the cause of the death follows shortly.
        let is_doubt = update.accusers.iter().all(|&accuser| accuser == update.id);
        if claim.state == State::Suspect && is_doubt && self.fitness.was_silent(inputs) {
            return true;
        }

        // The node's own claim from an earlier quarantine is not an accusation.
        if via == Via::Gossip && !is_own_word(update.id, update.cause, &update.accusers) {
            self.fitness.accused(inputs, is_news, &update.accusers);
        }
        false
    }

    /// Enters quarantine (a voluntary absence while the link is bad) for `cause`: marks the local
    /// node as dead in a record newer than `claim`, notifies the cluster, and emits `Quarantined`.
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

    /// Announces that the node's datagrams have become blocked or work again: to the user by an
    /// event, and to the members by metadata (§4.19.2).
    pub(super) fn announce_planes(&mut self, now: Now) {
        let is_blocked = self.out.streams.is_blocked;
        self.out.emit(if is_blocked { Event::DatagramsBlocked } else { Event::DatagramsRestored });
        // Set the same metadata again, because `set_metadata` adds whether datagrams are blocked.
        // It fails only after a leave, when the members no longer need to know.
        _ = self.set_metadata(now, self.claims.table().local().metadata.clone());
    }

    /// Arms the gossip timer if anything is queued and another member is live.
    pub(super) fn arm_gossip(&mut self, now: Now) {
        if self.claims.has_news() && self.is_joined() {
            self.gossip.arm(now.mono);
        }
    }

    /// Schedules an immediate gossip round to `PUSH_FANOUT` members, for urgent news
    /// (`docs/protocol.md` §4.6.1).
    pub(crate) fn push(&mut self, now: Now) {
        if self.is_joined() {
            self.gossip.push(now.mono);
        }
    }
}

/// Returns whether `update` names an epoch (process start time) over a day ahead of the wall clock,
/// so it is probably forged (§4.9.10). Epochs already in the table are exempt. So is the local id,
/// because a node whose clock is behind must learn its earlier epochs to exceed them.
fn is_of_the_future(table: &Table, now: Now, update: &Update<'_>) -> bool {
    let is_held = |slot| table.get(slot).epoch == update.epoch;
    update.id != table.local().id
        && update.epoch > Epoch::at(now.wall + EPOCH_AHEAD_MAX)
        && !table.find(update.id).is_some_and(is_held)
}
