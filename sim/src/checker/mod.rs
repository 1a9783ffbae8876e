//! The oracles: checks that must pass at every step of a simulated run. Their cost is proportional
//! to what changed in the step.
//!
//! A *run* of a node is one process lifetime, named by its epoch. A *life* is one (epoch,
//! incarnation) of a node. A *view* is one node's member list.
//!
//! [`Oracle`] lists the checks. Views are compared whole up to 16 nodes, and sampled beyond.
//!
//! # What the oracles excuse
//!
//! - **A wrong death** is excused if a fault touched the accuser, the victim, or any two nodes. Up
//!   to 5 % loss, duplicates, reordering, and clock steps touch nobody. Nor does a blocked link
//!   among four or more nodes, while a healthy node has intact links to both of its ends.
//!   Among the rare faults, only take-overs, restarts, impostors, moves and
//!   suspensions excuse deaths, and a twin never excuses that of its original.
//! - **A bare machine that leaves while it is cut off** may be declared dead once it has ended.
//! - **Two programs that run with one id** excuse the suspicions and deaths of that id, and by it.
//!   They never count as converged.
//! - **`--faults mild`** excuses nothing. It adds delays of up to 20 ms and one pause of up to 2 s
//!   to those harmless faults.
//! - **Corruption** without a secret is forgery, so it disables the oracles of identity, accuracy
//!   and convergence.
//! - **A fault without an end** allows suspicions at any time, and waives convergence if it can
//!   keep nodes apart. So does a run in which no survivor knows another's present address. Under
//!   such a fault on a link, a node may also go on saying that UDP is blocked.
//!
//! Each oracle is a separate value that takes observations, so a test can feed it faulty ones and
//! see that it reports a violation.
//!
//! # Rules without an oracle
//!
//! Only the tests of `core` and the conformance suite check these rules:
//!
//! - **Membership:** the probe schedule, digests, protection against replays, queue lengths, and
//!   that the order of updates does not matter.
//! - **Calls:** selectors, inherited deadlines, the causes of `PeerGone`, and the limit on retries.

pub mod agreement;
pub mod counters;
pub mod deaths;
pub(crate) mod finding;
mod identities;
mod oracle;
pub mod oracles;
pub mod tamper;
pub mod views;

pub use self::oracle::Oracle;
use crate::base::trace::record::RecordKind;

/// A broken invariant that an oracle found.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{oracle}: {detail}")]
pub struct Violation {
    /// The check that has failed.
    pub oracle: Oracle,
    /// A description of what the oracle found.
    pub detail: String,
}

impl Violation {
    /// Returns the `Fail` record that ends the trace of a run with this violation.
    pub fn record(&self) -> RecordKind {
        RecordKind::Fail { oracle: self.oracle.name().into(), detail: self.detail.clone() }
    }
}

/// The result of a check.
pub type Check = Result<(), Violation>;

/// Returns `Ok` if `holds` is true, and otherwise a violation of `oracle`. Calls `detail` only for
/// a violation.
pub fn ensure(holds: bool, oracle: Oracle, detail: impl FnOnce() -> String) -> Check {
    if holds { Ok(()) } else { Err(Violation { oracle, detail: detail() }) }
}

#[cfg(test)]
mod tests;
