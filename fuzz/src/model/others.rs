//! The effects of a claim about another member (§4.2, §4.5.1, §4.9).

use super::{
    Choice, Claim, Model, ModelOutcome, Nanos, Origin, Record, RefusalReason, SECOND, State,
    Suspicion, Window, metadata,
};

impl Model {
    /// Suspects a member, because this node's probe got no ack from it in that epoch and
    /// incarnation (§4.3, step 4).
    pub fn accuse(
        &mut self,
        now: Nanos,
        (id, epoch, incarnation): (u64, u64, u32),
    ) -> ModelOutcome {
        self.open.clear();
        let Some(record) = self.records.get(&id) else { return ModelOutcome::Nothing };
        // §4.3, step 4: the probe does not count if the epoch or incarnation has changed meanwhile.
        if (record.epoch, record.incarnation) != (epoch, incarnation) {
            return ModelOutcome::Nothing;
        }
        let accusers = [self.own.id];
        match record.state {
            State::Alive => self.suspect(now, id, &accusers),
            State::Suspect => return self.confirm(id, &accusers),
            State::Dead | State::Left => return ModelOutcome::Nothing,
        }
        ModelOutcome::Changed
    }

    /// Suspects every alive member, because this node hears none (§4.18.5).
    pub fn suspect_all(&mut self, now: Nanos) {
        self.open.clear();
        let alive = self.records.iter().filter(|(_, record)| record.state == State::Alive);
        let alive: Vec<u64> = alive.map(|(&id, _)| id).collect();
        for id in alive {
            self.suspect(now, id, &[self.own.id]);
        }
    }

    /// Cuts the suspicion of `id` to its minimum length, because another run waits for the id
    /// (§4.9.2).
    pub fn shorten(&mut self, id: u64) {
        if let Some(record) = self.records.get_mut(&id)
            && let Some(suspicion) = &mut record.suspicion
        {
            suspicion.shorten(&self.config);
        }
    }

    /// Cuts every suspicion to its minimum length, because this node still hears no member
    /// (§4.18.5).
    pub fn shorten_all(&mut self) {
        self.open.clear();
        for suspicion in self.records.values_mut().filter_map(|record| record.suspicion.as_mut()) {
            suspicion.shorten(&self.config);
        }
    }

    pub(super) fn hear_of_other(
        &mut self,
        now: Nanos,
        claim: &Claim,
        origin: Origin,
    ) -> ModelOutcome {
        match self.records.get(&claim.id) {
            None => self.hear_of_stranger(now, claim, origin),
            // §4.9: a claim about another run or address needs an address check, unless the order
            // of §4.2 decides it.
            Some(record)
                if origin != Origin::Decided && !Self::is_ordered(claim, origin, record) =>
            {
                if !has_sound_metadata(claim) {
                    return ModelOutcome::Refused(RefusalReason::Metadata);
                }
                if claim.epoch == record.epoch && !claim.state.is_live() {
                    return ModelOutcome::Refused(RefusalReason::Elsewhere);
                }
                self.keep(claim, origin);
                ModelOutcome::Waits
            }
            // §4.9.2: after an address check, even an earlier run replaces the record.
            Some(record) if claim.epoch < record.epoch && origin == Origin::Decided => {
                let record = record.clone();
                self.hear_of_later_run(now, claim, origin, &record)
            }
            // §4.2: a claim about an earlier run changes nothing, whatever details and accusers it
            // has.
            Some(record) if claim.epoch < record.epoch => ModelOutcome::Nothing,
            Some(record) if claim.epoch > record.epoch => {
                let record = record.clone();
                self.hear_of_later_run(now, claim, origin, &record)
            }
            Some(record) => {
                let record = record.clone();
                self.hear_of_same_run(now, claim, origin, &record)
            }
        }
    }

