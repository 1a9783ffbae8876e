//! Rumours, broadcasts, and the gossip timer. Queued gossip is sent at every tick, and urgent news
//! at once in a *push*: early rounds that reach more members (`docs/protocol.md` §4.6.1).

pub(super) mod broadcasts;
pub(super) mod rumors;
#[cfg(test)]
mod tests;

use crate::membership::{Config, PUSH_AGAIN, PUSH_FANOUT};
use crate::time::Instant;

/// The number of gossip rounds in a push. The first reaches a whole cluster of 1,000, except for
/// members that lost a datagram.
const TIMES: u8 = 2;

/// The gossip timer: the time of the next tick, and whether that tick is a push.
#[derive(Debug, Default)]
pub(crate) struct Ticks {
    /// The time of the next tick; `None` while there is nothing to gossip.
    at: Option<Instant>,
    /// The number of rounds left in the current push.
    left: u8,
    /// The earliest start of the next push, so that a burst of news does not flood the network.
    not_before: Instant,
}

impl Ticks {
    pub(crate) const fn due(&self) -> Option<Instant> {
        self.at
    }

    /// Schedules a tick for `now`, unless one is already scheduled. Each tick schedules the next,
    /// so this never shortens the interval between two.
    pub(crate) fn arm(&mut self, now: Instant) {
        self.at = self.at.or(Some(now));
    }

    /// Schedules a push as soon as the rate limit allows. Does nothing during a push, which carries
    /// the news too.
    pub(crate) fn push(&mut self, now: Instant) {
        if self.left == 0 {
            self.left = TIMES;
            let at = self.not_before.max(now);
            self.at = Some(self.at.map_or(at, |tick| tick.min(at)));
        }
    }

    /// Stops the gossip timer, including urgent rounds, because there is nothing to send or no
    /// member to send it to.
    pub(crate) fn rest(&mut self) {
        self.at = None;
        self.left = 0;
    }

    /// Runs the tick at `now`, and schedules the next one. Returns the number of members to gossip
    /// to.
    pub(crate) fn tick(&mut self, now: Instant, config: &Config) -> usize {
        let mut fanout = config.gossip_fanout;
        let mut next = config.gossip_interval;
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
