//! What a peer says: numbers that cannot be used until they were checked (docs/protocol.md §6.6.2).
//!
//! Each claim is a number of a message with a private field. Its `check` methods are the only way
//! to the number. They compare it with the receiver's own clock and bounds, never with what another
//! peer has said.

use std::time::Duration;

use chinwag::protocol::time::{WallTime, nanos};
use chinwag::{Epoch, Status, Timestamp, message};

use crate::model::limits::{CLOCK_APART_MAX, GENERATION_MAX, STAMP_AHEAD_MAX};

/// When a replica read what it sends: a message whose turn is before its sender's confirmation of a
/// purge is refused (docs/protocol.md §6.5.2).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ReadTurn {
    pub(crate) epoch: u64,
    pub(crate) count: u64,
}

/// What is wrong with a message; it has had no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Invalid(pub(crate) &'static str);

impl From<Invalid> for Status {
    fn from(Invalid(what): Invalid) -> Self {
        Self::new(chinwag::Code::AppError, format!("not allowed: {what}"))
    }
}

/// What the receiver's clock allows.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    /// The latest stamp of a document that is taken.
    stamp: Timestamp,
    /// The latest horizon or floor that is taken.
    horizon: Timestamp,
}

impl Bounds {
    /// The bounds of a receiver whose wall clock reads `wall`.
    pub(crate) fn at(wall: WallTime) -> Self {
        Self { stamp: later(wall, STAMP_AHEAD_MAX), horizon: later(wall, CLOCK_APART_MAX) }
    }
}

/// The timestamp of the moment `time` after `wall`, at most the last one.
pub(crate) fn later(wall: WallTime, time: Duration) -> Timestamp {
    Timestamp::at(WallTime::from_nanos(wall.as_nanos().saturating_add(nanos(time))))
}

/// A stamp, a horizon, or a floor.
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
    /// The stamp of a document: not 0, and at most [`STAMP_AHEAD_MAX`] ahead of the receiver's
    /// wall clock.
    pub(crate) fn check(&self, bounds: &Bounds) -> Result<Timestamp, Invalid> {
        let stamp = Timestamp::from_raw(self.0.to_native());
        let is_allowed = stamp > Timestamp::default() && stamp <= bounds.stamp;
        if is_allowed { Ok(stamp) } else { Err(Invalid("a stamp")) }
    }

    /// As [`ArchivedStampClaim::check`], where 0 stands for no document.
    pub(crate) fn check_optional(&self, bounds: &Bounds) -> Result<Option<Timestamp>, Invalid> {
        if self.0.to_native() == 0 { Ok(None) } else { self.check(bounds).map(Some) }
    }

    /// A horizon or floor: at most [`CLOCK_APART_MAX`] ahead of the receiver's wall clock.
    pub(crate) fn check_horizon(
        &self,
        bounds: &Bounds,
        field: &'static str,
    ) -> Result<Timestamp, Invalid> {
        let stamp = Timestamp::from_raw(self.0.to_native());
        if stamp <= bounds.horizon { Ok(stamp) } else { Err(Invalid(field)) }
    }
}

/// The generation of an absence, the number of a roster, or a ballot.
#[message]
#[derive(Clone, Copy, Debug)]
pub(crate) struct GenerationClaim(u64);

impl From<u64> for GenerationClaim {
    fn from(generation: u64) -> Self {
        Self(generation)
    }
}

impl ArchivedGenerationClaim {
    /// A generation: at most [`GENERATION_MAX`].
    pub(crate) fn check(&self, field: &'static str) -> Result<u64, Invalid> {
        let generation = self.0.to_native();
        if generation <= GENERATION_MAX { Ok(generation) } else { Err(Invalid(field)) }
    }
}

/// A turn.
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
    /// The turn of the sender itself, which must not be of an earlier run than the one that its
    /// connection was opened by. It may be of a later one: a node whose clock is behind moves past
    /// the epoch of its earlier run once it hears of that, and its connections stay.
    pub(crate) fn check_own(&self, epoch: Epoch) -> Result<ReadTurn, Invalid> {
        let turn = self.of_answer();
        if turn.epoch >= epoch.get() { Ok(turn) } else { Err(Invalid("the epoch of the turn")) }
    }

    /// The turn of whoever was asked: a statement about itself, compared with its own others.
    pub(crate) fn of_answer(&self) -> ReadTurn {
        ReadTurn { epoch: self.epoch.to_native(), count: self.count.to_native() }
    }

    /// The turn of a third node. It binds that node only until it has asked for a ticket
    /// (docs/protocol.md §6.5.2), so no number is too large.
    pub(crate) fn of_third(&self) -> ReadTurn {
        self.of_answer()
    }
}

/// The reading of a wall clock, in microseconds. Only a majority of them counts
/// (docs/protocol.md §6.2.5).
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
