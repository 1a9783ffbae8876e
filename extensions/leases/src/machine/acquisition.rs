//! [`Acquisition`]: one attempt to acquire a slot, or the resulting lease.

use chinwag::NodeId;
use chinwag::protocol::time::{Instant, Now, WallTime};

use super::{LeaseId, Quorum, Term, Verdict, shortened};

/// One attempt to acquire a slot, or the resulting lease, with each voter's reply.
#[derive(Debug)]
pub(super) struct Acquisition {
    pub(super) lease_id: LeaseId,
    /// The time before which the lease is not given up for a node that ranks higher. After a
    /// hand-over, this node's member list may be older than the previous holder's for a while.
    pub(super) stays_until: Instant,
    pub(super) phase: Phase,
    /// The deadline of the attempt, or the expiry time of the lease. Once this time has passed, it
    /// is never extended.
    pub(super) until: Instant,
    /// The same deadline on the wall clock, which goes on while the host is suspended.
    wall_until: WallTime,
    /// One entry for each voter that was asked.
    pub(super) votes: Vec<Vote>,
    /// Whether the lease's expiry has been handled, so that it is reported only once.
    pub(super) has_lapsed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Attempt,
    Held,
    /// The lease is still held, but should be given up. It is removed at this time at the latest.
    Ending(Instant),
    /// The lease is being handed over. It is no longer held, but is renewed to reserve the slot for
    /// the next holder.
    Reserved,
    /// The lease is still offered to heirs, but is no longer renewed, so that any stable node can
    /// win the slot.
    Unreserved,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Response {
    Awaited,
    /// The call has failed, but the request may have reached the voter.
    Lost,
    Said(Verdict),
}

/// One voter's latest reply about an attempt or lease.
#[derive(Clone, Copy, Debug)]
pub(super) struct Vote {
    pub(super) voter: NodeId,
    pub(super) reply: Response,
    /// The time, on both clocks, just before the last granted request was sent.
    granted: Option<(Instant, WallTime)>,
}

impl Acquisition {
    /// Returns an attempt that is sent to `voters`.
    pub(super) fn attempt(now: Now, term: Term, lease_id: LeaseId, voters: &[NodeId]) -> Self {
        let vote = |&voter| Vote { voter, reply: Response::Awaited, granted: None };
        Self {
            lease_id,
            stays_until: now.mono + term.window(),
            phase: Phase::Attempt,
            until: now.mono + shortened(term.window()), // rule 1
            wall_until: now.wall + shortened(term.window()),
            votes: voters.iter().map(vote).collect(),
            has_lapsed: false,
        }
    }

    /// Records a voter's `reply`, and extends the lease to the latest time that a quorum's grants
    /// cover. An attempt becomes a held lease once a quorum has granted it in time.
    ///
    /// `sent` is the time just before the request was sent.
    pub(super) fn count(
        &mut self,
        now: Now,
        (term, quorum): (Term, &Quorum),
        (voter, sent): (NodeId, Now),
        reply: Response,
    ) {
        let at = self.vote_index(voter);
        self.votes[at].reply = reply;

        let is_granted = matches!(reply, Response::Said(Verdict::Granted | Verdict::Outranked));
        if !is_granted || !self.lasts(now) {
            return; // rules 1 and 3
        }

        self.votes[at].granted = Some((sent.mono, sent.wall)); // rule 3
        let Some((mono, wall)) = quorum.agreed(|id| self.vote(id)?.granted) else { return };

        let length = shortened(term.0);
        if mono + length > self.until {
            self.until = mono + length;
            self.wall_until = wall + length;
            if self.phase == Phase::Attempt {
                self.phase = Phase::Held;
            }
        }
    }

    /// Returns the index of the vote of `voter`. Adds a vote if there is none yet.
    fn vote_index(&mut self, voter: NodeId) -> usize {
        if let Some(at) = self.votes.iter().position(|vote| vote.voter == voter) {
            return at;
        }

        self.votes.push(Vote { voter, reply: Response::Awaited, granted: None });
        self.votes.len() - 1
    }

    /// Returns whether the deadline is ahead on both clocks. An expiry by the wall clock is
    /// recorded, so that it stays if that clock is set back.
    pub(super) fn lasts(&mut self, now: Now) -> bool {
        if now.wall >= self.wall_until {
            self.until = Instant::ZERO; // rule 3
        }
        now.mono < self.until
    }

    /// Keeps this lease, if it is ending, from becoming overdue before `until`.
    pub(super) fn extend_ending(&mut self, until: Instant) {
        if let Phase::Ending(at) = &mut self.phase {
            *at = (*at).max(until);
        }
    }

    /// Returns whether the program has begun to hand the lease over.
    pub(super) fn is_passed(&self) -> bool {
        matches!(self.phase, Phase::Reserved | Phase::Unreserved)
    }

    /// Returns whether a quorum knows a higher fencing token for the slot. This can happen after
    /// the host was suspended.
    pub(super) fn is_outranked(&self, quorum: &Quorum) -> bool {
        let knows_higher = |vote: &Vote| {
            matches!(vote.reply, Response::Said(Verdict::Outranked | Verdict::Superseded))
        };
        self.votes.iter().any(knows_higher)
            && quorum.agreed(|id| self.vote(id).is_some_and(knows_higher))
    }

    pub(super) fn is_answered(&self) -> bool {
        !self.votes.iter().any(|vote| matches!(vote.reply, Response::Awaited))
    }

    fn vote(&self, voter: NodeId) -> Option<&Vote> {
        self.votes.iter().find(|vote| vote.voter == voter)
    }
}