    /// Applies a claim about an unknown member. It needs details, and a dead or left one also needs
    /// an age (§4.2).
    fn hear_of_stranger(&mut self, now: Nanos, claim: &Claim, origin: Origin) -> ModelOutcome {
        if claim.details.is_none() {
            return ModelOutcome::Refused(RefusalReason::NoDetails);
        }
        if !claim.state.is_live() {
            let Some(age) = claim.age else { return ModelOutcome::Refused(RefusalReason::NoAge) };
            // §4.1: the age counts towards the tombstone's lifetime.
            if Nanos::from(age) * SECOND >= self.config.tombstone_lifetime {
                return ModelOutcome::Refused(RefusalReason::TooOld);
            }
        } else if origin.is_second_hand()
            && self.watermark.is_some_and(|watermark| claim.epoch <= watermark)
        {
            // §4.9.4: the member's tombstone may have been forgotten. A claim that it is suspect is
            // refused, and one that it is alive needs an address check.
            if claim.state == State::Suspect {
                return ModelOutcome::Refused(RefusalReason::Forgotten);
            }
            self.keep(claim, origin);
            return ModelOutcome::Waits;
        }
        if !has_sound_metadata(claim) {
            return ModelOutcome::Refused(RefusalReason::Metadata);
        }
        self.take(now, claim, None);
        ModelOutcome::Changed
    }

    /// Applies a claim about another epoch of a known member, which needs details (§4.2).
    fn hear_of_later_run(
        &mut self,
        now: Nanos,
        claim: &Claim,
        origin: Origin,
        record: &Record,
    ) -> ModelOutcome {
        if claim.details.is_none() {
            return ModelOutcome::Refused(RefusalReason::NoDetails);
        }
        if !has_sound_metadata(claim) {
            return ModelOutcome::Refused(RefusalReason::Metadata);
        }
        self.hear_of_greater(now, claim, origin, record)
    }

    fn hear_of_same_run(
        &mut self,
        now: Nanos,
        claim: &Claim,
        origin: Origin,
        record: &Record,
    ) -> ModelOutcome {
        let is_greater = claim.rank() > (record.incarnation, record.state);
        let later =
            claim.details.as_ref().filter(|said| said.incarnation > record.details.incarnation);
        // §4.2: a claim is validated only if it is greater or brings later details. If it is
        // refused, no part of it counts.
        if is_greater || later.is_some() {
            // §4.9: the address of a run changes only with details of a later incarnation.
            let is_elsewhere = |details: &super::Details| details.address != record.details.address;
            if later.is_none() && claim.details.as_ref().is_some_and(is_elsewhere) {
                return ModelOutcome::Refused(RefusalReason::Elsewhere);
            }
            if !has_sound_metadata(claim) {
                return ModelOutcome::Refused(RefusalReason::Metadata);
            }
        }
        // §4.2: the greater claim wins.
        if is_greater {
            return self.hear_of_greater(now, claim, origin, record);
        }
        // §4.2: a claim that is not greater may still bring later details or new accusers.
        let has_later_details = self.take_details(claim);
        let is_same_suspicion =
            claim.rank() == (record.incarnation, record.state) && record.state == State::Suspect;
        let accusers = self.accusers_of(claim);
        if is_same_suspicion && self.confirm(claim.id, &accusers) == ModelOutcome::Changed {
            return ModelOutcome::Changed;
        }
        if has_later_details { ModelOutcome::Changed } else { ModelOutcome::Nothing }
    }

    /// Applies a claim that is greater than `record`.
    fn hear_of_greater(
        &mut self,
        now: Nanos,
        claim: &Claim,
        origin: Origin,
        record: &Record,
    ) -> ModelOutcome {
        // §4.9.8: an eviction is an order and not an observation, so it is never doubted.
        let is_second_hand_death =
            claim.state == State::Dead && record.state.is_live() && !claim.is_eviction();
        // §4.15.5: a refused connection is evidence, if the claim comes over a member's connection.
        let is_proven = claim.is_refused && origin == Origin::Link && self.config.refusals;
        // §4.16: a member in quarantine says itself that it is dead.
        let is_believed = is_proven || claim.is_own_word;
        if is_second_hand_death && !is_believed {
            return self.hear_of_death(now, claim, record);
        }
        self.take(now, claim, Some(record));
        ModelOutcome::Changed
    }

