//! [`Logs`]: output that never blocks the node.

use std::sync::mpsc;
use std::time::Duration;

use chinwag::tokio::Node;
use queue::Error;
use tracing_appender::non_blocking::{ErrorCounter, NonBlockingBuilder, WorkerGuard};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::prelude::*;

/// The number of lines that can wait for the reader of stdout. They take about 2 MB.
const WAITING_LINES_MAX: usize = 8_192;
const COUNT_INTERVAL: Duration = Duration::from_secs(1);
/// The longest time for which one output may delay the exit.
const EXIT_WAIT_MAX: Duration = Duration::from_secs(2);

/// The log of the process. A thread writes it to stdout, and lines are dropped while too many wait.
pub(crate) struct Logs {
    dropped: ErrorCounter,
    writer: WorkerGuard,
}

impl Logs {
    pub(crate) fn start(filter: Targets) -> Self {
        let builder = NonBlockingBuilder::default().buffered_lines_limit(WAITING_LINES_MAX);
        let (lines, writer) = builder.finish(std::io::stdout());
        let dropped = lines.error_counter();
        let layer = tracing_subscriber::fmt::layer().with_writer(lines);
        tracing_subscriber::registry().with(layer).with(filter).init();
        Self { dropped, writer }
    }

    /// Adds the number of dropped lines to the metrics of `node`.
    pub(crate) fn count_on(&self, node: &Node) -> Result<(), Error> {
        let help = "Log lines that were dropped because stdout was not read in time.";
        let counter = node.counter("queue_log_lines_dropped_total", help)?;
        let dropped = self.dropped.clone();
        let runtime = node.runtime();
        node.spawn(async move {
            loop {
                counter.add(dropped.dropped_lines() as u64 - counter.get());
                runtime.sleep(COUNT_INTERVAL).await;
            }
        });
        Ok(())
    }

    /// Writes the lines that still wait, if stdout is read.
    pub(crate) fn flush(self) {
        // If the queue is full, the guard reports that on stdout, which then blocks.
        print_before_exit(|| drop(self.writer));
    }
}

/// Runs `print` on a thread, and stops waiting for it if its output is not read.
#[expect(clippy::disallowed_methods, reason = "the runtime has ended")]
pub(crate) fn print_before_exit(print: impl FnOnce() + Send + 'static) {
    let (sender, printed) = mpsc::channel();
    std::thread::spawn(move || {
        print();
        sender.send(())
    });
    _ = printed.recv_timeout(EXIT_WAIT_MAX);
}
