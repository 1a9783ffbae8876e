//! [`Inflow`] and [`Outflow`]: one window as its receiver and as its sender keep it
//! (`docs/protocol.md` §5.12).
//!
//! Both count bytes since the connection, or the stream, began. The receiver grants what was
//! released plus the window. A chunk begins when its whole charge fits. An answer to a caller that
//! keeps a window for them begins while anything is left, so that a larger one goes too, alone.

use core::time::Duration;

use crate::time::Instant;

/// A window whose messages come in.
#[derive(Debug)]
pub(crate) struct Inflow {
    window: u64,
    /// The charge of the largest chunk.
    largest: u64,
    received: u64,
    released: u64,
    granted: u64,
    /// When, and at what `released`, the window was last weighed.
    weighed_at: Instant,
    weighed: u64,
}

/// The peer began a message without credit (§5.12.6).
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Overdrawn;

impl Inflow {
    pub(crate) fn new(window: u32, largest: u32, now: Instant) -> Self {
        let (window, largest) = (u64::from(window), u64::from(largest));
        Self {
            window,
            largest,
            received: 0,
            released: 0,
            granted: window,
            weighed_at: now,
            weighed: 0,
        }
    }

    /// A message begins, all of whose charge must fit.
    pub(crate) fn begin_within(&mut self, charge: u32) -> Result<(), Overdrawn> {
        if self.received + u64::from(charge) > self.granted {
            return Err(Overdrawn);
        }
        self.received += u64::from(charge);
        Ok(())
    }

    /// What a message was charged is free again. Returns whether the window would be twice as large
    /// if it may be: a whole window was released within two round trips (§5.12.6).
    pub(crate) fn release(
        &mut self,
        now: Instant,
        charge: u32,
        round_trip: Option<Duration>,
    ) -> bool {
        self.released += u64::from(charge);
        debug_assert!(self.released <= self.received, "nothing is released twice");
        if self.released - self.weighed < self.window {
            return false;
        }
        let is_fast =
            round_trip.is_some_and(|round_trip| now.since(self.weighed_at) <= 2 * round_trip);
        (self.weighed_at, self.weighed) = (now, self.released);
        is_fast
    }

    /// Makes the window at least this large.
    pub(crate) fn widen(&mut self, window: u64) {
        self.window = self.window.max(window);
    }

    pub(crate) fn window(&self) -> u64 {
        self.window
    }

    /// Bytes of messages that have begun and are not released.
    pub(crate) fn held(&self) -> u64 {
        self.received - self.released
    }

    /// Whether a grant is worth a frame: it has risen by half the window, or the sender may be
    /// waiting with a chunk that does not fit the last one (§5.12.8).
    pub(crate) fn is_grant_due(&self) -> bool {
        let may_wait = self.granted < self.released + self.largest;
        may_wait || self.released + self.window >= self.granted + (self.window / 2).max(1)
    }

    /// The total to grant now.
    pub(crate) fn grant(&mut self) -> u64 {
        self.granted = self.released + self.window;
        self.granted
    }
}

/// A window whose messages go out.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Outflow {
    sent: u64,
    granted: u64,
}

/// The peer took back what it had granted (§5.12.8).
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct TakenBack;

impl TakenBack {
    pub(crate) const RULE: &'static str = "what is granted stays granted";
}

impl Outflow {
    pub(crate) fn new(window: u32) -> Self {
        Self { granted: u64::from(window), ..Self::default() }
    }

    /// Whether a message may begin, of whatever size.
    pub(crate) fn is_open(&self) -> bool {
        self.sent < self.granted
    }

    /// Whether all of a message's charge fits.
    pub(crate) fn has_room(&self, charge: u32) -> bool {
        self.sent + u64::from(charge) <= self.granted
    }

    /// A message begins.
    pub(crate) fn begin(&mut self, charge: u32) {
        debug_assert!(self.is_open(), "asked before");
        self.sent += u64::from(charge);
    }

    /// The peer grants this total.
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
