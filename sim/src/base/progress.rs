//! The progress display of a search over seeds: an occasional line.

use std::io::Write as _;

/// The least number of seeds between two progress lines. The interval is a tenth of all seeds if
/// that is more. A search of fewer seeds prints no progress.
const LINE_EVERY: u64 = 500;

/// A display of a search's progress. It writes to standard error, so that standard output holds
/// only the command's result.
#[derive(Debug)]
pub struct Progress {
    every: u64,
}

impl Progress {
    /// Creates the display for a search over `seeds` seeds.
    pub fn new(seeds: u64) -> Self {
        Self { every: (seeds / 10).max(LINE_EVERY) }
    }

    /// Shows that `done` seeds have finished in total.
    pub fn done(&self, done: u64) {
        if self.is_line_due(done) {
            // The search goes on if the reader has closed the pipe.
            let _ = writeln!(std::io::stderr(), "{done} seeds");
        }
    }

    const fn is_line_due(&self, done: u64) -> bool {
        done.is_multiple_of(self.every)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_due_ten_times_at_most() {
        let lines = |seeds| {
            let progress = Progress::new(seeds);
            (1..=seeds).filter(|&done| progress.is_line_due(done)).count()
        };
        assert_eq!((lines(499), lines(1_000), lines(20_003)), (0, 2, 10));
    }
}
