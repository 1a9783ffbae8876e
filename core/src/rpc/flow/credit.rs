//! [`Inflow`] and [`Outflow`]: the receiver's and the sender's state of a flow-control window
//! (`docs/protocol.md` §5.12).
//!
//! Both count bytes since the connection or the stream began. The receiver grants a total: the
//! released bytes plus the window. A chunk may be sent only if its whole charge (padded length plus
//! overhead) fits. A response may be sent while any credit is left, so that a response larger than
//! the window can still go, alone.

use super::window_probe::{Delays, WindowProbe};
use crate::time::Instant;

/// The number of consumed bytes at which a receiver grants new credit at the latest. Until the
/// grant, the sender cannot use that part of the window.
const UNGRANTED_MAX: u64 = 128 * 1024;

/// The receiver's state of a flow-control window. All counts are in bytes.
#[derive(Debug)]
pub(crate) struct Inflow {
    window: u64,
    /// The bytes of credit that the largest allowed chunk needs.
    largest: u64,
    received: u64,
    released: u64,
    granted: u64,
    probe: WindowProbe,
}

/// The error that the peer sent a message without enough credit (§5.12.6).
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Overdrawn;

impl Inflow {
    pub(crate) fn new(window: u32, largest: u32) -> Self {
        let window = u64::from(window);
        let largest = u64::from(largest);
        let probe = WindowProbe::Idle;
        Self { window, largest, received: 0, released: 0, granted: window, probe }
    }

    /// Counts `charge` bytes for a message that begins to arrive. Fails if they exceed the granted
    /// credit.
    pub(crate) fn begin_within(&mut self, now: Instant, charge: u32) -> Result<(), Overdrawn> {
        if self.received + u64::from(charge) > self.granted {
            return Err(Overdrawn);
        }

        self.received += u64::from(charge);
        self.probe.handle_chunk_begun(now, self.received);
        Ok(())
    }

    /// Records that the message that began last has arrived whole.
    pub(crate) fn complete(&mut self, now: Instant) {
        self.probe.handle_chunk_complete(now);
    }

    /// Frees the `charge` bytes of a consumed message. About once in a round trip, returns the
    /// delays that tell whether the window should grow (§5.12.6).
    pub(crate) fn release(&mut self, now: Instant, charge: u32) -> Option<Delays> {
        self.released += u64::from(charge);
        debug_assert!(self.released <= self.received, "nothing is released twice");
        self.probe.handle_taken(now, self.released)
    }

    /// Grows the window to at least `window` bytes.
    pub(crate) fn widen(&mut self, window: u64) {
        self.window = self.window.max(window);
    }

    pub(crate) fn window(&self) -> u64 {
        self.window
    }

    /// Returns the bytes of messages that have begun to arrive, and that the application has not
    /// consumed yet.
    pub(crate) fn held(&self) -> u64 {
        self.received - self.released
    }

    /// Returns whether to grant the sender more credit: half a window or `UNGRANTED_MAX` more can
    /// be granted, or the last grant may be too small for its next chunk (§5.12.8).
    pub(crate) fn is_grant_due(&self) -> bool {
        let may_wait = self.granted < self.released + self.largest;
        let step = (self.window / 2).clamp(1, UNGRANTED_MAX);
        may_wait || self.released + self.window >= self.granted + step
    }

    /// Records that a grant is due `now`, although it may be written later.
    pub(crate) fn handle_grant_due(&mut self, now: Instant) {
        // After a growth, the grant's first chunk lies early in the window, and shows only that the
        // previous one was too small. A chunk at its very end may belong to the sender's next
        // burst. So follow one in its second half, which must hold a whole chunk.
        let second_half = (self.window / 2).max(self.largest);
        let middle = (self.released + self.window).saturating_sub(second_half);
        self.probe.handle_grant(now, self.granted.max(middle));
    }

    /// Raises the sender's cumulative credit to the consumed bytes plus the window, and returns it.
    pub(crate) fn grant(&mut self) -> u64 {
        self.granted = self.released + self.window;
        self.granted
    }
}

/// The sender's state of a flow-control window: the total bytes sent and granted.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Outflow {
    sent: u64,
    granted: u64,
}

/// The error that the peer lowered the cumulative bytes of credit that it had granted (§5.12.8).
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct TakenBack;

impl TakenBack {
    pub(crate) const RULE: &'static str = "what is granted stays granted";
}

impl Outflow {
    pub(crate) fn new(window: u32) -> Self {
        Self { granted: u64::from(window), ..Self::default() }
    }

    /// Returns whether any credit is left.
    pub(crate) fn is_open(&self) -> bool {
        self.sent < self.granted
    }

    /// Returns whether at least `charge` bytes of credit are left.
    pub(crate) fn has_room(&self, charge: u32) -> bool {
        self.sent + u64::from(charge) <= self.granted
    }

    /// Uses `charge` bytes of credit for a message that is about to be sent.
    pub(crate) fn begin(&mut self, charge: u32) {
        debug_assert!(self.is_open(), "asked before");
        self.sent += u64::from(charge);
    }

    /// Records `total` as the cumulative bytes of credit that the peer has granted. Fails if it is
    /// lower than before.
    pub(crate) fn raise(&mut self, total: u64) -> Result<(), TakenBack> {
        if total < self.granted {
            return Err(TakenBack);
        }
        self.granted = total;
        Ok(())
    }
}

#[cfg(test)]
mod tests;
