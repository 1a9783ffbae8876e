//! The progress display of a search over seeds: a bar on a terminal, and otherwise an occasional
//! line.

use std::io::IsTerminal as _;

use chinwag_sim::__internals::base::progress::Progress as Lines;
use indicatif::{ProgressBar, ProgressStyle};

/// A display of a search's progress. It writes to standard error, so that standard output holds
/// only the command's result.
pub(crate) enum Progress {
    Bar(ProgressBar),
    Lines(Lines),
}

impl Progress {
    /// Creates the display for a search over `seeds` seeds.
    pub(crate) fn new(seeds: u64) -> Self {
        match bar(seeds) {
            Some(bar) => Self::Bar(bar),
            None => Self::Lines(Lines::new(seeds)),
        }
    }

    /// Shows that `done` seeds have finished in total.
    pub(crate) fn done(&self, done: u64) {
        match self {
            Self::Bar(bar) => bar.set_position(done),
            Self::Lines(lines) => lines.done(done),
        }
    }

    /// Removes the progress bar, if there is one, at the end of the search.
    pub(crate) fn end(&self) {
        if let Self::Bar(bar) = self {
            bar.finish_and_clear();
        }
    }
}

fn bar(seeds: u64) -> Option<ProgressBar> {
    if !std::io::stderr().is_terminal() {
        return None;
    }

    let style = ProgressStyle::with_template("{bar:40} {pos}/{len} seeds, {per_sec}, {eta} left");
    let style = style.ok()?;
    Some(ProgressBar::new(seeds).with_style(style))
}
