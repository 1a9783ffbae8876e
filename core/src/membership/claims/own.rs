//! The local node's own record: its changes, and the reaction to other nodes' claims about it
//! (`docs/protocol.md` §4.2, §4.9.3).
//!
//! Claims are *ranked* by epoch (the start time of a run), then incarnation, then state. A *rival*
//! is another process with this node's id. In *quarantine*, a node with a bad link has marked its
//! own record as dead (§4.16).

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

/// The number of the local node's former addresses that are remembered. A claim that puts the node
/// at one of them is outdated, and not about another process with its id.
const HOMES_KEPT: usize = 8;

impl Claims {
    /// Returns whether `update` says that the local node is suspect, dead or left. An echo of the
    /// node's own record, as when it has declared itself dead, does not count.
    #[inline]
    pub(crate) fn is_accusation(&self, update: &Update<'_>) -> bool {
        let own = self.table.local();
        update.id == own.id && update.state != State::Alive && rank(update) != own.rank()
    }

    /// Handles a claim about the local node's own id. Refutes a claim that outranks the node's
    /// record, accepts an eviction, and requests an address check of a rival at another address.
    pub(super) fn hear_of_self(
        &mut self,
        inputs: &mut ClaimInputs<'_>,
        update: &Update<'_>,
        via: Via,
        changed: &mut Changed,
    ) {
        let claim = rank(update);
        let own = self.table.local().rank();
        // §4.2: a node that has left refutes nothing, and reports no rival.
        if own.state == State::Left {
            changed.outcome = ClaimOutcome::Stale;
            return;
        }

        if self.is_at_other_address(update, own.epoch) {
            // §4.9.3: the claim puts this id at another address. With the same or a later epoch,
            // `Ask` pings that address to find a rival. An earlier epoch is a past run of this
            // node.
            if claim.epoch >= own.epoch {
                changed.effects.push(Effect::Ask(via));
            }
            return;
        }

        if claim <= own {
            // Answer an outdated accusation with the current record, or the accuser would never
            // learn of the refutation. In quarantine (§4.16), also answer a claim that the node is
            // alive. A `rumor` other than `NOWHERE` means that the record is already being
            // gossiped.
            changed.outcome = ClaimOutcome::Stale;
            let is_wrong = claim.state != State::Alive || own.state == State::Dead;
            if is_wrong && claim != own && self.table.local().rumor == NOWHERE {
                self.spread(LOCAL, changed);
            }
            return;
        }

        // §4.9.8: an eviction of this run is deliberate, so the node does not refute it.
        if claim.is_eviction() && claim.epoch == own.epoch {
            self.depart(inputs);
            changed.effects.push(Effect::Evicted);
            return;
        }

        changed.effects.push(Effect::Refuted);
        self.raise(inputs, claim, changed);
    }

    /// Returns whether `update` says that the local id lives at another address. An address that
    /// this run, of `own_epoch`, had before it moved does not count (§4.9.7).
    fn is_at_other_address(&self, update: &Update<'_>, own_epoch: Epoch) -> bool {
        let Some(details) = &update.details else { return false };
        if !update.state.is_live() || details.addr == self.table.addr(LOCAL) {
            return false;
        }

        let is_own_past = update.epoch == own_epoch && self.homes_before.contains(&details.addr);
        !is_own_past
    }

    /// Refutes `claim`: makes the local node's record newer than it, and gossips the record. Takes
    /// the next incarnation, or a later epoch if the claim's epoch is later or incarnations have
    /// run out (§4.2).
    ///
    /// A claim in the last possible epoch, which only a forger makes, cannot be outranked. The
    /// record is gossiped even then.
    fn raise(&mut self, inputs: &mut ClaimInputs<'_>, claim: Rank, changed: &mut Changed) {
        let own = self.table.local().rank();
        match life_after(own, claim) {
            Some((epoch, incarnation)) => self.table.update(LOCAL, inputs.now, |own| {
                own.epoch = epoch;
                own.incarnation = incarnation;
                own.details = incarnation;
            }),
            None => changed.outcome = ClaimOutcome::Refused,
        }
        self.spread(LOCAL, changed);
    }

