//! The node's own record, and its reaction to claims about itself (§4.2, §4.9.3).

use std::cmp::Ordering;
use std::net::SocketAddr;

use super::claim::EPOCH_MAX;
use super::{Claim, ModelOutcome, RefusalReason, State, metadata};

/// The node's own record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Own {
    /// The id of this node.
    pub id: u64,
    /// The epoch of the node's run.
    pub epoch: u64,
    /// The incarnation, which rises with each refutation and each change of metadata.
    pub incarnation: u32,
    /// Alive until it leaves.
    pub state: State,
    /// The address of this node.
    pub address: SocketAddr,
    /// The lowest and the highest protocol version it speaks.
    pub versions: (u8, u8),
    /// Its metadata as on the wire.
    pub metadata: Vec<u8>,
}

impl Own {
    /// Creates the record of a node that has just started: incarnation 0, version 1, no metadata.
    pub fn new(id: u64, epoch: u64, address: SocketAddr) -> Own {
        Own {
            id,
            epoch,
            incarnation: 0,
            state: State::Alive,
            address,
            versions: (1, 1),
            metadata: Vec::new(),
        }
    }

    /// Applies a claim about this node.
    pub(super) fn hear(&mut self, claim: &Claim) -> ModelOutcome {
        // §4.2: after `leave` a node refutes nothing.
        if self.state == State::Left {
            return ModelOutcome::Nothing;
        }
        // §4.9.3: a claim that this id lives at another address needs an address check, unless its
        // epoch is earlier.
        let is_elsewhere =
            claim.details.as_ref().is_some_and(|details| details.address != self.address);
        if is_elsewhere && claim.state.is_live() {
            return if claim.epoch >= self.epoch {
                ModelOutcome::Waits
            } else {
                ModelOutcome::Nothing
            };
        }
        // §4.9.8: an eviction of this run ends it.
        if claim.epoch == self.epoch && claim.is_eviction() {
            self.state = State::Left;
            return ModelOutcome::Nothing;
        }
        match claim.epoch.cmp(&self.epoch) {
            // §4.2: a later epoch of this node, at its own address or without one, means that its
            // clock was set back.
            Ordering::Greater => self.move_past(claim.epoch),
            // §4.2: a claim that is greater than the node's own record is refuted.
            Ordering::Equal if claim.rank() > (self.incarnation, State::Alive) => {
                match next(self.incarnation.max(claim.incarnation)) {
                    Some(next) => {
                        self.incarnation = next;
                        ModelOutcome::Refuted
                    }
                    // §1.3, §4.2: when incarnations run out, the node moves to a later epoch.
                    None => self.move_past(self.epoch),
                }
            }
            // §4.2: an accusation of an earlier epoch or incarnation is answered with the present
            // record.
            Ordering::Equal | Ordering::Less if claim.state != State::Alive => {
                ModelOutcome::Answered
            }
            Ordering::Equal | Ordering::Less => ModelOutcome::Nothing,
        }
    }

    /// Moves past `epoch`, because the rival with that epoch did not answer (§4.9.3).
    pub(super) fn pass(&mut self, epoch: u64) -> ModelOutcome {
        if self.state == State::Left || epoch < self.epoch {
            return ModelOutcome::Nothing;
        }
        self.move_past(epoch)
    }

    /// Sets the metadata, and raises the incarnation if it has changed (§1.3). Returns `false` if
    /// it is invalid, the node has left, or epochs have run out.
    pub(super) fn set_metadata(&mut self, metadata: Vec<u8>) -> bool {
        if metadata::pairs(&metadata).is_none() || self.state == State::Left {
            return false;
        }
        if metadata == self.metadata {
            return true;
        }
        if let Some(next) = next(self.incarnation) {
            self.incarnation = next;
        } else if self.move_past(self.epoch) != ModelOutcome::MovedOn {
            return false;
        }
        self.metadata = metadata;
        true
    }

    /// Moves to incarnation 0 of `epoch` + 1 + (the own epoch modulo 1,024), capped at the last
    /// epoch (§4.2). A claim in the last epoch cannot be refuted (§4.9).
    fn move_past(&mut self, epoch: u64) -> ModelOutcome {
        if epoch >= EPOCH_MAX {
            return ModelOutcome::Refused(RefusalReason::EndOfEpochs);
        }
        self.epoch = (epoch + 1 + self.epoch % 1_024).min(EPOCH_MAX);
        self.incarnation = 0;
        ModelOutcome::MovedOn
    }
}

/// Returns the next incarnation, if there is one. The last is reserved for evictions (§1.3).
fn next(incarnation: u32) -> Option<u32> {
    incarnation.checked_add(1).filter(|next| *next < u32::MAX)
}
