//! A node with a bad link takes itself out, and comes back once its link is good
//! (`docs/protocol.md` §4.16). When, is decided by [`Fitness`].

use alloc::sync::Arc;

use crate::membership::claims::Claims;
use crate::membership::state::context::{Context, context};
use crate::membership::state::death::is_own_word;
use crate::membership::state::fitness::{Fitness, FitnessInputs, Step};
use crate::membership::state::member::Rank;
use crate::membership::state::outbox::Plane;
use crate::membership::state::pings::Purpose;
use crate::membership::state::speaker::{Speaker, Via, rank};
use crate::membership::state::table::LOCAL;
use crate::membership::{Cause, Config, Death, Event, Membership, Planes, State};
use crate::time::{Instant, Now};
use crate::wire::update::Update;

impl FitnessInputs {
    pub(super) fn of(now: Instant, config: &Config, claims: &Claims) -> Self {
        Self {
            now,
            members: claims.cluster_size(),
            probe_interval: config.probe_interval,
            suspicion_min: config.suspicion_min(),
            probe_timeout_min: config.probe_timeout_min,
            pause_forgiven: config.pause_forgiven,
        }
    }
}

/// Whether this node may go into quarantine at all (§4.16.4).
fn judges_itself(config: &Config, claims: &Claims) -> bool {
    config.quarantine && config.planes == Planes::Both && !claims.table().has_left()
}

impl Fitness {
    /// Another member is accused, so this node is not the only one with trouble.
    pub(super) fn hear_of_suspect(&mut self, claims: &Claims, update: &Update<'_>) {
        let own = claims.table().local().id;
        if update.id != own && !update.accusers.is_empty() && !update.accusers.contains(&own) {
            self.other_accused(update.id, claims.cluster_size());
        }
    }

    /// A payload has been read.
    #[inline]
    pub(super) fn hear_of_member(&mut self, cx: &Context<'_>, speaker: &Speaker) {
        // It may have made its own record forgotten.
        if speaker.is_proven
            && speaker.slot.is_some()
            && let Some(slot) = cx.table.find_from(speaker.slot, speaker.run.id)
        {
            let is_live = cx.table.get(slot).state.is_live();
            self.heard(cx.now, is_live, speaker.plane == Plane::Datagram, cx.config.pause_forgiven);
        }
    }

    /// A probe of this node that began at `since` was not answered.
    pub(super) fn probe_missed(&mut self, cx: &Context<'_>, since: Instant) {
        if judges_itself(cx.config, cx.claims) {
            self.missed(FitnessInputs::of(cx.now, cx.config, cx.claims), since);
        }
    }
}

impl Membership {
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

    pub(super) fn on_quarantine_due(&mut self, now: Now) {
        match self.fitness.next(FitnessInputs::of(now.mono, &self.config, &self.claims)) {
            Some(Step::Ping) => {
                let mut cx = context!(self, now);
                let Some(&slot) = cx.table.draw_live(cx.rng, 1, LOCAL).first() else { return };
                // Later than the end of its check.
                let ends = cx.now + cx.config.suspicion_min() + cx.config.probe_timeout_max;
                let seq = cx.expect_ack(cx.table.run(slot), Purpose::Link, ends);
                cx.out.ping(cx.table, slot, seq, Plane::Datagram);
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
}
