//! [`VoterOutbox`]: a holder's messages to one voter.

use std::collections::BTreeMap;
use std::mem;

use chinwag::protocol::time::{Instant, Now};

use super::{Ask, LeaseId, Term};

/// A holder's queue of requests for one voter. Only one message is in flight at a time, so requests
/// keep their order, and requests queued meanwhile are sent as one batch.
#[derive(Debug, Default)]
pub(super) struct VoterOutbox {
    /// The newest unsent request for each attempt or lease.
    pub(super) queued: BTreeMap<LeaseId, Ask>,
    /// The message in flight: the time just before it was sent, and its requests.
    pub(super) sent: Option<(Now, Vec<(Ask, LeaseId)>)>,
    pub(super) renew_at: Instant,
    /// Whether the last call has failed. The voter then gets one message per window, and no new
    /// attempts, whose undos would pile up.
    pub(super) is_failing: bool,
    /// The send time of the first message since the voter's last prompt reply (one within an eighth
    /// of the term), or `None` if none was sent since. It detects an unreachable voter.
    pub(super) silent_since: Option<Instant>,
}

impl VoterOutbox {
    /// Takes all queued requests, records them as in flight, and returns them sorted for sending.
    pub(super) fn send(&mut self, now: Now) -> Vec<(Ask, LeaseId)> {
        let queued = mem::take(&mut self.queued).into_iter();
        let mut asks: Vec<_> = queued.map(|(lease_id, ask)| (ask, lease_id)).collect();
        asks.sort_unstable();

        self.silent_since.get_or_insert(now.mono);
        self.sent = Some((now, asks.clone()));
        asks
    }

    /// Queues the undos of a failed message again. A voter that kept the attempt would refuse every
    /// heir of the present lease (rule 8).
    pub(super) fn repeat_undos(&mut self, asks: &[(Ask, LeaseId)]) {
        let undos = asks.iter().filter(|(ask, _)| *ask == Ask::Undo);
        self.queued.extend(undos.map(|&(ask, lease_id)| (lease_id, ask))); // rule 1
    }

    /// Returns the time from which the voter counts as unreachable, unless it replies promptly
    /// before then: half a term after `silent_since`.
    pub(super) fn silent_at(&self, term: Term) -> Option<Instant> {
        self.silent_since.map(|since| since + term.0 / 2)
    }

    /// Cancels an attempt to acquire a slot at this voter: removes the request from the queue if it
    /// is unsent, and otherwise queues an `Undo`.
    pub(super) fn undo(&mut self, lease_id: LeaseId) {
        if self.queued.remove(&lease_id).is_none() {
            self.queued.insert(lease_id, Ask::Undo);
        }
    }

    /// Returns whether all requests were answered, or waiting for that is of no use.
    pub(super) fn is_done(&self) -> bool {
        self.is_failing || (self.queued.is_empty() && self.sent.is_none())
    }
}
