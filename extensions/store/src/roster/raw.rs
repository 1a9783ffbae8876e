//! Wrappers for numbers from a peer, which cannot be used before validation (PROTOCOL.md §6.6.2).
//!
//! B's clock is a year ahead, and so is its *GC watermark*, the stamp up to which it may have
//! purged tombstones. If A adopted that watermark, A would have to stamp its writes above it, and C
//! would refuse them all.
//!
//! The invariant is that no such number is used unchecked. A *raw* value comes from a message or
//! the storage, and is not validated yet. Its type keeps the number in a private field, which only
//! its methods give out. They compare the number with the receiver's own clock and limits, never
//! with another peer's values.
//!
//! A *purge record* is a GC watermark, or a *horizon*: the stamp up to which one replica's
//! documents may be deleted keys.
//!
//! The [glossary](crate::glossary) defines the other terms.

use std::time::Duration;

use chinwag::protocol::time::{WallTime, nanos};
use chinwag::{Status, Timestamp, message};

use crate::model::limits::{CLOCK_APART_MAX, GENERATION_MAX, STAMP_AHEAD_MAX};

/// The sequence number that a replica takes before it reads the documents of a message. The message
/// is refused if this number precedes the sender's confirmation of a purge (PROTOCOL.md §6.5.2).
#[message]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Seqno {
    pub(crate) epoch: u64,
    pub(crate) count: u64,
}

/// The error for an invalid message from a peer, naming the invalid field. The message had no
/// effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Invalid(pub(crate) &'static str);

impl From<Invalid> for Status {
    fn from(Invalid(what): Invalid) -> Self {
        Self::new(chinwag::Code::AppError, format!("not allowed: {what}"))
    }
}

/// The latest timestamps that are accepted from a peer, derived from the local wall clock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    /// The latest accepted timestamp of a document.
    stamp: Timestamp,
    /// The latest accepted timestamp in a peer's purge records.
    purge_record: Timestamp,
}

impl Bounds {
    /// Returns the bounds for a receiver whose wall clock reads `wall`.
    pub(crate) fn at(wall: WallTime) -> Self {
        Self { stamp: later(wall, STAMP_AHEAD_MAX), purge_record: later(wall, CLOCK_APART_MAX) }
    }
}

/// Returns the timestamp for `wall + time`, saturating at the greatest timestamp.
pub(crate) fn later(wall: WallTime, time: Duration) -> Timestamp {
    Timestamp::at(WallTime::from_nanos(wall.as_nanos().saturating_add(nanos(time))))
}

/// Returns the timestamp for `wall - time`, saturating at 0.
pub(crate) fn earlier(wall: WallTime, time: Duration) -> Timestamp {
    Timestamp::at(WallTime::from_nanos(wall.as_nanos().saturating_sub(nanos(time))))
}

/// A timestamp in a message, not yet validated: that of a document, or of a purge record.
#[message]
#[derive(Clone, Copy, Debug)]
pub(crate) struct RawStamp(u64);

impl From<Timestamp> for RawStamp {
    fn from(stamp: Timestamp) -> Self {
        Self(stamp.get())
    }
}

#[cfg(any(test, feature = "fuzzing"))]
impl From<u64> for RawStamp {
    fn from(raw: u64) -> Self {
        Self(raw)
    }
}

impl ArchivedRawStamp {
    /// Validates a document's timestamp: it must not be 0, or more than [`STAMP_AHEAD_MAX`] ahead
    /// of the receiver's wall clock.
    pub(crate) fn check(&self, bounds: &Bounds) -> Result<Timestamp, Invalid> {
        let stamp = Timestamp::from_raw(self.0.to_native());
        let is_allowed = stamp > Timestamp::default() && stamp <= bounds.stamp;
        if is_allowed { Ok(stamp) } else { Err(Invalid("a stamp")) }
    }

    /// Validates like [`ArchivedRawStamp::check`], but returns `None` for 0, which means no
    /// document.
    pub(crate) fn check_optional(&self, bounds: &Bounds) -> Result<Option<Timestamp>, Invalid> {
        if self.0.to_native() == 0 { Ok(None) } else { self.check(bounds).map(Some) }
    }

    /// Validates the timestamp of a purge record: it must be at most [`CLOCK_APART_MAX`] ahead of
    /// the receiver's wall clock. The error names `field`.
    pub(crate) fn check_purge_record(
        &self,
        bounds: &Bounds,
        field: &'static str,
    ) -> Result<Timestamp, Invalid> {
        let stamp = Timestamp::from_raw(self.0.to_native());
        if stamp <= bounds.purge_record { Ok(stamp) } else { Err(Invalid(field)) }
    }
}

/// A counter in a message, not yet validated: a count of missed purges, a roster number, a Paxos
/// ballot, or the number of a session.
#[message]
#[derive(Clone, Copy, Debug)]
pub(crate) struct RawCounter(u64);

impl From<u64> for RawCounter {
    fn from(generation: u64) -> Self {
        Self(generation)
    }
}

impl ArchivedRawCounter {
    /// Returns the counter, or an error that names `field` if it exceeds [`GENERATION_MAX`].
    pub(crate) fn check(&self, field: &'static str) -> Result<u64, Invalid> {
        let generation = self.0.to_native();
        if generation <= GENERATION_MAX { Ok(generation) } else { Err(Invalid(field)) }
    }
}

impl ArchivedSeqno {
    /// Decodes the sequence number. Any value is allowed. A number that is too low only makes its
    /// own message stale. If a number that is too high makes later messages stale, their sender
    /// overrides it by retrying with a purge token (PROTOCOL.md §6.5.2).
    ///
    /// The epoch can be above or below that of the connection, because a node whose clock is behind
    /// raises its epoch when it hears of its previous run.
    pub(crate) fn check(&self) -> Seqno {
        Seqno { epoch: self.epoch.to_native(), count: self.count.to_native() }
    }
}

/// A peer's wall clock time, in microseconds. The local clock is judged wrong only if most peers'
/// clocks contradict it (PROTOCOL.md §6.2.5).
#[message]
#[derive(Clone, Copy, Debug)]
pub(crate) struct RawClock(u64);

impl From<WallTime> for RawClock {
    fn from(wall: WallTime) -> Self {
        Self(wall.as_micros())
    }
}

impl ArchivedRawClock {
    /// Returns the reading. Any time is allowed.
    pub(crate) fn reading(&self) -> WallTime {
        WallTime::from_nanos(self.0.to_native().saturating_mul(1_000))
    }
}
