//! The clock of a node, shared by all its tasks on one atomic word.

use core::num::NonZeroU32;
use core::sync::atomic::{AtomicU64, Ordering::Relaxed};
use core::time::Duration;

use super::{Limits, Timestamp, Timestamps, TooFarAhead, ahead};
use crate::time::WallTime;

/// A hybrid logical clock that any number of threads use at once, without a lock.
///
/// With one thread it follows the [module's rules](super). With many, every call gets a unique
/// stamp, greater than the stamps of all calls that returned before it began.
///
/// Why this holds: each call's stamp is the value that its own read-modify-write left in `last`,
/// and that operation raised `last`. `Relaxed` is enough: all operations are on one word, whose
/// modification order is total, and a call that happens after another cannot see an older value. A
/// lock or a 128-bit word (time and node together) would buy nothing, since the node never changes,
/// and cost three times as much.
#[derive(Debug)]
pub struct SharedHlc {
    /// The raw value of the greatest timestamp issued, or accepted from a peer. Concurrent
    /// additions can push it past [`Timestamp::MAX`], so every read caps it.
    last: AtomicU64,
    limits: Limits,
    refused_count: AtomicU64,
    /// The raw value of the last upper bound of the timestamps that [`SharedHlc::persist_bound`]
    /// returned, to be saved for a restart.
    bound: AtomicU64,
}

impl SharedHlc {
    /// Creates a clock that has issued no timestamp yet.
    ///
    /// `drift_max` is how far a peer's timestamp may be ahead of the local wall clock, in whole
    /// microseconds ([`DRIFT_MAX_DEFAULT`](super::DRIFT_MAX_DEFAULT)).
    pub fn new(drift_max: Duration) -> Self {
        Self::resume(Timestamp::default(), drift_max)
    }

    /// Creates a clock that issues only timestamps after `bound`, which was persisted before a
    /// restart ([`SharedHlc::persist_bound`]).
    ///
    /// The bound is not checked. A damaged one leaves the clock ahead, which [`SharedHlc::ahead`]
    /// shows.
    pub fn resume(bound: Timestamp, drift_max: Duration) -> Self {
        let bound = bound.min(Timestamp::MAX).get();
        Self {
            last: AtomicU64::new(bound),
            limits: Limits::new(drift_max),
            refused_count: AtomicU64::new(0),
            bound: AtomicU64::new(bound),
        }
    }

    /// Returns a new timestamp for a local event or an outgoing message:
    /// `max(last + 1, wall << 12)` (docs/protocol.md §3.3). Never waits and never fails.
    #[inline]
    pub fn tick(&self, wall: WallTime) -> Timestamp {
        self.advance(wall, 1)
    }

    /// Returns `count` consecutive timestamps, as that many uninterrupted calls of
    /// [`SharedHlc::tick`] would, at the cost of one call.
    #[inline]
    pub fn reserve(&self, wall: WallTime, count: NonZeroU32) -> Timestamps {
        Timestamps::new(self.advance(wall, count.get()), count.get())
    }

    /// Advances the clock to a peer's timestamp, so that every later [`SharedHlc::tick`] returns a
    /// greater one (docs/protocol.md §3.4).
    ///
    /// # Errors
    /// [`TooFarAhead`] if `remote` is more than `drift_max` ahead of `wall`. The refusal is
    /// counted; nothing else has changed. Timestamps issued next may be before `remote`.
    #[inline]
    pub fn observe(&self, wall: WallTime, remote: Timestamp) -> Result<(), TooFarAhead> {
        if let Err(refusal) = self.limits.check(wall, remote) {
            self.refused_count.fetch_add(1, Relaxed);
            return Err(refusal);
        }
        // Most stamps are older than the clock. Reading first avoids a write, which would take the
        // cache line from the other cores.
        if self.last.load(Relaxed) < remote.get() {
            self.last.fetch_max(remote.get(), Relaxed);
        }
        Ok(())
    }

    /// Returns whether `remote` is at most half of `drift_max` ahead of `wall`.
    pub(crate) fn is_within_half_drift(&self, wall: WallTime, remote: Timestamp) -> bool {
        ahead(remote, wall) <= Duration::from_micros(self.limits.drift_max_micros / 2)
    }

    /// Returns the greatest timestamp issued or observed, or 0 on a new clock.
    pub fn last(&self) -> Timestamp {
        Timestamp::from_raw(self.last.load(Relaxed)).min(Timestamp::MAX)
    }

    /// Returns how far the clock is ahead of `wall`, or zero if it is not ahead. More than
    /// `drift_max` means that the wall clock has stepped back, and peers refuse this node's stamps.
    pub fn ahead(&self, wall: WallTime) -> Duration {
        ahead(self.last(), wall)
    }

    /// Returns the number of timestamps that [`SharedHlc::observe`] has refused.
    pub fn refused_count(&self) -> u64 {
        self.refused_count.load(Relaxed)
    }

    /// Returns a new upper bound of the timestamps to write to disk, if one is due.
    ///
    /// A bound is due on the first call, and whenever this clock or the wall clock comes within
    /// half a window of the last bound. The window is half of `drift_max`, and at least 1 ms.
    ///
    /// Pass the stored bound to [`SharedHlc::resume`] at the next start. Then no timestamp is
    /// issued twice, even if the wall clock has stepped back. For that, call this method and store
    /// its result more often than every half window. The clock never waits for the disk, so a
    /// stalled disk weakens the guarantee but does not stall the node. If several threads call at
    /// once, only one gets the bound.
    pub fn persist_bound(&self, wall: WallTime) -> Option<Timestamp> {
        let bound = self.bound.load(Relaxed);
        let next = self.limits.next_bound(wall, self.last(), Timestamp::from_raw(bound))?;
        self.bound.compare_exchange(bound, next.get(), Relaxed, Relaxed).is_ok().then_some(next)
    }

    /// Issues `count` consecutive timestamps and returns the first. `count` must be at least 1.
    #[inline]
    fn advance(&self, wall: WallTime, count: u32) -> Timestamp {
        let count = u64::from(count);
        let now = Timestamp::at(wall).get();
        let mut last = self.last.load(Relaxed);

        // If the wall clock is ahead of every earlier timestamp, the new ones start from it.
        if last < now {
            // `now` is at most `Timestamp::MAX`, so the sum cannot overflow.
            match self.last.compare_exchange(last, now + (count - 1), Relaxed, Relaxed) {
                Ok(_) => return Timestamp::from_raw(now),
                // The thread that won has most likely advanced the clock to `now` or beyond.
                Err(_) => last = self.last.fetch_max(now, Relaxed).max(now),
            }
        }

        if last >= Timestamp::MAX.get() {
            return Timestamp::MAX; // docs/protocol.md §3.6: stays at the end, never wraps.
        }

        // The clock has reached the wall clock, so the new timestamps follow the last one.
        // Each thread that passed the check adds at most 2^32 once: this cannot wrap (see
        // `Timestamp::MAX`).
        let first = self.last.fetch_add(count, Relaxed) + 1;
        Timestamp::from_raw(first).min(Timestamp::MAX)
    }
}
