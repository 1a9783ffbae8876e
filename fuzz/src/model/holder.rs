//! Address checks, which decide which run (process lifetime) holds an id (§4.9).

use super::{Claim, Model, ModelOutcome, Nanos, Origin, Record, Run};

/// A claim that waits for an address check (§4.9.1).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingClaim {
    /// The claim that waits.
    pub claim: Claim,
    /// The way by which the claim arrived.
    pub origin: Origin,
    /// The epoch of the run in the table, if that has another address and so is pinged too.
    pub held: Option<u64>,
}

/// The decision about a pending claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// A needed answer is still missing.
    Open,
    /// The claim replaces the record.
    Taken,
    /// The claim is refused, with or without a reported conflict.
    Dropped,
    /// The claim waits until the silent run in the table, which is now suspected, dies or refutes.
    Waits,
    /// The claim was about this node, which moves to a later epoch (§4.9.3).
    Passed,
    /// The table has changed since the check began, so the claim is applied like a new one.
    Again,
}

impl Model {
    /// Returns the claims that wait for an address check.
    pub fn kept(&self) -> impl Iterator<Item = (Run, &PendingClaim)> {
        self.kept.iter().map(|(&run, kept)| (run, kept))
    }

    pub(super) fn keep(&mut self, claim: &Claim, origin: Origin) {
        let address = claim.details.as_ref().map(|details| details.address);
        let record = self.records.get(&claim.id);
        let held = record.filter(|record| Some(record.details.address) != address);
        let held = held.map(|record| record.epoch);
        let kept = PendingClaim { claim: claim.clone(), origin, held };
        self.kept.entry((claim.id, claim.epoch)).or_insert(kept);
    }

    /// Records that `run` itself has requested the table. Its pending claim becomes first-hand,
    /// unless a member has reported it.
    pub fn asks(&mut self, run: Run) {
        if let Some(kept) = self.kept.get_mut(&run)
            && kept.origin != Origin::MemberTransfer
        {
            kept.origin = Origin::FirstHand;
        }
    }

    /// Returns whether the order of §4.2 decides the claim, so that it needs no address check.
    pub(super) fn is_ordered(claim: &Claim, origin: Origin, record: &Record) -> bool {
        let Some(details) = &claim.details else { return true };
        let is_here = details.address == record.details.address;
        let has_later_word = details.incarnation > record.details.incarnation;
        let is_same_run = claim.epoch == record.epoch;
        let is_gossip = !matches!(origin, Origin::FirstHand | Origin::MemberTransfer);
        if !record.state.is_live() {
            return !is_same_run || !has_later_word || is_here;
        }
        if is_here {
            return claim.epoch <= record.epoch || !claim.state.is_live();
        }
        if is_same_run {
            return !has_later_word && origin != Origin::FirstHand;
        }
        claim.epoch < record.epoch && (is_gossip || !claim.state.is_live())
    }

    /// Decides the pending claim about `run` by the table of §4.9. `claimed` and `held` say whether
    /// the claimed run and the run in the table have answered, and are `None` while they still may.
    pub fn verdict(&self, run: Run, claimed: Option<bool>, held: Option<bool>) -> Verdict {
        let Some(kept) = self.kept.get(&run) else { return Verdict::Dropped };
        let of_claimed = |alive, silent| match claimed {
            None => Verdict::Open,
            Some(true) => alive,
            Some(false) => silent,
        };
        let of_held = |alive, silent| match held {
            None => Verdict::Open,
            Some(true) => alive,
            Some(false) => silent,
        };
        if run.0 == self.own.id {
            return of_claimed(Verdict::Dropped, Verdict::Passed);
        }
        let is_live = kept.claim.state.is_live();
        if is_live && claimed == Some(false) {
            return Verdict::Dropped;
        }
        let Some(record) = self.records.get(&run.0) else {
            let is_gone = !kept.claim.state.is_live();
            return if is_gone {
                Verdict::Again
            } else {
                of_claimed(Verdict::Taken, Verdict::Dropped)
            };
        };
        let address = kept.claim.details.as_ref().map(|details| details.address);
        let is_here = address == Some(record.details.address);
        let is_asked = kept.held.map_or(is_here, |epoch| epoch == record.epoch);
        if !is_asked || Self::is_ordered(&kept.claim, kept.origin, record) {
            // §4.9.1: a claim that a run lives waits for that run's answer, even if the table has
            // changed.
            return if is_live && claimed.is_none() { Verdict::Open } else { Verdict::Again };
        }
        let is_later = kept.claim.epoch > record.epoch;
        if !kept.claim.state.is_live() {
            return if is_later {
                of_held(Verdict::Dropped, Verdict::Taken)
            } else {
                Verdict::Dropped
            };
        }
        if claimed != Some(true) {
            return of_claimed(Verdict::Open, Verdict::Dropped);
        }
        if is_here {
            return Verdict::Taken;
        }
        if kept.claim.epoch < record.epoch && kept.origin == Origin::MemberTransfer {
            return of_held(Verdict::Taken, Verdict::Dropped);
        }
        let word = kept.claim.details.as_ref().map_or(0, |details| details.incarnation);
        let has_moved = kept.claim.epoch == record.epoch && word > record.details.incarnation;
        of_held(Verdict::Dropped, if has_moved { Verdict::Taken } else { Verdict::Waits })
    }

    /// Carries out `verdict` for the pending claim about `run`.
    pub fn decide(&mut self, now: Nanos, run: Run, verdict: Verdict) -> ModelOutcome {
        self.open.clear();
        if matches!(verdict, Verdict::Open | Verdict::Waits) {
            return ModelOutcome::Waits;
        }
        let Some(kept) = self.kept.remove(&run) else { return ModelOutcome::Nothing };
        match verdict {
            Verdict::Taken => self.hear(now, &kept.as_alive(), Origin::Decided),
            Verdict::Again => self.hear(now, &kept.as_alive(), kept.origin),
            Verdict::Passed => self.own.pass(run.1),
            Verdict::Open | Verdict::Waits | Verdict::Dropped => ModelOutcome::Nothing,
        }
    }
}

impl PendingClaim {
    /// Returns the claim as it is applied after its check: a suspect one becomes alive, in the
    /// incarnation of its details (§4.9).
    fn as_alive(&self) -> Claim {
        let mut claim = self.claim.clone();
        if let Some(details) = claim.details.as_ref().filter(|_| claim.state.is_live()) {
            claim.incarnation = details.incarnation;
            claim.state = super::State::Alive;
            claim.accusers.clear();
        }
        claim
    }
}
