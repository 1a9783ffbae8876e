//! [`Pings`]: detects a silent peer (`docs/protocol.md` §5.8.1), and measures the round-trip time
//! (§5.12.6).

use core::time::Duration;

use super::heartbeat::BEATS;
use crate::rpc::types::config::Config;
use crate::time::Instant;

/// The interval between round-trip measurements while credit grants are being sent. It is long
/// because network paths seldom change.
const MEASURE_INTERVAL: Duration = Duration::from_secs(5);

/// The keepalive state and the measured round-trip time of a connection.
#[derive(Debug)]
pub(crate) struct Pings {
    /// The time at which bytes last arrived, or at which the connection was created if none have.
    pub(crate) last_received: Instant,
    /// The time at which a keepalive ping was sent, if nothing has arrived since.
    asked: Option<Instant>,
    /// Whether the connection is idle: the last read had a keepalive, and no call was open.
    pub(crate) is_resting: bool,
    /// The shortest round trip that was measured.
    pub(crate) round_trip: Option<Duration>,
    /// The number and the send time of the last ping that measures the round trip.
    probe: Option<(u32, Instant)>,
}

impl Pings {
    pub(crate) fn new(now: Instant) -> Self {
        Self { last_received: now, asked: None, is_resting: false, round_trip: None, probe: None }
    }

    /// Restarts the keepalive timer, because bytes have arrived.
    pub(crate) fn received(&mut self, now: Instant) {
        self.last_received = now;
        self.asked = None;
        self.is_resting = false;
    }

    /// Returns the time at which continued silence triggers a ping, or a close if a ping is
    /// outstanding. `calls` is the number of open calls.
    pub(crate) fn silent_at(&self, config: &Config, calls: u32) -> Instant {
        match self.asked {
            Some(at) => at + config.keepalive_timeout,
            None if calls > 0 => self.last_received + config.keepalive_calls,
            None => self.last_received + config.keepalive_idle,
        }
    }

    /// Returns the time at which a silent peer counts as lost, if the socket's shutdown begins
    /// `now`. The shutdown counts as a ping, which the peer answers with its own or a heartbeat.
    pub(crate) fn lost_at(&self, config: &Config, now: Instant) -> Instant {
        let heartbeat_at = self.last_received + config.keepalive_calls / BEATS;
        self.asked.unwrap_or(now.max(heartbeat_at)) + config.keepalive_timeout
    }

    /// Records that a keepalive ping is sent. Returns `false` if one was outstanding already, which
    /// means that the peer has timed out.
    pub(crate) fn ask(&mut self, now: Instant) -> bool {
        self.asked.replace(now).is_none()
    }

    /// Starts a round-trip measurement if one is due, and returns the number for its ping.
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

    /// Takes a round-trip sample from a pong, if `number` is that of the last measuring ping. Keeps
    /// the shortest sample.
    pub(crate) fn measured(&mut self, now: Instant, number: u32) {
        if let Some((_, at)) = self.probe.filter(|&(probe, _)| probe == number) {
            let sample = now.since(at);
            self.round_trip = Some(self.round_trip.map_or(sample, |shortest| shortest.min(sample)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(secs: u64) -> Instant {
        Instant::ZERO + Duration::from_secs(secs)
    }

    /// §5.8.1.
    #[test]
    fn a_silent_peer_is_asked_once() {
        let config = Config::default();
        let mut pings = Pings::new(at(0));
        assert_eq!([0, 1].map(|calls| pings.silent_at(&config, calls)), [at(30), at(5)]);
        assert!(pings.ask(at(5)));
        assert_eq!(pings.silent_at(&config, 1), at(15));
        assert!(!pings.ask(at(15)));
        pings.received(at(16));
        assert_eq!(pings.silent_at(&config, 0), at(46));
        assert!(pings.ask(at(46)), "it has answered since");
    }

    #[test]
    fn the_shortest_round_trip_counts() {
        let mut pings = Pings::new(at(0));
        let first = pings.next_probe(at(1)).expect("none was sent");
        assert_eq!(pings.next_probe(at(5)), None, "it is too soon");
        pings.measured(at(9), first + 1);
        assert_eq!(pings.round_trip, None, "another ping was answered");
        pings.measured(at(3), first);
        for (sent, trip) in [(10, 1), (20, 3)] {
            let next = pings.next_probe(at(sent)).expect("it is time");
            pings.measured(at(sent + trip), next);
        }
        assert_eq!(pings.round_trip, Some(Duration::from_secs(1)));
    }
}
