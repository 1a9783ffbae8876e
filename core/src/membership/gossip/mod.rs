//! Rumours and broadcasts, and when they go out: at every tick while something waits, and at once if
//! the news cannot wait for the next one (`docs/protocol.md` §4.6.1).

pub(super) mod broadcasts;
pub(super) mod rumors;
#[cfg(test)]
mod tests;

use crate::membership::{Config, PUSH_AGAIN, PUSH_FANOUT};
use crate::time::Instant;

/// How often news is pushed: all of a cluster of 1,000 have it after the first time, but for those
/// that lost a datagram.
const TIMES: u8 = 2;

/// When the next gossip tick is, and whether it is a push.
#[derive(Debug, Default)]
pub(crate) struct Ticks {
    /// `None` while nothing waits.
    at: Option<Instant>,
    /// Pushes that are left.
    left: u8,
    /// No push begins earlier, so that much news at once makes no storm.
    not_before: Instant,
}

impl Ticks {
    pub(crate) const fn due(&self) -> Option<Instant> {
        self.at
    }

    /// A rumour waits: the next tick is now, but no sooner than the interval after the last.
    pub(crate) fn arm(&mut self, now: Instant) {
        self.at = self.at.or(Some(now));
    }

    /// There is news that cannot wait. A push that is under way takes it along.
    pub(crate) fn push(&mut self, now: Instant) {
        if self.left == 0 {
            self.left = TIMES;
            let at = self.not_before.max(now);
            self.at = Some(self.at.map_or(at, |tick| tick.min(at)));
        }
    }

    /// Nothing waits any more, or nobody is left to send it to: there are no further ticks, and the
    /// next news begins a push of its own.
    pub(crate) fn rest(&mut self) {
        (self.at, self.left) = (None, 0);
    }

    /// The tick at `now`. Returns to how many members it goes.
    pub(crate) fn tick(&mut self, now: Instant, config: &Config) -> usize {
        let (mut fanout, mut next) = (config.gossip_fanout, config.gossip_interval);
        if self.left > 0 {
            self.left -= 1;
            self.not_before = now + next / 2;
            fanout = PUSH_FANOUT;
            if self.left > 0 {
                next = PUSH_AGAIN;
            }
        }
        self.at = Some(now + next);
        fanout
    }
}
