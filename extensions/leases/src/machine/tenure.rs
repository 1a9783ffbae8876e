//! [`Tenure`]: one attempt, or the lease that it has become.

use chinwag::protocol::time::Instant;

use super::{Term, Ticket, Verdict, majority, shortened};

/// The grants of one ticket, and how long they last.
#[derive(Debug)]
pub(super) struct Tenure {
    pub(super) ticket: Ticket,
    pub(super) began: Instant,
    pub(super) phase: Phase,
    /// The end of the attempt's window, or of the lease. It never moves once it has passed.
    pub(super) until: Instant,
    pub(super) votes: Vec<Vote>,
    /// Whether the lapse was reported.
    pub(super) has_lapsed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Attempt,
    Held,
    /// Still held. It is released at this time at the latest.
    Ending(Instant),
    /// No longer held, and renewed to keep the slot for an heir.
    Passing,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) enum Reply {
    #[default]
    Awaited,
    /// The call has failed, and may have reached the voter.
    Lost,
    Said(Verdict),
}

/// One voter's part in a tenure.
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

    /// Counts the reply to a message that left after `sent`. An attempt with a majority is won.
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

    /// Returns whether a majority knows a higher token, as after the host was suspended.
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
