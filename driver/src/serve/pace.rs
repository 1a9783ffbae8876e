//! [`Pace`]: whether a method's handler may run in the task of its connection.
//!
//! A handler that finishes in its first poll is cheapest inline, in the connection's task: it needs
//! no task, and its answer shares a write with others. But a slow handler there delays all calls of
//! the connection, and its keepalive. So at first each call of a method gets its own task, where
//! the first poll is timed. After [`SHORT_POLLS`] short polls in a row, the method runs inline,
//! where only whole batches are timed. A slow batch sends all its methods back to tasks.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use chinwag_core::rpc::config::COPY_LEN_MAX;

use crate::base::limits::{LONG_POLL, SHORT_POLLS};

/// Measurements of one method's handler. They decide whether it may run inline in its connection's
/// task, and whether it must wait while answers are backlogged.
#[derive(Debug)]
pub(crate) struct Pace {
    /// Whether the handler is declared slow (`IS_LONG`), so that it never runs inline.
    pub(super) is_long: bool,
    /// The number of consecutive calls whose first poll took less than `LONG_POLL`.
    short: AtomicU32,
    /// Whether the handler has ever given an answer larger than `COPY_LEN_MAX` bytes.
    answers_large: AtomicBool,
}

impl Pace {
    pub(crate) fn new(is_long: bool) -> Self {
        Self { is_long, short: AtomicU32::new(0), answers_large: AtomicBool::new(false) }
    }

    /// Returns whether the handler has ever given a large answer. If so, it does not start while
    /// too many answers are queued for the socket.
    pub(crate) fn answers_large(&self) -> bool {
        self.answers_large.load(Ordering::Relaxed)
    }

    /// Records an answer of `len` bytes, to learn whether the handler gives large answers.
    pub(crate) fn answered(&self, len: usize) {
        if len > COPY_LEN_MAX && !self.answers_large() {
            self.answers_large.store(true, Ordering::Relaxed);
        }
    }

    /// Returns whether the handler has been fast enough to run inline in its connection's task.
    pub(crate) fn is_short(&self) -> bool {
        !self.is_long && self.short.load(Ordering::Relaxed) >= SHORT_POLLS
    }

    /// Records how long a handler's first poll took. A slow poll resets the count of short polls
    /// that the method needs to run inline.
    pub(crate) fn polled(&self, took: Duration) {
        if took >= LONG_POLL {
            self.short.store(0, Ordering::Relaxed);
        } else if !self.is_short() {
            self.short.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Stops the handler from running inline until it has proved fast again. Used when an inline
    /// batch that included it was slow.
    pub(crate) fn mark_long(&self) {
        self.short.store(0, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_handler_runs_in_place_once_it_was_short_often_enough_and_until_it_is_long() {
        let pace = Pace::new(false);
        for _ in 0..SHORT_POLLS {
            assert!(!pace.is_short());
            pace.polled(LONG_POLL / 2);
        }
        assert!(pace.is_short());
        pace.mark_long();
        for _ in 1..SHORT_POLLS {
            pace.polled(Duration::ZERO);
        }
        pace.polled(LONG_POLL);
        assert!(!pace.is_short(), "they are to be short in a row");
        for _ in 0..SHORT_POLLS {
            assert!(!pace.is_short());
            pace.polled(Duration::ZERO);
        }
        assert!(pace.is_short());
    }

    #[test]
    fn a_handler_that_is_said_to_be_long_never_runs_in_place() {
        let pace = Pace::new(true);
        (0..2 * SHORT_POLLS).for_each(|_| pace.polled(Duration::ZERO));
        assert!(!pace.is_short());
    }
}
