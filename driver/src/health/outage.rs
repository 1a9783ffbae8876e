//! [`Outage`]: decides when the calls that need a condition are refused (`docs/protocol.md`
//! §5.5.6).

use std::time::Duration;

use chinwag_core::time::Instant;

/// The time for which a condition may be unmet before calls are refused. It is longer than a leader
/// election takes, so that an election causes no refusals.
const UNMET_MAX: Duration = Duration::from_secs(5);

/// The time for which a condition must stay met to end an outage. Shorter recoveries do not count,
/// because a bad network link lets a condition recover for a few seconds at a time.
const MET_MIN: Duration = Duration::from_secs(5);

/// The treatment of the calls that need an unmet condition, until it is next met.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Grace {
    /// They are refused at once, because their handlers would give wrong answers.
    None,
    /// They are refused at once, as with `None`. But one-way messages are admitted unless the
    /// condition has failed, because their senders cannot try another member.
    OneWay,
    /// They are admitted for 5 s, because their handlers wait for the extension, or fail.
    Usual,
}

/// The recent history of one condition.
pub(crate) struct Outage {
    phase: Phase,
    /// It is `Usual` while the condition is met.
    grace: Grace,
    /// The time at which the phase began.
    since: Instant,
    /// The time for which the condition was unmet in the latest outage, before this phase.
    unmet: Duration,
}

#[derive(Clone, Copy)]
enum Phase {
    /// The condition has never been met.
    Starting,
    Met,
    Unmet,
}

impl Outage {
    /// Creates the history of a new condition. It has no grace period until it is first met.
    pub(crate) fn new(now: Instant) -> Self {
        Self { phase: Phase::Starting, grace: Grace::None, since: now, unmet: Duration::ZERO }
    }

    pub(crate) fn handle_state(&mut self, now: Instant, is_met: bool) {
        let (phase, unmet) = match (self.phase, is_met) {
            // The time spent starting does not count as an outage. Otherwise a node that was slow
            // to start would refuse calls just after `Node::ready` returns.
            (Phase::Starting, true) => (Phase::Met, Duration::ZERO),
            (Phase::Unmet, true) => (Phase::Met, self.unmet_time(now)),
            (Phase::Met, false) => (Phase::Unmet, self.unmet_time(now)),
            (Phase::Met, true) | (Phase::Starting | Phase::Unmet, false) => return,
        };
        *self = Self { phase, grace: Grace::Usual, since: now, unmet };
    }

    /// Sets the grace period until the condition is next met. Does nothing while it is met.
    pub(crate) fn set_grace(&mut self, grace: Grace) {
        if matches!(self.phase, Phase::Met) {
            return;
        }

        self.grace = grace;
        // A part that starts anew must not lose one-way messages just after it is met.
        if grace == Grace::OneWay {
            self.phase = Phase::Starting;
        }
    }

    /// Records that another condition, which is unmet, has taken the place of this one.
    pub(crate) fn handle_replaced(&mut self, now: Instant) {
        self.handle_state(now, false);
        // Only the part that has ended could handle one-way messages.
        if self.grace == Grace::OneWay {
            self.grace = Grace::None;
        }
    }

    pub(crate) fn grace(&self) -> Grace {
        self.grace
    }

    pub(crate) fn refuses_calls(&self, now: Instant) -> bool {
        self.grace != Grace::Usual || self.unmet_time(now) >= UNMET_MAX
    }

    /// Returns the total time for which the condition has been unmet in the current outage.
    fn unmet_time(&self, now: Instant) -> Duration {
        let elapsed = now.since(self.since);
        match self.phase {
            Phase::Starting | Phase::Unmet => self.unmet + elapsed,
            Phase::Met if elapsed < MET_MIN => self.unmet,
            Phase::Met => Duration::ZERO,
        }
    }
}