    /// Applies a second-hand death of a member that is live here, which starts, shortens or ends a
    /// suspicion (§4.5.1).
    fn hear_of_death(&mut self, now: Nanos, claim: &Claim, record: &Record) -> ModelOutcome {
        let is_same_life = (record.epoch, record.incarnation) == (claim.epoch, claim.incarnation);
        let Some(suspicion) = record.suspicion.as_ref().filter(|_| is_same_life) else {
            // This epoch and incarnation are not suspected yet, so a suspicion without accusers
            // starts.
            let doubt =
                Claim { state: State::Suspect, accusers: Vec::new(), age: None, ..claim.clone() };
            self.take(now, &doubt, Some(record));
            return ModelOutcome::Changed;
        };
        let ripe = suspicion.is_ripe(&self.config, now);
        if suspicion.is_doubt {
            // A repeated death does not end a suspicion without accusers. Once the deadline may
            // have passed, either outcome is allowed.
            if now >= suspicion.deadline.earliest {
                self.open.insert(claim.id, Choice::Dies);
            }
            return if self.take_details(claim) {
                ModelOutcome::Changed
            } else {
                ModelOutcome::Nothing
            };
        }
        if ripe == Some(true) {
            self.take(now, claim, Some(record));
            return ModelOutcome::Changed;
        }
        if ripe.is_none() {
            self.open.insert(claim.id, Choice::Dies);
        }
        self.take_details(claim);
        let config = self.config.clone();
        if let Some(suspicion) =
            self.records.get_mut(&claim.id).and_then(|record| record.suspicion.as_mut())
        {
            suspicion.shorten(&config);
        }
        ModelOutcome::Shortened
    }

    /// Replaces the member's record, which was `old`, with the content of `claim`.
    fn take(&mut self, now: Nanos, claim: &Claim, old: Option<&Record>) {
        let same_run = old.filter(|old| old.epoch == claim.epoch);
        let details = match same_run {
            Some(old) => old.details.clone(),
            None => claim
                .details
                .clone()
                .expect("unknown members and later runs are taken only with details"),
        };
        let mut record = Record {
            epoch: claim.epoch,
            incarnation: claim.incarnation,
            state: claim.state,
            details,
            suspicion: None,
            died: None,
        };
        record.take_details(claim.details.as_ref());
        if !claim.state.is_live() {
            // §4.1: an age gives the date. Without one, a changed state dates from now, and an
            // unchanged state keeps its date.
            let before = old.filter(|old| old.state == claim.state).and_then(|old| old.died);
            record.died = Some(
                claim.age.map_or(before.unwrap_or(Window::at(now)), |age| Window::ago(now, age)),
            );
        }
        self.records.insert(claim.id, record);
        if claim.state == State::Suspect {
            let accusers = self.accusers_of(claim);
            self.suspect(now, claim.id, &accusers);
        }
    }

    /// Starts a new suspicion of `id`, with its own timer (§4.5).
    fn suspect(&mut self, now: Nanos, id: u64, accusers: &[u64]) {
        let Some(record) = self.records.get_mut(&id) else { return };
        record.state = State::Suspect;
        // The node itself counts also when it has left.
        let members = 1 + self.records.values().filter(|record| record.state.is_live()).count();
        let suspicion = Suspicion::begin(&self.config, now, accusers, members);
        if let Some(record) = self.records.get_mut(&id) {
            record.suspicion = Some(suspicion);
        }
    }

    /// Adds `accusers` to the present suspicion of `id` (§4.5).
    fn confirm(&mut self, id: u64, accusers: &[u64]) -> ModelOutcome {
        let config = self.config.clone();
        let Some(suspicion) =
            self.records.get_mut(&id).and_then(|record| record.suspicion.as_mut())
        else {
            return ModelOutcome::Nothing;
        };
        let mut outcome = ModelOutcome::Nothing;
        for &accuser in accusers {
            if suspicion.confirm(&config, accuser) {
                outcome = ModelOutcome::Changed;
            }
        }
        outcome
    }

    /// Returns the accusers in `claim`, without the accused member itself (§4.5).
    fn accusers_of(&self, claim: &Claim) -> Vec<u64> {
        claim.accusers.iter().copied().filter(|accuser| *accuser != claim.id).collect()
    }

    fn take_details(&mut self, claim: &Claim) -> bool {
        self.records
            .get_mut(&claim.id)
            .is_some_and(|record| record.take_details(claim.details.as_ref()))
    }
}

/// Returns whether the claim has valid metadata, or no details (§2.5).
fn has_sound_metadata(claim: &Claim) -> bool {
    claim.details.as_ref().is_none_or(|details| metadata::pairs(&details.metadata).is_some())
}
