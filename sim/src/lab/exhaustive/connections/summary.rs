//! [`Summary`]: a state of two ends, as far as a search has to know it.

use std::time::Duration;

use chinwag_core::time::Instant;

use super::super::digest::Digest;

/// Bytes on their way from one end beyond which it writes nothing more: a socket's buffer.
const PIPE_LEN: usize = 32 * 1024;
/// Time after which nothing moves any more.
const HORIZON: Duration = Duration::from_secs(3_600);

/// What can happen next, at one end or at both.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Act {
    /// The end writes once.
    Write(usize),
    /// The given side reads once.
    Read(usize),
    /// The application of the given side takes one event.
    Hear(usize),
    /// The next one-way message begins. Without one, the handler that has run for longest answers.
    Answer(usize),
    /// The oldest answer that waits for its caller is taken. Without one, the oldest one-way
    /// message is dropped whose handler has begun.
    Take(usize),
    /// The oldest call is given up.
    Drop(usize),
    /// Time passes until the next timer.
    Pass,
}

/// Every act.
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

/// One machine with its application.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct EndSummary {
    /// The hash of all that can matter later.
    pub(super) digest: u128,
    pub(super) timer: Option<Instant>,
    pub(super) can_write: bool,
    pub(super) can_hear: bool,
    pub(super) can_answer: bool,
    pub(super) can_take: bool,
    pub(super) can_drop: bool,
    /// Every call has ended, and the connection is still there.
    pub(super) has_ended: bool,
}

/// The bytes on their way to one end.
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

    /// Moves the time on to the next timer. What the ends do then is not part of this.
    pub(super) fn pass_time(&mut self) {
        self.hurries_left -= u32::from(!self.is_at_rest());
        self.now = self.next_timer().unwrap_or(self.now);
    }

    fn next_timer(&self) -> Option<Instant> {
        next_timer(self.ends.map(|end| end.timer), self.now)
    }

    /// Whether only time can pass, or a call be given up.
    fn is_at_rest(&self) -> bool {
        !ACTS.iter().any(|&act| !matches!(act, Act::Pass | Act::Drop(_)) && self.can(act))
    }

    /// Whether nothing can happen any more, except that a call is given up.
    pub(super) fn is_over(&self) -> bool {
        self.is_at_rest() && !self.can(Act::Pass)
    }

    /// Whether every call has ended, and nothing is on its way.
    pub(super) fn is_done(&self) -> bool {
        self.ends.iter().all(|end| end.has_ended) && self.is_at_rest()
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

/// Returns the earliest of `timers` after `now`. One that is due has done nothing and is ignored.
pub(super) fn next_timer(timers: [Option<Instant>; 2], now: Instant) -> Option<Instant> {
    timers.into_iter().flatten().filter(|&at| at > now && at < Instant::ZERO + HORIZON).min()
}
