//! [`Gathering`]: decides whether a write that has waited for one turn waits for another.
//!
//! A *turn* is one yield to the runtime. On several threads, one turn does not collect a whole
//! batch, because other threads still run the callers or handlers that add to it. Each split then
//! splits the next batch too, until a write carries only a few calls.

use std::time::Duration;

use chinwag_core::time::Instant;

/// The most turns that a write takes after its first. More turns add little to a batch.
const FURTHER_TURNS_MAX: u32 = 4;

/// The wait after which a write takes no further turn. On a busy runtime, each turn is long.
const WAIT_MAX: Duration = Duration::from_millis(1);

/// The wait of one write for more messages. It ends with the first turn that adds none.
#[derive(Default)]
pub(super) struct Gathering {
    since: Instant,
    turns_left: u32,
    /// The bytes that were queued before the latest turn.
    queued_len: usize,
}

impl Gathering {
    /// Begins the wait of a write that has `queued_len` bytes before its first turn.
    pub(super) fn new(now: Instant, queued_len: usize) -> Self {
        Self { since: now, turns_left: FURTHER_TURNS_MAX, queued_len }
    }

    /// Records the end of a turn, and returns whether the write takes another.
    pub(super) fn handle_turn(&mut self, now: Instant, queued_len: usize) -> bool {
        let has_grown = queued_len > self.queued_len;
        if !has_grown || self.turns_left == 0 || self.since + WAIT_MAX <= now {
            return false;
        }

        self.turns_left -= 1;
        self.queued_len = queued_len;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_waits_only_while_it_grows_and_within_both_limits() {
        // Each row has the length of a turn, the queued bytes after each turn, and the turns taken.
        for (turn, lens, expected) in [
            (Duration::ZERO, [10, 20, 30, 40, 50, 60], 1),
            (Duration::ZERO, [20, 30, 30, 40, 50, 60], 3),
            (Duration::ZERO, [20, 30, 40, 50, 60, 70], 1 + FURTHER_TURNS_MAX),
            (WAIT_MAX / 2, [20, 30, 40, 50, 60, 70], 2),
        ] {
            let mut gathering = Gathering::new(Instant::ZERO, 10);
            let mut turns = (1..).zip(lens);
            let last =
                turns.find(|&(n, len)| !gathering.handle_turn(Instant::ZERO + turn * n, len));
            assert_eq!(last.map(|(n, _)| n), Some(expected), "{turn:?} {lens:?}");
        }
    }
}
