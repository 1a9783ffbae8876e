//! [`Pings`]: whether the peer is still there (`docs/protocol.md` §5.8.1), and how far away it is
//! (§5.12.6).

use core::time::Duration;

use crate::rpc::types::config::Config;
use crate::time::Instant;

/// How often the round trip is measured while grants are sent. It is a path's, and paths change
/// seldom.
const MEASURE_INTERVAL: Duration = Duration::from_secs(5);

/// What is known from the peer's bytes, and from its answers to pings.
#[derive(Debug)]
pub(crate) struct Pings {
    /// When bytes last came from the peer; before any have, when the connection was made.
    pub(crate) last_received: Instant,
    /// When the peer was asked whether it is there. Nothing has come since.
    asked: Option<Instant>,
    /// The last frame was a keepalive, and no call was open.
    pub(crate) is_resting: bool,
    /// The shortest round trip that was measured.
    pub(crate) round_trip: Option<Duration>,
    /// The last ping that was sent to measure it: its number, and when.
    probe: Option<(u32, Instant)>,
}

impl Pings {
    pub(crate) fn new(now: Instant) -> Self {
        Self { last_received: now, asked: None, is_resting: false, round_trip: None, probe: None }
    }

    /// Bytes have come.
    pub(crate) fn received(&mut self, now: Instant) {
        (self.last_received, self.asked, self.is_resting) = (now, None, false);
    }

    /// When silence is next acted upon, with so many calls open.
    pub(crate) fn silent_at(&self, config: &Config, calls: u32) -> Instant {
        match self.asked {
            Some(at) => at + config.keepalive_timeout,
            None if calls > 0 => self.last_received + config.keepalive_calls,
            None => self.last_received + config.keepalive_idle,
        }
    }

    /// The peer has been silent for too long and is asked. `false`: it was asked before.
    pub(crate) fn ask(&mut self, now: Instant) -> bool {
        self.asked.replace(now).is_none()
    }

    /// The number of the next ping that measures, if it is time for one.
    pub(crate) fn next_probe(&mut self, now: Instant) -> Option<u32> {
        let last = match self.probe {
            Some((_, at)) if now.since(at) < MEASURE_INTERVAL => return None,
            Some((number, _)) => number,
            None => 0,
        };
        let number = last.wrapping_add(1).max(1);
        self.probe = Some((number, now));
        Some(number)
    }

    /// The answer to the ping of this number came.
    pub(crate) fn measured(&mut self, now: Instant, number: u32) {
        if let Some((_, at)) = self.probe.filter(|&(probe, _)| probe == number) {
            let sample = now.since(at);
            self.round_trip = Some(self.round_trip.map_or(sample, |shortest| shortest.min(sample)));
        }
    }
}

#[cfg(test)]
mod tests;
