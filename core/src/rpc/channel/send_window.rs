//! [`SendWindow`]: sizes a channel's flow-control window by the distance to its receiver
//! (`docs/protocol.md` §5.6.1).
//!
//! A fixed large window would fill a far link too, but it would also lengthen the backlog of every
//! slow receiver, which a flush and a leave have to wait for.

use core::time::Duration;

use crate::rpc::types::config::MAILBOX_WINDOW;
use crate::time::Instant;

const WINDOW_MIN: u64 = MAILBOX_WINDOW as u64;

/// The largest window in bytes, as for a stream. It is a quarter of what a mailbox may hold.
const WINDOW_MAX: u64 = 4 * WINDOW_MIN;

/// A channel's flow-control window, sized to twice the bytes that the receiver acknowledges in one
/// round trip. One message at a time is timed, from sending until its acknowledgement.
#[derive(Debug)]
pub(super) struct SendWindow {
    len: u64,
    /// The shortest measured time from sending a message to its acknowledgement.
    round_trip: Duration,
    timed: Option<Timed>,
}

#[derive(Debug)]
struct Timed {
    number: u64,
    sent_at: Instant,
    /// The bytes that the receiver has acknowledged since `sent_at`.
    settled_len: u64,
}

impl Default for SendWindow {
    fn default() -> Self {
        Self { len: WINDOW_MIN, round_trip: Duration::MAX, timed: None }
    }
}

impl SendWindow {
    /// Returns the window in bytes.
    pub(super) const fn len(&self) -> u64 {
        self.len
    }

    /// Records that the message `number` is sent now.
    pub(super) fn handle_sent(&mut self, now: Instant, number: u64) {
        self.timed.get_or_insert(Timed { number, sent_at: now, settled_len: 0 });
    }

    /// Records an acknowledgement of all messages with numbers below `settled`, which covers `len`
    /// new bytes. Resizes the window if the timed message is among them.
    pub(super) fn handle_receipt(&mut self, now: Instant, settled: u64, len: u64) {
        let Some(timed) = &mut self.timed else { return };
        timed.settled_len += len;
        let Some(timed) = self.timed.take_if(|timed| timed.number < settled) else { return };

        let took = now.since(timed.sent_at);
        self.round_trip = self.round_trip.min(took);

        // The message may have waited in the receiver's queue, so scale the bytes settled meanwhile
        // down to the shortest round trip.
        let per_round_trip =
            u128::from(timed.settled_len) * self.round_trip.as_nanos() / took.as_nanos().max(1);
        let wanted = u64::try_from(2 * per_round_trip).unwrap_or(WINDOW_MAX);
        self.len = wanted.clamp(WINDOW_MIN, WINDOW_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// §5.6.1.
    #[test]
    fn the_window_is_twice_what_a_round_trip_settles_within_its_bounds() {
        let mut window = SendWindow::default();
        let mut now = Instant::ZERO;
        // The milliseconds that a message takes, the MiB settled meanwhile, and the next window.
        let rows = [(100, 0, 1), (100, 1, 2), (100, 2, 4), (100, 4, 4), (400, 4, 2), (900, 2, 1)];
        for (number, (took, settled, expected)) in (0..).zip(rows) {
            window.handle_sent(now, number);
            window.handle_receipt(now, number, settled << 19);
            now = now + Duration::from_millis(took);
            window.handle_receipt(now, number + 1, settled << 19);
            assert_eq!(window.len(), expected << 20, "row {number}");
        }
    }
}
