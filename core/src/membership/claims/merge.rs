//! Applies claims and local verdicts to members that are in the table (`docs/protocol.md` §4.2,
//! §4.5).
//!
//! A member's *details* are its address, metadata and versions.

use alloc::sync::Arc;
use core::time::Duration;

use crate::id::NodeId;
use crate::membership::claims::suspicion::Suspicion;
use crate::membership::claims::{Changed, ClaimInputs, ClaimOutcome, Claims, Effect};
use crate::membership::shared::speaker::{Via, rank};
use crate::membership::table::ring::Slot;
use crate::membership::types::death::is_own_word;
use crate::membership::types::member::Rank;
use crate::membership::types::since::Since;
use crate::membership::{Cause, Config, Death, Event, Member, Metadata, State};
use crate::wire::update::{Accusers, Details, Update};

impl Claims {
    /// Merges a claim into the record in `slot`: the greater rank (epoch, incarnation, state) wins.
    /// A claim of another run or address may need an address check first, and a reported death may
    /// only start a suspicion.
    #[inline]
    pub(super) fn merge(
        &mut self,
        inputs: &mut ClaimInputs<'_>,
        slot: Slot,
        update: &Update<'_>,
        via: Via,
        changed: &mut Changed,
    ) {
        let claim = rank(update);
        let known = self.table.get(slot).rank();
        changed.outcome = ClaimOutcome::Stale;

        // §4.9: a claim of another run or address may be refused, or set aside for a check.
        if via != Via::Decided
            && self.is_disputed(slot, update)
            && self.dispute(slot, update, via, changed)
        {
            return;
        }

        // A run that has won its address check replaces any other, even a later one (§4.9.2).
        let is_decided = via == Via::Decided && claim.epoch != known.epoch;
        if claim <= known && !is_decided {
            self.merge_lesser(inputs, slot, update, via, changed);
            // §4.11.8: the accuser has missed that the member left, so gossip that again.
            if known.state == State::Left && matches!(claim.state, State::Suspect | State::Dead) {
                self.spread(slot, changed);
            }
            return;
        }

        // §4.2: another run cannot be recorded without its address and metadata.
        if claim.epoch != known.epoch && update.details.is_none() {
            return;
        }
        let metadata = match &update.details {
            Some(details) => match self.sound_metadata(details, changed) {
                Some(metadata) => Some(metadata),
                None => return,
            },
            None => None,
        };
        let details = update.details.as_ref().zip(metadata);

        // §4.5.1: a death that another node reports usually only starts a suspicion, unless this
        // node has itself suspected the member for long enough.
        let is_second_hand_death =
            claim.state == State::Dead && known.state.is_live() && !claim.is_eviction();
        if is_second_hand_death
            && self.is_doubted(inputs.config, update, via)
            && !self.suspicions.has_heard_out(slot, claim.life(), inputs.now)
        {
            self.doubt(inputs, slot, claim, details, changed);
            self.note_reported_death(slot, update, changed);
            return;
        }

        changed.ended = self.ended(known, claim, slot);
        let has_other_metadata = self.adopt(inputs, slot, claim, details);
        changed.outcome = ClaimOutcome::Applied;
        if claim.state == State::Dead {
            let death = update.death().map_or_else(|| self.suspected_death(slot), Arc::new);
            self.table.set_death(slot, death);
        }
        if claim.state == State::Suspect {
            self.begin_suspicion(inputs, slot, update);
        } else {
            self.suspicions.cancel(slot);
        }
        if !claim.state.is_live()
            && let Some(age) = update.age
        {
            // Cap the age, so that the expiry is not in the past, which would look like a pause
            // (§4.4.1).
            let age = Duration::from_secs(u64::from(age)).min(inputs.config.tombstone_lifetime);
            self.table.backdate(slot, Since::ago(inputs.now, age));
        }

        self.settle(inputs, slot, known, via, changed);
        if has_other_metadata {
            changed.report_metadata();
        }
        // §4.15.5: a node that believes a reported crash passes it on at once.
        if is_second_hand_death && update.cause == Some(Cause::Refused) {
            changed.effects.push(Effect::PassOn(update.id));
        }
    }

