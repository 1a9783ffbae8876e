//! [`Record`]: what one voter remembers of one slot.

use chinwag::NodeId;
use chinwag::protocol::time::{Instant, Now};

use super::{LeaseId, Verdict};

/// The most grants of one slot that a voter keeps. They pile up only if askers die one after the
/// other, each between its attempt and its first renewal or its undo.
const GRANTS_MAX: usize = 8;

/// A voter's grants of one slot, and the fencing tokens that it has seen there.
#[derive(Debug)]
pub(super) struct Record {
    /// The grants that were neither undone nor released, also expired ones. The newest is last, and
    /// only that one excludes other nodes.
    grants: Vec<VoterGrant>,
    /// The highest token that was renewed or released, and so belongs to a lease that has begun.
    begun: u64,
    /// The highest token that was released.
    released: u64,
    /// The highest token of a grant that has left `grants` without being undone.
    dropped: u64,
    /// A bound for the tokens of the leases that the voter may have forgotten (rule 6).
    floor: u64,
    /// Whether a holder has shown that the voter has forgotten no lease after its own (rule 9).
    is_confirmed: bool,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct VoterGrant {
    pub(super) lease_id: LeaseId,
    pub(super) to: NodeId,
    pub(super) until: Instant,
}

/// The facts about the voter and the message that decide an attempt, beside the slot's record.
#[derive(Clone, Copy, Debug)]
pub(super) struct AskContext {
    pub(super) now: Now,
    /// Whether the grants of the voter's previous run have expired (rule 5).
    pub(super) has_waited: bool,
    /// The highest token that the voter accepts (rule 6).
    pub(super) token_max: u64,
    /// Whether the asker is stable (rule 10).
    pub(super) is_stable: bool,
}

/// The effect of a renewal, beside extending the grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Renewal {
    /// The renewal also confirms the lease (rule 9).
    Confirming,
    /// The renewal confirms nothing.
    Plain,
}

impl Record {
    pub(super) fn new(floor: u64) -> Self {
        Self { grants: Vec::new(), begun: 0, released: 0, dropped: 0, floor, is_confirmed: false }
    }

    /// Returns the unexpired grant that excludes other nodes, if any.
    pub(super) fn holder(&self, now: Instant) -> Option<&VoterGrant> {
        self.grants.last().filter(|grant| now < grant.until)
    }

    /// Returns the highest token of a lease, or of an attempt that may have become one.
    pub(super) fn highest(&self) -> u64 {
        let granted = self.grants.iter().map(|grant| grant.lease_id.token);
        granted.fold(self.begun.max(self.dropped), u64::max)
    }

    /// Decides a request for a new lease on a vacant slot.
    pub(super) fn attempt(&mut self, grant: VoterGrant, given: AskContext) -> Verdict {
        if let Some(holder) = self.holder(given.now.mono) {
            return Verdict::HeldBy(holder.to); // rule 2
        }
        if !given.is_stable && !self.grants.is_empty() {
            return Verdict::Refused; // rule 10
        }
        if !given.has_waited {
            return Verdict::Refused; // rule 5
        }

        self.add(grant, 0, given)
    }

    /// Decides a request for a new lease that directly follows the lease `of`.
    pub(super) fn inherit(&mut self, of: LeaseId, grant: VoterGrant, given: AskContext) -> Verdict {
        if self.begun > of.token {
            return Verdict::Superseded;
        }

        let holder = self.holder(given.now.mono);
        if holder.is_some_and(|holder| holder.lease_id != of) || self.highest() > of.token {
            return Verdict::Refused; // rules 2 and 8
        }
        if of.token <= self.floor {
            return Verdict::Refused; // rule 8
        }
        if !given.has_waited && !self.is_confirmed {
            return Verdict::Refused; // rules 5 and 9
        }

        self.add(grant, of.token, given)
    }

    /// Stores `grant` if its token is above `above` and within the voter's bounds.
    fn add(&mut self, grant: VoterGrant, above: u64, given: AskContext) -> Verdict {
        let token = grant.lease_id.token;
        let above = self.highest().max(self.floor).max(above);
        if token <= above || token > given.token_max {
            // Rule 6: the asker can retry with this token.
            return Verdict::Token(above.saturating_add(1).max(given.now.wall.as_micros()));
        }

        self.push(grant);
        Verdict::Granted
    }

    fn push(&mut self, grant: VoterGrant) {
        if self.grants.len() == GRANTS_MAX {
            let oldest = self.grants.remove(0);
            self.dropped = self.dropped.max(oldest.lease_id.token);
        }
        self.grants.push(grant);
    }

    /// Decides a renewal.
    pub(super) fn renew(&mut self, now: Instant, grant: VoterGrant, renewal: Renewal) -> Verdict {
        let token = grant.lease_id.token;
        if token < self.begun || token <= self.released {
            return Verdict::Superseded;
        }

        // Only a lease is renewed, so this one has begun even if the renewal is refused.
        self.begun = token;
        if self.holder(now).is_some_and(|holder| holder.lease_id != grant.lease_id) {
            return Verdict::Refused; // rule 2
        }

        if renewal == Renewal::Confirming {
            self.is_confirmed = true;
            self.floor = self.floor.min(token - 1);
        }

        // The new grant replaces the last one of this lease, and those with lower tokens.
        self.grants.retain(|other| other.lease_id.token > token);
        self.push(grant);
        if self.highest() > token { Verdict::Outranked } else { Verdict::Granted }
    }

    pub(super) fn undo(&mut self, lease_id: LeaseId) -> Verdict {
        self.grants.retain(|grant| grant.lease_id != lease_id);
        Verdict::Granted
    }

    /// Removes the grant of a lease that has ended, and those of the leases before it.
    pub(super) fn release(&mut self, lease_id: LeaseId) -> Verdict {
        self.begun = self.begun.max(lease_id.token);
        self.released = self.released.max(lease_id.token);

        if let Some(at) = self.grants.iter().position(|grant| grant.lease_id == lease_id) {
            let ended = self.grants.drain(..=at).map(|grant| grant.lease_id.token); // rule 4
            self.dropped = ended.fold(self.dropped, u64::max);
        }
        Verdict::Granted
    }
}
