//! [`Tenure`]: one attempt to acquire a slot, or the resulting lease.

use chinwag::protocol::time::Instant;

use super::{Term, Ticket, Verdict, majority, shortened};

/// One attempt to acquire a slot, or the resulting lease, with each voter's reply and grant expiry.
#[derive(Debug)]
pub(super) struct Tenure {
    pub(super) ticket: Ticket,
    pub(super) began: Instant,
    pub(super) phase: Phase,
    /// The deadline of the attempt, or the expiry time of the lease. Once this time has passed, it
    /// is never extended.
    pub(super) until: Instant,
    pub(super) votes: Vec<Vote>,
    /// Whether the lease's expiry has been handled, so that it is released and reported only once.
    pub(super) has_lapsed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Attempt,
    Held,
    /// The lease is still held, but should be given up. It is released at this time at the latest.
    Ending(Instant),
    /// The lease is being handed over. It is no longer held, but is renewed to reserve the slot for
    /// the next holder.
    Passing,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) enum Reply {
    #[default]
    Awaited,
    /// The call has failed, but the request may have reached the voter.
    Lost,
    Said(Verdict),
}

/// One voter's latest reply about an attempt or lease, and the time at which its grant expires.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Vote {
    pub(super) reply: Reply,
    until: Instant,
}

impl Tenure {
    pub(super) fn attempt(now: Instant, term: Term, ticket: Ticket, voters: usize) -> Self {
        let until = now + shortened(term.window()); // rule 1
        let votes = vec![Vote::default(); voters];
        Self { ticket, began: now, phase: Phase::Attempt, until, votes, has_lapsed: false }
    }

    /// Records a voter's `reply`, and extends the lease to the latest time that a majority's grants
    /// cover. An attempt becomes a held lease once a majority has granted it in time.
    ///
    /// `from` is the voter's index and the time just before the request was sent.
    pub(super) fn count(&mut self, now: Instant, term: Term, from: (usize, Instant), reply: Reply) {
        let (voter, sent) = from;
        self.votes[voter].reply = reply;
        let is_granted = matches!(reply, Reply::Said(Verdict::Granted | Verdict::Outranked));
        if !is_granted || now >= self.until {
            return; // rules 1 and 3
        }
        self.votes[voter].until = sent + shortened(term.0); // rule 3
        let lasts = |end: &Instant| self.has_majority(|vote| vote.until >= *end);
        let end = self.votes.iter().map(|vote| vote.until).filter(lasts).max();
        if let Some(end) = end.filter(|end| *end > self.until) {
            self.until = end;
            if self.phase == Phase::Attempt {
                self.phase = Phase::Held;
            }
        }
    }

    pub(super) fn is_held(&self, now: Instant) -> bool {
        matches!(self.phase, Phase::Held | Phase::Ending(_)) && now < self.until
    }

    /// Returns whether a majority of the voters knows a higher fencing token for the slot. This can
    /// happen after the host was suspended.
    pub(super) fn is_outranked(&self) -> bool {
        self.has_majority(|vote| {
            matches!(vote.reply, Reply::Said(Verdict::Outranked | Verdict::Superseded))
        })
    }

    pub(super) fn is_answered(&self) -> bool {
        !self.votes.iter().any(|vote| matches!(vote.reply, Reply::Awaited))
    }

    fn has_majority(&self, is_so: impl Fn(&Vote) -> bool) -> bool {
        self.votes.iter().filter(|vote| is_so(vote)).count() >= majority(self.votes.len())
    }
}
