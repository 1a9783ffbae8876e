//! The oracles: what must hold at every step, checked at a cost that follows what changed.
//!
//! | oracle | what it holds to |
//! |---|---|
//! | `incarnation_lattice` | a view of a member never goes back in (epoch, incarnation, state) |
//! | `no_forged_incarnation` | nobody reports a life that its owner has not begun |
//! | `self_is_alive` | a node that has not left holds itself alive, or is in quarantine, and its own life only rises |
//! | `own_life` | a node raises its incarnation to refute, for other metadata, and to go into quarantine and out of it, and never after it left |
//! | `owners_word` | address and metadata reported of a life are those that its owner has had in it |
//! | `suspicion_time` | nobody dies who was not suspected, by the same node, for at least the minimum |
//! | `no_resurrection` | the dead come back only in a later life |
//! | `event_order` | joined, then suspected and recovered by turns, then died or left |
//! | `events_fold` | folded events are the snapshot, `get`, and `live_count` |
//! | `hlc_rises`, `hlc_causality`, `hlc_bound` | stamps rise, follow cause, and stay near the wall clock |
//! | `poll_contract` | deadlines move on, early timers do nothing, draining ends |
//! | `mtu`, `resources` | payloads keep to their lengths, nothing is shed, rates are bounded |
//! | `broadcast_once` | a broadcast is given out at most once a run, and only if it was made |
//! | `accuracy` | the living are not declared dead without a fault that excuses it |
//! | `refusal` | nobody who runs is declared dead because its host refuses, unless it is silent behind a firewall |
//! | `rests` | once all agree and no fault is left, nobody is doubted |
//! | `awareness` | the score keeps to its range |
//! | `convergence` | after the faults, views become the truth and UDP blocks end, in bounded time |
//!
//! `docs/testing.md` describes them. Each oracle is a value of its own that takes observations,
//! so a test can give it a stream with a defect and see that the oracle reports it.

pub(crate) mod agreement;
#[cfg(feature = "lab")]
pub(crate) mod calm;
#[cfg(feature = "lab")]
pub mod clocks;
pub mod deaths;
#[cfg(feature = "lab")]
pub mod groups;
#[cfg(feature = "lab")]
pub mod machine;
pub mod mutant;
pub mod oracles;
#[cfg(feature = "lab")]
pub mod suspicions;
pub mod tally;
pub mod views;

use crate::base::trace::record::RecordKind;

/// A broken invariant that an oracle found.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{oracle}: {detail}")]
pub struct Violation {
    /// The name of the oracle.
    pub oracle: &'static str,
    /// A description of what the oracle found.
    pub detail: String,
}

impl Violation {
    /// Returns the last record of a run that ends in it.
    pub(crate) fn record(&self) -> RecordKind {
        RecordKind::Fail { oracle: self.oracle.into(), detail: self.detail.clone() }
    }
}

/// The result of a check.
pub type Check = Result<(), Violation>;

/// Ok if `holds`, else the violation; `detail` is only written then.
pub(crate) fn ensure(holds: bool, oracle: &'static str, detail: impl FnOnce() -> String) -> Check {
    if holds { Ok(()) } else { Err(Violation { oracle, detail: detail() }) }
}

#[cfg(test)]
mod tests;
