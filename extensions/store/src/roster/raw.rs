//! Wrappers for numbers from a peer, which cannot be used before validation (PROTOCOL.md
//! §6.6.2).
//!
//! Each claim type keeps its number in a private field, which only its methods release. They
//! compare the number with the receiver's own clock and limits, never with another peer's values.
//!
//! A *purge record* is a horizon or a floor. The claim type of a generation also serves for the
//! numbers of rosters, ballots and terms, which have the same limit.
//!
//! The [glossary](crate::glossary) defines the other terms.

use std::time::Duration;

use chinwag::protocol::time::{WallTime, nanos};
use chinwag::{Status, Timestamp, message};

use crate::model::limits::{CLOCK_APART_MAX, GENERATION_MAX, STAMP_AHEAD_MAX};

/// A turn: the sequence number that a replica takes before it reads the documents of a message. The
/// message is refused if its turn precedes the sender's confirmation of a purge (PROTOCOL.md
/// §6.5.2).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ReadTurn {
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
    horizon: Timestamp,
}

impl Bounds {
    /// Returns the bounds for a receiver whose wall clock reads `wall`.
    pub(crate) fn at(wall: WallTime) -> Self {
        Self { stamp: later(wall, STAMP_AHEAD_MAX), horizon: later(wall, CLOCK_APART_MAX) }
    }
}

/// Returns the timestamp for `wall + time`, saturating at the greatest timestamp.
pub(crate) fn later(wall: WallTime, time: Duration) -> Timestamp {
    Timestamp::at(WallTime::from_nanos(wall.as_nanos().saturating_add(nanos(time))))
}

/// A timestamp in a message, not yet validated: that of a document, or of a purge record.
#[message]
#[derive(Clone, Copy, Debug)]
pub(crate) struct StampClaim(u64);

impl From<Timestamp> for StampClaim {
    fn from(stamp: Timestamp) -> Self {
        Self(stamp.get())
    }
}

#[cfg(any(test, feature = "fuzzing"))]
impl From<u64> for StampClaim {
    fn from(raw: u64) -> Self {
        Self(raw)
    }
}

impl ArchivedStampClaim {
    /// Validates a document's timestamp: it must not be 0, or more than [`STAMP_AHEAD_MAX`] ahead
    /// of the receiver's wall clock.
    pub(crate) fn check(&self, bounds: &Bounds) -> Result<Timestamp, Invalid> {
        let stamp = Timestamp::from_raw(self.0.to_native());
        let is_allowed = stamp > Timestamp::default() && stamp <= bounds.stamp;
        if is_allowed { Ok(stamp) } else { Err(Invalid("a stamp")) }
    }

    /// Validates like [`ArchivedStampClaim::check`], but returns `None` for 0, which means no
    /// document.
    pub(crate) fn check_optional(&self, bounds: &Bounds) -> Result<Option<Timestamp>, Invalid> {
        if self.0.to_native() == 0 { Ok(None) } else { self.check(bounds).map(Some) }
    }

    /// Validates the timestamp of a purge record: it must be at most [`CLOCK_APART_MAX`] ahead of
    /// the receiver's wall clock. The error names `field`.
    pub(crate) fn check_horizon(
        &self,
        bounds: &Bounds,
        field: &'static str,
    ) -> Result<Timestamp, Invalid> {
        let stamp = Timestamp::from_raw(self.0.to_native());
        if stamp <= bounds.horizon { Ok(stamp) } else { Err(Invalid(field)) }
    }
}

/// A counter in a message, not yet validated: a count of missed purges, a roster number, a Paxos
/// ballot, or the number of a term.
#[message]
#[derive(Clone, Copy, Debug)]
pub(crate) struct GenerationClaim(u64);

impl From<u64> for GenerationClaim {
    fn from(generation: u64) -> Self {
        Self(generation)
    }
}

impl ArchivedGenerationClaim {
    /// Returns the counter, or an error that names `field` if it exceeds [`GENERATION_MAX`].
    pub(crate) fn check(&self, field: &'static str) -> Result<u64, Invalid> {
        let generation = self.0.to_native();
        if generation <= GENERATION_MAX { Ok(generation) } else { Err(Invalid(field)) }
    }
}

/// A turn (the sequence number that orders a message against purges) in wire form, not yet
/// validated.
#[message]
#[derive(Clone, Copy, Debug)]
pub(crate) struct TurnClaim {
    epoch: u64,
    count: u64,
}

impl From<ReadTurn> for TurnClaim {
    fn from(turn: ReadTurn) -> Self {
        Self { epoch: turn.epoch, count: turn.count }
    }
}

impl ArchivedTurnClaim {
    /// Returns the sender's own turn without validation. It is only compared with other turns of
    /// the same peer, and one that is too low can only make the message stale.
    ///
    /// Its epoch can differ from that of the connection either way, because a node whose clock is
    /// behind raises its epoch when it hears of its previous run.
    pub(crate) fn of_sender(&self) -> ReadTurn {
        ReadTurn { epoch: self.epoch.to_native(), count: self.count.to_native() }
    }

    /// Returns a turn that the sender reports for a third node, without validation. Too large a
    /// turn is harmless: the third node overrides it by retrying with a ticket (PROTOCOL.md
    /// §6.5.2).
    pub(crate) fn of_third(&self) -> ReadTurn {
        self.of_sender()
    }
}

/// A peer's wall clock time, in microseconds. The local clock is judged wrong only if most peers'
/// clocks contradict it (PROTOCOL.md §6.2.5).
#[message]
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClockClaim(u64);

impl From<WallTime> for ClockClaim {
    fn from(wall: WallTime) -> Self {
        Self(wall.as_micros())
    }
}

impl ArchivedClockClaim {
    /// Returns the reading. Any time is allowed.
    pub(crate) fn reading(&self) -> WallTime {
        WallTime::from_nanos(self.0.to_native().saturating_mul(1_000))
    }
}
