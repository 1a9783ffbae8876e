//! A reference model of one node's member table, written from `docs/protocol.md`.
//!
//! A differential test gives the same inputs to this model and to
//! `chinwag_core::membership::Membership`, and compares their tables. So the model shares no code
//! with the implementation. It is slow and plain, and each rule names its section.
//!
//! Where the protocol leaves a choice, such as rounding, the model gives bounds: a [`Window`] for a
//! time, and [`Model::open`] for an outcome that may or may not have occurred.
//!
//! ```
//! use chinwag_fuzz::model::{Claim, Config, Details, Model, Origin, ModelOutcome, Own, State};
//!
//! let address = |port| std::net::SocketAddr::from(([10, 0, 0, 1], port));
//! let mut model = Model::new(Config::lan(), Own::new(1, 1_000, address(1)));
//! let details =
//!     Details { incarnation: 0, address: address(2), versions: (1, 1), metadata: Vec::new() };
//! let claim = Claim {
//!     id: 2,
//!     epoch: 7,
//!     incarnation: 0,
//!     state: State::Alive,
//!     accusers: vec![],
//!     is_refused: false,
//!     is_own_word: false,
//!     age: None,
//!     details: Some(details),
//! };
//! assert_eq!(model.hear(0, &claim, Origin::Gossip), ModelOutcome::Changed);
//! assert_eq!(model.live(), 2);
//! ```
//!
//! Probe schedules, gossip counts, datagram contents and table exchanges are not modelled. Their
//! results are inputs: a failed probe, a received claim, or the end of an address check.

mod claim;
mod config;
mod holder;
pub mod metadata;
mod others;
mod own;
mod record;
mod suspicion;
#[cfg(test)]
mod tests;
mod time;

use std::collections::BTreeMap;

pub use claim::{Claim, Details, EPOCH_MAX, Origin, State};
pub use config::Config;
pub use holder::{PendingClaim, Verdict};
pub use own::Own;
pub use record::{Record, Window};
pub use suspicion::Suspicion;

/// Nanoseconds of the monotonic clock. Wide and signed: a death that is reported with its age may
/// lie before the clock's zero.
pub type Nanos = i128;

/// One process lifetime of a node: its id and its epoch.
pub type Run = (u64, u64);

/// One second, in nanoseconds.
pub const SECOND: Nanos = 1_000_000_000;

/// The effect of an input on the model.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ModelOutcome {
    /// The claim cannot be decoded, which ends its payload (§2.5).
    Malformed,
    /// The claim is refused.
    Refused(RefusalReason),
    /// Nothing changed, as for a claim that is not greater (§4.2).
    Nothing,
    /// A record changed.
    Changed,
    /// §4.5.1: a second-hand death shortened a suspicion. The record is as it was, apart from later
    /// details.
    Shortened,
    /// The claim was about this node, which has raised its incarnation (§4.2).
    Refuted,
    /// The claim was about this node, which has moved to a later epoch (§4.2).
    MovedOn,
    /// The claim accused an earlier epoch or incarnation of this node, which answers with its
    /// present record (§4.2).
    Answered,
    /// The claim waits for an address check (§4.9.1, §4.9.3, §4.9.4).
    Waits,
}

/// Why a claim was not taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RefusalReason {
    /// The claim is about an unknown member or a later epoch, and has no details (§4.2).
    NoDetails,
    /// §4.2: an unknown member's tombstone, without an age.
    NoAge,
    /// §4.1: a tombstone whose lifetime is over.
    TooOld,
    /// The claim's metadata is invalid (§2.5).
    Metadata,
    /// The claim suspects an unknown member whose tombstone may have been forgotten (§4.9.4).
    Forgotten,
    /// The claim about this node is in the last epoch, so it cannot be refuted (§4.9).
    EndOfEpochs,
    /// The claim puts the known run at another address, without later details or as gone (§4.9).
    Elsewhere,
    /// The claim says that a run is gone whose epoch is over a day in the future (§4.9.10).
    Future,
}

/// An outcome for a member that the protocol allows by now, but does not require.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Choice {
    /// The member's suspicion has run out, or a second-hand death has ended it.
    Dies,
    /// The member's tombstone was forgotten.
    Forgotten,
}

/// One node's member table, as the protocol prescribes it.
#[derive(Clone, Debug)]
pub struct Model {
    config: Config,
    own: Own,
    /// All members but the node itself.
    records: BTreeMap<u64, Record>,
    /// §4.9.4: the latest epoch of all tombstones forgotten so far.
    watermark: Option<u64>,
    /// §4.9.1: the claims that wait for an address check.
    kept: BTreeMap<Run, PendingClaim>,
    open: BTreeMap<u64, Choice>,
}

impl Model {
    /// Creates the model of a node that knows no other member.
    pub fn new(config: Config, own: Own) -> Model {
        Model {
            config,
            own,
            records: BTreeMap::new(),
            watermark: None,
            kept: BTreeMap::new(),
            open: BTreeMap::new(),
        }
    }

    /// Applies a received claim about a member or about the node itself.
    pub fn hear(&mut self, now: Nanos, claim: &Claim, origin: Origin) -> ModelOutcome {
        self.open.clear();
        if claim.malformed() {
            return ModelOutcome::Malformed;
        }
        let outcome = if claim.id == self.own.id {
            let outcome = self.own.hear(claim);
            if outcome == ModelOutcome::Waits {
                self.keep(claim, origin);
            }
            outcome
        } else {
            self.hear_of_other(now, claim, origin)
        };
        self.keep_tombstones_max();
        outcome
    }

    /// Sets aside a claim about an unknown member until that member answers a ping (§4.9.9).
    pub fn hear_of_unknown(&mut self, claim: &Claim, origin: Origin) -> ModelOutcome {
        self.open.clear();
        if claim.malformed() {
            return ModelOutcome::Malformed;
        }
        self.keep(claim, origin);
        ModelOutcome::Waits
    }

    /// Marks the node itself as left (§4.11).
    pub fn leave(&mut self) {
        self.open.clear();
        self.own.state = State::Left;
    }

    /// Sets the node's metadata, in a new incarnation if it has changed (§1.3). Returns whether it
    /// was accepted.
    pub fn set_metadata(&mut self, metadata: Vec<u8>) -> bool {
        self.open.clear();
        self.own.set_metadata(metadata)
    }

    /// Returns the node's own record.
    pub fn own(&self) -> &Own {
        &self.own
    }

    /// Returns the records of all other members, including tombstones.
    pub fn records(&self) -> &BTreeMap<u64, Record> {
        &self.records
    }

    /// Returns the number of alive or suspect members, including this node until it leaves (§4.1).
    pub fn live(&self) -> usize {
        let others = self.records.values().filter(|record| record.state.is_live()).count();
        others + usize::from(self.own.state.is_live())
    }

    /// Returns the outcomes that the protocol leaves open after the last input. The caller looks
    /// each up in the implementation, and passes it to [`settle`](Self::settle) before the next
    /// input. An outcome that is not settled counts as not having occurred.
    pub fn open(&self) -> &BTreeMap<u64, Choice> {
        &self.open
    }

    /// Records whether the open outcome for `id` has occurred.
    pub fn settle(&mut self, now: Nanos, id: u64, happened: bool) {
        let choice = self.open.remove(&id);
        if !happened {
            return;
        }
        match choice {
            Some(Choice::Dies) => self.die(now, id),
            Some(Choice::Forgotten) => self.forget(id),
            None => {}
        }
        self.keep_tombstones_max();
    }
}
