//! [`Watchdog`]: ends a test program that hangs, and names the test.

use std::io::Write as _;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::time::Duration;

/// Fails a test that is still running after [`Watchdog::LIMIT`], from a thread of its own.
///
/// A timeout of the async runtime does not fire while a task spins, or while the runtime is being
/// dropped. So start a watchdog first in the test, and keep it until the end. A thread cannot be
/// stopped, so the watchdog prints the name of the test and ends the whole test program.
#[derive(Debug)]
#[must_use = "the watchdog stops when it is dropped"]
pub struct Watchdog {
    _running: Sender<()>,
}

impl Watchdog {
    /// The longest real time of a test. It is above the timeouts that the tests have themselves.
    pub const LIMIT: Duration = Duration::from_secs(330);

    /// Watches the test that calls this.
    #[expect(clippy::disallowed_methods, reason = "a hang is noticed from outside of its runtime")]
    pub fn start() -> Self {
        let name = std::thread::current().name().unwrap_or("without a name").to_owned();
        let (running, ended) = mpsc::channel();
        std::thread::spawn(move || {
            if ended.recv_timeout(Self::LIMIT) == Err(RecvTimeoutError::Timeout) {
                // The test harness would capture `eprintln!`, and never print it.
                _ = writeln!(std::io::stderr(), "test {name} hangs after {:?}", Self::LIMIT);
                std::process::exit(101);
            }
        });
        Self { _running: running }
    }
}
