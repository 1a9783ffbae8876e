//! A node with a bad link takes itself out, and comes back once its link is good
//! (`docs/protocol.md` §4.16). When, is decided by
//! [`Fitness`](crate::membership::state::fitness::Fitness).

use alloc::sync::Arc;

use crate::membership::claims::ClaimInputs;
use crate::membership::state::death::is_own_word;
use crate::membership::state::fitness::{FitnessInputs, Step};
use crate::membership::state::member::Rank;
use crate::membership::state::outbox::Plane;
use crate::membership::state::speaker::{Speaker, Via, rank};
use crate::membership::state::table::LOCAL;
use crate::membership::{Cause, Death, Event, Membership, Planes, State};
use crate::time::{Instant, Now};
use crate::wire::update::Update;

impl Membership {
    pub(super) fn fitness_inputs(&self, now: Now) -> FitnessInputs {
        FitnessInputs {
            now: now.mono,
            members: self.claims.cluster_size(),
            probe_interval: self.config.probe_interval,
            suspicion_min: self.config.suspicion_min(),
            probe_timeout_min: self.config.probe_timeout_min,
            pause_forgiven: self.config.pause_forgiven,
        }
    }

    /// Whether this node may go into quarantine at all (§4.16.4).
    fn judges_itself(&self) -> bool {
        self.config.quarantine && self.config.planes == Planes::Both && !self.has_left()
    }

    /// Whether `update` is an accusation of this node: its own word, that it is in quarantine, is
    /// none.
    pub(super) fn is_accusation(&self, update: &Update<'_>) -> bool {
        let own = self.claims.table().local();
        update.id == own.id && update.state != State::Alive && rank(update) != own.rank()
    }

    /// This node is accused. Returns whether there is nothing to refute: because it goes into
    /// quarantine over it, or hears more soon.
    pub(super) fn hear_accusation(&mut self, now: Now, update: &Update<'_>, via: Via) -> bool {
        let (own, claim) = (self.claims.table().local().rank(), rank(update));
        let is_of_this_run = claim.epoch == own.epoch
            && !claim.is_eviction()
            && matches!(claim.state, State::Suspect | State::Dead)
            && update.details.is_none_or(|said| said.addr == self.claims.table().addr(LOCAL));
        if !is_of_this_run || !self.judges_itself() {
            return false;
        }
        if self.lateness(now).is_some() {
            self.fitness.excuse();
        }
        let (inputs, is_news) = (self.fitness_inputs(now), claim > own);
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

    /// Another member is accused: its accusers can send, and it is not the only one with trouble.
    pub(super) fn hear_of_suspect(&mut self, update: &Update<'_>) {
        self.claims.hear_accusers(&update.accusers);
        let own = self.local_id();
        if update.id != own && !update.accusers.is_empty() && !update.accusers.contains(&own) {
            self.fitness.other_accused(update.id, self.claims.cluster_size());
        }
    }

    /// A payload has been read.
    #[inline]
    pub(super) fn hear_of_member(&mut self, now: Now, speaker: &Speaker) {
        if !speaker.is_proven || speaker.slot.is_none() {
            return;
        }
        // It may have made its own record forgotten.
        let table = self.claims.table();
        if let Some(slot) = table.find_from(speaker.slot, speaker.run.id) {
            let is_live = table.get(slot).state.is_live();
            let is_datagram = speaker.plane == Plane::Datagram;
            self.fitness.heard(now.mono, is_live, is_datagram, self.config.pause_forgiven);
        }
    }

    #[inline]
    pub(super) fn quarantine_due(&self) -> Option<Instant> {
        self.fitness.due().filter(|_| !self.has_left())
    }

    pub(super) fn on_quarantine_due(&mut self, now: Now) {
        match self.fitness.next(self.fitness_inputs(now)) {
            Some(Step::Ping) => {
                let table = self.claims.table();
                let Some(&slot) = table.draw_live(&mut self.rng, 1, LOCAL).first() else { return };
                let seq = self.out.next_seq();
                self.fitness.pinged(seq, table.get(slot).id);
                self.out.ping(table, slot, seq, Plane::Datagram);
            }
            Some(Step::Withdraw(cause)) => {
                self.withdraw(now, self.claims.table().local().rank(), cause);
            }
            Some(Step::ComeBack) => self.come_back(now),
            None => {}
        }
    }

    /// The node holds itself dead from now on, in a life past `claim`.
    fn withdraw(&mut self, now: Now, claim: Rank, cause: Cause) {
        self.fitness.begin(self.fitness_inputs(now));
        let death = Arc::new(Death::new(cause, [self.local_id()]));
        let mut inputs = ClaimInputs { now: now.mono, config: &self.config, rng: &mut self.rng };
        let changed = self.claims.withdraw(&mut inputs, claim, death);
        self.carry_out(now, changed);
        self.push(now);
        self.gossip_certified(now, self.local_id());
        self.out.emit(Event::Quarantined { cause });
    }

    /// A probe of this node that began at `since` was not answered.
    pub(super) fn probe_missed(&mut self, now: Now, since: Option<Instant>) {
        if let Some(since) = since.filter(|_| self.judges_itself()) {
            self.fitness.missed(self.fitness_inputs(now), since);
        }
    }

    /// A probe of this node was answered. Its quarantine may be over.
    pub(super) fn probe_answered(&mut self, now: Now) {
        if !self.has_left() && self.fitness.answered() {
            self.come_back(now);
        }
    }

    fn come_back(&mut self, now: Now) {
        self.fitness.end(now.mono);
        let mut inputs = ClaimInputs { now: now.mono, config: &self.config, rng: &mut self.rng };
        let changed = self.claims.come_back(&mut inputs);
        self.carry_out(now, changed);
        self.push(now);
        self.out.emit(Event::Readmitted);
    }
}
