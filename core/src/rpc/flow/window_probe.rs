//! [`WindowProbe`]: finds out whether a stream's window limits its speed (`docs/protocol.md`
//! §5.12.6).
//!
//! The probe follows one grant at a time, to the first chunk in the second half of the window that
//! could not have been sent without it. The window is the limit if both ends have waited for that
//! grant:
//!
//! - The sender has, if the chunk begins to arrive about one round trip after the grant was due. A
//!   full link, a slow sender, or a reader that blocks the connection's thread brings it later.
//! - The reader has, if it takes the chunk within a round trip after that is complete. A slow
//!   reader is still busy with earlier chunks.
//!
//! Neither time depends on how many chunks fit into the window, nor on how long one takes to
//! arrive. A measured rate would: three chunks of 64 KiB fill a window of 256 KiB.

use core::time::Duration;

use crate::time::Instant;

/// The progress of the grant that is being followed. Totals are bytes of credit since the stream
/// began.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum WindowProbe {
    #[default]
    Idle,
    /// The grant became due. The first chunk that ends beyond `after_total` is followed.
    Granted { at: Instant, after_total: u64 },
    /// The first such chunk began to arrive `sender_delay` after the grant. It ends at `end`.
    Arriving { sender_delay: Duration, end: u64 },
    /// That chunk has been complete since `at`.
    Arrived { sender_delay: Duration, end: u64, at: Instant },
}

/// The times by which the two ends of a stream have responded to one grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Delays {
    /// The time from the grant until the first chunk that needed it began to arrive.
    sender: Duration,
    /// The time for which that chunk was complete and not taken.
    reader: Duration,
}

impl WindowProbe {
    /// Follows a grant to the first chunk beyond `after_total`, unless one is being followed. That
    /// chunk must need the grant, and no later one.
    pub(super) fn handle_grant(&mut self, now: Instant, after_total: u64) {
        if matches!(self, Self::Idle) {
            *self = Self::Granted { at: now, after_total };
        }
    }

    /// Records that a chunk begins to arrive, whose credit ends at the total `end`.
    pub(super) fn handle_chunk_begun(&mut self, now: Instant, end: u64) {
        if let Self::Granted { at, after_total } = *self
            && end > after_total
        {
            *self = Self::Arriving { sender_delay: now.since(at), end };
        }
    }

    /// Records that the latest chunk is complete.
    pub(super) fn handle_chunk_complete(&mut self, now: Instant) {
        if let Self::Arriving { sender_delay, end } = *self {
            *self = Self::Arrived { sender_delay, end, at: now };
        }
    }

    /// Records that the reader has taken chunks up to the total `taken`. Returns the delays if the
    /// followed chunk is among them.
    pub(super) fn handle_taken(&mut self, now: Instant, taken: u64) -> Option<Delays> {
        let Self::Arrived { sender_delay, end, at } = *self else { return None };
        if taken < end {
            return None;
        }

        *self = Self::Idle;
        Some(Delays { sender: sender_delay, reader: now.since(at) })
    }
}

impl Delays {
    /// Returns whether both ends have waited for the grant. A `round_trip` below `trip_min` counts
    /// as that for the sender, and as a quarter of that for the reader.
    pub(crate) fn show_limit(self, round_trip: Duration, trip_min: Duration) -> bool {
        // The sender needs one round trip, and gets as much again for queues on the way.
        let has_sender_waited = self.sender <= 2 * round_trip.max(trip_min);
        // The reader may be saving the previous chunks in one batch.
        let has_reader_waited = self.reader <= round_trip.max(trip_min / 4);
        has_sender_waited && has_reader_waited
    }
}
