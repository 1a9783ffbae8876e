//! [`Summary`]: a state of both ends, reduced to the hashes and flags that the search needs.

use std::ops::RangeInclusive;
use std::time::Duration;

use chinwag_core::time::Instant;

use super::super::digest::Digest;

/// The size of the simulated socket buffer: an end does not write with this many bytes in flight.
const PIPE_LEN: usize = 32 * 1024;
/// The time limit of a search. Timers from this time on never fire.
const HORIZON: Duration = Duration::from_hours(1);

/// One step of the search. The number is the end that acts: 0 for the dialler, 1 for the acceptor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Act {
    /// The end writes its pending output.
    Write(usize),
    /// The end reads once from the bytes in flight.
    Read(usize),
    /// The end's application takes one event from its connection. If there is none, the task of
    /// its channel runs.
    Hear(usize),
    /// The handler of the next one-way message begins. If there is no such message, a sender that
    /// has waited for its channel continues, or else the oldest running call handler answers.
    Answer(usize),
    /// The application takes its oldest received answer. If there is none, the oldest running
    /// one-way handler drops its message.
    Take(usize),
    /// The application cancels its oldest call.
    Drop(usize),
    /// Time passes until the next timer.
    Pass,
}

impl Act {
    /// Returns the indexes of the ends whose state this step can change.
    pub(super) fn ends(self) -> RangeInclusive<usize> {
        match self {
            Self::Write(at)
            | Self::Read(at)
            | Self::Hear(at)
            | Self::Answer(at)
            | Self::Take(at)
            | Self::Drop(at) => at..=at,
            Self::Pass => 0..=1,
        }
    }
}

/// All possible acts, in the order in which the search tries them.
pub(super) const ACTS: [Act; 13] = [
    Act::Write(0),
    Act::Write(1),
    Act::Read(0),
    Act::Read(1),
    Act::Hear(0),
    Act::Hear(1),
    Act::Answer(0),
    Act::Answer(1),
    Act::Take(0),
    Act::Take(1),
    Act::Drop(0),
    Act::Drop(1),
    Act::Pass,
];

/// The summary of one end: the hash of its state machine and application, and its possible acts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct EndSummary {
    /// The hash of all state of this end that can affect later steps.
    pub(super) digest: u128,
    pub(super) timer: Option<Instant>,
    pub(super) can_write: bool,
    pub(super) can_hear: bool,
    pub(super) can_answer: bool,
    pub(super) can_take: bool,
    pub(super) can_drop: bool,
    /// The number of this end's messages that its channel counts as settled.
    pub(super) settled: u64,
    /// The number of the peer's one-way messages whose handlers have started.
    pub(super) started: u64,
    /// Whether this end has no call or one-way message left, has recorded no failure, and is still
    /// open. A call that ends with an error is a failure only in a scenario that allows none.
    pub(super) has_ended: bool,
}

/// The hash and the length of the bytes in flight to one end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PipeSummary {
    pub(super) digest: u64,
    pub(super) len: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Summary {
    pub(super) ends: [EndSummary; 2],
    pub(super) pipes: [PipeSummary; 2],
    pub(super) now: Instant,
    pub(super) hurries_left: u32,
}

impl Summary {
    pub(super) fn can(&self, act: Act) -> bool {
        if self.is_settled_early() {
            return false;
        }

        match act {
            Act::Write(at) => self.pipes[1 - at].len < PIPE_LEN && self.ends[at].can_write,
            Act::Read(at) => self.pipes[at].len > 0,
            Act::Hear(at) => self.ends[at].can_hear,
            Act::Answer(at) => self.ends[at].can_answer,
            Act::Take(at) => self.ends[at].can_take,
            Act::Drop(at) => self.ends[at].can_drop,
            Act::Pass => {
                self.next_timer().is_some() && (self.hurries_left > 0 || self.is_at_rest())
            }
        }
    }

    /// Returns whether a flush could end before the handlers of its messages have started. Such a
    /// state has no further step and is not final, so it is stuck.
    fn is_settled_early(&self) -> bool {
        self.ends[0].settled > self.ends[1].started || self.ends[1].settled > self.ends[0].started
    }

    /// Advances the time to the next timer, without firing it. Uses up one of `hurries_left` if
    /// other steps were possible.
    pub(super) fn pass_time(&mut self) {
        self.hurries_left -= u32::from(!self.is_at_rest());
        self.now = self.next_timer().unwrap_or(self.now);
    }

    fn next_timer(&self) -> Option<Instant> {
        next_timer(self.ends.map(|end| end.timer), self.now)
    }

    /// Returns whether no step is possible, other than passing time or cancelling a call.
    fn is_at_rest(&self) -> bool {
        let mut work = ACTS.iter().filter(|act| !matches!(act, Act::Pass | Act::Drop(_)));
        !work.any(|&act| self.can(act))
    }

    /// Returns whether no step is possible, other than cancelling a call.
    pub(super) fn is_over(&self) -> bool {
        self.is_at_rest() && !self.can(Act::Pass)
    }

    /// Returns whether this is a final state: every call has ended, and no work or bytes are
    /// pending.
    pub(super) fn is_done(&self) -> bool {
        self.ends.iter().all(|end| end.has_ended) && self.is_at_rest() && !self.is_settled_early()
    }

    /// Returns the hash by which this state is recognised.
    pub(super) fn digest(&self) -> u128 {
        let mut all = Digest::default();
        all.add(&format_args!("{:x} {}", self.now.as_nanos(), self.hurries_left));
        for (end, pipe) in self.ends.iter().zip(&self.pipes) {
            all.add(&format_args!("|{:x} {:x} {}", end.digest, pipe.digest, pipe.len));
        }
        all.value()
    }
}

/// Returns the earliest of `timers` after `now` and before `HORIZON`. A timer that is still due has
/// already fired without effect, and is ignored.
pub(super) fn next_timer(timers: [Option<Instant>; 2], now: Instant) -> Option<Instant> {
    timers.into_iter().flatten().filter(|&at| at > now && at < Instant::ZERO + HORIZON).min()
}