    /// Gives the local node a later epoch (start time) than `epoch` (§4.9.3). An earlier process
    /// with the same id used `epoch` because its clock was ahead. Does nothing if the node has left
    /// or already has a later epoch.
    pub(crate) fn pass(&mut self, inputs: &mut ClaimInputs<'_>, epoch: Epoch) -> Changed {
        let mut changed = Changed::default();
        let own = self.table.local().rank();
        if own.state != State::Left && epoch >= own.epoch {
            changed.effects.push(Effect::Refuted);
            // The last incarnation forces a new epoch, even if the two epochs are equal.
            let incarnation = Incarnation::new(u32::MAX);
            self.raise(inputs, Rank { epoch, incarnation, state: State::Dead }, &mut changed);
        }
        changed
    }

    /// Replaces the local node's metadata, and announces it in the next incarnation.
    pub(crate) fn set_metadata(
        &mut self,
        inputs: &mut ClaimInputs<'_>,
        metadata: Metadata,
    ) -> Changed {
        self.restate(inputs, self.table.local().rank(), |record| record.metadata = metadata)
    }

    /// Changes the local node's advertised address and version flags, and announces them in the
    /// next incarnation.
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

    /// Enters quarantine (a voluntary absence while the link is bad): marks the local node's record
    /// as dead with the cause `death`, and as newer than `claim` (§4.16).
    pub(crate) fn withdraw(
        &mut self,
        inputs: &mut ClaimInputs<'_>,
        claim: Rank,
        death: Arc<Death>,
    ) -> Changed {
        self.table.set_own_death(Some((Since::at(inputs.now), death)));
        self.restate(inputs, claim, |record| record.state = State::Dead)
    }

    /// Ends quarantine (a voluntary absence while the link is bad): marks the local node's record
    /// as alive in the next incarnation.
    pub(crate) fn come_back(&mut self, inputs: &mut ClaimInputs<'_>) -> Changed {
        self.table.set_own_death(None);
        self.restate(inputs, self.table.local().rank(), |record| record.state = State::Alive)
    }

    /// Announces a change that the local node makes to its own record: metadata, address or state.
    /// Makes the record newer than `claim`, applies `change`, and gossips the result.
    fn restate(
        &mut self,
        inputs: &mut ClaimInputs<'_>,
        claim: Rank,
        change: impl FnOnce(&mut Record),
    ) -> Changed {
        let mut changed = Changed::default();
        self.raise(inputs, claim, &mut changed);
        self.table.update(LOCAL, inputs.now, change);
        changed
    }

    /// Marks the local node's own record as left, after a leave or an eviction (§4.9.8, §4.11).
    pub(crate) fn depart(&mut self, inputs: &mut ClaimInputs<'_>) {
        self.table.update(LOCAL, inputs.now, |record| record.state = State::Left);
        self.table.set_own_death(None);
    }
}

/// Returns the epoch and incarnation with which the local record `own` outranks `claim`; `None` if
/// that needs a later epoch and there is none (§4.2).
fn life_after(own: Rank, claim: Rank) -> Option<(Epoch, Incarnation)> {
    let highest = if claim.epoch == own.epoch {
        claim.incarnation.max(own.incarnation)
    } else {
        own.incarnation
    };

    // The last incarnation is reserved for evictions (§1.3).
    let next = highest.get().checked_add(1).filter(|&count| count < u32::MAX);
    if claim.epoch <= own.epoch
        && let Some(next) = next
    {
        return Some((own.epoch, Incarnation::new(next)));
    }

    // No incarnation of this epoch outranks the claim.
    let epoch = claim.epoch.max(own.epoch).passed_by(own.epoch)?;
    Some((epoch, Incarnation::ZERO))
}
