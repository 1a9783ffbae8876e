//! What the node says of itself, and what others say of it (`docs/protocol.md` §4.2, §4.9.3).

use alloc::sync::Arc;
use core::net::SocketAddr;

use crate::id::{Epoch, Incarnation};
use crate::membership::claims::{Changed, ClaimInputs, ClaimOutcome, Claims, Effect};
use crate::membership::shared::speaker::{Via, rank};
use crate::membership::table::{LOCAL, NOWHERE, Record};
use crate::membership::types::member::Rank;
use crate::membership::types::since::Since;
use crate::membership::{Death, Metadata, State};
use crate::wire::update::Update;

/// Addresses remembered that the local node has advertised before: what others say of it there is
/// its own past.
const HOMES_KEPT: usize = 8;

impl Claims {
    /// Whether `update` is an accusation of this node: its own word, that it is in quarantine, is
    /// none.
    #[inline]
    pub(crate) fn is_accusation(&self, update: &Update<'_>) -> bool {
        let own = self.table.local();
        update.id == own.id && update.state != State::Alive && rank(update) != own.rank()
    }

    /// A claim about the local node.
    pub(super) fn hear_of_self(
        &mut self,
        inputs: &mut ClaimInputs<'_>,
        update: &Update<'_>,
        via: Via,
        changed: &mut Changed,
    ) {
        let (claim, own) = (rank(update), self.table.local().rank());
        if own.state == State::Left {
            changed.outcome = ClaimOutcome::Stale;
            return;
        }
        if let (true, Some(details)) = (claim.state.is_live(), &update.details)
            && details.addr != self.table.addr(LOCAL)
            && !(claim.epoch == own.epoch && self.homes_before.contains(&details.addr))
        {
            // §4.9.3: another run of this id elsewhere. A later one is asked whether it lives; an
            // earlier one is this node's own past.
            if claim.epoch >= own.epoch {
                changed.effects.push(Effect::Ask(via));
            }
            return;
        }
        if claim <= own {
            // D7 of other implementations: an accusation of an earlier life is answered, not
            // ignored, or the accuser would never learn that it is refuted. In quarantine (§4.16)
            // so is a claim that the node lives.
            changed.outcome = ClaimOutcome::Stale;
            let is_wrong = claim.state != State::Alive || own.state == State::Dead;
            if is_wrong && claim != own && self.table.local().rumor == NOWHERE {
                self.spread(LOCAL, changed);
            }
            return;
        }
        if claim.is_eviction() && claim.epoch == own.epoch {
            self.depart(inputs);
            changed.effects.push(Effect::Evicted);
            return;
        }
        changed.effects.push(Effect::Refuted);
        self.raise(inputs, claim, changed);
    }

    /// Moves the local node past `claim`: to the next incarnation of its epoch, or past a later
    /// epoch (§4.2). A claim at the end of all epochs cannot be passed and is left standing;
    /// only a forger makes one. The node's record is gossiped either way.
    fn raise(&mut self, inputs: &mut ClaimInputs<'_>, claim: Rank, changed: &mut Changed) {
        let own = self.table.local().rank();
        let accused = if claim.epoch == own.epoch {
            claim.incarnation.max(own.incarnation)
        } else {
            own.incarnation
        };
        // The last one is for evictions (§1.3).
        let next = match accused.get().checked_add(1).filter(|&count| count < u32::MAX) {
            Some(count) if claim.epoch <= own.epoch => Some((own.epoch, Incarnation::new(count))),
            _ => {
                let passed = claim.epoch.max(own.epoch);
                passed.passed_by(own.epoch).map(|epoch| (epoch, Incarnation::ZERO))
            }
        };
        match next {
            Some((epoch, incarnation)) => self.table.update(LOCAL, inputs.rng, inputs.now, |own| {
                (own.epoch, own.incarnation, own.details) = (epoch, incarnation, incarnation);
            }),
            None => changed.outcome = ClaimOutcome::Refused,
        }
        self.spread(LOCAL, changed);
    }

    /// Moves the local node past an earlier run of its own that its clock is behind of (§4.9.3).
    pub(crate) fn pass(&mut self, inputs: &mut ClaimInputs<'_>, epoch: Epoch) -> Changed {
        let mut changed = Changed::default();
        let own = self.table.local().rank();
        if own.state != State::Left && epoch >= own.epoch {
            changed.effects.push(Effect::Refuted);
            // The end of this run's incarnations, so that the next epoch begins also if the two are
            // the same.
            let incarnation = Incarnation::new(u32::MAX);
            self.raise(inputs, Rank { epoch, incarnation, state: State::Dead }, &mut changed);
        }
        changed
    }

    /// Says other metadata of the local node, under the next incarnation.
    pub(crate) fn set_metadata(
        &mut self,
        inputs: &mut ClaimInputs<'_>,
        metadata: Metadata,
    ) -> Changed {
        self.restate(inputs, self.table.local().rank(), |record| record.metadata = metadata)
    }

    /// Says that the local node is at another address, under the next incarnation.
    pub(crate) fn relocate(
        &mut self,
        inputs: &mut ClaimInputs<'_>,
        addr: SocketAddr,
        versions: u8,
    ) -> Changed {
        if self.homes_before.len() == HOMES_KEPT {
            self.homes_before.remove(0);
        }
        self.homes_before.push(self.table.addr(LOCAL));
        self.table.set_addr(LOCAL, addr);
        self.restate(inputs, self.table.local().rank(), |record| record.versions = versions)
    }

    /// The local node holds itself dead from now on, in a life past `claim` (§4.16).
    pub(crate) fn withdraw(
        &mut self,
        inputs: &mut ClaimInputs<'_>,
        claim: Rank,
        death: Arc<Death>,
    ) -> Changed {
        self.table.set_own_death(Some((Since::at(inputs.now), death)));
        self.restate(inputs, claim, |record| record.state = State::Dead)
    }

    /// The local node lives again.
    pub(crate) fn come_back(&mut self, inputs: &mut ClaimInputs<'_>) -> Changed {
        self.table.set_own_death(None);
        self.restate(inputs, self.table.local().rank(), |record| record.state = State::Alive)
    }

    /// Changes the local node's record, in a life past `claim`.
    fn restate(
        &mut self,
        inputs: &mut ClaimInputs<'_>,
        claim: Rank,
        change: impl FnOnce(&mut Record),
    ) -> Changed {
        let mut changed = Changed::default();
        self.raise(inputs, claim, &mut changed);
        self.table.update(LOCAL, inputs.rng, inputs.now, change);
        changed
    }

    /// The local node's record becomes left (§4.9.8, §4.11).
    pub(crate) fn depart(&mut self, inputs: &mut ClaimInputs<'_>) {
        self.table.update(LOCAL, inputs.rng, inputs.now, |record| record.state = State::Left);
        self.table.set_own_death(None);
    }
}
