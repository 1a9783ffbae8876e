//! [`Silence`]: decides when to replace a connection that has stopped answering
//! (`docs/protocol.md` §5.8.3).
//!
//! TCP doubles its wait after each lost segment. So after a fault, a connection stays silent for up
//! to as long again, while a new one would work at once.

use core::time::Duration;

use crate::rpc::Connection;
use crate::time::{Instant, Now};

/// How long an answer may take before the connection is pinged. The ping shows whether only the
/// handler is slow, or the connection has stopped working.
const PING_AFTER: Duration = Duration::from_millis(500);

/// The time allowed for the ping's answer, and for each dial that tests whether the peer is
/// reachable. Dials are restarted because TCP retries a single dial at ever longer intervals.
const TEST_EVERY: Duration = Duration::from_secs(1);

/// The time that a new connection has to replace the silent one, before the test dials resume. It
/// equals the default `hello_timeout`.
const REPLACEMENT_TIME: Duration = Duration::from_secs(5);

/// The silence of one connection on which an answer is expected.
#[derive(Clone, Copy, Debug, Default)]
pub struct Silence {
    next: Option<(Instant, SilenceStep)>,
}

/// An instruction from [`Silence`] to its driver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SilenceStep {
    /// Call `Connection::ping`.
    Ping,
    /// Drop the previous test dial, and dial the peer without encryption. If that succeeds, close
    /// the stream and call [`Silence::handle_reached`].
    TestDial,
}

impl Silence {
    /// Starts the wait for any bytes from the peer, as after a call, unless it runs already.
    #[inline]
    pub fn expect_answer(&mut self, now: Instant) {
        self.next.get_or_insert_with(|| (now + PING_AFTER, SilenceStep::Ping));
    }

    /// Runs the timers of `connection`. If they send a keepalive or time a call out, begins to
    /// expect bytes from the peer: the call's reply may be stuck in the peer's TCP backoff.
    pub fn run_timers(&mut self, now: Now, connection: &mut Connection) {
        let queued = connection.queued_len();
        let open = connection.calls_open();
        connection.handle_timeout(now);
        if connection.queued_len() > queued || connection.calls_open() < open {
            self.expect_answer(now.mono);
        }
    }

    /// Records that any bytes have arrived.
    #[inline]
    pub fn handle_received(&mut self) {
        self.next = None;
    }

    /// Records that a test dial has succeeded. Returns whether to
    /// replace the connection, which is so if the dial has overtaken the
    /// ping. On a link that is only slow, the ping's answer comes first.
    pub fn handle_reached(&mut self, now: Instant) -> bool {
        let Some((at, SilenceStep::TestDial)) = &mut self.next else { return false };
        *at = now + REPLACEMENT_TIME;
        true
    }

    /// Returns when [`poll_step`](Self::poll_step) is due.
    #[inline]
    pub fn poll_timeout(&self) -> Option<Instant> {
        self.next.map(|(at, _)| at)
    }

    /// Returns the step that is due.
    pub fn poll_step(&mut self, now: Instant) -> Option<SilenceStep> {
        let (_, step) = self.next.filter(|(at, _)| *at <= now)?;
        self.next = Some((now + TEST_EVERY, SilenceStep::TestDial));
        Some(step)
    }
}

#[cfg(test)]
mod tests {
    use super::SilenceStep::{Ping, TestDial};
    use super::*;

    /// §5.8.3.
    #[test]
    fn only_a_dial_that_overtakes_the_ping_replaces_a_connection() {
        let at = |ms| Instant::ZERO + Duration::from_millis(ms);
        let mut silence = Silence::default();
        silence.expect_answer(at(0));
        silence.expect_answer(at(400));
        assert!(!silence.handle_reached(at(450)), "that dial is of an earlier silence");
        let steps = [499, 500, 1_499, 1_500, 2_500].map(|ms| silence.poll_step(at(ms)));
        assert_eq!(steps, [None, Some(Ping), None, Some(TestDial), Some(TestDial)]);
        assert!(silence.handle_reached(at(2_600)));
        assert_eq!(silence.poll_timeout(), Some(at(7_600)));
        silence.handle_received();
        assert!(!silence.handle_reached(at(2_700)) && silence.poll_timeout().is_none());
    }
}
