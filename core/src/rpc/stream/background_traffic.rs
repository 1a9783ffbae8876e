//! [`BackgroundTraffic`]: whether background calls may be filling the buffers of a connection's
//! path (`docs/protocol.md` §5.16.6).
//!
//! It counts bytes, not calls. A background message fills the buffers before its call is open and
//! after it has ended, and an open call may carry nothing.

use core::time::Duration;

use crate::time::Instant;

/// The fewest bytes within [`PERIOD`] that can fill a buffer. It is one chunk of the default size.
const LEN_MIN: u64 = 64 * 1024;

/// The time in which bytes add up, and for which they are then assumed to be in the buffers.
const PERIOD: Duration = Duration::from_secs(1);

/// The recent bytes of background calls, in both directions together.
#[derive(Debug, Default)]
pub(super) struct BackgroundTraffic {
    /// The bytes that were counted in the period that ends at `counted_until`.
    len: u64,
    counted_until: Instant,
    heavy_until: Instant,
}

impl BackgroundTraffic {
    /// Counts `len` bytes that were sent or received.
    pub(super) fn handle_bytes(&mut self, now: Instant, len: u64) {
        if now >= self.counted_until {
            self.len = 0;
            self.counted_until = now + PERIOD;
        }

        self.len = self.len.saturating_add(len);
        if self.len >= LEN_MIN {
            self.len = 0;
            self.counted_until = now + PERIOD;
            self.heavy_until = now + PERIOD;
        }
    }

    /// Returns whether enough bytes have passed lately to delay a grant.
    pub(super) fn is_heavy(&self, now: Instant) -> bool {
        now < self.heavy_until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Instant {
        Instant::ZERO + Duration::from_millis(ms)
    }

    /// §5.16.6.
    #[test]
    fn traffic_is_heavy_for_a_second_after_each_64_kib_within_a_second() {
        const HALF: u64 = LEN_MIN / 2;

        for (case, messages, asked_at, expected) in [
            ("no bytes", &[][..], 0, false),
            ("too few", &[(0, LEN_MIN - 1)], 0, false),
            ("enough", &[(0, LEN_MIN)], 999, true),
            ("a second later", &[(0, LEN_MIN)], 1_000, false),
            ("in two parts", &[(0, HALF), (999, HALF)], 1_998, true),
            ("too far apart", &[(0, HALF), (1_000, HALF)], 1_000, false),
            ("one byte more", &[(0, LEN_MIN), (900, 1)], 1_000, false),
            ("as many again", &[(0, LEN_MIN), (500, HALF), (900, HALF)], 1_899, true),
        ] {
            let mut traffic = BackgroundTraffic::default();
            for &(ms, len) in messages {
                traffic.handle_bytes(at(ms), len);
            }
            assert_eq!(traffic.is_heavy(at(asked_at)), expected, "{case}");
        }
    }
}