    /// Stores the death in `update` with the suspicion of the member in `slot`, to be recorded if
    /// that expires (§4.14). The first report is kept.
    #[inline]
    fn note_reported_death(&mut self, slot: Slot, update: &Update<'_>, changed: &mut Changed) {
        let Some(suspicion) = self.suspicions.get_mut(slot) else { return };
        if suspicion.reported.is_none() {
            suspicion.reported = update.death().map(Arc::new);
        }

        // §4.15.5: a node that doubts a reported crash dials and pings the member itself.
        if update.cause == Some(Cause::Refused) {
            changed.effects.push(Effect::LookInto(slot));
        }
    }

    /// Merges a claim that does not outrank the record in `slot` by epoch, incarnation and state.
    /// Only its new accusers and its newer details are taken.
    #[inline]
    fn merge_lesser(
        &mut self,
        inputs: &mut ClaimInputs<'_>,
        slot: Slot,
        update: &Update<'_>,
        via: Via,
        changed: &mut Changed,
    ) {
        let record = self.table.get(slot);
        let known = record.rank();

        let is_same_run = update.epoch == known.epoch;
        let later_details = match &update.details {
            Some(details) if is_same_run && details.incarnation > record.details => {
                match self.sound_metadata(details, changed) {
                    Some(metadata) => Some((details, metadata)),
                    // Malformed details invalidate the whole claim, including its accusers.
                    None => return,
                }
            }
            _ => None,
        };
        let is_same_suspicion = rank(update) == known && update.state == State::Suspect;
        // Most claims bring nothing new.
        if later_details.is_none() && !is_same_suspicion {
            return;
        }

        let has_new_accuser =
            is_same_suspicion && self.suspicions.confirm(slot, update.id, &update.accusers);
        let has_new_details = self.learn(inputs, slot, later_details, changed);
        if has_new_details || has_new_accuser {
            changed.outcome = ClaimOutcome::Applied;
            self.spread_via(slot, via, changed);
        }
    }

