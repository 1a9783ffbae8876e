//! [`Causes`]: the sender's timestamp of each payload, which the receiver's clock must have passed.
//!
//! The timestamps are kept beside the payloads, because a payload may be empty.

use std::collections::BTreeMap;

use chinwag::{Clock, Timestamp};

use super::op::{OpId, RunId};

/// Something that one end of an operation sends to the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Payload {
    Request,
    Chunk(usize),
    EndOfUpload,
    Reply,
}

#[derive(Default)]
pub(super) struct Causes {
    clocks: BTreeMap<RunId, Clock>,
    sent: BTreeMap<(OpId, Payload), Timestamp>,
    /// The payloads that arrived before the receiver's clock had passed their timestamps.
    pub(super) disorders: Vec<String>,
}

impl Causes {
    pub(super) fn add_clock(&mut self, run: RunId, clock: Clock) {
        self.clocks.insert(run, clock);
    }

    /// Takes a timestamp in `run`, which is about to send `payload`.
    pub(super) fn send(&mut self, run: RunId, id: OpId, payload: Payload) {
        self.sent.insert((id, payload), self.clocks[&run].now());
    }

    /// Checks the clock of `run`, which has received `payload`. The skew of the program's clocks is
    /// below `drift_max`, so a disorder has no excuse.
    pub(super) fn receive(&mut self, run: RunId, id: OpId, payload: Payload) {
        let cause = self.sent.remove(&(id, payload));
        let reached = self.clocks[&run].last();
        if let Some(cause) = cause
            && reached < cause
        {
            self.disorders.push(format!("{payload:?} of #{id} has {cause}, run {run} {reached}"));
        }
    }
}
