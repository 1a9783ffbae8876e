//! [`WriteSize`]: the bytes of chunks and large bodies that one write may hold (`docs/protocol.md`
//! §5.10.5).
//!
//! No message overtakes a write that has begun. On a link of 200 kB/s, a write of 256 KiB would
//! delay a heartbeat by 1.3 s. On a fast link, short writes would cost more system calls. So writes
//! begin short, and grow only while the socket takes them quickly.

use core::time::Duration;

use crate::time::Instant;

/// The bytes that a write may take on any link. They last a third of a second at 200 kB/s.
const LEN_MIN: usize = 64 * 1024;
/// The time for which sent bytes count as a sign of a fast link.
const PERIOD: Duration = Duration::from_millis(100);
/// A longer write holds at most a quarter of the period's bytes. More would be too much, because an
/// empty socket takes its first 128 KiB at once on any link.
const DIVISOR: u64 = 4;

/// The start of the current period.
#[derive(Debug)]
pub(crate) struct WriteSize {
    began_at: Instant,
    /// The offset in the outgoing byte stream at that time.
    position: u64,
}

impl WriteSize {
    pub(crate) const fn new() -> Self {
        Self { began_at: Instant::ZERO, position: 0 }
    }

    /// Returns the bytes that the next write may take from the flows. `position` is the current
    /// offset in the outgoing byte stream.
    pub(crate) fn next(&mut self, now: Instant, position: u64) -> usize {
        if now.since(self.began_at) >= PERIOD {
            *self = Self { began_at: now, position };
        }

        let share = position.saturating_sub(self.position) / DIVISOR;
        usize::try_from(share).unwrap_or(usize::MAX).max(LEN_MIN)
    }
}