    /// Stores `details` if they are newer than the recorded ones. Leaves the member's epoch,
    /// incarnation and state unchanged (§4.2). Returns whether they were stored.
    fn learn(
        &mut self,
        inputs: &mut ClaimInputs<'_>,
        slot: Slot,
        details: Option<(&Details<'_>, Metadata)>,
        changed: &mut Changed,
    ) -> bool {
        let record = self.table.get(slot);
        let known = record.rank();
        if details.as_ref().is_none_or(|(details, _)| details.incarnation <= record.details) {
            return false;
        }
        self.adopt(inputs, slot, known, details);
        if known.state.is_live() {
            changed.event = Some(Event::Updated(self.table.member(slot)));
        }
        true
    }

    /// Decodes the metadata in `details`. If it is malformed, marks the claim as refused and
    /// returns `None`.
    #[inline]
    pub(super) fn sound_metadata(
        &mut self,
        details: &Details<'_>,
        changed: &mut Changed,
    ) -> Option<Metadata> {
        let metadata = self.metadata_read.decode(details.metadata);
        if metadata.is_none() {
            changed.outcome = ClaimOutcome::Refused;
        }
        metadata
    }

    /// Handles another node's report that a live member is dead, by suspecting the member instead
    /// (§4.5.1).
    ///
    /// An alive member is suspected for the minimum time and pinged at once, so that it can refute.
    /// A running suspicion is only shortened to the minimum: one faulty node may have gossiped
    /// suspicion and death together.
    fn doubt(
        &mut self,
        inputs: &mut ClaimInputs<'_>,
        slot: Slot,
        claim: Rank,
        details: Option<(&Details<'_>, Metadata)>,
        changed: &mut Changed,
    ) {
        // A suspicion of an earlier incarnation or run does not count, and is replaced below.
        let is_suspected =
            self.suspicions.get(slot).is_some_and(|running| running.life == claim.life());
        if is_suspected {
            if self.learn(inputs, slot, details, changed) {
                changed.outcome = ClaimOutcome::Applied;
                self.spread(slot, changed);
            }
            if self.suspicions.shorten(slot) {
                changed.effects.push(Effect::Warn(slot));
            }
            return;
        }

        // Record and gossip a suspicion in place of the death.
        let known = self.table.get(slot).rank();
        let suspicion = Suspicion::of_second_hand_death(claim.life(), inputs.config, inputs.now);
        let claim = Rank { state: State::Suspect, ..claim };
        changed.ended = self.ended(known, claim, slot);
        let has_other_metadata = self.adopt(inputs, slot, claim, details);
        self.suspicions.start(slot, suspicion);

        changed.outcome = ClaimOutcome::Applied;
        self.settle(inputs, slot, known, Via::Gossip, changed);
        if has_other_metadata {
            changed.report_metadata();
        }
        changed.effects.push(Effect::Warn(slot));
    }

    /// Starts the timer for the member in `slot`, which the claim `update` has made a suspect.
    pub(super) fn begin_suspicion(
        &mut self,
        inputs: &ClaimInputs<'_>,
        slot: Slot,
        update: &Update<'_>,
    ) {
        let life = (update.epoch, update.incarnation);
        let members = self.cluster_size();
        let config = inputs.config;

        // A claim without accusers does not come from a failed probe. Another node began that
        // suspicion because it heard a report of the member's death (§4.5.1). Record this origin,
        // or the same report could reach this node too and count as confirmation.
        let is_doubt = update.accusers.iter().all(|&accuser| accuser == update.id);
        let suspicion = if is_doubt {
            Suspicion::of_second_hand_death(life, config, inputs.now)
        } else {
            Suspicion::new(life, update.id, &update.accusers, members, config, inputs.now)
        };
        self.suspicions.start(slot, suspicion);
    }

    /// Accuses the member in `slot` in the name of the local node and `witnesses`, whose pings went
    /// unanswered. Starts a suspicion, or adds them as accusers to the running one.
    pub(crate) fn accuse(
        &mut self,
        inputs: &mut ClaimInputs<'_>,
        slot: Slot,
        witnesses: &[NodeId],
    ) -> Changed {
        let mut changed = Changed::default();
        let known = self.table.get(slot).rank();
        let mut accusers: Accusers = [self.table.local().id].into_iter().collect();
        accusers.extend(witnesses.iter().copied());

        match known.state {
            State::Alive => {
                self.suspect(inputs, slot, &accusers);
                self.settle(inputs, slot, known, Via::Gossip, &mut changed);
            }
            // Gossip the suspicion even if no accuser was added. `suspect_unheard` may have begun
            // it, and that method does not gossip.
            State::Suspect => {
                self.suspicions.confirm(slot, self.table.get(slot).id, &accusers);
                self.spread(slot, &mut changed);
            }
            State::Dead | State::Left => {}
        }
        changed
    }

    /// Suspects the member in `slot` if it is alive. Called when this node receives nothing from
    /// any member (§4.18.5). The suspicion is not gossiped, because a node that can send but not
    /// receive would then force every member to refute.
    pub(crate) fn suspect_unheard(&mut self, inputs: &mut ClaimInputs<'_>, slot: Slot) -> Changed {
        let known = self.table.get(slot).rank();
        if known.state != State::Alive {
            return Changed::default();
        }
        self.suspect(inputs, slot, &[self.table.local().id]);
        Changed { event: self.transition(known, slot), ..Changed::default() }
    }

    /// Makes the alive member in `slot` a suspect, accused by `accusers`.
    fn suspect(&mut self, inputs: &mut ClaimInputs<'_>, slot: Slot, accusers: &[NodeId]) {
        let record = self.table.get(slot);
        let life = record.rank().life();
        let members = self.cluster_size();
        let suspicion =
            Suspicion::new(life, record.id, accusers, members, inputs.config, inputs.now);
        self.table.update(slot, inputs.now, |record| record.state = State::Suspect);
        self.suspicions.start(slot, suspicion);
    }

    /// Shortens the suspicion of the member in `slot`, if there is one, to its minimum length.
    pub(crate) fn shorten_suspicion(&mut self, slot: Slot) {
        self.suspicions.shorten(slot);
    }

    /// Evicts the member in `slot`: declares it dead in the highest possible incarnation, so that
    /// it cannot refute that (§4.9.8).
    pub(crate) fn evict(&mut self, inputs: &mut ClaimInputs<'_>, slot: Slot) -> Changed {
        let evicted = Rank::eviction(self.table.get(slot).epoch);
        let own = self.table.local().id;
        self.end(inputs, slot, evicted, Arc::new(Death::new(Cause::Evicted, [own])))
    }

    /// Declares the member with the earliest expired suspicion dead. Returns `None` if no suspicion
    /// has expired.
    pub(crate) fn expire(&mut self, inputs: &mut ClaimInputs<'_>) -> Option<Changed> {
        let slot = self.suspicions.expired(inputs.now)?;
        let death = self.suspected_death(slot);
        Some(self.declare_dead(inputs, slot, death))
    }

    /// Marks the live member in `slot` as dead, with `death` as the cause, and gossips that
    /// (§4.14).
    pub(crate) fn declare_dead(
        &mut self,
        inputs: &mut ClaimInputs<'_>,
        slot: Slot,
        death: Arc<Death>,
    ) -> Changed {
        let dead = Rank { state: State::Dead, ..self.table.get(slot).rank() };
        self.end(inputs, slot, dead, death)
    }

    /// Marks the member in `slot` as dead, with the incarnation in `dead`, which must be of the
    /// same epoch. Cancels its suspicion, stores `death`, and gossips the change.
    fn end(
        &mut self,
        inputs: &mut ClaimInputs<'_>,
        slot: Slot,
        dead: Rank,
        death: Arc<Death>,
    ) -> Changed {
        let mut changed = Changed::default();
        let known = self.table.get(slot).rank();
        self.suspicions.cancel(slot);
        self.table.update(slot, inputs.now, |record| {
            record.incarnation = dead.incarnation;
            record.state = dead.state;
        });
        self.table.set_death(slot, death);
        self.settle(inputs, slot, known, Via::Gossip, &mut changed);
        changed
    }

    /// Returns the death to record for the suspect in `slot` (§4.14). That is the death that
    /// another node reported, if any. Otherwise it names the accusers, and the cause is `Silence`,
    /// or `OneWay` if the suspect has shown meanwhile that it can still send.
    fn suspected_death(&self, slot: Slot) -> Arc<Death> {
        let suspicion = self.suspicions.get(slot);
        let reported = suspicion.and_then(|suspicion| suspicion.reported.clone());
        reported.unwrap_or_else(|| {
            let accusers = suspicion.map(|suspicion| suspicion.accusers.iter().copied());
            let is_heard = suspicion.is_some_and(|suspicion| suspicion.is_heard);
            let cause = if is_heard { Cause::OneWay } else { Cause::Silence };
            Arc::new(Death::new(cause, accusers.into_iter().flatten()))
        })
    }

    /// Marks each suspect among `accusers` as heard: its accusation of another member shows that it
    /// can still send (§4.16.2).
    pub(crate) fn hear_accusers(&mut self, accusers: &[NodeId]) {
        for &accuser in accusers {
            let slot = self.table.find(accuser);
            if let Some(suspicion) = slot.and_then(|slot| self.suspicions.get_mut(slot)) {
                suspicion.is_heard = true;
            }
        }
    }

    /// Returns a copy of the member in `slot`, marked dead as `Superseded`, if `claim` replaces its
    /// live process `known` with another live one, as after a restart (§4.14).
    fn ended(&self, known: Rank, claim: Rank, slot: Slot) -> Option<Member> {
        let is_replaced =
            claim.epoch != known.epoch && known.state.is_live() && claim.state.is_live();
        is_replaced.then(|| {
            let death = Some(Arc::new(Death::new(Cause::Superseded, [])));
            Member { state: State::Dead, death, ..self.table.member(slot) }
        })
    }

    /// Overwrites the epoch, incarnation and state of the record in `slot` with `claim`. Also
    /// stores `details` if they are newer or belong to another epoch. Returns whether that has
    /// changed the metadata.
    #[inline]
    fn adopt(
        &mut self,
        inputs: &mut ClaimInputs<'_>,
        slot: Slot,
        claim: Rank,
        details: Option<(&Details<'_>, Metadata)>,
    ) -> bool {
        let epoch = self.table.get(slot).epoch;
        let details_incarnation = self.table.get(slot).details;
        // Each run counts its incarnations from zero, so those of two runs cannot be compared.
        let newer = details.filter(|(details, _)| {
            claim.epoch != epoch || details.incarnation > details_incarnation
        });

        let mut has_other_metadata = false;
        if let Some((details, metadata)) = &newer {
            has_other_metadata = *metadata != self.table.get(slot).metadata;
            self.table.set_addr(slot, details.addr);
        }
        self.table.update(slot, inputs.now, |record| {
            if let Some((details, metadata)) = newer {
                record.details = details.incarnation;
                record.versions = details.versions;
                record.metadata = metadata;
            }
            record.epoch = claim.epoch;
            record.incarnation = claim.incarnation;
            record.state = claim.state;
        });
        has_other_metadata
    }

    /// Returns the event for the change of the member in `slot` from `known`, its previous epoch
    /// and state, to its current record. Returns `None` if the member was dead or left, and still
    /// is.
    #[inline]
    fn transition(&self, known: Rank, slot: Slot) -> Option<Event> {
        let record = self.table.get(slot);
        let is_new = !known.state.is_live() || record.epoch != known.epoch;
        if !known.state.is_live() && !record.state.is_live() {
            return None;
        }
        let state = record.state;
        let member = self.table.member(slot);
        Some(match state {
            State::Alive | State::Suspect if is_new => Event::Joined(member),
            State::Alive if known.state == State::Suspect => Event::Recovered(member),
            State::Suspect if known.state == State::Alive => Event::Suspected(member),
            State::Alive | State::Suspect => Event::Updated(member),
            State::Dead => Event::Died(member),
            State::Left => Event::Left(member),
        })
    }

    /// Completes a change of the record in `slot`, whose epoch and state were `known` before: puts
    /// the event and the follow-up actions into `changed`. Queues the record for gossip if its
    /// route `via` calls for that.
    #[inline]
    fn settle(
        &mut self,
        inputs: &ClaimInputs<'_>,
        slot: Slot,
        known: Rank,
        via: Via,
        changed: &mut Changed,
    ) {
        let was_gone = !known.state.is_live();
        changed.event = self.transition(known, slot);

        if was_gone && matches!(changed.event, Some(Event::Joined(_))) {
            // The member has returned, so both sides may have missed much gossip.
            changed.effects.push(Effect::EndSolitude);
            changed.effects.push(Effect::SyncSoon(self.table.get(slot).id));
        }
        if !was_gone && self.table.live_count() == 0 {
            changed.effects.push(Effect::Isolate);
        }

        self.spread_via(slot, via, changed);
        changed.effects.push(Effect::Reconnect);
        self.trim_tombstones(inputs.config, changed);
    }

    /// Returns whether a reported death of a live member only starts a suspicion (§4.5.1).
    ///
    /// A death is accepted at once if it is a crash reported over a live member's connection
    /// (§4.15.5), if it is the member's own claim of quarantine (§4.16), or if the local node is in
    /// quarantine (§4.16.3).
    fn is_doubted(&self, config: &Config, update: &Update<'_>, via: Via) -> bool {
        let is_refused = update.cause == Some(Cause::Refused) && config.counts_refusals();
        let is_in_quarantine = self.table.local().state == State::Dead;
        !(is_refused && via == Via::Link)
            && !is_in_quarantine
            && !is_own_word(update.id, update.cause, &update.accusers)
    }
}
