//! Ends the process at a second ctrl-C.
#![expect(clippy::disallowed_methods, reason = "key presses come in real time")]

use std::io::{self, Write as _};
use std::sync::mpsc;
use std::time::Duration;
use std::{process, thread};

use tokio::time::Instant;

/// The time after the first ctrl-C in which further ones are taken for the same key press.
const REPEAT_TIME: Duration = Duration::from_secs(1);

/// The code with which shells report a process that SIGINT has ended.
const EXIT_CODE: i32 = 130;

/// Starts watching for ctrl-C, and returns once no signal can be missed. The watcher has a thread
/// and a runtime of its own, because the program's runtime may be the part that hangs.
pub(super) fn watch() -> io::Result<()> {
    let (sender, started) = mpsc::channel();
    thread::Builder::new().name("chinwag-ctrl-c".into()).spawn(move || {
        let result = exit_at_second_interrupt(|| _ = sender.send(Ok(())));
        _ = sender.send(result);
    })?;
    started.recv().map_err(io::Error::other)?
}

fn exit_at_second_interrupt(on_listening: impl FnOnce()) -> io::Result<()> {
    tokio::runtime::Builder::new_current_thread().enable_io().build()?.block_on(async {
        #[cfg(unix)]
        let mut interrupts =
            tokio::signal::unix::signal(tokio::signal::unix::SignalKind::interrupt())?;
        #[cfg(windows)]
        let mut interrupts = tokio::signal::windows::ctrl_c()?;
        on_listening();

        interrupts.recv().await;
        let first_at = Instant::now();
        // A write to stderr can block, so it has its own thread. The exit works without it.
        _ = thread::Builder::new().spawn(offer_exit);

        while interrupts.recv().await.is_some() {
            if first_at.elapsed() >= REPEAT_TIME {
                process::exit(EXIT_CODE);
            }
        }
        Ok(())
    })
}

fn offer_exit() {
    thread::sleep(REPEAT_TIME);
    _ = writeln!(io::stderr(), "still stopping; press ctrl-C again to exit at once");
}
