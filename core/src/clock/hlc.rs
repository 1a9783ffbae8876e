//! The single-owner version of [`SharedHlc`](super::SharedHlc), without atomics.

use core::num::NonZeroU32;
use core::time::Duration;

use super::{Limits, Timestamp, Timestamps, TooFarAhead, ahead};
use crate::time::WallTime;

/// A hybrid logical clock for one owner. No method panics or waits, and [`Hlc::tick`] cannot fail.
#[derive(Clone, Debug)]
pub struct Hlc {
    last: Timestamp,
    limits: Limits,
    refused_count: u64,
    bound: Timestamp,
}

impl Hlc {
    /// Creates a clock that has issued no timestamp yet.
    ///
    /// `drift_max` is how far a peer's timestamp may be ahead of the local wall clock, in whole
    /// microseconds ([`DRIFT_MAX_DEFAULT`](super::DRIFT_MAX_DEFAULT)). If all wall clocks are this
    /// close to each other, no timestamp is refused (`docs/protocol.md` §3.7).
    pub fn new(drift_max: Duration) -> Self {
        Self::resume(Timestamp::default(), drift_max)
    }

    /// Creates a clock that issues only timestamps after `bound`, which was persisted before a
    /// restart ([`Hlc::persist_bound`]).
    ///
    /// The bound is not checked. A damaged one leaves the clock ahead, which [`Hlc::ahead`] shows.
    /// The clock does not wait for the wall clock to catch up (`docs/protocol.md` §3.8).
    pub fn resume(bound: Timestamp, drift_max: Duration) -> Self {
        let bound = bound.min(Timestamp::MAX);
        Self { last: bound, limits: Limits::new(drift_max), refused_count: 0, bound }
    }

    /// Returns a new timestamp for a local event or an outgoing message:
    /// `max(last + 1, wall << 12)` (docs/protocol.md §3.3).
    pub fn tick(&mut self, wall: WallTime) -> Timestamp {
        self.last = self.last.saturating_add(1).max(Timestamp::at(wall));
        self.last
    }

    /// Returns `count` consecutive timestamps, as that many calls of [`Hlc::tick`] would.
    pub fn reserve(&mut self, wall: WallTime, count: NonZeroU32) -> Timestamps {
        let first = self.tick(wall);
        self.last = first.saturating_add(u64::from(count.get() - 1));
        Timestamps::new(first, count.get())
    }

    /// Advances the clock to a peer's timestamp, so that every later [`Hlc::tick`] returns a
    /// greater one (docs/protocol.md §3.4).
    ///
    /// # Errors
    /// [`TooFarAhead`] if `remote` is more than `drift_max` ahead of `wall`. The refusal is
    /// counted; nothing else has changed.
    pub fn observe(&mut self, wall: WallTime, remote: Timestamp) -> Result<(), TooFarAhead> {
        self.limits.check(wall, remote).inspect_err(|_| self.refused_count += 1)?;
        self.last = self.last.max(remote);
        Ok(())
    }

    /// Returns the greatest timestamp issued or observed, or 0 on a new clock.
    pub fn last(&self) -> Timestamp {
        self.last
    }

    /// Returns how far the clock is ahead of `wall`, or zero if it is not ahead.
    pub fn ahead(&self, wall: WallTime) -> Duration {
        ahead(self.last, wall)
    }

    /// Returns the number of timestamps that [`Hlc::observe`] has refused.
    pub fn refused_count(&self) -> u64 {
        self.refused_count
    }

    /// Returns a new upper bound of the timestamps to write to disk, if one is due. See
    /// [`SharedHlc::persist_bound`](super::SharedHlc::persist_bound).
    pub fn persist_bound(&mut self, wall: WallTime) -> Option<Timestamp> {
        let next = self.limits.next_bound(wall, self.last, self.bound)?;
        self.bound = next;
        Some(next)
    }
}
